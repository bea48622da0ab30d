//! No client gets a result that rests on an uncommitted change. A transaction may read the pages of
//! commits that are in flight, so its response has to wait for them.

use std::collections::BTreeSet;

use quorate::event::Event;

use super::{Invariant, Seen, Violation};

/// Checks that a change is applied before it is shown.
#[derive(Debug, Default)]
pub(super) struct SqlShownCommitted {
    applied: BTreeSet<u64>,
}

impl Invariant for SqlShownCommitted {
    fn check(&mut self, seen: &Seen<'_>) -> Result<(), Violation> {
        match *seen.event {
            Event::SqlChanged {
                change,
                is_last: true,
                is_refused: false,
                ..
            } => {
                self.applied.insert(change);
                Ok(())
            }
            Event::SqlShown { change } if !self.applied.contains(&change) => {
                Err(Violation::SqlShownEarly { change })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{sql_part, tell};
    use super::*;

    #[test]
    fn result_of_a_staged_or_refused_change_is_seen() {
        let story = |is_last, after| {
            let part = sql_part((1, 12), (0, is_last), [10, after]);
            let story = [(2, part), (1, Event::SqlShown { change: 7 })];
            tell(SqlShownCommitted::default(), 3, &story)
        };
        let broken = Err(Violation::SqlShownEarly { change: 7 });
        assert_eq!(story(true, 12), Ok(()));
        assert_eq!(story(true, 10), broken);
        assert_eq!(story(false, 10), broken);
    }
}
