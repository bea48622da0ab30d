//! Members that are known by names, which all point to other addresses one day.

use std::fs;
use std::path::PathBuf;

use serde_json::Value;
use tempfile::TempDir;

use crate::ports::free_ports;
use crate::process::{Kv, Node, channel, eventually, get, put, quorate};

const NAMES: [&str; 3] = ["alpha", "beta", "gamma"];

/// Three machines on one. Each node sees a table of names in place of `/etc/hosts`.
struct Network {
    directory: TempDir,
    clients: [u16; 3],
    /// The peer port. All nodes use the same one, because their addresses differ.
    peer: u16,
}

impl Network {
    fn new() -> Self {
        let [peer, clients @ ..] = free_ports::<4>();
        Self {
            directory: tempfile::tempdir().unwrap(),
            clients,
            peer,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Points the names to addresses of this subnet.
    fn point_to(&self, subnet: u8) {
        let lines = NAMES.iter().zip(1..);
        let lines = lines.map(|(name, number)| format!("127.0.{subnet}.{number} {name}\n"));
        // The file is mounted elsewhere, so it has to stay the same one.
        fs::write(self.path("hosts"), lines.collect::<String>()).unwrap();
    }

    /// Starts a node on its machine in this subnet.
    fn start(&self, node: usize, subnet: u8, arguments: &[&str]) -> Node {
        let (name, peer, client) = (NAMES[node], self.peer, self.clients[node]);
        let mut command = std::process::Command::new("unshare");
        command
            .args(["--user", "--map-root-user", "--mount", "sh", "-c"])
            .arg("mount --bind \"$0\" /etc/hosts && exec \"$@\"")
            .arg(self.path("hosts"))
            .arg(quorate().get_program())
            .args(arguments)
            .args(["--name", name, "--data-dir"])
            .arg(self.path(name))
            .arg(format!("--listen-client=127.0.0.1:{client}"))
            .arg(format!("--listen-peer=127.0.{subnet}.{}:{peer}", node + 1))
            .arg(format!("--advertise-peer={name}:{peer}"));
        Node::spawn(command, &self.path(name).with_extension("log"))
    }

    /// Runs a command against the first node and returns its JSON output, or null if it fails.
    fn ask(&self, command: &str) -> Value {
        let mut asked = quorate();
        asked.args([command, "-o", "json", "--data-dir"]);
        let output = asked.arg(self.path(NAMES[0])).output().unwrap();
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    fn kv(&self, node: usize) -> Kv {
        Kv::new(channel(self.clients[node]))
    }
}

pub(crate) async fn members_that_all_move_find_one_another_by_their_names() {
    let network = Network::new();
    network.point_to(1);
    let mut nodes = vec![network.start(0, 1, &["start"])];
    for node in [1, 2] {
        let mut line = None;
        eventually("the first node gives a line to join with", async || {
            line = network.ask("add-node")["line"].as_str().map(str::to_owned);
            line.is_some()
        })
        .await;
        nodes.push(network.start(node, 1, &["join", &line.unwrap()]));
    }
    eventually("all vote", async || {
        network.ask("status")["voters"]["alive"] == 3
    })
    .await;
    put(&network.kv(0), "before", b"kept".to_vec())
        .await
        .unwrap();
    for node in nodes {
        assert_eq!(node.stop(), Some(0));
    }

    network.point_to(2);
    let _nodes = [0, 1, 2].map(|node| network.start(node, 2, &["start"]));
    for node in [0, 1, 2] {
        eventually("a write is taken", async || {
            let kv = network.kv(node);
            put(&kv, NAMES[node], b"new".to_vec()).await.is_ok()
        })
        .await;
    }
    let before = get(&network.kv(2), "before").await.unwrap();
    assert_eq!(before.unwrap(), "kept");
}
