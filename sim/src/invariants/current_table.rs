//! A leader plans changes of roles only after it has applied an entry of its own term. Until then
//! its member table may lack changes that earlier leaders have committed.

use quorate::event::Event;

use super::{Invariant, Seen, Violation};

/// Checks that leaders plan from a current member table.
#[derive(Debug, Default)]
pub(super) struct CurrentTable;

impl Invariant for CurrentTable {
    fn check(&mut self, seen: &Seen<'_>) -> Result<(), Violation> {
        let Event::Planned { term } = *seen.event else {
            return Ok(());
        };
        let applied = seen.ledger.standing(seen.host).applied;
        // A node that has just started does not report the entries that its state has kept.
        if applied.0 >= term || applied == (0, 0) {
            return Ok(());
        }
        Err(Violation::OldTable { term, applied })
    }
}

#[cfg(test)]
mod tests {
    use super::super::tell;
    use super::*;

    #[test]
    fn plan_before_an_entry_of_the_own_term_is_seen() {
        let plans_after = |last| {
            let applied = Event::Applied { last, revision: 1 };
            tell(
                CurrentTable,
                3,
                &[(1, applied), (1, Event::Planned { term: 2 })],
            )
        };
        assert_eq!(plans_after((2, 6)), Ok(()));
        let (term, applied) = (2, (1, 5));
        assert_eq!(
            plans_after(applied),
            Err(Violation::OldTable { term, applied })
        );
    }
}
