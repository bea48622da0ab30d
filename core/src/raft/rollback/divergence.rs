//! Finds out that the leader's log lacks entries which this node has committed.
//!
//! Raft rules that out (Leader Completeness, section 5.4 of the paper), so openraft takes every
//! entry up to its committed index for a match. But a majority can forget: see `check.rs`.
//! A node that returns after such a loss would keep its own entries, skip those of the leader, and
//! serve other data than its peers for ever.
//!
//! Terms never fall along a log. So one comparison with the committed id judges any id of the
//! leader, also where this node's log is purged. The comparison misses no append that matters: to
//! get past the committed index, a leader has to name its own entry at that index, or a later entry
//! that this node has too.
//!
//! The comparison takes equal ids for equal entries. The rollback check makes a second use of a
//! forgotten term unlikely, but not impossible: `core/docs/raft.md` has the remaining case.

use crate::raft::types::{LogId, Vote, term_of};

/// Two entries that no log can hold together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "has entry {} of term {}, and this node has committed entry {} of term {}",
    named.index, term_of(named), committed.index, term_of(committed)
)]
pub struct Divergence {
    /// An entry of the leader.
    named: LogId,
    /// The last entry that this node has committed.
    committed: LogId,
}

/// What a node compares a leader's message with.
#[derive(Clone, Copy, Debug)]
pub struct OwnLog {
    /// The node's vote.
    pub vote: Vote,
    /// The last entry that the node knows to be committed.
    pub committed: Option<LogId>,
}

impl OwnLog {
    /// Judges the ids that the leader with this vote has named. A deposed leader may have any log.
    pub fn divergence(
        &self,
        vote: &Vote,
        mut named: impl Iterator<Item = LogId>,
    ) -> Option<Divergence> {
        if vote.leader_id.term < self.vote.leader_id.term {
            return None;
        }
        let committed = self.committed?;
        let named = named.find(|named| !fit_one_log(*named, committed))?;
        Some(Divergence { named, committed })
    }
}

/// Which entries a log has, in a few ids.
#[derive(Clone, Debug, Default)]
pub struct Outline {
    /// The last entry of each term behind `base`.
    pub term_ends: Vec<LogId>,
    /// The entry before which the terms are not known.
    pub base: Option<LogId>,
}

impl Outline {
    /// Whether this entry is purged there, and so many terms followed that it may have been lost.
    #[must_use]
    pub fn may_have_lost(&self, entry: LogId) -> bool {
        self.base.is_some_and(|base| {
            entry.index < base.index
                && term_of(&entry) + super::check::SKIPPED_TERMS <= term_of(&base)
        })
    }

    /// Whether the log certainly lacks this entry.
    #[must_use]
    pub fn lacks(&self, entry: LogId) -> bool {
        let reaches = |end: &LogId| term_of(end) == term_of(&entry) && end.index >= entry.index;
        match self.base {
            Some(base) if entry.index <= base.index => !fit_one_log(entry, base),
            _ => !self.term_ends.iter().any(reaches),
        }
    }
}

/// Whether one log can hold both entries.
fn fit_one_log(one: LogId, other: LogId) -> bool {
    one.index.cmp(&other.index) == one.cmp(&other)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::ids::NodeId;
    use crate::raft::types::log_id;

    fn leader(term: u64, node: u64) -> Vote {
        Vote::new_committed(term, NodeId(node))
    }

    /// A log of a leader of term 5, which ends with an entry of that term.
    fn log() -> impl Strategy<Value = Vec<LogId>> {
        vec(1..5_u64, 0..8).prop_map(|mut terms| {
            terms.sort_unstable();
            terms.push(5);
            (0..)
                .zip(terms)
                .map(|(at, term)| log_id(term, at))
                .collect()
        })
    }

    proptest! {
        #[test]
        fn leader_diverges_exactly_if_it_lacks_the_committed_entry(
            log in log(), term in 1..5_u64, index in 0..10_u64
        ) {
            let id = log_id(term, index);
            let own = OwnLog { vote: leader(4, 1), committed: Some(id) };
            let found = own.divergence(&leader(5, 2), log.iter().copied());
            prop_assert_eq!(found.is_some(), !log.contains(&id));
            let later = OwnLog { vote: leader(6, 1), ..own };
            prop_assert_eq!(later.divergence(&leader(5, 2), log.into_iter()), None);
        }
    }

    #[test]
    fn terms_never_fall_along_a_log() {
        let fits = |term, index| fit_one_log(log_id(3, 8), log_id(term, index));
        assert!(fits(3, 8) && fits(3, 9) && fits(4, 9) && fits(3, 7) && fits(2, 7));
        assert!(!fits(4, 8) && !fits(4, 7) && !fits(2, 8) && !fits(2, 9));
    }
}
