//! The leader's observations of each node.
//!
//! This module sends nothing. Voters and standbys are observed by their Raft acknowledgements, and
//! spares by their responses to the leader's status requests. Each observation comes with its time.
//! Spares are asked seldom, so they may be silent for longer before they count as lost.
//!
//! A new leader starts without observations. It takes nodes that were members before as
//! *established*, because they were stable under earlier leaders. Otherwise the successor of a dead
//! leader would have to wait for the stabilisation of all nodes before it could replace a member.
//! The price is that earlier flaps are forgotten.

use std::collections::BTreeMap;
use std::time::Duration;

use super::policy::Policy;
use crate::ids::NodeId;
use crate::runtime::Instant;

/// How the leader began to observe a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrival {
    /// The node had been a member for longer than the stabilisation time when this leader began to
    /// observe it.
    Established,
    /// The node was admitted recently, or under this leader.
    Newcomer,
}

/// Whether a node responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// The member responded a moment ago.
    Responding,
    /// The member has not responded for this time. It does not count towards a quorum and is not
    /// replaced yet.
    Silent(Duration),
    /// The member has not responded for this time and counts as lost.
    Lost(Duration),
}

/// How a node is observed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    /// By its response to each heartbeat.
    Heartbeats,
    /// By its responses to status requests, every few seconds.
    Questions,
}

/// The limit for doublings of the stabilisation time of a flapping node.
const FLAP_DOUBLINGS: u32 = 6;

/// The observations of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeHealth {
    arrival: Arrival,
    pace: Pace,
    watched_since: Instant,
    /// Since when this leader has missed the node, in this term and earlier ones.
    missed_since: Instant,
    last_heard: Option<Instant>,
    /// When it first responded after its last loss. None for an established node that was never
    /// lost.
    stable_since: Option<Instant>,
    lag: Option<u64>,
    /// When it was last caught up with the log that it has now.
    last_level: Option<Instant>,
    /// Since when the node has been expected to follow the log.
    follows_since: Instant,
    flaps: u32,
    last_flap: Instant,
    /// The log index since which the node is known to be a spare. None for a node that receives the
    /// log.
    spare_since: Option<u64>,
    /// Whether it may still have a log.
    keeps_log: bool,
}

impl NodeHealth {
    fn new(arrival: Arrival, now: Instant) -> Self {
        Self {
            arrival,
            pace: Pace::Heartbeats,
            watched_since: now,
            missed_since: now,
            last_heard: None,
            stable_since: None,
            lag: None,
            last_level: None,
            follows_since: now,
            flaps: 0,
            last_flap: now,
            spare_since: None,
            keeps_log: true,
        }
    }

    fn heard(&mut self, lag: Option<u64>, policy: &Policy, now: Instant) {
        match (self.contact(policy, now), self.last_heard) {
            (Contact::Lost(_), Some(_)) => {
                self.flaps = self.flaps_remembered(policy, now).saturating_add(1);
                self.last_flap = now;
                self.stable_since = Some(now);
            }
            // The member was lost before its first response, so it has to be stable again, even if
            // it was established.
            (Contact::Lost(_), None) => self.stable_since = Some(now),
            (_, None) if self.arrival == Arrival::Newcomer => self.stable_since = Some(now),
            _ => {}
        }
        self.last_heard = Some(now);
        self.lag = lag;
        match lag {
            Some(entries) if entries <= policy.lag_limit => self.last_level = Some(now),
            Some(_) => {}
            // The member has no log, or a new one, so its earlier progress no longer counts.
            None => self.last_level = None,
        }
    }

    /// Whether it responds. It is lost after `policy.loss` of silence, or `policy.spare_loss` for a
    /// spare.
    #[must_use]
    pub fn contact(&self, policy: &Policy, now: Instant) -> Contact {
        let (silence, loss) = match self.pace {
            Pace::Heartbeats => (policy.silence, policy.loss),
            Pace::Questions => (policy.spare_silence, policy.spare_loss),
        };
        let silent = now.since(self.last_heard.unwrap_or(self.watched_since));
        match self.last_heard {
            Some(_) if silent <= silence => Contact::Responding,
            _ if silent < loss => Contact::Silent(silent),
            heard => Contact::Lost(now.since(heard.unwrap_or(self.missed_since))),
        }
    }

    /// Whether the node was caught up with the log recently. A check of the present moment alone
    /// would not do. Under tens of thousands of writes a second, the entries in flight sometimes
    /// exceed any sensible limit.
    #[must_use]
    pub fn caught_up(&self, policy: &Policy, now: Instant) -> bool {
        self.last_level
            .is_some_and(|level| now.since(level) < policy.loss)
    }

    /// How long it has not been caught up with the log.
    #[must_use]
    pub fn behind_for(&self, now: Instant) -> Duration {
        now.since(self.last_level.unwrap_or(self.follows_since))
    }

    /// Log entries behind the leader, when it last responded. `None` for a node without a log.
    #[must_use]
    pub fn lag(&self) -> Option<u64> {
        self.lag
    }

    /// How much longer the node must stay without a loss to have been stable for `required`. Zero
    /// once it has.
    #[must_use]
    pub fn stable_in(&self, required: Duration, policy: &Policy, now: Instant) -> Duration {
        // The first return may be an ordinary reboot. Only further ones count as flapping.
        let doublings = self
            .flaps_remembered(policy, now)
            .saturating_sub(1)
            .min(FLAP_DOUBLINGS);
        let required = required.saturating_mul(1 << doublings);
        match (self.last_heard, self.stable_since) {
            (None, _) => required,
            (Some(_), None) => Duration::ZERO,
            (Some(_), Some(since)) => required.saturating_sub(now.since(since)),
        }
    }

    /// Whether a spare may still have a log. The leader must not send a new log before the spare
    /// has deleted the old one, or the spare would delete the new log.
    #[must_use]
    pub fn keeps_log(&self) -> bool {
        self.keeps_log
    }

    fn said_of_log(&mut self, said: SaidOfLog) {
        let informed = self.spare_since.is_some_and(|since| since <= said.as_of);
        self.keeps_log = said.holds_log || !informed;
    }

    /// The number of this member's recent flaps.
    #[must_use]
    pub fn flaps_remembered(&self, policy: &Policy, now: Instant) -> u32 {
        let memory = policy.flap_memory.as_millis().max(1);
        let forgotten = now.since(self.last_flap).as_millis() / memory;
        self.flaps
            .saturating_sub(u32::try_from(forgotten).unwrap_or(u32::MAX))
    }
}

/// A node's statement about its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SaidOfLog {
    /// The log index of its member view at that time.
    pub as_of: u64,
    /// Whether it has a log.
    pub holds_log: bool,
}

/// The observations of all other nodes by one leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    nodes: BTreeMap<NodeId, NodeHealth>,
}

impl Health {
    /// No observations, for a new leader.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts to observe a node. Does nothing if it is observed already.
    pub fn watch(&mut self, node: NodeId, arrival: Arrival, now: Instant) {
        self.nodes
            .entry(node)
            .or_insert_with(|| NodeHealth::new(arrival, now));
    }

    /// Takes over the silences that this node has seen in an `earlier` term, if that ended less
    /// than `policy.standby_loss` before `now`. Otherwise no node is lost for long while leaders
    /// change. A node still has the usual time for its first response.
    pub fn resume(&mut self, (earlier, ended): &(Self, Instant), policy: &Policy, now: Instant) {
        if now.since(*ended) >= policy.standby_loss {
            return;
        }
        for (node, health) in &mut self.nodes {
            if let Some(before) = earlier.node(*node).filter(|it| it.last_heard.is_none()) {
                health.missed_since = before.missed_since;
            }
        }
    }

    /// Drops the nodes for which `is_member` is false.
    pub fn retain(&mut self, mut is_member: impl FnMut(NodeId) -> bool) {
        self.nodes.retain(|node, _| is_member(*node));
    }

    /// Notes that `node` acknowledged a heartbeat, and its distance to the leader's log if known.
    pub fn heard(&mut self, node: NodeId, lag: Option<u64>, policy: &Policy, now: Instant) {
        self.note(node, lag, Pace::Heartbeats, policy, now);
    }

    /// Notes that `node`, which gets no heartbeats, responded to a status request.
    pub fn responded(&mut self, node: NodeId, policy: &Policy, now: Instant) {
        self.note(node, None, Pace::Questions, policy, now);
    }

    /// Notes that `node` receives the log.
    pub fn note_receiver(&mut self, node: NodeId) {
        if let Some(health) = self.nodes.get_mut(&node) {
            health.spare_since = None;
            health.keeps_log = true;
        }
    }

    /// Notes that `node` has been a spare since the log index `at` or earlier.
    pub fn note_spare(&mut self, node: NodeId, at: u64) {
        if let Some(health) = self.nodes.get_mut(&node) {
            health.spare_since.get_or_insert(at);
        }
    }

    /// The log index since which `node` is known to be a spare.
    #[must_use]
    pub fn spare_since(&self, node: NodeId) -> Option<u64> {
        self.node(node)?.spare_since
    }

    /// Notes what `node` said about its log. "No log" counts only when the node knows that it is a
    /// spare. Before that, it may be about to create one.
    pub fn said_of_log(&mut self, node: NodeId, said: SaidOfLog) {
        if let Some(health) = self.nodes.get_mut(&node) {
            health.said_of_log(said);
        }
    }

    fn note(&mut self, node: NodeId, lag: Option<u64>, pace: Pace, policy: &Policy, now: Instant) {
        self.watch(node, Arrival::Newcomer, now);
        let health = self
            .nodes
            .get_mut(&node)
            .expect("watch has just put it there");
        health.heard(lag, policy, now);
        health.pace = pace;
        if pace == Pace::Questions {
            health.follows_since = now;
        }
    }

    /// The observations of `node`.
    #[must_use]
    pub fn node(&self, node: NodeId) -> Option<&NodeHealth> {
        self.nodes.get(&node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(7);

    fn at(millis: u64) -> Instant {
        Instant::from_start(Duration::from_millis(millis))
    }

    fn watched(arrival: Arrival) -> (Health, Policy) {
        let mut health = Health::new();
        health.watch(NODE, arrival, at(0));
        (health, Policy::production())
    }

    fn contact(health: &Health, policy: &Policy, millis: u64) -> Contact {
        health.node(NODE).unwrap().contact(policy, at(millis))
    }

    #[test]
    fn that_it_has_no_log_counts_when_it_knows_that_it_is_a_spare() {
        let keeps_log = |health: &Health| health.node(NODE).unwrap().keeps_log();
        let said = |as_of, holds_log| SaidOfLog { as_of, holds_log };
        let (mut health, _) = watched(Arrival::Established);
        assert!(keeps_log(&health), "it has not been asked");
        health.note_receiver(NODE);
        health.said_of_log(NODE, said(100, false));
        assert!(keeps_log(&health), "it is about to make one");
        health.note_spare(NODE, 65);
        health.note_spare(NODE, 71);
        health.said_of_log(NODE, said(64, false));
        assert!(keeps_log(&health), "it takes itself for a standby");
        health.said_of_log(NODE, said(65, true));
        assert!(keeps_log(&health));
        health.said_of_log(NODE, said(65, false));
        assert!(!keeps_log(&health));
        health.note_receiver(NODE);
        assert!(keeps_log(&health));
        assert_eq!(health.spare_since(NODE), None);
    }

    #[test]
    fn silence_is_not_loss_until_it_has_lasted() {
        let (mut health, policy) = watched(Arrival::Established);
        health.heard(NODE, Some(0), &policy, at(100));
        assert_eq!(contact(&health, &policy, 1100), Contact::Responding);
        assert_eq!(
            contact(&health, &policy, 1101),
            Contact::Silent(Duration::from_millis(1001))
        );
        assert_eq!(
            contact(&health, &policy, 4099),
            Contact::Silent(Duration::from_millis(3999))
        );
        assert_eq!(
            contact(&health, &policy, 4100),
            Contact::Lost(Duration::from_millis(4000))
        );
    }

    #[test]
    fn a_spare_is_asked_seldom_and_given_more_time() {
        let (mut health, policy) = watched(Arrival::Established);
        health.responded(NODE, &policy, at(100));
        assert_eq!(contact(&health, &policy, 12_100), Contact::Responding);
        assert!(matches!(
            contact(&health, &policy, 20_099),
            Contact::Silent(_)
        ));
        assert!(matches!(
            contact(&health, &policy, 20_100),
            Contact::Lost(_)
        ));
        // As a standby it gets heartbeats, and has to acknowledge them.
        health.heard(NODE, Some(0), &policy, at(1_000));
        assert!(matches!(contact(&health, &policy, 5_000), Contact::Lost(_)));
    }

    #[test]
    fn a_node_never_heard_is_silent_first_and_then_lost() {
        let (health, policy) = watched(Arrival::Established);
        assert_eq!(
            contact(&health, &policy, 0),
            Contact::Silent(Duration::ZERO)
        );
        assert_eq!(
            contact(&health, &policy, 4000),
            Contact::Lost(Duration::from_secs(4))
        );
    }

    #[test]
    fn an_established_node_is_stable_when_first_heard_and_a_newcomer_is_not() {
        for (arrival, remaining) in [(Arrival::Established, 0), (Arrival::Newcomer, 10)] {
            let (mut health, policy) = watched(arrival);
            health.heard(NODE, Some(0), &policy, at(500));
            let node = health.node(NODE).unwrap();
            assert_eq!(
                node.stable_in(policy.stabilisation, &policy, at(500)),
                Duration::from_secs(remaining)
            );
        }
    }

    #[test]
    fn each_further_return_from_a_loss_doubles_the_wait_and_time_forgives() {
        let (mut health, policy) = watched(Arrival::Established);
        let mut waits = Vec::new();
        for round in 0..4 {
            health.heard(NODE, Some(0), &policy, at(round * 5_000));
            let wait = health.node(NODE).unwrap().stable_in(
                policy.stabilisation,
                &policy,
                at(round * 5_000),
            );
            waits.push(wait.as_secs());
        }
        assert_eq!(waits, [0, 10, 20, 40]);
        let later = at(15_000) + policy.flap_memory * 2;
        assert_eq!(
            health.node(NODE).unwrap().flaps_remembered(&policy, later),
            1
        );
    }

    #[test]
    fn a_short_gap_is_no_flap() {
        let (mut health, policy) = watched(Arrival::Established);
        for moment in [0, 3_900, 7_800] {
            health.heard(NODE, Some(0), &policy, at(moment));
        }
        assert_eq!(
            health
                .node(NODE)
                .unwrap()
                .flaps_remembered(&policy, at(7_800)),
            0
        );
    }

    #[test]
    fn a_burst_beyond_the_limit_does_not_make_a_level_node_behind() {
        let (mut health, policy) = watched(Arrival::Established);
        health.heard(NODE, Some(10), &policy, at(0));
        health.heard(NODE, Some(50_000), &policy, at(1_000));
        assert!(health.node(NODE).unwrap().caught_up(&policy, at(1_000)));
        health.heard(NODE, Some(50_000), &policy, at(4_000));
        assert!(!health.node(NODE).unwrap().caught_up(&policy, at(4_000)));
    }

    #[test]
    fn a_node_that_has_deleted_its_log_is_not_caught_up() {
        let (mut health, policy) = watched(Arrival::Established);
        let caught_up = |health: &Health| health.node(NODE).unwrap().caught_up(&policy, at(400));
        health.heard(NODE, Some(0), &policy, at(100));
        assert!(caught_up(&health));
        health.responded(NODE, &policy, at(200));
        assert!(!caught_up(&health), "it is a spare");
        health.heard(NODE, None, &policy, at(300));
        assert!(!caught_up(&health), "it is to begin a new log");
        let behind_for = health.node(NODE).unwrap().behind_for(at(300));
        assert_eq!(behind_for, Duration::from_millis(100));
        health.heard(NODE, Some(0), &policy, at(400));
        assert!(caught_up(&health));
    }

    #[test]
    fn a_node_without_a_log_is_never_caught_up() {
        let (mut health, policy) = watched(Arrival::Established);
        health.heard(NODE, None, &policy, at(0));
        assert!(!health.node(NODE).unwrap().caught_up(&policy, at(0)));
    }
}
