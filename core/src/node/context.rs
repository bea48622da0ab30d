//! What the parts of a node share: configuration, data directory, replica, member view and leader.

use std::sync::Arc;

use tonic::{Request, Status};

use super::config::NodeConfig;
use super::directory::node_record::RecordFile;
use super::discovery::known_members::KnownMembers;
use super::discovery::leader::Leader;
use super::discovery::peer_port::PeerPort;
use super::guards::sql_guard::SqlGuard;
use crate::ids::{Identity, NodeId};
use crate::raft::replica::{NO_RAFT, Replica};
use crate::raft::rpc::peers::with_timeout;

/// The state that the parts of a node share.
pub(super) struct NodeContext {
    pub(super) config: NodeConfig,
    pub(super) record: Arc<RecordFile>,
    pub(super) replica: Arc<Replica>,
    pub(super) members: Arc<KnownMembers>,
    pub(super) leader: Arc<Leader>,
    pub(super) sql_guard: Arc<SqlGuard>,
    /// The source of this node's peer addresses. Those in `config` may be outdated.
    pub(super) peer_port: Arc<PeerPort>,
}

impl NodeContext {
    /// This node, its cluster and its epoch.
    pub(super) fn identity(&self) -> Identity {
        self.replica.peers().identity()
    }

    /// Whether the client port refuses all calls, because they would reach Kubernetes' objects.
    pub(super) fn is_client_port_closed(&self) -> bool {
        self.config.closes_under_kubernetes && self.replica.peers().view().kubernetes.is_some()
    }

    /// Whether this node has a state that clients may read. A new standby has to catch up first.
    pub(super) fn has_state(&self) -> bool {
        self.record.holds_log()
            && self.replica.committed().is_some()
            && self.replica.has_caught_up()
    }

    /// Whether this node passes its clients' requests on. It does so without a state, and while it
    /// avoids its disk. But no member could do more for a client than a leader with sound data.
    pub(super) fn forwards(&self) -> bool {
        let replica = &self.replica;
        !self.has_state()
            || replica.avoids_disk() && (!replica.leads() || replica.problem().damage().is_some())
    }

    /// The members to which this node forwards, in the order in which it tries them.
    pub(super) fn forwarding_targets(&self) -> Vec<NodeId> {
        if self.replica.problem().newer_epoch().is_some() {
            return Vec::new();
        }
        // While Raft runs, the member view may name a former leader, whose disk has failed too.
        let (mut holders, leader) = (self.members.holders(), self.replica.leader());
        holders.sort_by_key(|node| Some(*node) != leader);
        holders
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
            None => Err(Status::unavailable(NO_RAFT)),
            Some(_) => Err(Status::unavailable("no quorum of the cluster responds")),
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
        let is = self
            .record
            .flaw()
            .map_or("is a spare", |_| "waits for its repair");
        Err(Status::failed_precondition(format!(
            "this node {is}: it holds no data and may change nothing but what is said of itself. Run the command on one of: {names}"
        )))
    }
}
