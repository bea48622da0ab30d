//! Shared by the parts of a node: configuration, data directory, replica and member view.

use std::sync::Arc;

use super::config::NodeConfig;
use super::directory::node_record::RecordFile;
use super::discovery::known_members::KnownMembers;
use crate::ids::Identity;
use crate::raft::replica::Replica;

/// Shared by the parts of a node. A background task gets only the fields that it needs.
pub(super) struct NodeContext {
    pub(super) config: NodeConfig,
    pub(super) record: Arc<RecordFile>,
    pub(super) replica: Arc<Replica>,
    pub(super) members: Arc<KnownMembers>,
}

impl NodeContext {
    /// This node, its cluster and its epoch.
    pub(super) fn identity(&self) -> Identity {
        self.replica.peers().identity()
    }
}
