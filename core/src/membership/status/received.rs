//! The part of the leader's status by which another node decides.

use serde::Deserialize;

use crate::ids::NodeId;

/// Some fields of a [`Status`](super::Status), read from its JSON. The leader may run a newer
/// version, so other fields are ignored.
#[derive(Debug, Default, Deserialize)]
pub struct ReceivedStatus {
    /// The members that a rotation waits for.
    pub keys: AwaitedMembers,
    nodes: Vec<NodeContact>,
}

/// The members that a rotation waits for, by their names.
#[derive(Debug, Default, Deserialize)]
pub struct AwaitedMembers {
    /// All of these members.
    pub waits_for: Vec<String>,
    /// The lost members among them.
    pub absent: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct NodeContact {
    id: String,
    contact: String,
}

impl ReceivedStatus {
    /// Reads a status. Any other text gives a status without members.
    #[must_use]
    pub fn parse(json: &str) -> Self {
        serde_json::from_str(json).unwrap_or_default()
    }

    /// Whether the leader counts `node` as lost.
    #[must_use]
    pub fn is_lost(&self, node: NodeId) -> bool {
        let (id, mut nodes) = (node.to_string(), self.nodes.iter());
        nodes.any(|row| row.id == id && row.contact == "lost")
    }
}
