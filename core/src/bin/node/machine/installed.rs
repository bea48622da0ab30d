//! The command by which operators run this program on this machine.

use quorate::membership::advice::for_command;

/// The name of the command. `quoratectl` and the units of the packages set `QUORATE_COMMAND`.
pub(crate) fn command() -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || " ./_-".contains(letter);
    let set = std::env::var("QUORATE_COMMAND").ok();
    let set = set.filter(|name| !name.is_empty() && name.chars().all(is_plain));
    set.unwrap_or_else(|| "quorate".to_owned())
}

/// `text` with the installed command in place of `quorate`.
pub(crate) fn in_text(text: &str) -> String {
    for_command(text, &command())
}

/// Whether this process belongs to an installed service.
pub(crate) fn is_service() -> bool {
    command() != "quorate"
}
