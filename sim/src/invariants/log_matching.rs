//! If two logs have an entry of the same term at the same index, they are equal up to there.
//!
//! The check follows the induction of the proof: such entries have the same content, and the entry
//! before each has the same term.

use std::collections::BTreeMap;

use quorate::event::Event;

use super::{EntryId, Invariant, Seen, Violation};

/// How many of the newest entries are remembered. A log is rewritten only near its end.
const KEPT: usize = 100_000;

/// Checks that logs match.
#[derive(Debug, Default)]
pub(super) struct LogMatching {
    /// The term of the previous entry and a checksum, by index and term.
    entries: BTreeMap<(u64, u64), (u64, u32)>,
}

impl Invariant for LogMatching {
    fn check(&mut self, seen: &Seen<'_>) -> Result<(), Violation> {
        let Event::LogFlushed {
            last,
            after,
            entries,
        } = seen.event
        else {
            return Ok(());
        };
        let mut before = *after;
        let first = (last.1 + 1).saturating_sub(entries.len() as u64);
        for (index, (term, checksum)) in (first..).zip(entries) {
            self.compare(seen, (*term, index), (before, *checksum))?;
            before = *term;
        }
        Ok(())
    }
}

impl LogMatching {
    fn compare(
        &mut self,
        seen: &Seen<'_>,
        entry: EntryId,
        found: (u64, u32),
    ) -> Result<(), Violation> {
        let (term, index) = entry;
        let first = *self.entries.entry((index, term)).or_insert(found);
        if self.entries.len() > KEPT {
            self.entries.pop_first();
        }
        if first == found {
            return Ok(());
        }
        Err(Violation::LogsDiffer {
            host: seen.host,
            entry,
            first,
            found,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::tell;
    use super::*;
    use crate::host::HostId;

    fn flushed(last: EntryId, after: u64, entries: &[(u64, u32)]) -> Event {
        Event::LogFlushed {
            last,
            after,
            entries: entries.to_vec(),
        }
    }

    #[test]
    fn other_content_and_another_past_are_seen() {
        let first = (1, flushed((2, 9), 1, &[(2, 70), (2, 80)]));
        let good = [
            first.clone(),
            (2, flushed((2, 8), 1, &[(2, 70)])),
            (2, flushed((2, 9), 2, &[(2, 80)])),
            (3, flushed((1, 9), 1, &[(1, 99)])),
        ];
        assert_eq!(tell(LogMatching::default(), 3, &good), Ok(()));
        let content = [first.clone(), (2, flushed((2, 9), 2, &[(2, 81)]))];
        let broken = Violation::LogsDiffer {
            host: HostId::new(2),
            entry: (2, 9),
            first: (2, 80),
            found: (2, 81),
        };
        assert_eq!(tell(LogMatching::default(), 3, &content), Err(broken));
        let past = [first, (2, flushed((2, 9), 1, &[(2, 80)]))];
        assert!(tell(LogMatching::default(), 3, &past).is_err());
    }
}
