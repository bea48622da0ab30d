//! The one source for who leads: Raft or the member view, corrected by probes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tonic::Status;

use super::addresses;
use super::leader_table::{Claim, LeaderTable, Local};
use super::peer_port::PeerPort;
use crate::ids::NodeId;
use crate::node::directory::node_record::RecordFile;
use crate::proto::join::membership_client::MembershipClient;
use crate::proto::join::{NodeAddresses, ProbeRequest, ProbeResponse};
use crate::raft::replica::Replica;
use crate::raft::rpc::peers::with_timeout;
use crate::runtime::{self, Instant};
use crate::transport::Channel;

/// A disk stalls when it has finished no write for this long. A stall causes at most one round of
/// probes in this interval.
const STALL: Duration = Duration::from_millis(500);

/// The shortest time between two surveys, for each member. A survey costs each member a handshake.
const SURVEY_PAUSE: Duration = Duration::from_millis(250);

/// Where a leader's decision is made.
pub(crate) enum Decider {
    /// On this node, which leads.
    Here,
    /// On the leader, which this client reaches.
    There(MembershipClient<Channel>),
}

/// The leader, as far as this node can find out.
pub(crate) struct Leader {
    replica: Arc<Replica>,
    record: Arc<RecordFile>,
    peer_port: Arc<PeerPort>,
    table: Mutex<LeaderTable>,
    /// When the last survey began.
    surveyed: Mutex<Option<Instant>>,
    /// When the last round of probes for a stall ended. Held during a round, so callers share it.
    stall_probed: tokio::sync::Mutex<Option<Instant>>,
}

impl Leader {
    /// Creates the source for a node that others reach at `peer_port`.
    pub(crate) fn new(
        replica: Arc<Replica>,
        record: Arc<RecordFile>,
        peer_port: Arc<PeerPort>,
    ) -> Self {
        Self {
            peer_port,
            replica,
            record,
            table: Mutex::default(),
            surveyed: Mutex::default(),
            stall_probed: tokio::sync::Mutex::default(),
        }
    }

    fn me(&self) -> NodeId {
        self.replica.peers().identity().node
    }

    /// This node's id and its advertised peer addresses.
    fn own(&self) -> NodeAddresses {
        NodeAddresses {
            node: self.me().0,
            peer_addresses: self.peer_port.addresses(),
        }
    }

    fn local(&self) -> Local {
        let view = self.replica.peers().view();
        Local {
            // A spare takes no part in Raft. The leader sends it the member view.
            leader: match self.record.holds_log() {
                // So it does for a member whose Raft has ended.
                true if self.replica.avoids_disk() => {
                    let shown = view.leader.filter(|leader| *leader != self.me());
                    self.replica.leader().or(shown)
                }
                true => self.replica.leader(),
                false => view.leader,
            },
            term: self.replica.raft().map(|_| self.replica.term()),
            view: view.index,
        }
    }

    /// The most likely leader. Sends no probe.
    pub(crate) fn get(&self) -> Option<NodeId> {
        let local = self.local();
        let leader = self.table.lock().leader(local);
        leader.filter(|_| self.replica.problem().newer_epoch().is_none())
    }

    /// Where a leader's decision is made now.
    ///
    /// # Errors
    /// When no leader is known.
    pub(crate) fn decider(&self) -> Result<Decider, Status> {
        match self.get() {
            Some(leader) if leader == self.me() => Ok(Decider::Here),
            Some(leader) => Ok(Decider::There(self.replica.peers().membership(leader))),
            None => Err(Status::unavailable(
                "the cluster has no leader at the moment; without a quorum nothing can be changed, see `quorate status`",
            )),
        }
    }

    /// Completes when this node's disk stalls and another voter leads without Raft knowing it.
    ///
    /// openraft does nothing while it waits for the fsync of a vote, so it keeps naming the old
    /// leader. Lease renewals cannot wait for the disk, because the new leader counts their time.
    pub(crate) async fn elected_during_stall(&self) -> NodeId {
        loop {
            if self.replica.stalled_for() >= STALL {
                let mut probed = self.stall_probed.lock().await;
                if probed.is_none_or(|at| runtime::now() - at >= STALL) {
                    let voters = self.replica.peers().view().voters();
                    let timeout = self.replica.timing().election().1;
                    let claims = self.probe(voters.into_iter().collect(), timeout).await;
                    let view = self.replica.peers().view();
                    self.table.lock().confirm(self.me(), &view, &claims);
                    *probed = Some(runtime::now());
                }
                let local = self.local();
                if let Some(leader) = self.table.lock().confirmed(local) {
                    return leader;
                }
            }
            runtime::sleep(STALL).await;
        }
    }

    /// Probes every member that holds data. Each learns where this node is, and tells where the
    /// other members are and who leads. Silent members are looked for at all known addresses.
    pub(crate) async fn search(&self) {
        let holders = self.replica.peers().view().holders(self.me());
        let timeout = self.replica.timing().request_timeout();
        let mut claims = self.probe(holders.clone(), timeout).await;
        let view = self.replica.peers().view();
        self.table.lock().record(self.me(), &view, &claims);
        let mut silent = holders;
        silent.retain(|node| claims.iter().all(|claim| claim.from != *node));
        let has_leader = claims.iter().any(|claim| claim.leader == claim.from);
        if silent.is_empty() || has_leader || !self.may_survey(view.members.len()) {
            return;
        }
        let found = addresses::survey(self.replica.peers(), &self.peer_port.addresses()).await;
        silent.retain(|node| found.contains(node));
        claims.extend(self.probe(silent, timeout).await);
        self.table.lock().record(self.me(), &view, &claims);
    }

    /// Counts a survey among so many `members`, unless the last one was a moment ago.
    fn may_survey(&self, members: usize) -> bool {
        let (mut surveyed, now) = (self.surveyed.lock(), runtime::now());
        let is_due = surveyed.is_none_or(|at| now - at >= SURVEY_PAUSE * members as u32);
        if is_due {
            *surveyed = Some(now);
        }
        is_due
    }

    /// Sends one round of probes, and learns the addresses in the responses.
    async fn probe(&self, nodes: Vec<NodeId>, timeout: Duration) -> Vec<Claim> {
        let peers = self.replica.peers();
        let others = nodes.into_iter().filter(|node| *node != self.me());
        let probes = others.map(|from| async move {
            let nodes = addresses::known(peers.shared_view(), &self.own());
            let request = with_timeout(
                ProbeRequest {
                    nodes,
                    incarnation: peers.incarnations().own(),
                },
                timeout,
            );
            let response = peers.membership(from).probe(request).await;
            let response = response
                .inspect_err(|error| peers.note_refusal(from, error))
                .ok()?
                .into_inner();
            addresses::learn(peers.shared_view(), self.me(), from, &response.nodes);
            let (term, leader) = (response.term, NodeId(response.leader));
            Some(Claim { term, leader, from })
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Responds to a probe of the member `from`. The response repeats no claim of another member,
    /// so a false claim does not spread.
    pub(crate) fn respond(&self, from: NodeId, probe: &ProbeRequest) -> ProbeResponse {
        let shared = self.replica.peers().shared_view();
        addresses::learn(shared, self.me(), from, &probe.nodes);
        let leader = self.replica.leader().or(shared.get().leader);
        ProbeResponse {
            nodes: addresses::known(shared, &self.own()),
            term: self.replica.term(),
            leader: leader.map_or(0, |leader| leader.0),
        }
    }
}
