//! When a leader last had a quorum. Each append tells that to its receiver, because a follower that
//! hears its leader may still be in a minority.

use std::time::Duration;

use crate::raft::runtime::RaftInstant;

/// The newest sign that this node has a quorum: its election, a commit, or acknowledged heartbeats.
#[derive(Debug, Default)]
pub(crate) struct QuorumContact {
    /// The highest term in which this node has led, and the commit index in that term.
    progress: (u64, u64),
    at: Option<RaftInstant>,
}

impl QuorumContact {
    /// Notes that this node leads in `term` and has committed at least up to `committed`.
    pub(crate) fn note_progress(&mut self, term: u64, committed: u64, now: RaftInstant) {
        if (term, committed) > self.progress {
            self.progress = (term, committed);
            self.note_acknowledged(now);
        }
    }

    /// Notes that a quorum has acknowledged what was sent `at` that time.
    pub(crate) fn note_acknowledged(&mut self, at: RaftInstant) {
        self.at = self.at.max(Some(at));
    }

    /// The time since the newest sign, on openraft's clock.
    pub(crate) fn silence(&self, now: RaftInstant) -> Duration {
        self.at.map_or(Duration::ZERO, |at| now - at)
    }
}
