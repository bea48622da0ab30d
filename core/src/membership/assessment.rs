//! Members and health at one moment, as the planner and the status count them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::health::{Contact, Health};
use super::policy::Policy;
use super::role::{Duty, MemberFacts, Role, Signer};
use crate::ids::NodeId;
use crate::runtime::Instant;

/// A member: its row of the member table, and what the leader observed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssessedMember {
    /// The member's id.
    pub id: NodeId,
    /// The member's role in the member table.
    pub role: Role,
    /// The member's failure domain.
    pub failure_domain: String,
    /// The roles that it may take. Members that were lost for very long count as leaving.
    pub duty: Duty,
    /// Whether it holds the signing key.
    pub signer: Signer,
    /// Whether it responds.
    pub contact: Contact,
    /// Whether it was caught up with the log lately.
    pub caught_up: bool,
    /// How long it has not been caught up.
    pub behind_for: Duration,
    /// Log entries behind the leader, when it last responded.
    pub lag: Option<u64>,
    /// How long it must still be stable before it may vote.
    pub may_vote_in: Duration,
    /// How long it must still be stable before it may receive the log.
    pub may_follow_in: Duration,
    /// The number of this member's recent flaps.
    pub flaps: u32,
}

impl AssessedMember {
    /// Whether it counts towards an available quorum: it responds and is caught up.
    #[must_use]
    pub fn counts(&self) -> bool {
        self.contact == Contact::Responding && self.caught_up
    }

    /// Whether it has been silent long enough to count as lost.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        matches!(self.contact, Contact::Lost(_))
    }

    /// Whether it has been lost for longer than a reboot takes.
    #[must_use]
    pub fn is_gone(&self, policy: &Policy) -> bool {
        matches!(self.contact, Contact::Lost(silent) if silent >= policy.standby_loss)
    }

    /// Whether this voter should be replaced as soon as a standby can take its place.
    #[must_use]
    pub fn should_be_replaced(&self, policy: &Policy) -> bool {
        self.duty != Duty::Any || self.is_lost() || self.behind_for >= policy.laggard_after
    }

    /// Whether it may be promoted to voter, apart from the signing key.
    #[must_use]
    pub fn may_vote(&self) -> bool {
        self.role == Role::Standby
            && self.duty == Duty::Any
            && self.counts()
            && self.may_vote_in.is_zero()
    }

    /// Whether it may become a standby.
    #[must_use]
    pub fn may_follow(&self) -> bool {
        self.role == Role::Spare
            && self.duty == Duty::Any
            && self.contact == Contact::Responding
            && self.may_follow_in.is_zero()
    }
}

/// All members at one moment.
#[derive(Clone, Debug)]
pub struct Assessment {
    /// The leader, which runs the planner.
    pub leader: NodeId,
    members: BTreeMap<NodeId, AssessedMember>,
}

impl Assessment {
    /// Combines the member table with the leader's observations.
    #[must_use]
    pub fn assess(
        members: &[MemberFacts],
        health: &Health,
        leader: NodeId,
        policy: &Policy,
        now: Instant,
    ) -> Self {
        let voters = members.iter().filter(|member| member.role == Role::Voter);
        let only_one_votes = voters.count() == 1;
        let assessed = members.iter().map(|member| {
            let assessed = assess_member(member, health, leader, policy, only_one_votes, now);
            (member.id, assessed)
        });
        let mut assessment = Self {
            leader,
            members: assessed.collect(),
        };
        assessment.retire_the_long_dead(policy);
        assessment
    }

    /// Marks members that were lost for longer than the grace time as leaving, longest lost first.
    /// The minimum number of members always stays.
    fn retire_the_long_dead(&mut self, policy: &Policy) {
        let Some(grace) = policy.clean_up.grace else {
            return;
        };
        let mut dead: Vec<(Duration, NodeId)> = self
            .members
            .values()
            .filter(|member| {
                member.duty != Duty::Leaving && (policy.clean_up.voters || !member.role.votes())
            })
            .filter_map(|member| match member.contact {
                Contact::Lost(silent) if silent >= grace => Some((silent, member.id)),
                _ => None,
            })
            .collect();
        dead.sort_unstable_by(|one, other| other.cmp(one));
        let staying = self
            .members
            .values()
            .filter(|member| member.duty != Duty::Leaving)
            .count();
        for (_, node) in dead
            .into_iter()
            .take(staying.saturating_sub(policy.clean_up.minimum_members))
        {
            self.members
                .get_mut(&node)
                .expect("taken from the same map")
                .duty = Duty::Leaving;
        }
    }

    /// All members, by id.
    pub fn members(&self) -> impl Iterator<Item = &AssessedMember> {
        self.members.values()
    }

    /// One member.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<&AssessedMember> {
        self.members.get(&node)
    }

    /// The members with `role`, by id.
    pub fn with_role(&self, role: Role) -> impl Iterator<Item = &AssessedMember> {
        self.members
            .values()
            .filter(move |member| member.role == role)
    }

    /// The voters.
    #[must_use]
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.with_role(Role::Voter)
            .map(|member| member.id)
            .collect()
    }

    /// How many of `nodes` count towards an available quorum.
    #[must_use]
    pub fn alive(&self, nodes: &BTreeSet<NodeId>) -> usize {
        nodes
            .iter()
            .filter(|node| self.members.get(node).is_some_and(AssessedMember::counts))
            .count()
    }

    /// How many more failures a set of voters survives. `None` if it has no quorum now.
    #[must_use]
    pub fn survives(&self, voters: &BTreeSet<NodeId>) -> Option<usize> {
        self.alive(voters).checked_sub(quorum(voters.len()))
    }

    /// How unevenly nodes are spread over the failure domains: the sum of the squares of the nodes
    /// in each. Moving a node to a less crowded domain always lowers the sum, so spreading comes to
    /// an end.
    #[must_use]
    pub fn crowding<'a>(&'a self, nodes: impl IntoIterator<Item = &'a NodeId>) -> usize {
        self.by_domain(nodes)
            .values()
            .map(|count| count * count)
            .sum()
    }

    /// How many of `nodes` each failure domain holds.
    #[must_use]
    pub fn by_domain<'a>(
        &'a self,
        nodes: impl IntoIterator<Item = &'a NodeId>,
    ) -> BTreeMap<&'a str, usize> {
        let mut domains = BTreeMap::new();
        for member in nodes.into_iter().filter_map(|node| self.members.get(node)) {
            *domains.entry(member.failure_domain.as_str()).or_default() += 1;
        }
        domains
    }
}

/// The quorum of `voters`. It is one for no voters, because nothing can be decided then.
#[must_use]
pub fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// The shortest time that a spare is given to delete its old log.
const A_MOMENT: Duration = Duration::from_millis(100);

fn assess_member(
    member: &MemberFacts,
    health: &Health,
    leader: NodeId,
    policy: &Policy,
    only_one_votes: bool,
    now: Instant,
) -> AssessedMember {
    let mut assessed = AssessedMember {
        id: member.id,
        role: member.role,
        failure_domain: member.failure_domain.clone(),
        duty: member.duty,
        signer: member.signer,
        // A member that was not observed yet counts as having just fallen silent.
        contact: Contact::Silent(Duration::ZERO),
        caught_up: false,
        behind_for: Duration::ZERO,
        lag: None,
        may_vote_in: policy.stabilisation,
        may_follow_in: policy.standby_after,
        flaps: 0,
    };
    if member.id == leader {
        assessed.contact = Contact::Responding;
        assessed.caught_up = true;
        assessed.lag = Some(0);
        assessed.may_vote_in = Duration::ZERO;
        assessed.may_follow_in = Duration::ZERO;
    } else if let Some(observed) = health.node(member.id) {
        assessed.contact = observed.contact(policy, now);
        assessed.caught_up = observed.caught_up(policy, now);
        assessed.behind_for = observed.behind_for(now);
        assessed.lag = observed.lag();
        assessed.flaps = observed.flaps_remembered(policy, now);
        // A single voter survives no failure, so it is worse to wait for newcomers than to trust
        // them early.
        let stabilisation = if only_one_votes && assessed.flaps == 0 {
            policy.standby_after
        } else {
            policy.stabilisation
        };
        assessed.may_vote_in = observed.stable_in(stabilisation, policy, now);
        assessed.may_follow_in = if member.role == Role::Spare && observed.keeps_log() {
            policy.standby_after.max(A_MOMENT)
        } else {
            observed.stable_in(policy.standby_after, policy, now)
        };
    }
    assessed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_is_more_than_half() {
        let quorums: Vec<usize> = (0..=6).map(quorum).collect();
        assert_eq!(quorums, [1, 1, 2, 2, 3, 3, 4]);
    }
}
