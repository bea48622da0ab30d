//! One node as a child process.

use rustix::process::{Pid, Signal, kill_process};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::{fs, io};

/// The number of log lines that are shown when a node has ended by itself.
const LAST_LINES: usize = 8;

/// The process of a node. Dropping this value kills the process, so no run leaves one behind.
pub(super) struct Node {
    pub(super) child: Child,
    log: PathBuf,
}

impl Node {
    /// Starts `command` with its output appended to `log`.
    pub(super) fn spawn(mut command: Command, log: PathBuf) -> io::Result<Self> {
        let output = fs::File::options().create(true).append(true).open(&log)?;
        command.stdin(Stdio::null()).stdout(output.try_clone()?);
        let child = command.stderr(output).spawn()?;
        Ok(Self { child, log })
    }

    /// Sends SIGTERM.
    pub(super) fn terminate(&self) {
        // The process may have ended already.
        let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
    }

    /// How the process has ended, with the last lines of its output. `None` while it runs.
    pub(super) fn ended(&mut self) -> Option<String> {
        let status = self.child.try_wait().ok()??;
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let last = lines[lines.len().saturating_sub(LAST_LINES)..].join("\n");
        Some(format!("ended with {status}:\n{last}"))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
