//! One node as a process. Its directory is also the working directory of the benchmark.

use std::process::{Command, Output, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::ports::free_ports;
use crate::running::{Process, ended, eventually, program, quorate};

pub(crate) struct Node {
    pub(crate) process: Process,
    pub(crate) port: u16,
    home: TempDir,
}

impl Node {
    /// Starts a new node without TLS.
    pub(crate) fn new() -> Self {
        Self::start(tempfile::tempdir().unwrap(), &[])
    }

    fn start(home: TempDir, flags: &[&str]) -> Self {
        let [port, peer] = free_ports();
        let mut command = quorate(&["start", "--name", "one"]);
        command.current_dir(&home).args(flags);
        command.arg(format!("--listen-client=127.0.0.1:{port}"));
        command.arg(format!("--listen-peer=127.0.0.1:{peer}"));
        let process = Process::start(command.stdout(Stdio::null()).stderr(Stdio::null()));
        let node = Self {
            process,
            port,
            home,
        };
        eventually("the node serves", || {
            node.run(quorate(&["status"])).status.success()
        });
        node
    }

    /// Starts the node again with `flags`. They may name the file `secret`.
    pub(crate) fn restart(self, flags: &[&str]) -> Self {
        assert_eq!(self.process.stop(), Some(0));
        std::fs::write(self.home.path().join("secret"), [b'x'; 32]).unwrap();
        Self::start(self.home, flags)
    }

    pub(crate) fn stop(self) -> Option<i32> {
        self.process.stop()
    }

    pub(crate) fn run(&self, mut command: Command) -> Output {
        command.current_dir(&self.home);
        ended(command)
    }

    /// Runs a command line of the benchmark against this node.
    pub(crate) fn bench(&self, line: &str) -> Output {
        let line = format!("{line} --endpoints 127.0.0.1:{}", self.port);
        self.run(program(
            "quorate-bench",
            &Vec::from_iter(line.split_whitespace()),
        ))
    }

    /// The report of a load.
    pub(crate) fn report(&self, line: &str) -> Value {
        let output = self.bench(line);
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{line}: {output:?}"))
    }

    /// Checks that a load completes so many operations without an error.
    pub(crate) fn measures(&self, line: &str, operations: u64) {
        let report = self.report(line);
        let counts = (&report["ops"], &report["errors"]);
        assert_eq!(counts, (&operations.into(), &0.into()), "{line}: {report}");
    }
}
