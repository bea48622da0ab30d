//! Chooses between the leader that this node knows and the leaders that other voters name.
//!
//! Raft keeps the leader of the last term that this node took part in. A node takes no part in
//! later terms while it is behind or unreachable, or while openraft waits for a stalled fsync.
//!
//! | this node knows | a voter's claim wins |
//! |---|---|
//! | no leader | always |
//! | a leader, from Raft | if the claim's term is later than Raft's |
//! | a leader, from its member view (a spare) | until a newer view arrives |
//!
//! The result only says where to send a call. The receiver checks that it leads.

use crate::ids::{LogIndex, NodeId};
use crate::membership::MemberView;

/// A member's response to a probe: it follows `leader` in `term`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Claim {
    pub(super) term: u64,
    /// Zero if the member knows no leader.
    pub(super) leader: NodeId,
    pub(super) from: NodeId,
}

/// What this node knows without a probe.
#[derive(Clone, Copy, Debug)]
pub(super) struct Local {
    pub(super) leader: Option<NodeId>,
    /// `None` while Raft does not run.
    pub(super) term: Option<u64>,
    /// The log index of the member view.
    pub(super) view: LogIndex,
}

/// The claims that count, each with the index of this node's member view at its arrival.
#[derive(Debug, Default)]
pub(super) struct LeaderTable {
    /// The claim of the highest term, from the last round that had a claim.
    named: Option<(Claim, LogIndex)>,
    /// The claim of the highest term in which a voter named itself, from the last round.
    confirmed: Option<(Claim, LogIndex)>,
}

impl LeaderTable {
    /// Records the responses to one round of probes of the node `me`. Only voters are believed.
    ///
    /// A round replaces claims of any term, so that a false term does not outlast its liar.
    pub(super) fn record(&mut self, me: NodeId, view: &MemberView, claims: &[Claim]) {
        self.named = believed(me, view, claims).max().or(self.named);
        self.confirm(me, view, claims);
    }

    /// Records a round for [`confirmed`](Self::confirmed) alone. No later round follows one for a
    /// stalled disk, so its claims must not decide where other calls go.
    pub(super) fn confirm(&mut self, me: NodeId, view: &MemberView, claims: &[Claim]) {
        let own = believed(me, view, claims).filter(|(claim, _)| claim.leader == claim.from);
        self.confirmed = own.max();
    }

    /// The most likely leader. A voter may name a leader that this node has as a spare.
    pub(super) fn leader(&self, local: Local) -> Option<NodeId> {
        local.overruled_by(self.named).or(local.leader)
    }

    /// A leader that `local` lacks and that has itself responded in the last round.
    pub(super) fn confirmed(&self, local: Local) -> Option<NodeId> {
        local.overruled_by(self.confirmed)
    }
}

/// The claims of voters that name another node than `me`, each with the index of `view`.
fn believed(
    me: NodeId,
    view: &MemberView,
    claims: &[Claim],
) -> impl Iterator<Item = (Claim, LogIndex)> {
    let voters = view.voters();
    claims
        .iter()
        .filter(move |claim| voters.contains(&claim.from))
        .filter(move |claim| claim.leader != NodeId(0) && claim.leader != me)
        .map(|claim| (*claim, view.index))
}

impl Local {
    fn overruled_by(self, claim: Option<(Claim, LogIndex)>) -> Option<NodeId> {
        let (claim, view) = claim?;
        let wins = match (self.leader, self.term) {
            (None, _) => true,
            (Some(_), Some(term)) => claim.term > term,
            (Some(_), None) => view == self.view,
        };
        wins.then_some(claim.leader)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::ids::{ClusterId, Epoch};
    use crate::proto::store::{Member, Role};

    /// A view of index 70. The nodes 1 to 3 vote, 4 is a standby and 5 a spare.
    pub(in crate::node::discovery) fn view() -> MemberView {
        let mut view = MemberView::empty(ClusterId(1), Epoch(1), Vec::new());
        view.index = LogIndex(70);
        let (voter, standby, spare) = (Role::Voter, Role::Standby, Role::Spare);
        for (id, role) in (1..).zip([voter, voter, voter, standby, spare]) {
            let row = Member {
                id,
                role: role.into(),
                peer_addresses: vec![format!("listed:{id}")],
                ..Member::default()
            };
            view.members.insert(NodeId(id), row);
        }
        view
    }

    /// The table of node 1 after rounds of claims, each as (from, leader, term).
    fn after(rounds: &[&[(u64, u64, u64)]]) -> LeaderTable {
        let mut table = LeaderTable::default();
        for round in rounds {
            let claims = round.iter().map(|&(from, leader, term)| Claim {
                term,
                leader: NodeId(leader),
                from: NodeId(from),
            });
            table.record(NodeId(1), &view(), &claims.collect::<Vec<_>>());
        }
        table
    }

    fn local(leader: Option<u64>, term: Option<u64>, view: u64) -> Local {
        Local {
            leader: leader.map(NodeId),
            term,
            view: LogIndex(view),
        }
    }

    /// The likely and the confirmed leader, for a node that knows no leader.
    fn found(table: &LeaderTable) -> [Option<u64>; 2] {
        let local = local(None, Some(1), 70);
        [table.leader(local), table.confirmed(local)].map(|node| node.map(|node| node.0))
    }

    #[test]
    fn a_leader_that_a_voter_named_counts_until_this_node_knows_better() {
        let table = after(&[&[(2, 2, 5)]]);
        for (local, leader) in [
            (local(None, Some(9), 70), 2),
            (local(Some(1), Some(4), 70), 2),
            (local(Some(1), Some(5), 70), 1),
            // A spare learns of a later leader with a later view.
            (local(Some(1), None, 70), 2),
            (local(Some(1), None, 71), 1),
        ] {
            assert_eq!(table.leader(local), Some(NodeId(leader)), "{local:?}");
            assert_eq!(table.confirmed(local).is_some(), leader == 2, "{local:?}");
        }
        let unprobed = after(&[]).leader(local(Some(1), Some(4), 70));
        assert_eq!(unprobed, Some(NodeId(1)));
    }

    #[test]
    fn the_highest_term_wins_and_only_a_leader_confirms_itself() {
        let table = after(&[&[(3, 5, 6), (2, 2, 5)]]);
        assert_eq!(found(&table), [Some(5), Some(2)]);
    }

    #[test]
    fn claims_of_other_roles_and_claims_without_another_leader_do_not_count() {
        let table = after(&[&[(4, 4, 9), (5, 5, 9), (6, 6, 9), (2, 0, 9), (3, 1, 9)]]);
        assert_eq!(found(&table), [None, None]);
    }

    #[test]
    fn a_lie_during_a_stall_does_not_redirect_the_calls_of_a_leader() {
        let (term, leader, from) = (u64::MAX, NodeId(3), NodeId(3));
        let mut table = LeaderTable::default();
        table.confirm(NodeId(1), &view(), &[Claim { term, leader, from }]);
        assert_eq!(table.leader(local(Some(1), Some(4), 70)), Some(NodeId(1)));
    }

    #[test]
    fn a_false_term_lasts_one_round() {
        let table = after(&[&[(3, 3, u64::MAX)], &[(2, 2, 5)]]);
        assert_eq!(found(&table), [Some(2), Some(2)]);
    }

    #[test]
    fn a_round_without_responses_keeps_the_leader_and_drops_its_confirmation() {
        assert_eq!(found(&after(&[&[(2, 2, 5)], &[]])), [Some(2), None]);
    }
}
