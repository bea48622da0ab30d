//! The program that the nodes of a cluster run.

use crate::client::Endpoint;
use crate::exit::{Context, Exit, Failure};
use std::path::PathBuf;
use std::process::Command;

/// The name, the addresses and the directory of a node. They stay the same over restarts.
pub struct NodeLocation {
    /// The node's name.
    pub name: String,
    /// Where the node serves clients.
    pub client: Endpoint,
    /// Where the node serves the other nodes.
    pub peer: Endpoint,
    /// The data directory.
    pub directory: PathBuf,
}

/// A datastore that can be run as a cluster of processes.
pub trait Program {
    /// The first part of each node's name.
    fn name(&self) -> &'static str {
        "quorate"
    }

    /// Whether a node joins through one that serves. Otherwise all nodes start together.
    fn joins(&self) -> bool {
        true
    }

    /// The command that starts the node at `places[index]`, for the first start and for restarts.
    ///
    /// # Errors
    /// When the cluster does not invite a new node.
    fn command(&self, places: &[NodeLocation], index: usize) -> Result<Command, Failure>;
}

/// The program `quorate` at this path.
pub struct Quorate(pub PathBuf);

impl Quorate {
    /// Runs an operator's command on a running `node`, and returns its output.
    ///
    /// # Errors
    /// With the message of a command that fails.
    pub fn ask(&self, node: &NodeLocation, words: &[&str]) -> Result<String, Failure> {
        let (mut command, what) = (Command::new(&self.0), words.join(" "));
        command.args(words).arg("--data-dir").arg(&node.directory);
        let output = command.output().context(Exit::Failed, &what)?;
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            false => Err(String::from_utf8_lossy(&output.stderr)).context(Exit::Failed, what),
        }
    }
}

impl Program for Quorate {
    fn command(&self, places: &[NodeLocation], index: usize) -> Result<Command, Failure> {
        let (place, mut command) = (&places[index], Command::new(&self.0));
        // A used directory knows its cluster. Only a new node must be told how to join.
        if index == 0 || place.directory.exists() {
            command.arg("start");
        } else {
            let json = self.ask(&places[0], &["add-node", "-o", "json"])?;
            let json: serde_json::Value = json.parse().context(Exit::Failed, "add-node")?;
            command.arg("join").args(json["line"].as_str());
        }
        command.arg("--data-dir").arg(&place.directory);
        command.args(["--name", &place.name, "--log-level", "warn"]);
        command.args(["--listen-client", &place.client.to_string()]);
        command.args(["--listen-peer", &place.peer.to_string()]);
        Ok(command)
    }
}
