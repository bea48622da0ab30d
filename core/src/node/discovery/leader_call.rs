//! Runs a decision here while this node leads, and otherwise asks the leader over the members'
//! service.

use std::sync::Arc;

use tonic::{Request, Status};

use super::leader_search::LeaderHint;
use crate::ids::NodeId;
use crate::node::context::NodeContext;
use crate::proto::join::membership_client::MembershipClient;
use crate::transport::Channel;

/// Where a leader's decision is made.
pub(crate) enum Decider {
    /// On this node, which leads.
    Here,
    /// On the leader, which this client reaches.
    There(MembershipClient<Channel>),
}

/// The way from this node to the leader.
pub(crate) struct LeaderCall {
    node: Arc<NodeContext>,
    hint: Arc<LeaderHint>,
}

impl LeaderCall {
    pub(crate) fn new(node: Arc<NodeContext>, hint: Arc<LeaderHint>) -> Self {
        Self { node, hint }
    }

    /// The leader, as far as this node knows. A spare has no part in Raft and knows what it was
    /// shown.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.hint.correct(if self.node.record.holds_log() {
            self.node.replica.leader()
        } else {
            self.node.members.view().leader
        })
    }

    /// Where a leader's decision is made now.
    ///
    /// # Errors
    /// When no leader is known.
    pub(crate) fn decider(&self) -> Result<Decider, Status> {
        match self.leader() {
            Some(leader) if leader == self.node.identity().node => Ok(Decider::Here),
            Some(leader) => {
                let peers = self.node.replica.peers();
                Ok(Decider::There(peers.membership(leader)))
            }
            None => Err(Status::unavailable(
                "the cluster has no leader at the moment; without a quorum nothing can be changed, see `quorate recover`",
            )),
        }
    }

    /// A request with the usual deadline for the leader.
    pub(crate) fn in_time<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.node.replica.timing().request_timeout());
        request
    }

    /// Refuses a command on a spare, which may change only its own row of the member table, whoever
    /// types there.
    ///
    /// # Errors
    /// On a spare, with the members on which the command works.
    pub(crate) fn refuse_as_spare(&self) -> Result<(), Status> {
        if self.node.record.holds_log() {
            return Ok(());
        }
        let view = self.node.members.view();
        let holders = self.node.members.holders();
        let names = holders
            .iter()
            .filter_map(|node| Some(view.members.get(node)?.name.as_str()));
        let names = names.collect::<Vec<_>>().join(", ");
        Err(Status::failed_precondition(format!(
            "this node is a spare: it holds no data and may change nothing but what is said of itself. Run the command on one of: {names}"
        )))
    }
}
