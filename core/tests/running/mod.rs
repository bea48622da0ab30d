//! The shipped binary as a real process.

use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// Far longer than any step takes on an idle machine.
const BOUND: Duration = Duration::from_secs(90);

/// A running process; dropping it kills it.
pub(crate) struct Process(pub(crate) Child);

impl Process {
    /// Starts the process.
    pub(crate) fn start(command: &mut Command) -> Self {
        Self(command.spawn().expect("the binary runs"))
    }

    /// Asks the process to stop and returns its exit code.
    pub(crate) fn stop(mut self) -> Option<i32> {
        kill_process(Pid::from_child(&self.0), Signal::TERM).expect("the process is ours");
        self.0.wait().expect("the process is ours").code()
    }

    /// Waits until the process ends by itself.
    pub(crate) fn ends(&mut self) -> ExitStatus {
        eventually("the process ends", || {
            self.0.try_wait().expect("the process is ours").is_some()
        });
        self.0.wait().expect("it ended")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The binary, without any `QUORATE_*` variables of this machine.
pub(crate) fn quorate(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(arguments).stdin(Stdio::null());
    let ours = |name: &str| name.starts_with("QUORATE_");
    for (name, _) in std::env::vars().filter(|(name, _)| ours(name)) {
        command.env_remove(name);
    }
    command
}

#[track_caller]
pub(crate) fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let start = Instant::now();
    while !holds() {
        assert!(start.elapsed() < BOUND, "not within {BOUND:?}: {what}");
        sleep(Duration::from_millis(20));
    }
}
