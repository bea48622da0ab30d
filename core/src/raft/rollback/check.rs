//! Finds out whether this node's disk was rolled back to an older state, before the node may vote.
//!
//! A virtual machine that was rolled back, or an old image that was restored, forgets votes and log
//! entries that others count on. Raft cannot see that, and two leaders in one term or a lost write
//! follow. So each node remembers what each peer acknowledged to it ([`PeerPosition`]), and what
//! its leader reported as durable. A node that starts asks its peers for these positions. It
//! refuses to take part if its own log or vote is behind what one of them remembers.
//!
//! Until a majority of the voters has responded, counting itself, the node does not vote. It then
//! waits a while for the rest. Otherwise an old image behind a partition could help to elect a
//! leader that lacks acknowledged entries. The one voter that remembers may still be among those
//! that did not respond. In that case two members of the majority that acknowledged an entry have
//! failed, one of them by the rollback.
//!
//! The node also waits for a leader that other voters hear or heard recently. That leader may be
//! behind a slow link, or may return after a power loss. It knows best which entries this node
//! acknowledged.
//!
//! A peer that lost power may remember a slightly stale position. So the node gives up its
//! vote in every term that another voter knows, and demands more of candidates for a while
//! (`election_restriction.rs`).
//!
//! The node and the silent voters may also have used terms that no responding voter knows. A second
//! use of such a term would give other entries the same ids, and nobody could tell the two logs
//! apart. So the node skips many terms in that case. The side that goes on then has the later
//! term, and a returning voter notices the difference (`divergence.rs`).
//!
//! Only members that receive the log are believed. A spare has no log and remembers no positions,
//! so a spare's claim is false, unless the member view was rolled back together with the disk.
//! After such a claim the check waits a while for a newer member view, which other voters send to a
//! waiting node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use tonic::Request;

use super::fence::Fence;
use super::findings::{Findings, PeerReport, Verdict};
use crate::event::Event;
use crate::ids::{LogIndex, NodeId};
use crate::membership::MemberView;
use crate::proto::{peer, store};
use crate::raft::convert;
use crate::raft::instance::CurrentInstance;
use crate::raft::log::segments::PeerPosition;
use crate::raft::rpc::peers::Peers;
use crate::raft::stores::StartError;
use crate::raft::timing::config::Timing;
use crate::raft::timing::pace::micros;
use crate::raft::types::{LogId, Vote, term_of};
use crate::runtime::{self, Instant, watch};

/// How long to wait for a silent leader, as a multiple of [`RollbackCheck::timeout`]. On a LAN that
/// is 3.6 s, so that the cluster serves again within 5 s if the leader stays away.
const LEADER_MISSED: u32 = 3;

/// A node that may have forgotten terms skips at least so many, and fewer than twice as many. The
/// number is drawn, because the forgotten terms may have begun with such a skip too.
pub(super) const SKIPPED_TERMS: u64 = 10_000;

/// A vote for this node is a vote for nobody.
pub(crate) const NOBODY: NodeId = NodeId(0);

/// Compares this node's log and vote with what its peers remember of them, and responds to the
/// checks of its peers.
pub struct RollbackCheck {
    instance: Arc<CurrentInstance>,
    peers: Arc<Peers>,
    /// The reports that peers sent with their own requests to this node.
    told: watch::Sender<BTreeMap<NodeId, PeerReport>>,
    findings: Mutex<Findings>,
    /// The positions of peers in a log that waits for its repair.
    witnessed: Mutex<BTreeMap<NodeId, PeerPosition>>,
    /// The node stands for no election before its log reaches this index.
    elects_from: AtomicU64,
}

impl RollbackCheck {
    pub(in crate::raft) fn new(instance: Arc<CurrentInstance>, peers: Arc<Peers>) -> Self {
        Self {
            instance,
            peers,
            told: watch::channel(BTreeMap::new()).0,
            findings: Mutex::default(),
            witnessed: Mutex::default(),
            elects_from: AtomicU64::new(0),
        }
    }

    fn timing(&self) -> Timing {
        self.peers.pace().timing()
    }

    /// Clears the findings of an earlier instance.
    pub(crate) fn begin(&self) {
        self.told.send_if_modified(|told| {
            told.clear();
            false
        });
        *self.findings.lock() = Findings::default();
        self.witness(&[]);
    }

    /// Whether the check has passed, so that this node may vote.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.instance
            .with(|instance| instance.log.may_vote())
            .unwrap_or_default()
    }

    /// Runs the check until it passes or `deadline` is over. After the deadline the node still may
    /// not vote, and the caller must call this again.
    ///
    /// The check asks every peer, except those that have sent their report with a request of their
    /// own. It can decide at once when all voters have responded. A single dead voter must not
    /// block every restart, so the check stops waiting for the rest [`Self::timeout`] after a
    /// majority has responded. Without a majority no leader could be elected anyway.
    ///
    /// # Errors
    /// [`StartError::Forgotten`] when a peer remembers more than this node holds, and
    /// [`StartError::SecondCopy`] when a voter refuses this node.
    pub async fn run(&self, deadline: Instant) -> Result<(), StartError> {
        let me = self.peers.identity().node;
        while !self.passed() {
            let Some(held) = self.own() else {
                return Ok(());
            };
            let began = runtime::now();
            let others = self.peers.others();
            let asked = join_all(others.iter().map(|node| self.report_from(*node))).await;
            let asked: BTreeMap<_, _> = asked.into_iter().flatten().collect();
            if let Some(voter) = self.peers.incarnations().take_refusal() {
                return Err(StartError::SecondCopy {
                    voter: self.peers.name(voter),
                });
            }
            let of_this_node = |(node, said): (&NodeId, &PeerReport)| (*node, said.of_this_node);
            let mut remembered: BTreeMap<_, _> = asked.iter().map(of_this_node).collect();
            remembered.insert(me, held);
            // The view is read after the responses, because the leader may have sent a newer one
            // meanwhile.
            let view = self.peers.view();
            let voters = self.voters(&view);
            let times = (began, runtime::now());
            let verdict = {
                let mut findings = self.findings.lock();
                findings.note_own(&asked, &voters);
                findings.judge(held, &remembered, &view, &voters, self.timeout(), times)
            };
            if let Verdict::Forgotten { peer, remembered } = verdict {
                runtime::observe(|| Event::Recovered {
                    path: "memory compared and found older",
                });
                let peer = view.name(peer);
                return Err(StartError::Forgotten { peer, remembered });
            }
            if verdict == Verdict::Passed && self.forgo_votes(held, &voters).await {
                let timeout = self.timeout();
                self.findings
                    .lock()
                    .restriction
                    .begin(runtime::now(), timeout);
                self.pass();
            } else if runtime::now() >= deadline {
                return Ok(());
            } else {
                // A refused connection fails at once, so the loop needs a backoff.
                runtime::sleep((began + self.timing().election().0) - runtime::now()).await;
            }
        }
        Ok(())
    }

    /// The sets of voters in force. An election needs a majority of each set.
    ///
    /// The log may end with a change of voters that is not known to be committed. Raft counts votes
    /// by that change all the same. The member view does not have the change yet, and may name a
    /// dead node as the only voter.
    fn voters(&self, view: &MemberView) -> Vec<BTreeSet<NodeId>> {
        let metrics = self.instance.metrics();
        let logged = metrics.as_ref().map(|metrics| &metrics.membership_config);
        let newer = logged.filter(|logged| {
            let index = logged.log_id().as_ref().map_or(0, |id| id.index);
            index > view.index.0
        });
        newer.map_or_else(
            || vec![view.voters()],
            |logged| logged.membership().get_joint_config().clone(),
        )
    }

    /// How long a node waits for the last voters to respond.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.timing().election().1 * 4
    }

    /// Returns a peer's report, if the peer keeps a log and responds.
    async fn report_from(&self, node: NodeId) -> Option<(NodeId, PeerReport)> {
        if let Some(told) = self.told_by(node).await {
            return Some((node, told));
        }
        let response = self.ask(node).await?;
        let of_this_node = convert::position_in(response.term, response.last).ok()?;
        let said = PeerReport {
            of_this_node,
            own: self.position_of_peer(response.own_term, response.own_last)?,
            leader: (response.leader != 0).then_some(NodeId(response.leader)),
        };
        Some((node, said))
    }

    /// Returns the report that a peer sent unasked. When two nodes start at once, the one with the
    /// smaller id asks, and the other waits a moment for that request. This saves one of two
    /// connections.
    async fn told_by(&self, node: NodeId) -> Option<PeerReport> {
        let mut told = self.told.subscribe();
        if node < self.peers.identity().node {
            let asked = told.wait_for(|told| told.contains_key(&node));
            let _ = runtime::timeout(self.timing().floor(), asked).await;
        }
        let told = told.borrow();
        told.get(&node).copied()
    }

    async fn ask(&self, node: NodeId) -> Option<peer::RecallResponse> {
        let limit = self.peers.pace().timing_to(node).election().1;
        let memory = self.remembered(node).zip(self.own());
        let memory = memory.map(|(position, own)| peer::Memory {
            term: position.term,
            last: Some(convert::last_of(position)),
            own_term: own.term,
            own_last: Some(convert::last_of(own)),
        });
        let mut request = Request::new(peer::RecallRequest {
            route: Some(self.peers.route(node)),
            memory,
        });
        request.set_timeout(limit);
        let mut client = self.peers.client(node);
        let response = runtime::timeout(limit, client.recall(request)).await;
        let response = response
            .ok()?
            .inspect_err(|error| self.peers.note_refusal(node, error));
        Some(response.ok()?.into_inner())
    }

    /// The position that this node remembers of `node`, if it keeps a log itself.
    pub(crate) fn remembered(&self, node: NodeId) -> Option<PeerPosition> {
        self.instance
            .with(|instance| instance.log.peer_position(node).unwrap_or_default())
    }

    /// The vote and the log of this node, as far as they are on the disk or behind its fence.
    fn own(&self) -> Option<PeerPosition> {
        self.instance.with(|instance| {
            // The log is read first, so that the vote is never of an earlier term than the log.
            let last = instance.log.durable().or(instance.log.last());
            instance.log.fence().raise(held(instance.log.vote(), last))
        })
    }

    /// Decodes the vote and the log that a peer reports of itself. None if the numbers are
    /// impossible.
    fn position_of_peer(&self, term: u64, last: Option<store::LogId>) -> Option<PeerPosition> {
        let own = self.instance.with(|instance| instance.log.vote()).flatten();
        let vote = store::Vote {
            term,
            ..store::Vote::default()
        };
        convert::required_vote(Some(&vote), own.as_ref()).ok()?;
        convert::position_in(term, last).ok()
    }

    /// Gives up this node's vote in every term in which it may have voted and forgotten it. The
    /// node votes for nobody in the highest term that a responding voter knows. It skips further
    /// terms if silent `voters` may know later ones. Returns whether its vote has got that far.
    async fn forgo_votes(&self, held: PeerPosition, voters: &[BTreeSet<NodeId>]) -> bool {
        let (me, mut term) = (self.peers.identity().node, self.findings.lock().term);
        // The only voter needs no election, so only its standbys know its terms.
        let holders = [self
            .peers
            .view()
            .holders(me)
            .into_iter()
            .chain([me])
            .collect()];
        let witnesses = if voters == [BTreeSet::from([me])] {
            &holders
        } else {
            voters
        };
        if self.findings.lock().may_have_missed_terms(witnesses, me) {
            term = term.max(held.term) + SKIPPED_TERMS + runtime::random() % SKIPPED_TERMS;
        }
        if held.term >= term {
            return true;
        }
        let asked = self.instance.with(|instance| {
            instance.log.forgo_votes(term);
            let vote = VoteRequest::new(Vote::new(term, NOBODY), instance.log.last());
            (instance.raft.clone(), vote)
        });
        let Some((raft, vote)) = asked else {
            return false;
        };
        matches!(raft.vote(vote).await, Ok(response) if response.vote_granted)
    }

    /// Responds to `node`, which asks for its remembered position and sends its own report in
    /// `memory`. Returns None while this node keeps no log.
    pub(crate) fn respond(
        &self,
        node: NodeId,
        memory: Option<&peer::Memory>,
    ) -> Option<peer::RecallResponse> {
        let Some((position, own)) = self.remembered(node).zip(self.own()) else {
            return self.testify(node, memory?);
        };
        // A position with invalid numbers is ignored.
        let told = memory.and_then(|memory| {
            let of_this_node = convert::position_in(memory.term, memory.last).ok()?;
            let own = self.position_of_peer(memory.own_term, memory.own_last)?;
            // The peer has just started, so it hears no leader.
            let leader = None;
            Some(PeerReport {
                of_this_node,
                own,
                leader,
            })
        });
        if let Some(told) = told {
            self.told
                .send_if_modified(|known| known.insert(node, told) != Some(told));
        }
        let metrics = self.instance.metrics()?;
        // A recent leader may return, and it knows which entries this peer acknowledged.
        let (heard, _) = self.peers.heard_leader();
        let silence = self.timing().stretch(self.peers.pace().now() - heard);
        let leader = metrics.current_leader;
        let leader = leader.filter(|_| silence < self.timeout() * LEADER_MISSED);
        // A node of version 0.1 needs these two before it begins a log.
        let replication = metrics.replication;
        let leads = replication.is_some();
        let acknowledged = replication.and_then(|all| all.get(&node).copied().flatten());
        Some(peer::RecallResponse {
            term: position.term,
            last: Some(convert::last_of(position)),
            acknowledged: acknowledged.as_ref().map(convert::log_id_out),
            leads,
            own_term: own.term,
            own_last: Some(convert::last_of(own)),
            leader: leader.map_or(0, |leader| leader.0),
            sync_micros: micros(self.instance.with(|instance| instance.log.usual_sync())?),
        })
    }

    /// Keeps the `positions` of peers from a log that this node cannot use. A peer that holds less
    /// still learns of them.
    pub fn witness(&self, positions: &[(NodeId, PeerPosition)]) {
        *self.witnessed.lock() = positions.iter().copied().collect();
    }

    /// The response of a node without a usable log. It responds only with proof of a rollback,
    /// because any response counts towards the peer's majority.
    fn testify(&self, node: NodeId, memory: &peer::Memory) -> Option<peer::RecallResponse> {
        let position = *self.witnessed.lock().get(&node)?;
        let held = convert::position_in(memory.own_term, memory.own_last).ok()?;
        (held < position).then(|| peer::RecallResponse {
            term: position.term,
            last: Some(convert::last_of(position)),
            ..peer::RecallResponse::default()
        })
    }

    /// The fence with which this node's log has begun, while Raft runs.
    #[must_use]
    pub fn fence(&self) -> Option<Fence> {
        self.instance.with(|instance| instance.log.fence())
    }

    /// Remembers the position that `node` has on its disk.
    pub(crate) fn remember(&self, node: NodeId, position: PeerPosition) {
        self.instance
            .with(|instance| instance.log.remember(node, position));
    }

    /// Forgets what `node` acknowledged: that node has deleted its log on purpose.
    pub fn forget(&self, node: NodeId) {
        self.instance.with(|instance| instance.log.forget(node));
    }

    /// Lets this node vote. Either its log and vote match what its peers remember, or its stores
    /// are new and no peer can remember anything.
    pub(crate) fn pass(&self) {
        self.instance.with(|instance| instance.log.allow_votes());
        self.allow_elections();
    }

    /// Lets this node stand for election, if it may vote and its log reaches far enough.
    pub fn allow_elections(&self) {
        let from = self.elects_from.load(Ordering::SeqCst);
        let last = self
            .instance
            .with(|it| it.log.durable().or(it.log.last()))
            .flatten();
        if last.map_or(0, |last| last.index) >= from
            && self.allows_candidate(last.as_ref())
            && let Some(raft) = self.instance.checked_raft()
        {
            raft.runtime_config().elect(true);
        }
    }

    /// Whether a candidate whose log ends with `last` has the entries that this node may have
    /// forgotten.
    pub(crate) fn allows_candidate(&self, last: Option<&LogId>) -> bool {
        let last = last.map_or((0, 0), |last| (term_of(last), last.index));
        self.fence().is_some_and(|fence| fence.allows(last))
            && self
                .findings
                .lock()
                .restriction
                .allows(runtime::now(), last)
    }

    /// Probes the voter with the longest log while this node waits for its election. A response
    /// prolongs the election restriction.
    pub async fn look_after_longest_log(&self) {
        let Some(own) = self.own() else {
            return;
        };
        let voter = self
            .findings
            .lock()
            .restriction
            .waits_for(runtime::now(), own.last);
        if let Some(voter) = voter
            && self.ask(voter).await.is_some()
        {
            let timeout = self.timeout();
            self.findings
                .lock()
                .restriction
                .prolong(runtime::now(), timeout);
        }
    }

    /// Keeps this node from standing for election until its log reaches `index`. A shorter log says
    /// nothing about the present cluster.
    pub fn set_elects_from(&self, index: LogIndex) {
        self.elects_from.store(index.0, Ordering::SeqCst);
    }

    /// The index that [`Self::set_elects_from`] was given.
    #[must_use]
    pub fn elects_from(&self) -> LogIndex {
        LogIndex(self.elects_from.load(Ordering::SeqCst))
    }
}

/// The position of a node that holds `vote` and a log up to `last`. The node has forgotten
/// something if a peer remembers a higher one.
fn held(vote: Option<Vote>, last: Option<LogId>) -> PeerPosition {
    PeerPosition {
        term: vote.map_or(0, |vote| vote.leader_id.term),
        last: last.map_or((0, 0), |last| (term_of(&last), last.index)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::log_id;

    #[test]
    fn a_node_has_forgotten_something_if_it_is_behind_what_it_acknowledged() {
        let remembered = PeerPosition {
            term: 5,
            last: (4, 90),
        };
        let forgotten = |term, last: (u64, u64)| {
            held(
                Some(Vote::new(term, NodeId(1))),
                Some(log_id(last.0, last.1)),
            ) < remembered
        };
        assert!(!forgotten(5, (4, 90)), "just as it was");
        assert!(!forgotten(6, (3, 10)), "truncated by a later leader");
        assert!(
            !forgotten(5, (5, 2)),
            "a newer entry counts more than many old ones"
        );
        assert!(forgotten(5, (4, 89)), "an entry is gone");
        assert!(forgotten(4, (4, 95)), "a vote is gone");
        assert!(held(None, None) < remembered, "everything is gone");
    }
}
