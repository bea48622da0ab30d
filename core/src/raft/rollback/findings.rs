//! The responses of a node's peers to the rollback check, and the verdict that follows from them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::election_restriction::ElectionRestriction;
use crate::ids::NodeId;
use crate::membership::assessment::quorum;
use crate::membership::{MemberView, Role};
use crate::raft::log::segments::PeerPosition;
use crate::runtime::Instant;

/// How long the check is delayed by a claim from a member that, by the local view, receives no log.
/// A node without a leader asks after ten seconds who leads, and then gets the current member view.
const LONGEST_DOUBT: Duration = Duration::from_secs(20);

/// A peer's report of this node's position and of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerReport {
    /// The position that the peer remembers of this node.
    pub of_this_node: PeerPosition,
    /// The peer's own vote and log.
    pub own: PeerPosition,
    /// The leader that the peer hears or heard recently.
    pub leader: Option<NodeId>,
}

/// The findings of the check since the instance was started.
#[derive(Default)]
pub struct Findings {
    responded: BTreeSet<NodeId>,
    /// The start of the round in which a majority of the voters had first responded.
    enough_since: Option<Instant>,
    /// When a member that receives no log first claimed to remember more than this node holds.
    doubted_since: Option<Instant>,
    /// The highest term in which one of the voters that responded has voted.
    pub term: u64,
    /// What the logs of these voters demand of a candidate.
    pub restriction: ElectionRestriction,
    /// The leaders that voters heard in the last round.
    leaders: BTreeSet<NodeId>,
}

/// The outcome of one round of questions.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The node may vote.
    Passed,
    /// The node has to ask again.
    Undecided,
    /// The node needs a repair.
    Forgotten {
        /// The peer that remembers more than the node holds.
        peer: NodeId,
        /// The position that the peer remembers.
        remembered: PeerPosition,
    },
}

impl Findings {
    /// Notes the terms, logs and leaders that the responding `voters` report of themselves.
    pub fn note_own(
        &mut self,
        responses: &BTreeMap<NodeId, PeerReport>,
        voters: &[BTreeSet<NodeId>],
    ) {
        let votes = |node: &NodeId| voters.iter().any(|set| set.contains(node));
        self.leaders.clear();
        for (node, said) in responses.iter().filter(|(node, _)| votes(node)) {
            self.leaders.extend(said.leader);
            self.term = self.term.max(said.own.term);
            self.restriction.add(*node, said.own.last);
        }
    }

    /// Compares the positions that peers have `remembered` of this node with the position `held` on
    /// its disk. The round started at `began` and ended at `now`.
    pub fn judge(
        &mut self,
        held: PeerPosition,
        remembered: &BTreeMap<NodeId, PeerPosition>,
        view: &MemberView,
        voters: &[BTreeSet<NodeId>],
        timeout: Duration,
        (began, now): (Instant, Instant),
    ) -> Verdict {
        let claims = remembered.iter().filter(|(_, position)| held < **position);
        let (believed, doubted): (Vec<_>, Vec<_>) =
            claims.partition(|(peer, _)| may_remember(view, **peer));
        if let Some((peer, remembered)) = believed.first() {
            return Verdict::Forgotten {
                peer: **peer,
                remembered: **remembered,
            };
        }
        self.responded.extend(remembered.keys());
        let enough = |voters| enough_remember(voters, &self.responded);
        if voters.iter().all(enough) {
            self.enough_since.get_or_insert(began);
        }
        let Some(since) = self.enough_since else {
            return Verdict::Undecided;
        };
        let all = voters.iter().all(|set| set.is_subset(&self.responded));
        // In this round a majority has responded, and every leader that it names has responded too.
        let present = remembered.keys().copied().collect();
        let no_other_leads = voters.iter().all(|set| enough_remember(set, &present))
            && self.leaders.is_subset(&self.responded);
        let enough = now - since >= timeout && no_other_leads;
        if (all || enough) && !self.waits_for_newer_view(&doubted, view, now) {
            Verdict::Passed
        } else {
            Verdict::Undecided
        }
    }

    /// Whether a voter of this node's set is silent. This node may have voted for it, in a term of
    /// which no responding voter knows.
    pub fn may_have_missed_terms(&self, voters: &[BTreeSet<NodeId>], me: NodeId) -> bool {
        voters
            .iter()
            .any(|set| set.contains(&me) && !set.is_subset(&self.responded))
    }

    /// Whether claims that are not believed delay the check. Such a claim may be true if this
    /// node's member view is out of date.
    fn waits_for_newer_view(
        &mut self,
        doubted: &[(&NodeId, &PeerPosition)],
        view: &MemberView,
        now: Instant,
    ) -> bool {
        let Some((peer, _)) = doubted.first() else {
            return false;
        };
        let since = self.doubted_since.get_or_insert_with(|| {
            tracing::warn!(
                peer = view.name(**peer),
                "a member that receives no log claims to remember more of this node than it holds; \
                 this node does not vote before it had time to hear whether the members have changed"
            );
            now
        });
        now - *since < LONGEST_DOUBT
    }
}

/// Whether a member can remember positions of others, which it can if its role receives the log.
fn may_remember(view: &MemberView, node: NodeId) -> bool {
    // A role that only a later version knows may receive the log too.
    let receives = |role: i32| Role::from_stored(role).is_none_or(Role::receives_log);
    let row = view.members.get(&node);
    row.is_some_and(|row| receives(row.role))
}

/// Whether the nodes in `responded` include a majority of `voters`.
fn enough_remember(voters: &BTreeSet<NodeId>, responded: &BTreeSet<NodeId>) -> bool {
    voters.intersection(responded).count() >= quorum(voters.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{ClusterId, Epoch};
    use crate::proto::store::Member;

    const SECOND: Duration = Duration::from_secs(1);

    /// The members 1 to 5 with these roles.
    fn view(roles: [Role; 5]) -> MemberView {
        let mut view = MemberView::empty(ClusterId(1), Epoch(1), Vec::new());
        for (id, role) in (1..).zip(roles) {
            let row = Member {
                id,
                role: role.to_stored().into(),
                ..Member::default()
            };
            view.members.insert(NodeId(id), row);
        }
        view
    }

    const ROLES: [Role; 5] = [
        Role::Voter,
        Role::Voter,
        Role::Voter,
        Role::Standby,
        Role::Spare,
    ];

    fn position(index: u64) -> PeerPosition {
        PeerPosition {
            term: 5,
            last: (5, index),
        }
    }

    /// The verdict on node 1, which holds the entries up to 10, `at` seconds after its start.
    fn judge(findings: &mut Findings, view: &MemberView, said: &[(u64, u64)], at: u32) -> Verdict {
        let remembered = said
            .iter()
            .map(|(node, last)| (NodeId(*node), position(*last)));
        let now = Instant::default() + SECOND * at;
        let remembered = remembered.chain([(NodeId(1), position(10))]).collect();
        let voters = [view.voters()];
        findings.judge(
            position(10),
            &remembered,
            view,
            &voters,
            SECOND * 2,
            (now, now),
        )
    }

    #[test]
    fn terms_may_be_missed_if_any_voter_is_silent() {
        let missed = |voters, responding| {
            let findings = Findings {
                responded: (1..=responding).map(NodeId).collect(),
                ..Findings::default()
            };
            findings.may_have_missed_terms(&[(1..=voters).map(NodeId).collect()], NodeId(1))
        };
        assert!(missed(3, 2) && missed(5, 3) && missed(5, 4));
        assert!(!missed(1, 1) && !missed(3, 3));
    }

    #[test]
    fn who_receives_the_log_is_believed() {
        for peer in [2, 4] {
            let verdict = judge(&mut Findings::default(), &view(ROLES), &[(peer, 11)], 0);
            let (peer, remembered) = (NodeId(peer), position(11));
            assert_eq!(verdict, Verdict::Forgotten { peer, remembered });
        }
    }

    #[test]
    fn check_passes_when_all_voters_or_a_majority_for_some_time_have_responded() {
        let (view, mut findings) = (view(ROLES), Findings::default());
        let all = judge(&mut Findings::default(), &view, &[(2, 10), (3, 0)], 0);
        assert_eq!(all, Verdict::Passed);
        assert_eq!(judge(&mut findings, &view, &[], 0), Verdict::Undecided);
        assert_eq!(
            judge(&mut findings, &view, &[(3, 9)], 5),
            Verdict::Undecided
        );
        assert_eq!(judge(&mut findings, &view, &[(3, 9)], 7), Verdict::Passed);
    }

    #[test]
    fn leader_that_others_hear_is_waited_for() {
        let (view, mut findings) = (view(ROLES), Findings::default());
        let hears = |leader| PeerReport {
            of_this_node: position(10),
            own: position(10),
            leader,
        };
        let mut judge = |leader, said: &[(u64, u64)], at| {
            let responses = [(NodeId(3), hears(leader))].into();
            findings.note_own(&responses, &[view.voters()]);
            judge(&mut findings, &view, said, at)
        };
        let leader = Some(NodeId(2));
        assert_eq!(judge(leader, &[(3, 10)], 0), Verdict::Undecided);
        assert_eq!(judge(leader, &[(3, 10)], 60), Verdict::Undecided);
        assert_eq!(
            judge(None, &[], 60),
            Verdict::Undecided,
            "nobody has answered"
        );
        let forgotten = Verdict::Forgotten {
            peer: NodeId(2),
            remembered: position(11),
        };
        assert_eq!(judge(leader, &[(2, 11)], 61), forgotten);
        assert_eq!(judge(None, &[(3, 10)], 62), Verdict::Passed, "it is gone");
    }

    #[test]
    fn both_sets_of_a_joint_configuration_need_a_majority() {
        let sets = [[1, 4, 5], [1, 2, 3]].map(|set| set.map(NodeId).into());
        let judge = |responded: &[u64]| {
            let responded = responded.iter().map(|node| (NodeId(*node), position(10)));
            let (remembered, now) = (responded.collect(), Instant::default());
            let view = view([Role::Voter; 5]);
            let mut findings = Findings::default();
            findings.judge(
                position(10),
                &remembered,
                &view,
                &sets,
                Duration::ZERO,
                (now, now),
            )
        };
        assert_eq!(judge(&[1, 2, 3]), Verdict::Undecided);
        assert_eq!(judge(&[1, 2, 4]), Verdict::Passed);
    }

    #[test]
    fn claim_of_a_spare_delays_the_check_and_ends_nothing() {
        let (view, mut findings) = (view(ROLES), Findings::default());
        let said = [(2, 10), (3, 10), (5, 999)];
        assert_eq!(judge(&mut findings, &view, &said, 0), Verdict::Undecided);
        assert_eq!(judge(&mut findings, &view, &said, 19), Verdict::Undecided);
        assert_eq!(judge(&mut findings, &view, &said, 20), Verdict::Passed);
    }

    #[test]
    fn claim_of_a_spare_counts_when_a_newer_view_says_that_it_votes() {
        let mut findings = Findings::default();
        let said = [(2, 10), (3, 10), (5, 999)];
        let old = judge(&mut findings, &view(ROLES), &said, 0);
        assert_eq!(old, Verdict::Undecided);
        let newer = judge(&mut findings, &view([Role::Voter; 5]), &said, 1);
        let (peer, remembered) = (NodeId(5), position(999));
        assert_eq!(newer, Verdict::Forgotten { peer, remembered });
    }

    #[test]
    fn majority_of_the_voters_has_to_be_heard() {
        let enough = |here: u64, voters: &[u64], responded: &[u64]| {
            let voters = voters.iter().copied().map(NodeId).collect();
            let responded = responded.iter().chain([&here]).copied().map(NodeId);
            enough_remember(&voters, &responded.collect())
        };
        assert!(enough(1, &[1], &[]), "there is no other voter");
        assert!(!enough(1, &[1, 2], &[]));
        assert!(enough(1, &[1, 2], &[2]));
        assert!(!enough(1, &[1, 2, 3], &[7, 8]), "those do not vote");
        assert!(enough(1, &[1, 2, 3], &[3]));
        assert!(!enough(1, &[1, 2, 3, 4, 5], &[3]));
        assert!(enough(1, &[1, 2, 3, 4, 5], &[3, 5]));
        assert!(!enough(9, &[1, 2, 3], &[1]), "it does not vote itself");
        assert!(enough(9, &[1, 2, 3], &[1, 2]));
        assert!(!enough(1, &[], &[]), "an empty view is no permission");
    }
}
