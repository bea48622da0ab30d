//! The leader, and how leadership is transferred.
//!
//! openraft cannot cancel a transfer. During a transfer the leader sends no heartbeats and takes no
//! writes, and a transfer to a dead target costs an election. So leadership goes only to a voter
//! that responded recently and is *level*: it has the leader's whole log. The leader appends
//! nothing while it waits for a voter to become level.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use parking_lot::Mutex;

use super::instance::CurrentInstance;
use super::proposer::Pause;
use super::rollback::check::NOBODY;
use super::rpc::peers::Peers;
use super::runtime::RaftInstant;
use super::types::{Metrics, NodeRaft};
use crate::event::Event;
use crate::ids::NodeId;
use crate::runtime::{self, Instant, fault_point};

/// Why leadership was not transferred to the node that was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This node does not lead.
    #[error("this node does not lead")]
    NotLeader,
    /// The target does not vote, was not heard lately, or lacks log entries.
    #[error("the target is no voter that could lead at once")]
    NotReady,
    /// Raft does not run here.
    #[error("raft does not run")]
    Stopped,
    /// The target did not become leader in time.
    #[error("the target does not lead yet")]
    Late,
}

/// This node's view of who leads, and its way to transfer leadership.
pub struct Leadership {
    instance: Arc<CurrentInstance>,
    peers: Arc<Peers>,
    pause: Pause,
    /// When this node was last seen to lead a quorum. A leader hears no leader.
    led: Mutex<RaftInstant>,
}

impl Leadership {
    pub(super) fn new(instance: Arc<CurrentInstance>, peers: Arc<Peers>, pause: Pause) -> Self {
        Self {
            instance,
            peers,
            pause,
            led: Mutex::new(RaftInstant::real(Instant::default())),
        }
    }

    fn me(&self) -> NodeId {
        self.peers.identity().node
    }

    /// The leader, as far as this node knows.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        let leader = |raft: &NodeRaft| raft.metrics().borrow().current_leader;
        self.instance
            .with(|instance| leader(&instance.raft))
            .flatten()
    }

    /// Whether this node leads.
    #[must_use]
    pub fn is_here(&self) -> bool {
        self.leader() == Some(self.me())
    }

    /// The leader that clients are told of: in `Status`, on the health pages, in the metrics, and
    /// to calls that require a leader. `None` once this node is out of touch.
    ///
    /// Raft knows no leader during an election. A short election is no outage, so the last leader
    /// is named meanwhile. If that was this node, the candidate that it has voted for is named.
    #[must_use]
    pub fn for_clients(&self) -> Option<NodeId> {
        if !self.is_in_touch() {
            return None;
        }
        self.leader().or_else(|| {
            let vote = self.instance.with(|it| it.raft.metrics().borrow().vote)?;
            let (heard, leader) = self.peers.heard_leader();
            let has_led = *self.led.lock() > heard;
            let last = has_led.then_some(vote.leader_id.voted_for).or(leader);
            last.filter(|node| *node != self.me() && *node != NOBODY)
        })
    }

    /// Whether this node has lately heard a leader that has a quorum, or has led one. Raft keeps
    /// the leader of its last term, however long that one has been silent.
    #[must_use]
    pub fn is_in_touch(&self) -> bool {
        let silence = self.since_led().min(self.peers.quorum_silence());
        !self.peers.pace().timing().is_lost(silence)
    }

    /// For how long this node has neither heard a leader nor led a quorum, on openraft's clock.
    pub(super) fn silence(&self) -> Duration {
        let (heard, _) = self.peers.heard_leader();
        self.since_led().min(self.peers.pace().now() - heard)
    }

    /// For how long this node has not led a quorum, on openraft's clock.
    ///
    /// The time as a leader counts only as far as calls have seen it, so a task has to call this
    /// several times per election timeout.
    fn since_led(&self) -> Duration {
        let acknowledged = self.acknowledged_by_quorum();
        let mut led = self.led.lock();
        *led = acknowledged.map_or(*led, |acknowledged| acknowledged.max(*led));
        self.peers.pace().quorum().note_acknowledged(*led);
        self.peers.pace().now() - *led
    }

    /// When a quorum last acknowledged this node as its leader. `None` unless it leads.
    fn acknowledged_by_quorum(&self) -> Option<RaftInstant> {
        if !self.is_here() {
            return None;
        }
        let acknowledged = self.instance.with(|instance| {
            let metrics = instance.raft.metrics();
            let metrics = metrics.borrow();
            // A single voter is its own quorum, and acknowledges nothing to itself.
            if metrics.membership_config.membership().voter_ids().count() <= 1 {
                return Some(self.peers.pace().now());
            }
            metrics.last_quorum_acked.map(|acked| *acked)
        });
        acknowledged.flatten()
    }

    /// Voters that may take over at once: heard within two heartbeats, and level with the log.
    #[must_use]
    pub fn heirs(&self) -> Vec<NodeId> {
        let metrics = self.instance.metrics();
        let candidates = metrics.map(|metrics| self.candidates(&metrics));
        let level = candidates.into_iter().flatten().filter(|(_, level)| *level);
        level.map(|(node, _)| node).collect()
    }

    /// Whether the other voters that were heard within two heartbeats can elect one of them without
    /// this leader.
    #[must_use]
    pub fn is_dispensable(&self) -> bool {
        self.instance.metrics().is_some_and(|metrics| {
            let voters = metrics.membership_config.membership().voter_ids().count();
            self.candidates(&metrics).len() > voters / 2
        })
    }

    /// Lists the other voters that were heard within two heartbeats, and whether each is level with
    /// the log. Distant voters come last. None unless this node leads.
    fn candidates(&self, metrics: &Metrics) -> Vec<(NodeId, bool)> {
        let (ServerState::Leader, Some(replication), Some(heartbeat)) =
            (metrics.state, &metrics.replication, &metrics.heartbeat)
        else {
            return Vec::new();
        };
        let pace = self.peers.pace();
        let recent = |node: &NodeId| {
            let acked = heartbeat.get(node).copied().flatten();
            acked.is_some_and(|acked| pace.is_recent(*node, *acked, 2))
        };
        let level = |node: &NodeId| {
            replication.get(node).copied().flatten().map(|id| id.index) == metrics.last_log_index
        };
        let voters = metrics.membership_config.membership().voter_ids();
        let mut others: Vec<_> = voters
            .filter(|node| *node != self.me() && recent(node))
            .map(|node| (node, level(&node)))
            .collect();
        others.sort_by_cached_key(|(node, _)| pace.timing_to(*node).heartbeat());
        others
    }

    /// Transfers leadership to `to`, if it is a voter that may take over at once.
    ///
    /// # Errors
    /// See [`TransferError`].
    pub async fn move_to(&self, to: NodeId) -> Result<(), TransferError> {
        if !self.is_here() {
            return Err(TransferError::NotLeader);
        }
        if to == self.me() {
            return Ok(());
        }
        if !self.heirs().contains(&to) {
            return Err(TransferError::NotReady);
        }
        let raft = self.instance.raft().ok_or(TransferError::Stopped)?;
        fault_point!("buggify/leadership.heir-chosen");
        raft.trigger()
            .transfer_leader(to)
            .await
            .map_err(|_| TransferError::Stopped)?;
        let mut metrics = raft.metrics();
        let moved = metrics.wait_for(|metrics| metrics.current_leader == Some(to));
        let timeout = self.peers.pace().timing_to(to).request_timeout();
        match runtime::timeout(timeout, moved).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(TransferError::Late),
        }
    }

    /// Like [`Self::move_to`], but first gives a responsive target one election timeout to catch
    /// up. Under load no voter is level with the log, so writes of clients wait until the call
    /// ends.
    ///
    /// # Errors
    /// See [`TransferError`].
    pub async fn move_when_level(&self, to: NodeId) -> Result<(), TransferError> {
        let raft = self.instance.raft().ok_or(TransferError::NotLeader)?;
        let _pause = self.pause.begin();
        let level = self.wait_for_heir(&raft, |node| node == to);
        let timeout = self.peers.pace().timing_to(to).election().0;
        let _checked_again = runtime::timeout(timeout, level).await;
        self.move_to(to).await
    }

    /// Transfers leadership to any voter, as [`Self::transfer_to`] does.
    pub async fn transfer(&self, limit: Duration) -> Option<NodeId> {
        self.transfer_to(|_| true, limit).await
    }

    /// Transfers leadership to a voter that `fits`. Returns that voter once another node leads or
    /// `limit` is over. A distant voter gets an election timeout of its own link.
    ///
    /// Writes of clients wait for the next leader meanwhile. Without such a voter nothing is done.
    pub async fn transfer_to(
        &self,
        fits: impl Fn(NodeId) -> bool + Send,
        limit: Duration,
    ) -> Option<NodeId> {
        let raft = self.instance.raft()?;
        let _pause = self.pause.begin();
        let heir = runtime::timeout(limit, self.wait_for_heir(&raft, fits)).await;
        let heir = heir.ok().flatten()?;
        fault_point!("buggify/leadership.hand-over");
        raft.trigger().transfer_leader(heir).await.ok()?;
        let mut metrics = raft.metrics();
        let changed = metrics.wait_for(|metrics| {
            metrics
                .current_leader
                .is_some_and(|leader| leader != self.me())
        });
        let limit = limit.max(self.peers.pace().timing_to(heir).election().1);
        if matches!(runtime::timeout(limit, changed).await, Ok(Ok(_))) {
            runtime::observe(|| Event::Recovered {
                path: "leadership transferred",
            });
        }
        Some(heir)
    }

    /// Waits until a voter that `fits` is level. Returns None when no such voter responds.
    async fn wait_for_heir(
        &self,
        raft: &NodeRaft,
        fits: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let mut metrics = raft.metrics();
        loop {
            let candidates = self.candidates(&metrics.borrow_and_update());
            let mut fitting = candidates
                .into_iter()
                .filter(|(node, _)| fits(*node))
                .peekable();
            fitting.peek()?;
            if let Some((heir, _)) = fitting.find(|(_, level)| *level) {
                return Some(heir);
            }
            metrics.changed().await.ok()?;
        }
    }
}
