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
//! reported reason.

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

    // ---- voters

    /// Removes a vote when there are more voters than wanted. If one voter is wanted, up to three
    /// voters shrink to one in a single step.
    fn shrink(&mut self) -> Option<Step> {
        if self.voters.len() <= self.target {
            return None;
        }
        if self.target == 1 && self.voters.len() <= 3 {
            let keep = self.most_useful_voter()?;
            return self.change_voters(BTreeSet::from([keep]), Why::Shrink);
        }
        let out = self.least_useful_voter();
        self.change_voters(self.voters_without(out), Why::Shrink)
    }

    /// Swaps a voter that is lost, far behind or leaving for the best standby.
    fn replace_voter(&mut self) -> Option<Step> {
        let voters = self.assessment.with_role(Role::Voter);
        let out = voters
            .filter(|member| member.should_be_replaced(self.policy))
            .max_by_key(|member| self.uselessness(member))?;
        let mut rest = self.voters_without(out.id);
        let Some(best) = self.best_candidate(&rest) else {
            self.note_why_no_standby_can_vote();
            self.notes.push(Reason::NoReplacement {
                node: out.id,
                is_lost: out.is_lost(),
            });
            return None;
        };
        rest.insert(best.id);
        self.promote(best, rest, Why::Replace(out.id))
    }

    /// Adds a voter when there are fewer than possible. One voter becomes three in a single step,
    /// because two voters are less available than one.
    fn grow(&mut self) -> Option<Step> {
        let missing = if self.voters.len() == 1 { 2 } else { 1 };
        if self.voters.len() < self.reachable && self.candidates.len() >= missing {
            let mut voters = self.voters.clone();
            for _ in 0..missing {
                let best = self.best_candidate(&voters)?;
                if best.signer == Signer::Missing {
                    return Some(Step::HandOverSigner { to: best.id });
                }
                voters.insert(best.id);
            }
            return self.change_voters(voters, Why::Grow);
        }
        if self.voters.len() < self.target {
            self.note_why_no_standby_can_vote();
            let (have, want) = (self.voters.len(), self.target);
            self.notes.push(Reason::TooFewNodes {
                role: Role::Voter,
                have,
                want,
            });
        }
        None
    }

    /// Removes lost voters that cannot be replaced, because they raise the quorum. With two of five
    /// lost, three voters survive a failure and five do not. An odd set stays unless the removal
    /// helps; an even set always has one voter too many.
    fn drop_lost(&mut self) -> Option<Step> {
        if self.voters.len() <= self.reachable {
            return None;
        }
        let lost = self
            .assessment
            .with_role(Role::Voter)
            .filter(|member| member.is_lost())
            .max_by_key(|member| self.uselessness(member));
        let even = self.voters.len().is_multiple_of(2);
        let helps = (self.reachable - 1) / 2 > self.survives;
        let (out, why) = match lost {
            Some(member) if helps || even => (member.id, Why::DropLost(member.id)),
            None if even => (self.least_useful_voter(), Why::Shrink),
            _ => return None,
        };
        self.change_voters(self.voters_without(out), why)
    }

    /// Swaps a voter in a crowded failure domain for a standby in an emptier one.
    fn spread_voters(&mut self) -> Option<Step> {
        let domains = self.assessment.by_domain(&self.voters);
        let voters_beside =
            |member: &AssessedMember| *domains.get(member.failure_domain.as_str()).unwrap_or(&0);
        let mut swaps = Vec::new();
        for out in self
            .assessment
            .with_role(Role::Voter)
            .filter(|member| member.id != self.assessment.leader)
        {
            let remaining = voters_beside(out) - 1;
            for candidate in &self.candidates {
                // The swap lowers the crowding by twice this number.
                let gain = remaining.saturating_sub(voters_beside(candidate));
                if gain > 0 {
                    swaps.push((
                        Reverse(gain),
                        candidate.flaps,
                        candidate.id,
                        Reverse(out.id),
                    ));
                }
            }
        }
        let (_, _, candidate, Reverse(out)) = swaps.into_iter().min()?;
        let mut voters = self.voters_without(out);
        voters.insert(candidate);
        self.promote(
            self.assessment.member(candidate)?,
            voters,
            Why::SpreadVoters,
        )
    }

    // ---- standbys

    /// Makes a standby a spare if it should hold no data, or if there are too many. A lost one goes
    /// first.
    fn retire_standby(&mut self) -> Option<Step> {
        let standbys: Vec<&AssessedMember> = self.assessment.with_role(Role::Standby).collect();
        let unwanted = standbys
            .iter()
            .find(|member| member.duty != Duty::Any)
            .copied();
        let surplus = || {
            let copies = self.copies();
            let domains = self.assessment.by_domain(&copies);
            let crowded =
                |member: &AssessedMember| domains.get(member.failure_domain.as_str()).copied();
            (standbys.len() > self.policy.standbys)
                .then(|| {
                    standbys.iter().max_by_key(|member| {
                        (
                            member.is_gone(self.policy),
                            !member.counts(),
                            crowded(member),
                            member.id,
                        )
                    })
                })
                .flatten()
                .copied()
        };
        // While there are too few voters, an extra standby is the next voter.
        let settled = self.wanted_voters() == 0;
        let out = unwanted.or_else(|| settled.then(surplus).flatten())?;
        self.change_standbys([(out.id, Role::Spare)], Why::RetireStandby(out.id))
    }

    /// Swaps a standby that has been lost for long for a spare.
    fn replace_standby(&mut self) -> Option<Step> {
        let out = self
            .assessment
            .with_role(Role::Standby)
            .find(|member| member.is_gone(self.policy))?;
        let spare = self.best_spare()?;
        self.change_standbys(
            [(out.id, Role::Spare), (spare.id, Role::Standby)],
            Why::ReplaceStandby(out.id),
        )
    }

    /// Makes the best spare a standby when there are too few. Missing and replaced voters come from
    /// the standbys, so the wanted number covers them too.
    fn fill_standbys(&mut self) -> Option<Step> {
        let have = self.assessment.with_role(Role::Standby).count();
        let want = self.policy.standbys.max(self.wanted_voters());
        if have >= want {
            return None;
        }
        if let Some(spare) = self.best_spare() {
            return self.change_standbys([(spare.id, Role::Standby)], Why::FillStandbys);
        }
        let waiting = self
            .assessment
            .with_role(Role::Spare)
            .filter(|member| member.duty == Duty::Any && !member.is_lost());
        if let Some(member) = waiting.min_by_key(|member| (member.may_follow_in, member.id)) {
            self.notes.push(Reason::Stabilising {
                node: member.id,
                remaining: member.may_follow_in,
                flaps: member.flaps,
            });
        }
        None
    }

    /// Moves a copy of the data to a failure domain that has none, from one that has several.
    fn spread_copies(&mut self) -> Option<Step> {
        let copies = self.copies();
        let domains = self.assessment.by_domain(&copies);
        let uncovered =
            |member: &&AssessedMember| !domains.contains_key(member.failure_domain.as_str());
        let spare = self
            .assessment
            .with_role(Role::Spare)
            .filter(|member| member.may_follow())
            .find(uncovered)?;
        let doubled = |member: &&AssessedMember| {
            domains
                .get(member.failure_domain.as_str())
                .is_some_and(|count| *count > 1)
        };
        let out = self
            .assessment
            .with_role(Role::Standby)
            .filter(doubled)
            .max_by_key(|member| {
                (
                    domains.get(member.failure_domain.as_str()).copied(),
                    !member.counts(),
                    member.id,
                )
            })?;
        self.change_standbys(
            [(out.id, Role::Spare), (spare.id, Role::Standby)],
            Why::SpreadCopies,
        )
    }

    /// Removes leaving members that have given up their roles, all together.
    fn remove_leaving(&mut self) -> Option<Step> {
        let leaving = self
            .assessment
            .with_role(Role::Spare)
            .filter(|member| member.duty == Duty::Leaving);
        let nodes: Vec<NodeId> = leaving
            .map(|member| member.id)
            .filter(|node| *node != self.assessment.leader)
            .collect();
        (!nodes.is_empty()).then_some(Step::Remove { nodes })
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
                assert_eq!(role(*to), Some(Role::Voter), "only a voter leads")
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
