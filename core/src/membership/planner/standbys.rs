//! The planner's rules for standbys and spares.

use super::Planner;
use crate::ids::NodeId;
use crate::membership::assessment::AssessedMember;
use crate::membership::plan::{Reason, Step, Why};
use crate::membership::role::{Duty, Role};

impl Planner<'_> {
    /// Makes a standby a spare if it should hold no data, or if there are too many. A lost one goes
    /// first.
    pub(super) fn retire_standby(&mut self) -> Option<Step> {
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
    pub(super) fn replace_standby(&mut self) -> Option<Step> {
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
    pub(super) fn fill_standbys(&mut self) -> Option<Step> {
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
    pub(super) fn spread_copies(&mut self) -> Option<Step> {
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
    pub(super) fn remove_leaving(&mut self) -> Option<Step> {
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
}
