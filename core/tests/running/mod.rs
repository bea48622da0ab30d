//! The shipped binary as a real process.

use std::path::Path;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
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
    program("quorate", arguments)
}

/// A program of this workspace, without any `QUORATE_*` variables of this machine.
pub(crate) fn program(name: &str, arguments: &[&str]) -> Command {
    // Cargo names only the program of the test's own package. The other one lies beside it. The
    // name with a hyphen is read at run time, because a shell script around rustc would drop it.
    let bench = std::env::var("CARGO_BIN_EXE_quorate-bench").ok();
    let own = option_env!("CARGO_BIN_EXE_quorate").or(bench.as_deref());
    let file = Path::new(own.expect("cargo runs this test")).with_file_name(name);
    assert!(file.is_file(), "{name} is not built: test with --workspace");
    let mut command = Command::new(file);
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

/// The output of a command, which is killed if it does not end.
#[allow(dead_code, reason = "not every test binary runs such a command")]
pub(crate) fn ended(mut command: Command) -> Output {
    let mut node = Process::start(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
    let mut output = Output {
        status: node.ends(),
        stdout: Vec::new(),
        stderr: Vec::new(),
    };
    let pipes = (node.0.stdout.take(), node.0.stderr.take());
    if let (Some(mut out), Some(mut err)) = pipes {
        std::io::Read::read_to_end(&mut out, &mut output.stdout).expect("a pipe");
        std::io::Read::read_to_end(&mut err, &mut output.stderr).expect("a pipe");
    }
    output
}
