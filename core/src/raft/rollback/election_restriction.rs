//! Keeps a restarted node from electing a leader that lacks what this node has acknowledged.
//!
//! The rollback check compares this node's disk with what its peers remember of it. The peers
//! persist that memory only with their next write, so a peer that lost its power has forgotten the
//! last moments. If this node's disk was rolled back by the same moments, nobody notices. This node
//! would then vote for a candidate that lacks a committed entry.
//!
//! A peer that counted on an acknowledgement of this node has the entry in its own log. So after a
//! start this node also requires a candidate's log to be as up to date as the longest log among the
//! voters that responded. That is the election restriction of Raft ("In Search of an Understandable
//! Consensus Algorithm", section 5.4.1), applied on behalf of another voter.
//!
//! The voter with the longest log can be elected. As long as that voter responds, this node waits
//! for its election. If that voter is gone, the restriction ends after a timeout. Two nodes have
//! then failed, one of them by the rollback.

use std::time::Duration;

use crate::ids::NodeId;
use crate::runtime::Instant;

/// The restriction ends after this long in any case.
const LONGEST: Duration = Duration::from_secs(60);

/// Term and index of the last entry of a log.
type End = (u64, u64);

/// The log that a candidate must have to get this node's vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ElectionRestriction {
    /// The end of the longest log, and the voter that has it.
    longest: Option<(End, NodeId)>,
    /// When the restriction ends, unless that voter responds again.
    until: Instant,
    /// When the restriction ends even if that voter still responds.
    at_latest: Instant,
}

impl ElectionRestriction {
    /// Adds a voter whose log ends with `last`.
    pub fn add(&mut self, voter: NodeId, last: End) {
        self.longest = self.longest.max(Some((last, voter)));
    }

    /// Starts the restriction at `now`. It ends when the voter has been silent for `timeout`.
    pub fn begin(&mut self, now: Instant, timeout: Duration) {
        (self.until, self.at_latest) = (now + timeout, now + LONGEST);
    }

    /// Notes that the voter with the longest log has responded at `now`.
    pub fn prolong(&mut self, now: Instant, timeout: Duration) {
        self.until = (now + timeout).min(self.at_latest);
    }

    /// Whether a log that ends with `last` is long enough at `now`.
    pub fn allows(&self, now: Instant, last: End) -> bool {
        self.waits_for(now, last).is_none()
    }

    /// The voter whose log is longer than one that ends with `last`, while the restriction holds.
    pub fn waits_for(&self, now: Instant, last: End) -> Option<NodeId> {
        let (longest, voter) = self.longest.filter(|_| now < self.until)?;
        (longest > last).then_some(voter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(seconds: u32) -> Instant {
        Instant::default() + SECOND * seconds
    }

    /// A restriction from the logs of two voters, which starts at second 10.
    fn restriction() -> ElectionRestriction {
        let mut restriction = ElectionRestriction::default();
        restriction.add(NodeId(2), (4, 90));
        restriction.add(NodeId(3), (3, 95));
        restriction.begin(at(10), SECOND * 3);
        restriction
    }

    #[test]
    fn candidate_needs_the_longest_log_of_the_voters() {
        let allows = |last| restriction().allows(at(11), last);
        assert!(!allows((4, 89)) && !allows((3, 95)) && !allows((0, 0)));
        assert!(allows((4, 90)) && allows((5, 81)));
        assert!(ElectionRestriction::default().allows(at(0), (0, 0)));
    }

    #[test]
    fn voter_that_is_gone_is_not_waited_for() {
        let mut restriction = restriction();
        let waits = |restriction: &ElectionRestriction, now| restriction.waits_for(now, (4, 80));
        assert_eq!(waits(&restriction, at(12)), Some(NodeId(2)));
        assert_eq!(waits(&restriction, at(13)), None);
        restriction.prolong(at(12), SECOND * 3);
        assert_eq!(waits(&restriction, at(14)), Some(NodeId(2)));
        assert_eq!(waits(&restriction, at(15)), None);
        // A voter that responds and is never elected must not stop the others for ever.
        restriction.prolong(at(69), SECOND * 3);
        assert_eq!(waits(&restriction, at(69)), Some(NodeId(2)));
        assert_eq!(waits(&restriction, at(70)), None);
    }
}
