//! How a command ends: one exit code for each case that a script handles differently, and a
//! message.

use std::fmt::Display;
use std::process::ExitCode;
use tonic::{Code, Status};

/// The exit codes of every `quorate` command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// The command ran and could not do what it was asked to do.
    Failed = 1,
    /// The arguments, the environment or the configuration file are invalid. clap uses the same
    /// code.
    Usage = 2,
    /// The data directory is unusable: empty, foreign, damaged, of another format, or without its
    /// log.
    DataDirectory = 3,
    /// No node responds at the given addresses. Trying again later may help.
    Unreachable = 4,
    /// Another process uses the data directory or one of the addresses.
    InUse = 5,
    /// The cluster rejected this node.
    Refused = 6,
    /// An acknowledged write is lost, or nodes that should be equal differ.
    Lost = 7,
    /// The cluster takes no writes: it has no quorum, no space, or an alarm.
    NotWritable = 8,
    /// The node has left its cluster, so a service manager should not start it again.
    Removed = 9,
}

/// Why a command failed.
#[derive(Debug)]
pub struct Failure {
    exit: Exit,
    message: String,
}

impl Failure {
    /// A failure with this exit code and this message for the user.
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { exit, message }
    }

    /// The same failure with a changed message.
    #[must_use]
    pub fn reworded(self, change: impl FnOnce(&str) -> String) -> Self {
        Self::new(self.exit, change(&self.message))
    }

    /// Reports invalid arguments. `errors` names each of them.
    pub fn usage(errors: &[String]) -> Self {
        Self::new(Exit::Usage, errors.join("\n       "))
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

/// Maps the status of a rejected call to an exit code.
impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let exit = match status.code() {
            Code::Unavailable | Code::DeadlineExceeded => Exit::Unreachable,
            Code::InvalidArgument => Exit::Usage,
            Code::FailedPrecondition => Exit::Refused,
            _ => Exit::Failed,
        };
        Failure::new(exit, status.message())
    }
}

/// Turns an error into a [`Failure`] that says what the command was doing.
pub trait Context<T> {
    /// `what` reads as the first half of a sentence: "connecting to 127.0.0.1:2379".
    fn context(self, exit: Exit, what: impl Display) -> Result<T, Failure>;
}

impl<T, E: Display> Context<T> for Result<T, E> {
    fn context(self, exit: Exit, what: impl Display) -> Result<T, Failure> {
        self.map_err(|error| Failure::new(exit, format!("{what}: {error}")))
    }
}

/// Prints a failure behind the name of the `program`, and returns the exit code of the process.
pub fn report(program: &str, outcome: Result<(), Failure>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("{program}: {failure}");
            ExitCode::from(failure.exit as u8)
        }
    }
}
