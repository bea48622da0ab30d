//! Three nodes of Quorate or etcd on this machine, whose links can be cut.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use libtest_mimic::Failed;
use quorate_jepsen_style::run::nemesis::{Links, Processes};
use tempfile::TempDir;

use crate::addresses;

/// The number of nodes.
const NODES: usize = 3;
/// How often the state of a new cluster is asked for, before it counts as broken.
const TRIES: usize = 600;

/// A cluster that ends with this value.
pub(crate) struct Cluster {
    pub(crate) store: Processes,
    pub(crate) endpoints: Vec<String>,
    _folder: TempDir,
}

impl Cluster {
    /// A cluster of etcd. All nodes know each other from the beginning.
    pub(crate) fn of_etcd(program: &Path) -> Result<Self, Failed> {
        let folder = tempfile::tempdir()?;
        let (clients, peers): ([String; NODES], [String; NODES]) = (addresses(), addresses());
        let links = Links::to(peers.iter().map(|peer| peer.parse().unwrap()))?;
        let relays: Vec<String> = links
            .relays()
            .iter()
            .map(|one| format!("http://{one}"))
            .collect();
        let members = (1..)
            .zip(&relays)
            .map(|(number, relay)| format!("n{number}={relay}"));
        let members = members.collect::<Vec<_>>().join(",");
        let node = |number: usize| {
            let (client, peer) = (&clients[number], &peers[number]);
            let (client, peer) = (format!("http://{client}"), format!("http://{peer}"));
            let name = format!("n{}", number + 1);
            let mut command = quiet(program);
            command.arg("--data-dir").arg(folder.path().join(&name));
            command.args(["--name", &name, "--initial-cluster", &members]);
            command.args([
                "--listen-client-urls",
                &client,
                "--advertise-client-urls",
                &client,
            ]);
            command.args(["--listen-peer-urls", &peer]);
            command.args(["--initial-advertise-peer-urls", &relays[number]]);
            command
        };
        let store = Processes::linked((0..NODES).map(node), links)?;
        Self::new(store, &clients, folder)
    }

    /// A cluster of Quorate. The nodes join the first one, and are then started anew.
    pub(crate) fn of_quorate(program: &Path) -> Result<Self, Failed> {
        let folder = tempfile::tempdir()?;
        let (clients, peers): ([String; NODES], [String; NODES]) = (addresses(), addresses());
        let links = Links::to(peers.iter().map(|peer| peer.parse().unwrap()))?;
        let data = |number: usize| folder.path().join(format!("n{}", number + 1));
        let node = |how: &[&str], number: usize| {
            let mut command = quiet(program);
            command.args(how).arg("--data-dir").arg(data(number));
            command.args(["--name", &format!("n{}", number + 1)]);
            command.args([
                "--listen-client",
                &clients[number],
                "--listen-peer",
                &peers[number],
            ]);
            command.args(["--advertise-peer", &links.relays()[number].to_string()]);
            command
        };
        let ask = |what: &str| {
            let asked = Command::new(program)
                .arg(what)
                .arg("--data-dir")
                .arg(data(0))
                .output();
            String::from_utf8_lossy(&asked.unwrap().stdout).into_owned()
        };
        let mut joining = vec![Processes::start([node(&["start"], 0)])?];
        for number in 1..NODES {
            let line = until("a join line", || {
                let told = ask("add-node");
                let (_, line) = told.split_once("quorate join ")?;
                Some(line.split_whitespace().next()?.to_owned())
            })?;
            joining.push(Processes::start([node(&["join", &line], number)])?);
        }
        until("three voters", || {
            ask("status")
                .contains("high-availability: yes")
                .then_some(())
        })?;
        drop(joining);
        let nodes: Vec<Command> = (0..NODES)
            .map(|number| node(&["start", "--existing"], number))
            .collect();
        Self::new(Processes::linked(nodes, links)?, &clients, folder)
    }

    fn new(store: Processes, clients: &[String], folder: TempDir) -> Result<Self, Failed> {
        let endpoints = clients.to_vec();
        until("a leader", || leader(&endpoints))?;
        let asked = endpoints.clone();
        Ok(Self {
            store: store.led_by(move || leader(&asked)),
            endpoints,
            _folder: folder,
        })
    }
}

fn quiet(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    command
}

/// The number of the node that says that it leads.
fn leader(endpoints: &[String]) -> Option<i64> {
    let leads = |endpoint: &String| {
        let mut etcdctl = Command::new("etcdctl");
        etcdctl.args(["--command-timeout=1s", "--endpoints", endpoint]);
        let told = etcdctl
            .args(["endpoint", "status", "-w", "json"])
            .output()
            .ok()?;
        let told: serde_json::Value = serde_json::from_slice(&told.stdout).ok()?;
        let status = &told[0]["Status"];
        let leader = status["leader"].as_u64().filter(|leader| *leader != 0)?;
        Some(status["header"]["member_id"].as_u64()? == leader)
    };
    let mut numbered = (1..).zip(endpoints);
    let found = numbered.find(|(_, endpoint)| leads(endpoint) == Some(true));
    found.map(|(number, _)| number)
}

/// Asks again and again until there is a response.
fn until<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> Result<T, Failed> {
    for _ in 0..TRIES {
        if let Some(response) = ask() {
            return Ok(response);
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Err(format!("the nodes never had {what}").into())
}
