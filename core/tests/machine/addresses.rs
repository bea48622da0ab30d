//! Nodes without flags on two machines, which are network namespaces joined by a cable.

use std::fs;
use std::io::Read as _;
use std::process::{Child, Command, Output, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::process::{Node, eventually, quorate};

/// A network namespace and a directory. The namespace ends with the standard input of its holder.
struct Machine {
    name: &'static str,
    holder: Child,
    directory: TempDir,
}

impl Machine {
    /// Creates a machine by a command that ends in the options of `unshare`.
    fn new(name: &'static str, unshare: &mut Command) -> Self {
        unshare.args(["--net", "sh", "-c", "ip link set lo up && echo && exec cat"]);
        let pipes = unshare.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = pipes.spawn().unwrap();
        let ready = holder.stdout.as_mut().unwrap();
        ready.read_exact(&mut [0]).unwrap();
        Self {
            name,
            holder,
            directory: tempfile::tempdir().unwrap(),
        }
    }

    /// A command that runs the program in its further arguments on this machine.
    fn enter(&self) -> Command {
        let mut command = Command::new("nsenter");
        command
            .args(["--user", "--net", "--preserve-credentials", "--target"])
            .arg(self.holder.id().to_string())
            .current_dir(self.directory.path());
        command
    }

    fn shell(&self, line: &str) {
        let status = self.enter().args(["sh", "-ec", line]).status().unwrap();
        assert!(status.success(), "{line}");
    }

    fn start(&self, arguments: &[&str]) -> Node {
        let mut command = self.enter();
        command.arg(quorate().get_program()).args(arguments);
        command.args(["--name", self.name]);
        Node::spawn(command, &self.directory.path().join("log"))
    }

    fn ask(&self, arguments: &[&str]) -> Output {
        let mut command = self.enter();
        command.arg(quorate().get_program()).args(arguments);
        command.output().unwrap()
    }

    /// The peer addresses of the members that respond, in the order of the addresses.
    fn responding(&self) -> Value {
        let said = self.ask(&["status", "-o", "json"]).stdout;
        let status: Value = serde_json::from_slice(&said).unwrap_or_default();
        let nodes = status["nodes"].as_array().into_iter().flatten();
        let nodes = nodes.filter(|node| node["contact"] == "responding");
        let mut all: Vec<_> = nodes
            .filter_map(|node| node["peer_addresses"][0].as_str())
            .collect();
        all.sort_unstable();
        json!(all)
    }

    /// The number of TCP sockets that listen at another address than 127.0.0.1.
    fn open_ports(&self) -> usize {
        const LISTEN: &str = "0A";
        let table = fs::read_to_string(format!("/proc/{}/net/tcp", self.holder.id())).unwrap();
        let loopback = format!("{:08X}:", u32::from_ne_bytes([127, 0, 0, 1]));
        let is_open = |line: &&str| {
            let columns: Vec<_> = line.split_whitespace().collect();
            columns[3] == LISTEN && !columns[1].starts_with(&loopback)
        };
        table.lines().filter(is_open).count()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // This closes the holder's standard input first.
        let _ = self.holder.wait();
    }
}

/// Whether a process may create network namespaces and cables here.
pub(crate) fn are_allowed() -> bool {
    let tried = Command::new("unshare")
        .args(["--user", "--map-root-user", "--net", "sh", "-c"])
        .arg("command -v nsenter >&2 && ip link add type veth")
        .stderr(Stdio::null())
        .status();
    tried.is_ok_and(|status| status.success())
}

pub(crate) async fn nodes_without_flags_open_their_port_when_asked_and_follow_a_new_address() {
    let mut unshare = Command::new("unshare");
    let a = Machine::new("a", unshare.args(["--user", "--map-root-user"]));
    let b = Machine::new("b", a.enter().arg("unshare"));
    let cable = format!("type veth peer name eth0 netns {}", b.holder.id());
    a.shell(&format!("ip link add eth0 {cable}"));
    a.shell("ip address add 10.9.0.1/24 dev eth0; ip link set eth0 up");
    b.shell("ip address add 10.9.0.2/24 dev eth0; ip link set eth0 up");

    let first = a.start(&["start"]);
    let alone = json!(["127.0.0.1:2380"]);
    eventually("the first node serves", async || a.responding() == alone).await;
    assert_eq!(a.open_ports(), 0);

    let invited = a.ask(&["add-node", "-o", "json"]);
    let said = String::from_utf8_lossy(&invited.stderr);
    assert!(said.contains("now listens at 10.9.0.1:2380"), "{said}");
    assert_eq!(a.open_ports(), 1);
    let invitation: Value = serde_json::from_slice(&invited.stdout).unwrap();
    let second = b.start(&["join", invitation["line"].as_str().unwrap()]);
    let both = json!(["10.9.0.1:2380", "10.9.0.2:2380"]);
    eventually("both respond", async || a.responding() == both).await;

    assert_eq!([second.stop(), first.stop()], [Some(0); 2]);
    b.shell("ip address flush dev eth0; ip address add 10.9.0.3/24 dev eth0");
    let _nodes = [a.start(&["start"]), b.start(&["start"])];
    let moved = json!(["10.9.0.1:2380", "10.9.0.3:2380"]);
    eventually("both respond again", async || a.responding() == moved).await;

    a.shell("ip address flush dev eth0; ip address add 10.9.0.4/24 dev eth0");
    let moved = json!(["10.9.0.3:2380", "10.9.0.4:2380"]);
    eventually("a running node follows", async || b.responding() == moved).await;
    assert_eq!(a.open_ports(), 1);
}
