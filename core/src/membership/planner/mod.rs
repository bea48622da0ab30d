//! The planner: `(members, health, configuration, now) → one step, or the reason for none`.
//!
//! The planner runs again after each step, so it never looks two steps ahead. It cannot loop,
//! because every step lowers one of these values and raises none before it:
//!
//! 1. the distance between the number of voters and the wanted number;
//! 2. voters that are lost or leaving;
//! 3. voters without the signing key;
//! 4. the crowding of the voters' failure domains;
//! 5. values 1 and 4 for standbys;
//! 6. leaving members.
//!
//! The wanted number may rise when a leaving voter loses its vote, which happens only once to each.
//!
//! The tests run random clusters until nothing changes, and would find a loop.
//!
//! [`Planner::plan`] lists the rules in their order of precedence. Each rule returns a step, or
//! notes why it has none and leaves the turn to the next. Without any step, the first note is the
//! reported reason. Most rules stand in `voters.rs` and `standbys.rs`.

mod standbys;
mod voters;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::assessment::{AssessedMember, Assessment, quorum};
use super::health::{Contact, Health};
use super::plan::{Plan, Reason, RoleChange, Step, Why};
use super::policy::{Policy, largest_odd};
use super::role::{Duty, MemberFacts, Role, Signer};
use crate::ids::NodeId;
use crate::runtime::Instant;

/// The state of Raft that the planner needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftFacts {
    /// The leader, which runs the planner.
    pub leader: NodeId,
    /// Whether Raft's configuration has one set of voters or two.
    pub configuration: Configuration,
    /// Whether this leader has applied an entry of its own term.
    pub own_term: OwnTerm,
}

/// Raft's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Configuration {
    /// One set of voters.
    Uniform,
    /// Two sets, because a change is not finished.
    Joint,
}

/// How much of the leader's own term is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnTerm {
    /// No entry of the leader's term is applied yet, or the newest change of Raft's membership is
    /// not. The member table may be out of date.
    Pending,
    /// An entry of the leader's term is applied, and so is the newest change of Raft's membership.
    Applied,
}

/// The next step for these members and observations.
#[must_use]
pub fn plan(
    members: &[MemberFacts],
    health: &Health,
    raft: RaftFacts,
    policy: &Policy,
    now: Instant,
) -> Plan {
    plan_assessed(
        &Assessment::assess(members, health, raft.leader, policy, now),
        raft,
        policy,
    )
}

/// The next step for members that were assessed already.
#[must_use]
pub fn plan_assessed(assessment: &Assessment, raft: RaftFacts, policy: &Policy) -> Plan {
    if raft.own_term == OwnTerm::Pending {
        return Plan::Wait(Reason::LeaderIsNew);
    }
    if raft.configuration == Configuration::Joint {
        return Plan::Step(Step::FinishJoint);
    }
    let voters = assessment.voters();
    match assessment.survives(&voters) {
        Some(survives) => Planner::new(assessment, policy, voters, survives).plan(),
        None => Plan::Wait(Reason::NoQuorum {
            alive: assessment.alive(&voters),
            needed: quorum(voters.len()),
        }),
    }
}

/// The number of members that may ever vote, lost ones included.
///
/// A voter that leaves must not wait for ever for a lost node to take its place. So while a voter
/// leaves, standbys and spares that have been lost for long do not count.
fn possible_voters(assessment: &Assessment, policy: &Policy) -> usize {
    let one_leaves = assessment
        .with_role(Role::Voter)
        .any(|voter| voter.duty == Duty::Leaving);
    let is_given_up =
        |member: &AssessedMember| one_leaves && !member.role.votes() && member.is_gone(policy);
    assessment
        .members()
        .filter(|member| member.duty == Duty::Any && !is_given_up(member))
        .count()
}

struct Planner<'a> {
    assessment: &'a Assessment,
    policy: &'a Policy,
    voters: BTreeSet<NodeId>,
    /// Failures that the present voters survive.
    survives: usize,
    /// Voters wanted for this number of [`possible_voters`].
    target: usize,
    /// The largest useful number of voters that the nodes allow now, up to `target`.
    reachable: usize,
    /// Standbys that could vote now, apart from the signing key.
    candidates: Vec<&'a AssessedMember>,
    notes: Vec<Reason>,
}

impl<'a> Planner<'a> {
    fn new(
        assessment: &'a Assessment,
        policy: &'a Policy,
        voters: BTreeSet<NodeId>,
        survives: usize,
    ) -> Self {
        let target = policy
            .voters_wanted(possible_voters(assessment, policy))
            .max(1);
        let candidates: Vec<&AssessedMember> = assessment
            .with_role(Role::Standby)
            .filter(|member| member.may_vote())
            .collect();
        let keepable = assessment
            .with_role(Role::Voter)
            .filter(|member| !member.should_be_replaced(policy))
            .count();
        let reachable = target.min(largest_odd(keepable + candidates.len()).max(1));
        Self {
            assessment,
            policy,
            voters,
            survives,
            target,
            reachable,
            candidates,
            notes: Vec::new(),
        }
    }

    fn plan(mut self) -> Plan {
        self.note_silent_voter();
        let step = self
            .lead_with_signer()
            .or_else(|| self.shrink())
            .or_else(|| self.replace_voter())
            .or_else(|| self.grow())
            .or_else(|| self.drop_lost())
            .or_else(|| self.share_signer())
            .or_else(|| self.spread_voters())
            .or_else(|| self.retire_standby())
            .or_else(|| self.replace_standby())
            .or_else(|| self.fill_standbys())
            .or_else(|| self.spread_copies())
            .or_else(|| self.remove_leaving());
        match step.inspect(|step| self.assert_allowed(step)) {
            Some(step) => Plan::Step(step),
            None => Plan::Wait(self.notes.into_iter().next().unwrap_or(Reason::Settled)),
        }
    }

    // ---- the signing key

    /// A leader without the signing key can neither admit nor promote members, nor renew
    /// certificates, so a voter with the key should lead. A voter may lack the key: its promotion
    /// may have relied on a key that it had just deleted.
    fn lead_with_signer(&mut self) -> Option<Step> {
        if self.leader_holds_signer() {
            return None;
        }
        let holder = self
            .assessment
            .with_role(Role::Voter)
            .filter(|member| member.signer == Signer::Held && member.counts())
            .min_by_key(|member| (member.flaps, member.id))?;
        Some(Step::TransferLeadership {
            to: holder.id,
            why: Why::SignerElsewhere,
        })
    }

    /// Gives the key to a voter that lacks it, because the other holders may be lost.
    fn share_signer(&mut self) -> Option<Step> {
        if !self.leader_holds_signer() {
            return None;
        }
        let without = self
            .assessment
            .with_role(Role::Voter)
            .find(|member| member.signer == Signer::Missing && member.counts())?;
        Some(Step::HandOverSigner { to: without.id })
    }

    fn leader_holds_signer(&self) -> bool {
        let leader = self.assessment.member(self.assessment.leader);
        leader.is_some_and(|member| member.signer == Signer::Held)
    }

    // ---- what a step must satisfy

    /// Asserts what every rule promises, whatever the member table and the members' reports say.
    fn assert_allowed(&self, step: &Step) {
        let role = |node: NodeId| self.assessment.member(node).map(|member| member.role);
        match step {
            Step::ChangeRoles(RoleChange { roles, voters, .. }) => {
                for (node, to) in roles {
                    let is_legal = role(*node).is_some_and(|from| from.check_move(*to).is_ok());
                    assert!(is_legal, "a member moves by one role: {step:?}");
                }
                let mut moved = voters.symmetric_difference(&self.voters);
                assert!(
                    moved.all(|node| roles.contains_key(node)),
                    "the member table changes with the voters: {step:?}"
                );
                assert!(
                    self.assessment.survives(voters).is_some(),
                    "a quorum of the new voters is alive: {step:?}"
                );
            }
            Step::TransferLeadership { to, .. } => {
                assert_eq!(role(*to), Some(Role::Voter), "only a voter leads");
            }
            Step::HandOverSigner { to } => assert!(
                role(*to).is_some_and(Role::holds_data),
                "no spare gets the signing key"
            ),
            Step::Remove { nodes } => assert!(
                nodes.iter().all(|node| role(*node) == Some(Role::Spare)),
                "only spares are removed: {step:?}"
            ),
            Step::FinishJoint => unreachable!("the rules see no joint configuration"),
        }
    }

    /// Makes `candidate` a voter as part of `voters`, after giving it the signing key.
    fn promote(
        &mut self,
        candidate: &AssessedMember,
        voters: BTreeSet<NodeId>,
        why: Why,
    ) -> Option<Step> {
        if candidate.signer == Signer::Missing {
            return Some(Step::HandOverSigner { to: candidate.id });
        }
        self.change_voters(voters, why)
    }

    /// Changes to `voters`, unless the cluster would then survive fewer failures. The leader first
    /// transfers leadership if it is to lose its vote.
    fn change_voters(&mut self, voters: BTreeSet<NodeId>, why: Why) -> Option<Step> {
        let everyone_counts = self.assessment.alive(&self.voters) == self.voters.len();
        let bound = if everyone_counts {
            self.survives.min((self.target - 1) / 2)
        } else {
            self.survives
        };
        let then = self.assessment.survives(&voters);
        if then.is_none_or(|then| then < bound) {
            self.notes.push(Reason::WouldWeaken {
                now: self.survives,
                then: then.unwrap_or(0),
            });
            return None;
        }
        if !voters.contains(&self.assessment.leader) && self.voters.len() > 1 {
            let Some(to) = self.next_leader(&voters) else {
                self.notes.push(Reason::NobodyToLead);
                return None;
            };
            return Some(Step::TransferLeadership { to, why });
        }
        let promoted = voters
            .difference(&self.voters)
            .map(|node| (*node, Role::Voter));
        let demoted = self
            .voters
            .difference(&voters)
            .map(|node| (*node, Role::Standby));
        let roles: BTreeMap<NodeId, Role> = promoted.chain(demoted).collect();
        Some(Step::ChangeRoles(RoleChange { roles, voters, why }))
    }

    fn change_standbys<const N: usize>(
        &self,
        roles: [(NodeId, Role); N],
        why: Why,
    ) -> Option<Step> {
        Some(Step::ChangeRoles(RoleChange {
            roles: BTreeMap::from(roles),
            voters: self.voters.clone(),
            why,
        }))
    }

    // ---- preferences

    /// How many standbys are needed as voters: for missing voters, and for voters that are to be
    /// replaced.
    fn wanted_voters(&self) -> usize {
        let voters = self.assessment.with_role(Role::Voter);
        let staying = voters.filter(|member| !member.should_be_replaced(self.policy));
        self.target.saturating_sub(staying.count())
    }

    fn voters_without(&self, node: NodeId) -> BTreeSet<NodeId> {
        self.voters
            .iter()
            .copied()
            .filter(|voter| *voter != node)
            .collect()
    }

    fn copies(&self) -> BTreeSet<NodeId> {
        self.assessment
            .members()
            .filter(|member| member.role.holds_data())
            .map(|member| member.id)
            .collect()
    }

    /// Orders voters by how little they help the cluster. Among available voters the leader helps
    /// most.
    fn uselessness(&self, member: &AssessedMember) -> impl Ord + use<> {
        let crowding = Reverse(self.assessment.crowding(&self.voters_without(member.id)));
        let replaced = member.should_be_replaced(self.policy);
        (
            member.is_lost(),
            replaced,
            !member.counts(),
            member.id != self.assessment.leader,
            crowding,
            member.id,
        )
    }

    fn least_useful_voter(&self) -> NodeId {
        let voters = self.assessment.with_role(Role::Voter);
        voters
            .max_by_key(|member| self.uselessness(member))
            .expect("a cluster with a quorum has voters")
            .id
    }

    fn most_useful_voter(&self) -> Option<NodeId> {
        self.assessment
            .with_role(Role::Voter)
            .min_by_key(|member| self.uselessness(member))
            .map(|member| member.id)
    }

    /// The best standby to add to `voters`: the one in the emptiest failure domain first.
    fn best_candidate(&self, voters: &BTreeSet<NodeId>) -> Option<&'a AssessedMember> {
        let candidates = self
            .candidates
            .iter()
            .filter(|member| !voters.contains(&member.id));
        candidates.copied().min_by_key(|member| {
            (
                self.assessment.crowding(voters.iter().chain([&member.id])),
                member.flaps,
                member.id,
            )
        })
    }

    /// The best spare to receive the data, by the failure domains of all copies.
    fn best_spare(&self) -> Option<&'a AssessedMember> {
        let copies = self.copies();
        let spares = self
            .assessment
            .with_role(Role::Spare)
            .filter(|member| member.may_follow());
        spares.min_by_key(|member| {
            (
                self.assessment.crowding(copies.iter().chain([&member.id])),
                member.flaps,
                member.id,
            )
        })
    }

    /// The voter that should lead next. It stays, is available, and has the longest log.
    fn next_leader(&self, staying: &BTreeSet<NodeId>) -> Option<NodeId> {
        let voters = self
            .assessment
            .with_role(Role::Voter)
            .filter(|member| staying.contains(&member.id) && member.counts());
        voters
            .min_by_key(|member| (member.lag.unwrap_or(u64::MAX), member.flaps, member.id))
            .map(|member| member.id)
    }

    /// Notes a silent voter that is not lost yet. This note comes first, because it matters most to
    /// operators.
    fn note_silent_voter(&mut self) {
        let silent =
            self.assessment
                .with_role(Role::Voter)
                .find_map(|member| match member.contact {
                    Contact::Silent(span) => Some((member.id, span)),
                    Contact::Responding | Contact::Lost(_) => None,
                });
        if let Some((node, span)) = silent {
            let remaining = self.policy.loss.saturating_sub(span);
            self.notes.push(Reason::ConfirmingLoss { node, remaining });
        }
    }

    /// Notes what the standby that is closest to voting still lacks.
    fn note_why_no_standby_can_vote(&mut self) {
        let standbys = self.assessment.with_role(Role::Standby).filter(|member| {
            member.duty == Duty::Any && member.contact == Contact::Responding && !member.may_vote()
        });
        let Some(member) =
            standbys.min_by_key(|member| (member.may_vote_in, !member.caught_up, member.id))
        else {
            return;
        };
        self.notes.push(if member.may_vote_in.is_zero() {
            Reason::CatchingUp {
                node: member.id,
                lag: member.lag,
            }
        } else {
            Reason::Stabilising {
                node: member.id,
                remaining: member.may_vote_in,
                flaps: member.flaps,
            }
        });
    }
}
