//! Carries the planner's steps out, one at a time, on the node that leads.
//!
//! Each round reads the member table, Raft's membership and the latest heartbeats again. Only the
//! log remembers an unfinished step of an earlier leader. So a new leader first ends a joint
//! configuration, and then repairs differences between the member table and Raft's membership.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;

use super::leader_observations::{Asked, LeaderObservations};
use super::member_clocks::MemberClocks;
use super::member_reports::Inquiry;
use super::role_changes::{repair, role_message, roles_after, standbys_after};
use super::signing_key::SigningKey;
use super::status_board::StatusBoard;
use crate::event::Event;
use crate::ids::NodeId;
use crate::membership::assessment::Assessment;
use crate::membership::health::{Arrival, Health};
use crate::membership::plan::{Plan, Step, by_name};
use crate::membership::planner::{Configuration, OwnTerm, RaftFacts, plan_assessed};
use crate::membership::policy::Policy;
use crate::membership::role::{MemberFacts, Role, Signer};
use crate::membership::status::Status;
use crate::node::discovery::known_members::KnownMembers;
use crate::proto::store;
use crate::raft::replica::Replica;
use crate::raft::rpc::peers::with_timeout;
use crate::raft::types::{Metrics, StoredMembership, term_of};
use crate::runtime::{self, Instant, WallTime, fault_point};
use crate::state::{StateError, command};
use crate::tls::validity::NODE_LIFE;

/// Interval between two rounds of the planner.
const ROUND: Duration = Duration::from_millis(250);

/// Runs the planner while this node leads, and carries out its steps.
pub(crate) struct RoleController {
    replica: Arc<Replica>,
    members: Arc<KnownMembers>,
    signing_key: Arc<SigningKey>,
    /// Shows what the planner waits for.
    status: Arc<StatusBoard>,
    /// The members' time, which decides how long tombstones are kept.
    clocks: Arc<MemberClocks>,
    policy: Policy,
    /// This leader's observations in its current term.
    watch: Option<LeaderObservations>,
    /// The observations of the last term in which this node has led, and the end of that term.
    earlier: Option<(Health, Instant)>,
    /// Since when this process has known each member, also as a follower.
    known_since: BTreeMap<NodeId, Instant>,
    /// The last step, if it failed. It is tried four times a second.
    failed: Option<FailedStep>,
}

/// A step that did not succeed.
#[derive(PartialEq, Eq)]
struct FailedStep {
    step: String,
    error: String,
}

/// Raft's state as one round sees it.
struct RaftStatus {
    term: u64,
    facts: RaftFacts,
    membership: StoredMembership,
    /// For each node that acknowledged recently, the number of log entries that it lacks. `None` if
    /// it has no log yet.
    heard: BTreeMap<NodeId, Option<u64>>,
}

impl RoleController {
    pub(crate) fn new(
        replica: Arc<Replica>,
        members: Arc<KnownMembers>,
        signing_key: Arc<SigningKey>,
        status: Arc<StatusBoard>,
        clocks: Arc<MemberClocks>,
        policy: Policy,
    ) -> Self {
        Self {
            replica,
            members,
            signing_key,
            status,
            clocks,
            policy,
            watch: None,
            earlier: None,
            known_since: BTreeMap::new(),
            failed: None,
        }
    }

    pub(crate) async fn run(mut self) {
        loop {
            runtime::next_round(ROUND).await;
            self.note_members();
            self.round().await;
        }
    }

    fn note_members(&mut self) {
        let view = self.members.view();
        self.known_since
            .retain(|node, _| view.members.contains_key(node));
        for node in view.members.keys() {
            self.known_since.entry(*node).or_insert_with(runtime::now);
        }
    }

    async fn round(&mut self) {
        let Some(raft_status) = self
            .replica
            .metrics()
            .and_then(|metrics| self.look(&metrics))
        else {
            if let Some(ended) = self.watch.take() {
                self.earlier = Some((ended.health, runtime::now()));
            }
            self.failed = None;
            self.status.set(None);
            return;
        };
        if raft_status.facts.own_term == OwnTerm::Applied {
            let term = raft_status.term;
            runtime::observe(|| Event::Planned { term });
        }
        let members = match self.read_members(raft_status.term).await {
            Ok(members) => members,
            Err(error) => {
                return self
                    .replica
                    .problem()
                    .note_failed_read(&error, runtime::now());
            }
        };
        // A new cluster has a leader before its first command has made a member.
        if members.is_empty() {
            return;
        }
        self.observe(&members, &raft_status);
        self.ask(&members, &raft_status).await;
        let Some(watch) = &self.watch else {
            return;
        };
        assert_eq!(
            watch.term, raft_status.term,
            "observations end with their term"
        );
        let facts: Vec<_> = members
            .iter()
            .filter_map(|member| {
                let node = NodeId(member.id);
                // The leader needs no report of itself.
                let signer = if node == raft_status.facts.leader {
                    self.signing_key.signer()
                } else if watch.signers.contains(&node) {
                    Signer::Held
                } else {
                    Signer::Missing
                };
                MemberFacts::from_stored(member, signer)
            })
            .collect();
        let leader = raft_status.facts.leader;
        let assessment =
            Assessment::assess(&facts, &watch.health, leader, &self.policy, runtime::now());
        let planned = plan_assessed(&assessment, raft_status.facts, &self.policy);
        let view = self.members.view();
        let status = Status::compute(
            view.cluster,
            view.epoch,
            &members,
            &watch.reports,
            &assessment,
            &planned,
        );
        self.status.set(Some(status));
        let repaired = match (raft_status.facts.own_term, raft_status.facts.configuration) {
            (OwnTerm::Applied, Configuration::Uniform) => repair(&members, &raft_status.membership),
            _ => None,
        };
        let step = match (repaired, planned) {
            (Some(change), _) => Step::ChangeRoles(change),
            (None, Plan::Wait(_)) => {
                if let Some(FailedStep { step, .. }) = self.failed.take() {
                    tracing::info!(
                        step,
                        "the step that had failed is done, or not needed any more"
                    );
                }
                return;
            }
            (None, Plan::Step(step)) => step,
        };
        let text = step.text(&by_name(&members));
        if self
            .failed
            .as_ref()
            .is_none_or(|failed| failed.step != text)
        {
            tracing::info!(step = text, "membership changes");
        }
        let demoted: Vec<NodeId> = match &step {
            Step::ChangeRoles(change) => {
                let roles = change.roles.iter();
                let demoted = roles.filter(|(_, role)| **role != Role::Voter);
                demoted.map(|(node, _)| *node).collect()
            }
            _ => Vec::new(),
        };
        let given_key = match &step {
            Step::HandOverSigner { to } => Some(*to),
            _ => None,
        };
        // Without a quorum the step would never end, and the status would not be updated.
        // A member that is given the key first asks for a new certificate over its own link.
        let pace = self.replica.peers().pace();
        let timing = given_key.map_or_else(|| pace.timing(), |node| pace.timing_to(node));
        let limit = timing.request_timeout();
        let carried_out =
            runtime::timeout(limit, self.carry_out(step, &members, &raft_status)).await;
        let outcome = carried_out.unwrap_or_else(|_| Err("it takes too long".to_owned()));
        if let Some(watch) = &mut self.watch {
            // Each demoted node deletes the key now, whatever it reported before.
            for node in demoted {
                watch.signers.remove(&node);
                watch.pending.cancel(node);
            }
            // A report on its way is older than the key.
            if let Some(node) = given_key {
                watch.pending.cancel(node);
            }
            // The node counts as a holder at once. Its next report would come only a second later,
            // after further rounds.
            watch.signers.extend(given_key.filter(|_| outcome.is_ok()));
        }
        let failed = outcome.err().map(|error| FailedStep { step: text, error });
        if let Some(FailedStep { step, error }) = failed.as_ref().filter(|_| failed != self.failed)
        {
            tracing::warn!(
                step,
                error,
                "the step failed; it is retried, and logged again only if the error changes"
            );
        }
        // A success is logged when nothing is left to do.
        self.failed = failed.or_else(|| self.failed.take());
    }

    /// Reads Raft's state, while this node leads.
    fn look(&self, metrics: &Metrics) -> Option<RaftStatus> {
        let me = self.replica.peers().identity().node;
        if metrics.state != ServerState::Leader || metrics.current_leader != Some(me) {
            return None;
        }
        let last = metrics.last_log_index.unwrap_or(0);
        let pace = self.replica.peers().pace();
        let mut heard = BTreeMap::from([(me, Some(0))]);
        for (node, acked) in metrics.heartbeat.iter().flatten() {
            if acked.is_some_and(|acked| pace.is_recent(*node, *acked, 4)) {
                let matched = metrics
                    .replication
                    .as_ref()
                    .and_then(|all| all.get(node).copied().flatten());
                heard.insert(*node, matched.map(|id| last.saturating_sub(id.index)));
            }
        }
        // The member table reflects the applied entries only, but Raft's membership also reflects
        // entries that are not applied yet. The two can be compared only when this node has applied
        // an entry of its own term and the last membership entry. Otherwise a member that was just
        // removed would look like one that Raft's membership lacks by mistake.
        let applied = metrics.last_applied.as_ref();
        let own_term = match applied {
            Some(id)
                if term_of(id) == metrics.current_term
                    && metrics.membership_config.log_id().as_ref() <= applied =>
            {
                OwnTerm::Applied
            }
            _ => OwnTerm::Pending,
        };
        Some(RaftStatus {
            term: metrics.current_term,
            facts: RaftFacts {
                leader: me,
                configuration: match metrics
                    .membership_config
                    .membership()
                    .get_joint_config()
                    .len()
                {
                    0 | 1 => Configuration::Uniform,
                    _ => Configuration::Joint,
                },
                own_term,
            },
            membership: metrics.membership_config.as_ref().clone(),
            heard,
        })
    }

    /// Returns the member table, read again when it has changed. Observations of another term are
    /// dropped.
    async fn read_members(&mut self, term: u64) -> Result<Arc<[store::Member]>, StateError> {
        // The counter is read first, so that a change during the read causes another read.
        let changes = self.replica.cluster_changes();
        let is_read = |watch: &&LeaderObservations| {
            watch.term == term && changes.is_some() && watch.read_at == changes
        };
        if let Some(watch) = self.watch.as_ref().filter(is_read) {
            return Ok(Arc::clone(&watch.members));
        }
        let members: Arc<[_]> = self.replica.members().await?.into();
        let watch = self.watch.take().filter(|watch| watch.term == term);
        self.watch = Some(LeaderObservations {
            read_at: changes,
            members: Arc::clone(&members),
            ..watch.unwrap_or_else(|| LeaderObservations::new(term))
        });
        Ok(members)
    }

    /// Records the acknowledgements of Raft's heartbeats in the members' health.
    fn observe(&mut self, members: &[store::Member], raft_status: &RaftStatus) {
        let now = runtime::now();
        let Some(watch) = self.watch.as_mut() else {
            return;
        };
        for member in members {
            let settled = WallTime::from_millis(member.admitted_at_ms) + self.policy.stabilisation;
            // The time of the admission is from another node's clock, which may be ahead.
            let known = self.known_since.get(&NodeId(member.id));
            let is_familiar = known.is_some_and(|it| now.since(*it) >= self.policy.stabilisation);
            let arrival = if is_familiar || settled <= runtime::wall() {
                Arrival::Established
            } else {
                Arrival::Newcomer
            };
            watch.health.watch(NodeId(member.id), arrival, now);
        }
        if let Some(earlier) = self.earlier.take() {
            watch.health.resume(&earlier, &self.policy, now);
        }
        let is_member = |node: NodeId| members.iter().any(|member| member.id == node.0);
        watch.health.retain(is_member);
        watch.signers.retain(|node| is_member(*node));
        watch.reports.retain(|node, _| is_member(*node));
        watch.asked.retain(|node, _| is_member(*node));
        watch.pending.retain(is_member);
        for (node, lag) in &raft_status.heard {
            watch.health.heard(*node, *lag, &self.policy, now);
        }
        let mut newest = None;
        for member in members {
            let node = NodeId(member.id);
            if Role::from_stored(member.role).is_none_or(Role::receives_log) {
                watch.health.note_receiver(node);
            } else if watch.health.spare_since(node).is_none() {
                let view = newest.get_or_insert_with(|| self.members.newest_view());
                let row = view.members.get(&node);
                if row.is_some_and(|row| row.role == member.role) {
                    watch.health.note_spare(node, view.index.0);
                }
            }
        }
    }

    /// Sends a status request to every member for which one is due. Raft's heartbeats do not reach
    /// spares. They also do not tell whether a member holds the signing key, what its clock says,
    /// and which problems it has.
    async fn ask(&mut self, members: &[store::Member], raft_status: &RaftStatus) {
        let Some(watch) = self.watch.as_mut() else {
            return;
        };
        let (now, changed_at) = (runtime::now(), self.members.changed_at());
        let is_over = |asked: &Asked| asked.is_over(changed_at, now);
        let due: Vec<NodeId> = members
            .iter()
            .map(|member| NodeId(member.id))
            .filter(|node| watch.asked.get(node).is_none_or(is_over))
            .filter(|node| !watch.pending.contains(*node))
            .collect();
        for node in &due {
            let asked = Asked {
                at: now,
                informed: None,
            };
            watch.asked.insert(*node, asked);
        }
        let receives_log = |node: NodeId| {
            let mut in_raft = raft_status.membership.membership().nodes();
            in_raft.any(|(known, _)| *known == node)
        };
        for node in due {
            watch.pending.start(Inquiry {
                replica: Arc::clone(&self.replica),
                members: Arc::clone(&self.members),
                status: Arc::clone(&self.status),
                node,
                receives_log: receives_log(node),
                news_of: changed_at.max(watch.health.spare_since(node).unwrap_or(0)),
            });
        }
        for (node, response) in watch.pending.collect(ROUND).await {
            if !receives_log(node) {
                watch.health.responded(node, &self.policy, runtime::now());
                if let Some(asked) = watch.asked.get_mut(&node) {
                    asked.informed = response.informed;
                }
            }
            watch.health.said_of_log(node, response.said_of_log);
            if response.holds_signer {
                watch.signers.insert(node);
            } else {
                watch.signers.remove(&node);
            }
            watch.reports.insert(node, response.report);
        }
    }

    async fn carry_out(
        &self,
        step: Step,
        members: &[store::Member],
        raft_status: &RaftStatus,
    ) -> Result<(), String> {
        let facts = raft_status.facts;
        assert_eq!(
            facts.own_term,
            OwnTerm::Applied,
            "a step rests on the current member table"
        );
        assert_eq!(
            facts.configuration == Configuration::Joint,
            step == Step::FinishJoint,
            "a joint configuration is ended before any other step: {step:?}"
        );
        match step {
            Step::FinishJoint => {
                let voters = raft_status
                    .membership
                    .membership()
                    .get_joint_config()
                    .last()
                    .cloned()
                    .unwrap_or_default();
                let command = command(store::command::Body::RoleChange(roles_after(
                    members,
                    &raft_status.membership,
                    &voters,
                )));
                let reconfigure = self.replica.reconfigure();
                reconfigure
                    .finish_joint(&command, &raft_status.membership)
                    .await
            }
            Step::ChangeRoles(change) => {
                let command = command(store::command::Body::RoleChange(role_message(
                    &change.roles,
                )));
                let standbys = standbys_after(members, &change);
                fault_point!("buggify/roles.decided");
                self.replica
                    .reconfigure()
                    .change(change.voters, standbys, &command, &raft_status.membership)
                    .await
            }
            Step::TransferLeadership { to, .. } => {
                fault_point!("buggify/leadership.planned");
                let limit = self.replica.peers().pace().timing_to(to).election().1;
                let moved = self
                    .replica
                    .leadership()
                    .transfer_to(|node| node == to, limit)
                    .await;
                moved
                    .map(drop)
                    .ok_or_else(|| format!("{} is not level with the log", by_name(members)(to)))
            }
            Step::HandOverSigner { to } => self.signing_key.hand_over(to).await,
            Step::Remove { nodes } => {
                for node in nodes {
                    // Get the client before the removal, because members do not contact a removed
                    // node.
                    let mut farewell = self.replica.peers().membership(node);
                    let timeout = self.replica.peers().pace().timing_to(node).heartbeat() * 4;
                    let now = self.clocks.now().await;
                    // If no clock is right, the end of this node's certificate stands for the time.
                    let latest = match self.clocks.signing_time().await {
                        Ok(_) => now,
                        Err(_) => self.replica.peers().tls().validity().not_after,
                    };
                    let remove = store::MemberRemove {
                        id: node.0,
                        at_ms: now.millis(),
                        // The member's certificate may have been renewed a moment ago.
                        keep_until_ms: (latest + NODE_LIFE).millis(),
                    };
                    self.replica
                        .command(store::command::Body::MemberRemove(remove))
                        .await
                        .map_err(|error| error.to_string())?;
                    // The members reject the removed node whether or not this view reaches it.
                    let view = self.members.newest_view().to_message();
                    drop(farewell.show(with_timeout(view, timeout)).await);
                }
                Ok(())
            }
        }
    }
}
