//! The operator's settings for the planner.

use std::time::Duration;

/// The planner's settings. They are the same on every node that may lead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Voters wanted for 1, 2, 3 … members. The last number holds for every larger cluster. Each
    /// number is odd.
    pub voters_by_members: Vec<usize>,
    /// Standbys wanted in addition to the voters.
    pub standbys: usize,
    /// A spare receives the log after it has responded for this long. The time is short, because
    /// nothing is at stake yet.
    pub standby_after: Duration,
    /// A newcomer, or a node that returned from a loss, may vote after it has responded for this
    /// long. While the cluster has one voter, `standby_after` is enough for a node that was never
    /// lost.
    pub stabilisation: Duration,
    /// A node that has been silent for this long does not count towards a quorum.
    pub silence: Duration,
    /// A voter that has been silent for this long is lost, and is replaced.
    pub loss: Duration,
    /// `silence` for a spare, which is asked only every few seconds.
    pub spare_silence: Duration,
    /// `loss` for a spare.
    pub spare_loss: Duration,
    /// A standby that has been silent for this long is replaced by a spare. Longer than `loss`,
    /// because the spare has to copy all data, and a standby may only be rebooting.
    pub standby_loss: Duration,
    /// A node that is at most this many log entries behind is caught up.
    pub lag_limit: u64,
    /// A voter that has not been caught up for this long is replaced like a lost one.
    pub laggard_after: Duration,
    /// Each return from a loss after the first doubles the stabilisation time. One return is
    /// forgotten after this time.
    pub flap_memory: Duration,
    /// Removal of members that have been lost for very long.
    pub clean_up: CleanUp,
}

/// When lost members are removed automatically.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CleanUp {
    /// How long a member must have been lost. `None` disables the removal.
    pub grace: Option<Duration>,
    /// Whether voters are removed too. Off by default, because a lost voter may be on the other
    /// side of a partition.
    pub voters: bool,
    /// The removal always leaves this many members.
    pub minimum_members: usize,
}

impl Policy {
    /// The default settings.
    #[must_use]
    pub fn production() -> Self {
        Self {
            voters_by_members: vec![1, 1, 3, 3, 5],
            standbys: 3,
            standby_after: Duration::from_secs(1),
            stabilisation: Duration::from_secs(10),
            silence: Duration::from_secs(1),
            loss: Duration::from_secs(4),
            spare_silence: Duration::from_secs(12),
            spare_loss: Duration::from_secs(20),
            standby_loss: Duration::from_secs(60),
            lag_limit: 1_000,
            laggard_after: Duration::from_secs(60),
            flap_memory: Duration::from_secs(600),
            clean_up: CleanUp {
                grace: Some(Duration::from_secs(7 * 24 * 3600)),
                voters: false,
                minimum_members: 3,
            },
        }
    }

    /// The number of voters wanted for this many members. Zero for no members.
    #[must_use]
    pub fn voters_wanted(&self, members: usize) -> usize {
        let Some(position) = members.checked_sub(1) else {
            return 0;
        };
        let wanted = self
            .voters_by_members
            .get(position)
            .or(self.voters_by_members.last());
        wanted.copied().unwrap_or(1).min(largest_odd(members))
    }

    /// The operator's settings as text. Nodes with equal texts aim at the same roles.
    #[must_use]
    pub fn aims(&self) -> String {
        let mut voters: Vec<usize> = (1..=9).map(|members| self.voters_wanted(members)).collect();
        // Repeated numbers at the end are dropped, so that equal settings give equal texts.
        while voters.len() > 1 && voters[voters.len() - 1] == voters[voters.len() - 2] {
            voters.pop();
        }
        let voters: Vec<String> = voters.iter().map(ToString::to_string).collect();
        let clean_up = match self.clean_up.grace {
            None => "no clean-up".to_owned(),
            Some(grace) => {
                let voters_too = if self.clean_up.voters {
                    ", voters too"
                } else {
                    ""
                };
                format!("clean-up after {} h{voters_too}", grace.as_secs() / 3_600)
            }
        };
        format!(
            "voters {}, standbys {}, {clean_up}",
            voters.join("/"),
            self.standbys
        )
    }

    /// Everything that is wrong with the settings, for the operator. Empty when they are valid.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if self.voters_by_members.is_empty()
            || self.voters_by_members.iter().any(|wanted| wanted % 2 == 0)
        {
            problems.push("voter targets must be given and odd: an even set survives no more failures than the odd one below it".to_owned());
        }
        if !self.voters_by_members.is_sorted() {
            problems.push("voter targets must not fall as members are added".to_owned());
        }
        if self.silence >= self.loss || self.spare_silence >= self.spare_loss {
            problems.push(
                "a node must be silent before it is lost: silence must be shorter than loss"
                    .to_owned(),
            );
        }
        problems
    }
}

/// The largest odd number up to `count`; 0 for 0.
#[must_use]
pub fn largest_odd(count: usize) -> usize {
    if count.is_multiple_of(2) {
        count.saturating_sub(1)
    } else {
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voter_targets_follow_the_size_of_the_cluster() {
        let policy = Policy::production();
        let wanted: Vec<usize> = (0..=8)
            .map(|members| policy.voters_wanted(members))
            .collect();
        assert_eq!(wanted, [0, 1, 1, 3, 3, 5, 5, 5, 5]);
        assert!(policy.problems().is_empty());
    }

    #[test]
    fn a_target_is_never_more_than_the_members_that_exist() {
        let policy = Policy {
            voters_by_members: vec![7],
            ..Policy::production()
        };
        let wanted: Vec<usize> = (1..=8)
            .map(|members| policy.voters_wanted(members))
            .collect();
        assert_eq!(wanted, [1, 1, 3, 3, 5, 5, 7, 7]);
    }

    #[test]
    fn nodes_that_aim_at_the_same_say_the_same() {
        let production = Policy::production();
        assert_eq!(
            production.aims(),
            "voters 1/1/3/3/5, standbys 3, clean-up after 168 h"
        );
        let longer = Policy {
            voters_by_members: vec![1, 1, 3, 3, 5, 5, 5],
            ..Policy::production()
        };
        assert_eq!(longer.aims(), production.aims());
        let other = Policy {
            voters_by_members: vec![1, 1, 3],
            standbys: 0,
            clean_up: CleanUp {
                voters: true,
                ..production.clean_up
            },
            ..production
        };
        assert_eq!(
            other.aims(),
            "voters 1/1/3, standbys 0, clean-up after 168 h, voters too"
        );
    }

    #[test]
    fn senseless_policies_are_named() {
        let even = Policy {
            voters_by_members: vec![1, 2],
            ..Policy::production()
        };
        let falling = Policy {
            voters_by_members: vec![3, 1],
            ..Policy::production()
        };
        let hasty = Policy {
            loss: Duration::from_millis(100),
            ..Policy::production()
        };
        for policy in [even, falling, hasty] {
            assert_eq!(policy.problems().len(), 1, "{policy:?}");
        }
    }
}
