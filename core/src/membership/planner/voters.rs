//! The planner's rules for voters.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::Planner;
use crate::membership::assessment::AssessedMember;
use crate::membership::plan::{Reason, Step, Why};
use crate::membership::role::{Duty, Role, Signer};

impl Planner<'_> {
    /// Removes a vote when there are more voters than wanted. If one voter is wanted, up to three
    /// voters shrink to one in a single step.
    pub(super) fn shrink(&mut self) -> Option<Step> {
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
    pub(super) fn replace_voter(&mut self) -> Option<Step> {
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
    pub(super) fn grow(&mut self) -> Option<Step> {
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
            // A node that has just joined has not responded as a standby yet.
            let mut members = self.assessment.members();
            let coming = members.find(|member| {
                member.role != Role::Voter
                    && member.duty == Duty::Any
                    && !member.is_lost()
                    && !member.may_vote_in.is_zero()
            });
            self.notes.extend(coming.map(|member| Reason::Stabilising {
                node: member.id,
                remaining: member.may_vote_in,
                flaps: member.flaps,
            }));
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
    pub(super) fn drop_lost(&mut self) -> Option<Step> {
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
    pub(super) fn spread_voters(&mut self) -> Option<Step> {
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
}
