//! What `start` and `join` print when the node runs: where it listens, and what to do next.

use std::path::Path;

use quorate::membership::{addresses, are_local};
use quorate::node::Node;

use crate::config::DEFAULT_DATA_DIR;

/// The facts that the text is made of.
pub(crate) struct NextSteps<'a> {
    name: &'a str,
    data_dir: &'a Path,
    client: &'a str,
    peers: Vec<String>,
    /// Whether the node has chosen its peer address itself.
    finds_address: bool,
    is_alone: bool,
}

impl<'a> NextSteps<'a> {
    /// Collects the facts of a node that has just started.
    pub(crate) fn of(node: &'a Node, name: &'a str, data_dir: &'a Path) -> Self {
        let handle = node.handle();
        Self {
            name,
            data_dir,
            client: node.client_address(),
            peers: handle.peer_addresses(),
            finds_address: handle.config().find_address.is_some(),
            is_alone: handle.view().get().members.len() <= 1,
        }
    }

    /// The text, which ends its own lines.
    pub(crate) fn text(&self) -> String {
        let (name, client, peers) = (self.name, self.client, self.peers.join(", "));
        let reach = match (are_local(&addresses(&self.peers)), self.finds_address) {
            (true, true) if self.is_alone => {
                "Other nodes cannot reach it until you run add-node.".to_owned()
            }
            (true, _) => format!("Only nodes on this machine reach it, at {peers}."),
            (false, true) => {
                format!("Other nodes reach it at {peers}. --listen-peer chooses another address.")
            }
            (false, false) => format!("Other nodes reach it at {peers}."),
        };
        let directory = match self.data_dir == Path::new(DEFAULT_DATA_DIR) {
            true => String::new(),
            false => format!(" --data-dir {}", self.data_dir.display()),
        };
        let mut text = format!(
            "Node {name} is running. Clients connect to {client}.\n{reach}\n\
             Next, in another terminal and in this directory:\n  \
             quorate status{directory}      # shows the cluster\n"
        );
        if self.is_alone {
            text += &format!(
                "  quorate add-node{directory}    # invites a machine; three survive the loss of one\n"
            );
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_node() -> NextSteps<'static> {
        NextSteps {
            name: "m1",
            data_dir: Path::new(DEFAULT_DATA_DIR),
            client: "127.0.0.1:2379",
            peers: vec!["127.0.0.1:2380".into()],
            finds_address: true,
            is_alone: true,
        }
    }

    #[test]
    fn the_first_node_points_to_add_node() {
        let text = first_node().text();
        assert!(text.contains("until you run add-node"), "{text}");
        assert!(text.contains("\n  quorate add-node    #"), "{text}");
    }

    #[test]
    fn a_found_address_is_named_and_the_commands_name_the_directory() {
        let joined = NextSteps {
            data_dir: Path::new("/data"),
            peers: vec!["10.0.0.2:2380".into()],
            is_alone: false,
            ..first_node()
        };
        let text = joined.text();
        assert!(text.contains("10.0.0.2:2380. --listen-peer"), "{text}");
        assert!(text.contains("quorate status --data-dir /data "), "{text}");
        assert!(!text.contains("add-node"), "{text}");
    }
}
