//! All nodes apply the same entry at an index, so that nothing committed is ever replaced.
//!
//! A node reports only the last entry of each batch that it applies, so not every index is reported
//! by every node. Enough of them coincide over a run, and the digests of the states are compared as
//! well.

use std::collections::BTreeMap;

use quorate::event::Event;

use super::{Invariant, Seen, Violation, forget_oldest, neighbours};

/// Checks that an index has one entry.
#[derive(Debug, Default)]
pub(super) struct CommittedStays {
    terms: BTreeMap<u64, u64>,
}

impl Invariant for CommittedStays {
    fn check(&mut self, seen: &Seen<'_>) -> Result<(), Violation> {
        let (Event::Applied { last, .. } | Event::Installed { last }) = seen.event else {
            return Ok(());
        };
        let (term, index) = *last;
        let told = *self.terms.entry(index).or_insert(term);
        forget_oldest(&mut self.terms);
        if told == term && !self.falls(index, term) {
            return Ok(());
        }
        let first = self.expected(index, term);
        Err(Violation::CommittedChanged {
            index,
            host: seen.host,
            first,
            second: term,
        })
    }
}

impl CommittedStays {
    /// Whether terms fall along the log at this entry. A neighbour can thus reveal a wrong entry
    /// even if that entry's index was reported only once.
    fn falls(&self, index: u64, term: u64) -> bool {
        let [below, above] = neighbours(&self.terms, index);
        below.is_some_and(|below| below > term) || above.is_some_and(|above| above < term)
    }

    /// The reported term of this index, or of the nearest one.
    fn expected(&self, index: u64, term: u64) -> u64 {
        let told = self.terms.get(&index).copied().filter(|told| *told != term);
        let [below, above] = neighbours(&self.terms, index);
        told.or(above).or(below).unwrap_or(term)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tell;
    use super::*;
    use crate::host::HostId;

    fn applied(term: u64, index: u64) -> Event {
        Event::Applied {
            last: (term, index),
            revision: 0,
        }
    }

    #[test]
    fn another_entry_at_an_index_is_seen() {
        let good = [
            (1, applied(1, 5)),
            (2, applied(1, 5)),
            (1, applied(3, 9)),
            (2, applied(2, 7)),
            (2, applied(3, 9)),
        ];
        assert_eq!(tell(CommittedStays::default(), 3, &good), Ok(()));
        let replaced = [(1, applied(1, 5)), (2, applied(2, 5))];
        let broken = Violation::CommittedChanged {
            index: 5,
            host: HostId::new(2),
            first: 1,
            second: 2,
        };
        assert_eq!(tell(CommittedStays::default(), 3, &replaced), Err(broken));
    }

    #[test]
    fn term_that_falls_along_the_log_is_seen_without_a_common_index() {
        assert!(
            tell(
                CommittedStays::default(),
                3,
                &[(1, applied(3, 9)), (2, applied(2, 11))]
            )
            .is_err()
        );
        assert!(
            tell(
                CommittedStays::default(),
                3,
                &[(1, applied(2, 9)), (2, applied(3, 7))]
            )
            .is_err()
        );
    }
}
