//! Servers as processes.

use std::path::Path;
use std::process::{Child, Command, Stdio};

/// A server with one node, as a process with a directory of its own.
pub(crate) struct Server {
    process: Child,
    pub(crate) address: String,
    _directory: tempfile::TempDir,
}

impl Server {
    /// A real etcd.
    pub(crate) fn etcd(binary: &Path) -> Self {
        Self::start(Command::new(binary), |command, data, client, peer| {
            let [client, peer] = [client, peer].map(|address| format!("http://{address}"));
            command
                .args(["--name", "one", "--data-dir"])
                .arg(data)
                .args(["--listen-client-urls", &client])
                .args(["--advertise-client-urls", &client])
                .args(["--listen-peer-urls", &peer])
                .args(["--initial-advertise-peer-urls", &peer])
                .args(["--initial-cluster", &format!("one={peer}")]);
        })
    }

    /// The shipped binary.
    pub(crate) fn quorate() -> Self {
        let command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        Self::start(command, |command, data, client, peer| {
            command
                .args(["start", "--name", "one", "--data-dir"])
                .arg(data)
                .args(["--listen-client", client, "--listen-peer", peer]);
        })
    }

    /// Starts a server. `configure` gets the data directory and the addresses for clients and
    /// peers.
    pub(crate) fn start(
        mut command: Command,
        configure: impl FnOnce(&mut Command, &Path, &str, &str),
    ) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let [address, peer] = [free_address(), free_address()];
        configure(
            &mut command,
            &directory.path().join("data"),
            &address,
            &peer,
        );
        let process = command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        Self {
            process,
            address,
            _directory: directory,
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill().expect("it is our child");
        self.process.wait().expect("it is our child");
    }
}

/// A free address. etcd cannot choose one itself.
pub(crate) fn free_address() -> String {
    let [port] = crate::ports::free_ports();
    format!("127.0.0.1:{port}")
}
