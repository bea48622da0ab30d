//! The member table and Raft's configuration name the same voters, every learner is a standby, and
//! no voter gives up its log, on which others count. A standby may become a learner later, so only
//! a cluster that has converged is checked for that.
//!
//! A joint configuration is not compared, because the member table changes with the entry that ends
//! it.

use std::collections::BTreeSet;

use quorate::event::Event;
use quorate::proto::store::Role;

use super::{Invariant, Seen, Violation};

/// Checks that roles agree with Raft's configuration.
#[derive(Debug, Default)]
pub(super) struct RolesMatch;

impl Invariant for RolesMatch {
    fn check(&mut self, seen: &Seen<'_>) -> Result<(), Violation> {
        match seen.event {
            Event::Members { index, roles, .. } => table_matches(seen, *index, roles),
            Event::LogGivenUp => is_no_longer_needed(seen),
            _ => Ok(()),
        }
    }
}

fn table_matches(seen: &Seen<'_>, index: u64, roles: &[(u64, i32)]) -> Result<(), Violation> {
    let configuration = seen.ledger.configuration(index);
    let Some(configuration) = configuration.filter(|found| !found.is_joint()) else {
        return Ok(());
    };
    let is_standby = |node: &u64| roles.contains(&(*node, Role::Standby.into()));
    if let Some(&node) = configuration.standbys.iter().find(|node| !is_standby(node)) {
        return Err(Violation::LearnerNoStandby { index, node });
    }
    let voters = roles
        .iter()
        .filter(|(_, role)| *role == i32::from(Role::Voter));
    let table: BTreeSet<u64> = voters.map(|(node, _)| *node).collect();
    let voting = configuration.voters.first();
    // The member table is empty before the cluster's first command.
    if roles.is_empty() || voting == Some(&table) {
        return Ok(());
    }
    Err(Violation::RolesDiffer {
        index,
        table,
        configuration: voting.cloned().unwrap_or_default(),
    })
}

fn is_no_longer_needed(seen: &Seen<'_>) -> Result<(), Violation> {
    let standing = seen.ledger.standing(seen.host);
    let configuration = seen.ledger.configuration(u64::MAX);
    let (Some(node), Some(configuration)) = (standing.node, configuration) else {
        return Ok(());
    };
    if standing.last == (0, 0) || !configuration.votes(node) {
        return Ok(());
    }
    Err(Violation::VoterWithoutLog {
        host: seen.host,
        index: configuration.at.1,
    })
}

#[cfg(test)]
mod tests {
    use super::super::{flushed, tell};
    use super::*;
    use crate::host::HostId;

    fn members(index: u64, voters: &[u64]) -> (u16, Event) {
        let event = Event::Members {
            index,
            roles: voters
                .iter()
                .map(|node| (*node, Role::Voter.into()))
                .chain([(90, Role::Spare.into())])
                .collect(),
            removed: Vec::new(),
        };
        (1, event)
    }

    #[test]
    fn table_that_names_other_voters_is_seen_unless_a_change_is_under_way() {
        let joint = Event::Configured {
            at: (1, 5),
            voters: vec![vec![1, 2, 3], vec![1, 2]],
            standbys: Vec::new(),
        };
        let good = [members(4, &[1, 2, 3]), (1, joint), members(6, &[1, 2, 3])];
        assert_eq!(tell(RolesMatch, 3, &good), Ok(()));
        let broken = Violation::RolesDiffer {
            index: 4,
            table: [1, 2].into(),
            configuration: [1, 2, 3].into(),
        };
        assert_eq!(tell(RolesMatch, 3, &[members(4, &[1, 2])]), Err(broken));
    }

    #[test]
    fn learner_that_the_table_calls_a_spare_is_seen() {
        let learning = Event::Configured {
            at: (1, 5),
            voters: vec![vec![1, 2, 3]],
            standbys: vec![90],
        };
        let broken = Violation::LearnerNoStandby { index: 5, node: 90 };
        let story = [(1, learning), members(5, &[1, 2, 3])];
        assert_eq!(tell(RolesMatch, 3, &story), Err(broken));
    }

    #[test]
    fn voter_that_gives_its_log_up_is_seen_and_one_that_votes_no_more_may() {
        let demoted = Event::Configured {
            at: (1, 5),
            voters: vec![vec![1, 2]],
            standbys: vec![3],
        };
        let story = |demoted: Event| [(3, flushed((1, 9))), (1, demoted), (3, Event::LogGivenUp)];
        assert_eq!(tell(RolesMatch, 3, &story(demoted)), Ok(()));
        let broken = Violation::VoterWithoutLog {
            host: HostId::new(3),
            index: 0,
        };
        assert_eq!(
            tell(RolesMatch, 3, &story(Event::Led { term: 1 })),
            Err(broken)
        );
    }
}
