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

use crate::raft::types::{LogId, Vote, term_of};

/// How a leader contradicts this node's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Divergence {
    /// No log can hold both entries.
    #[error(
        "has entry {} of term {}, and this node has committed entry {} of term {}",
        named.index, term_of(named), committed.index, term_of(committed)
    )]
    Entry {
        /// An entry of the leader.
        named: LogId,
        /// The last entry that this node has committed.
        committed: LogId,
    },
    /// This term has had two leaders, so equal ids may stand for different entries.
    #[error("leads term {0}, and this node has entries of another leader of that term")]
    SecondLeader(u64),
}

/// What a node compares a leader's message with.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnLog {
    pub(crate) vote: Vote,
    pub(crate) committed: Option<LogId>,
    pub(crate) last: Option<LogId>,
}

impl OwnLog {
    /// Judges the ids that the leader with this vote has named. A deposed leader may have any log.
    pub(crate) fn divergence(
        &self,
        vote: &Vote,
        mut named: impl Iterator<Item = LogId>,
    ) -> Option<Divergence> {
        let (own, term) = (self.vote.leader_id, vote.leader_id.term);
        if term < own.term {
            return None;
        }
        let has_entry_of_term = self.last.is_some_and(|last| term_of(&last) == term);
        if has_entry_of_term && own.term == term && own.voted_for != vote.leader_id.voted_for {
            return Some(Divergence::SecondLeader(term));
        }
        let committed = self.committed?;
        let named = named.find(|named| !fit_one_log(*named, committed))?;
        Some(Divergence::Entry { named, committed })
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
            let own = OwnLog { vote: leader(4, 1), committed: Some(id), last: Some(id) };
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

    #[test]
    fn entries_of_another_leader_of_the_term_diverge() {
        let judge = |last_term, node| {
            let own = OwnLog {
                vote: Vote::new(5, NodeId(1)),
                committed: None,
                last: Some(log_id(last_term, 9)),
            };
            own.divergence(&leader(5, node), std::iter::empty())
        };
        assert_eq!(judge(5, 2), Some(Divergence::SecondLeader(5)));
        assert_eq!(judge(5, 1), None);
        assert_eq!(judge(4, 2), None, "it has only voted for the loser");
    }
}
