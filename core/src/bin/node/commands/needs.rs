//! `quorate needs COMMAND`: tells `quoratectl` whether the node of a command runs Kubernetes.
//!
//! The first line of the output is `kubernetes` or `store`. After `join` the second one is the join
//! line, because its source may be a pipe or a file that only root can read.

use clap::Subcommand;
use quorate::join::JoinLine;

use super::{restore, start};
use crate::exit::{Exit, Failure};
use crate::kubernetes::has_kubernetes;
use crate::print::say;

/// The commands that create a node.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Start(start::StartArguments),
    Join(start::JoinArguments),
    Restore(restore::Arguments),
}

/// `quorate needs`
pub(crate) fn run(command: Command) -> Result<(), Failure> {
    let (settings, line) = match command {
        Command::Start(it) => (it.file.complete(it.settings)?, None),
        Command::Restore(mut it) => {
            // The snapshot is that of a Kubernetes, so a plain store would show it at its port.
            if it.secrets_key.is_some() || it.without_secrets {
                it.settings.kubernetes.get_or_insert(true);
            }
            (it.file.complete(it.settings)?, None)
        }
        Command::Join(it) => (it.file.complete(it.settings)?, Some(it.line.text()?)),
    };
    let is_implied = match line.as_deref().map(JoinLine::parse) {
        Some(Ok(line)) => line.kubernetes.is_some(),
        Some(Err(error)) => return Err(Failure::new(Exit::Usage, error.to_string())),
        None => settings.data_dir.is_some_and(|it| has_kubernetes(&it)),
    };
    let kind = if settings.kubernetes.unwrap_or(is_implied) {
        "kubernetes"
    } else {
        "store"
    };
    say!("{kind}\n{}", line.unwrap_or_default());
    Ok(())
}
