//! The sources of a join line, and how the line leaves the list of processes.
//!
//! `quorate join` keeps running as the node, and every user of the machine can read its arguments.
//! So a command that got the line as an argument or a variable executes itself again at once. The
//! new program gets the line on its standard input.

use std::convert::Infallible;
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::{env, fmt, fs};

use clap::Args;
use quorate::join::JoinLine;

use crate::exit::{Context, Exit, Failure};

const VARIABLE: &str = "QUORATE_JOIN_LINE";

/// The argument that stands for the standard input.
const INPUT: &str = "-";

/// The source of a join line.
#[derive(Debug, Args)]
pub(crate) struct LineSource {
    /// The line that `quorate add-node` printed on a member, or - to read it from standard input.
    #[arg(
        value_name = "LINE",
        env = VARIABLE,
        hide_env_values = true,
        required_unless_present = "line_file"
    )]
    line: Option<Typed>,
    /// A file that holds the line.
    #[arg(
        long,
        env = "QUORATE_JOIN_LINE_FILE",
        value_name = "FILE",
        conflicts_with = "line"
    )]
    line_file: Option<PathBuf>,
}

/// A join line as typed. It holds a token, so it is never printed.
#[derive(Clone)]
struct Typed(String);

impl From<String> for Typed {
    fn from(line: String) -> Self {
        Self(line)
    }
}

impl fmt::Debug for Typed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Typed(..)")
    }
}

impl LineSource {
    /// Reads the line. Does not return if it can replace this process by one that hides the line.
    ///
    /// # Errors
    /// When the source cannot be read, or holds no join line.
    pub(crate) fn read(&self) -> Result<JoinLine, Failure> {
        let line = JoinLine::parse(&self.text()?);
        let line = line.map_err(|error| Failure::new(Exit::Usage, error.to_string()))?;
        if let Some(Err(error)) = self.typed().map(execute_without) {
            eprintln!("warning: the join line stays in the list of processes: {error}");
        }
        Ok(line)
    }

    /// The text of the source.
    pub(super) fn text(&self) -> Result<String, Failure> {
        match (self.typed(), &self.line_file) {
            (Some(line), _) => Ok(line.to_owned()),
            (None, Some(path)) => fs::read_to_string(path).context(Exit::Usage, path.display()),
            (None, None) => {
                io::read_to_string(io::stdin()).context(Exit::Usage, "reading the join line")
            }
        }
    }

    fn typed(&self) -> Option<&str> {
        let typed = self.line.as_ref().map(|line| line.0.as_str());
        typed.filter(|line| *line != INPUT)
    }
}

/// Executes the same command with `line` on its standard input. Returns only if that fails.
fn execute_without(line: &str) -> io::Result<Infallible> {
    let (mut writer, reader) = UnixStream::pair()?;
    // A line that does not fit into the buffer is an error, because nobody reads yet.
    writer.set_nonblocking(true)?;
    writer.write_all(line.as_bytes())?;
    drop(writer);
    let mut arguments = env::args_os().filter(|argument| argument != line);
    let mut command = Command::new(env::current_exe()?);
    command.arg0(arguments.next().unwrap_or_default());
    // The first argument is `join`.
    command.args(arguments.next()).arg(INPUT).args(arguments);
    Err(command
        .env_remove(VARIABLE)
        .stdin(OwnedFd::from(reader))
        .exec())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(flatten)]
        source: LineSource,
    }

    #[test]
    fn a_typed_line_is_never_shown() {
        let cli = Cli::try_parse_from(["join", "a:1/SECRET/c/p/check"]).unwrap();
        assert!(!format!("{cli:?}").contains("SECRET"));
        assert_eq!(cli.source.line.unwrap().0, "a:1/SECRET/c/p/check");
    }
}
