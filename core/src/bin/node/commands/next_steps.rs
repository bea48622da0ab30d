//! What `start` and `join` print when the node runs: where it listens, and what to do next.

use std::path::Path;

use quorate::membership::{addresses, are_local};
use quorate::node::Node;

use crate::kubernetes::Runs;
use crate::settings::config::DEFAULT_DATA_DIR;

/// The facts that the text is made of.
pub(crate) struct NextSteps<'a> {
    name: &'a str,
    data_dir: &'a Path,
    client: &'a str,
    peers: Vec<String>,
    /// Whether the node has chosen its peer address itself.
    finds_address: bool,
    is_alone: bool,
    kubernetes: Option<Runs>,
    /// Whether routes between the machines carry the packets of pods.
    has_routes: bool,
}

impl<'a> NextSteps<'a> {
    /// Collects the facts of a node that has just started.
    pub(crate) fn of(
        node: &'a Node,
        name: &'a str,
        data_dir: &'a Path,
        kubernetes: Option<Runs>,
    ) -> Self {
        let handle = node.handle();
        let view = handle.view().get();
        let settings = view.kubernetes.as_ref().and_then(|it| it.settings.as_ref());
        Self {
            name,
            data_dir,
            client: node.client_address(),
            peers: handle.peer_addresses(),
            finds_address: handle.config().find_address.is_some(),
            is_alone: view.members.len() <= 1,
            kubernetes,
            has_routes: settings.is_some_and(|settings| !settings.foreign_network),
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
        let mut text = format!("Node {name} is running. Clients connect to {client}.\n{reach}\n");
        let mut next = vec![(format!("status{directory}"), "shows the cluster")];
        if let Some(runs) = &self.kubernetes {
            let version = &runs.version;
            text = format!("Node {name} is running, and starts Kubernetes {version}.\n{reach}\n");
            if runs.has_pods && self.has_routes && !self.is_alone {
                text += "Pods need all machines on one layer-2 network. NetworkPolicy is not enforced.\n";
            }
            if !runs.has_pods && self.has_routes && !self.is_alone {
                text +=
                    "Webhooks in pods need routes, which this node sets only if it runs as root.\n";
            }
            next = vec![(
                format!("status --wait-ready{directory}"),
                "waits for Kubernetes",
            )];
            if !runs.is_worker {
                let kind = if runs.has_pods { "nodes" } else { "namespaces" };
                next.push((
                    format!("kubectl{directory} get {kind}"),
                    "is kubectl, with all rights",
                ));
            }
        }
        if self.is_alone {
            let purpose = "invites a machine; three survive the loss of one";
            next.push((format!("add-node{directory}"), purpose));
        }
        text += "Next, in another terminal and in this directory:\n";
        let width = next.iter().map(|(line, _)| line.len()).max().unwrap_or(0);
        for (line, purpose) in next {
            text += &format!("  quorate {line:width$}    # {purpose}\n");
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
            kubernetes: None,
            has_routes: false,
        }
    }

    #[test]
    fn a_control_plane_points_to_kubectl_and_a_joiner_hears_of_the_network() {
        let text = |is_worker, is_alone| {
            let runs = Runs {
                version: "1.34.3".to_owned(),
                is_worker,
                has_pods: true,
            };
            let steps = NextSteps {
                kubernetes: Some(runs),
                has_routes: true,
                is_alone,
                ..first_node()
            };
            steps.text()
        };
        let (first, worker) = (text(false, true), text(true, false));
        assert!(first.contains("quorate kubectl get nodes") && !first.contains("layer-2"));
        assert!(!worker.contains("kubectl") && worker.contains("layer-2"));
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
