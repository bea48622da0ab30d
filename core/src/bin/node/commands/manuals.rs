//! `quorate manuals`: writes the man pages and the shell completions of the packages.

use crate::args::Cli;
use crate::exit::{Context, Exit, Failure};
use clap::{Args, CommandFactory};
use clap_complete::Shell;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// `quorate manuals`
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// A directory with the layout of /usr/share.
    #[arg(value_name = "DIR")]
    share: PathBuf,
}

/// Where each shell looks for completions.
const COMPLETIONS: [(Shell, &str, &str); 3] = [
    (Shell::Bash, "bash-completion/completions", "quorate"),
    (Shell::Fish, "fish/vendor_completions.d", "quorate.fish"),
    (Shell::Zsh, "zsh/vendor-completions", "_quorate"),
];

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    write(&arguments.share).context(Exit::Failed, arguments.share.display())
}

fn write(share: &Path) -> io::Result<()> {
    let pages = share.join("man/man1");
    fs::create_dir_all(&pages)?;
    clap_mangen::generate_to(Cli::command(), &pages)?;
    for (shell, directory, file) in COMPLETIONS {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut Cli::command(), "quorate", &mut script);
        let directory = share.join(directory);
        fs::create_dir_all(&directory)?;
        fs::write(directory.join(file), script)?;
    }
    Ok(())
}
