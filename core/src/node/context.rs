//! What the parts of a node share: configuration, data directory, replica, member view and leader.

use std::sync::Arc;

use tonic::{Request, Status};

use super::config::NodeConfig;
use super::directory::node_record::RecordFile;
use super::discovery::known_members::KnownMembers;
use super::discovery::leader::Leader;
use super::discovery::peer_port::PeerPort;
use crate::ids::Identity;
use crate::raft::replica::Replica;
use crate::raft::rpc::peers::with_timeout;

/// The state that the parts of a node share.
pub(super) struct NodeContext {
    pub(super) config: NodeConfig,
    pub(super) record: Arc<RecordFile>,
    pub(super) replica: Arc<Replica>,
    pub(super) members: Arc<KnownMembers>,
    pub(super) leader: Arc<Leader>,
    /// The source of this node's peer addresses. Those in `config` may be outdated.
    pub(super) peer_port: Arc<PeerPort>,
}

impl NodeContext {
    /// This node, its cluster and its epoch.
    pub(super) fn identity(&self) -> Identity {
        self.replica.peers().identity()
    }

    /// Wraps `message` in a request with the usual timeout for a call to the leader.
    pub(super) fn in_time<T>(&self, message: T) -> Request<T> {
        with_timeout(message, self.replica.timing().request_timeout())
    }

    /// Waits until this node has applied everything that was committed before the call.
    ///
    /// # Errors
    /// When no quorum confirms that in time.
    pub(super) async fn catch_up(&self) -> Result<(), Status> {
        match self.replica.read_index() {
            Some(read_index) if read_index.pass().await.is_ok() => Ok(()),
            _ => Err(Status::unavailable("no quorum of the cluster responds")),
        }
    }

    /// Refuses an operator's command on a spare, which may change only its own row of the member
    /// table.
    ///
    /// # Errors
    /// On a spare. The message names the members on which the command works.
    pub(super) fn refuse_as_spare(&self) -> Result<(), Status> {
        if self.record.holds_log() {
            return Ok(());
        }
        let holders = self.members.holders().into_iter();
        let names = holders.map(|node| self.replica.peers().name(node));
        let names = names.collect::<Vec<_>>().join(", ");
        Err(Status::failed_precondition(format!(
            "this node is a spare: it holds no data and may change nothing but what is said of itself. Run the command on one of: {names}"
        )))
    }
}
