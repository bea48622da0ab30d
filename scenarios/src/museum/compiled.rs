//! The bugs that the running program has. The build of a copy sets the two variables that this file
//! reads at compile time.

use super::table::Table;

/// The bugs that every build of the harness has.
///
/// # Panics
/// If the built-in table is invalid, which a test rules out.
#[must_use]
pub fn in_source() -> Table {
    let text = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/museum.toml"));
    let mut table = Table::parse(text).expect("the built-in table is valid");
    table.0.retain(|name, bug| bug.is_in_source(name));
    table
}

/// Checks that a scenario can switch this bug on.
///
/// # Errors
/// If the bug is not compiled into this program. The text follows the word "bug".
pub fn check_compiled(name: &str) -> Result<(), String> {
    let planted = option_env!("QUORATE_MUSEUM_BUGS").unwrap_or_default();
    if planted.split_whitespace().any(|it| it == name) || in_source().0.contains_key(name) {
        return Ok(());
    }
    Err(format!(
        "is {name:?}, which is not compiled into this program; `chaos museum [TABLE.toml] {name}` \
         builds a program with a bug of a table. Every build has:{}",
        in_source().list()
    ))
}

/// The first word of a command that repeats a run of this program.
#[must_use]
pub fn program() -> &'static str {
    option_env!("QUORATE_MUSEUM_PROGRAM").unwrap_or("chaos")
}
