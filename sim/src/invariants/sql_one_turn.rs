//! On each node, one transaction at a time has the write turn of a database.
//!
//! A term has one leader, so it has one turn. A deposed leader may still give out turns of its own,
//! and the check of versions refuses their changes.

use std::collections::BTreeMap;

use quorate::event::Event;

use super::{Invariant, Seen, Violation};
use crate::host::HostId;

/// Checks that only the newest turn is used.
#[derive(Debug, Default)]
pub(super) struct SqlOneTurn {
    newest: BTreeMap<(HostId, u64), u64>,
}

impl Invariant for SqlOneTurn {
    fn check(&mut self, seen: &Seen<'_>) -> Result<(), Violation> {
        match *seen.event {
            Event::SqlTurnTaken { database, turn } => {
                self.newest.insert((seen.host, database), turn);
                Ok(())
            }
            Event::SqlTurnUsed { database, turn } => {
                let newest = self.newest.get(&(seen.host, database)).copied();
                if newest == Some(turn) {
                    return Ok(());
                }
                Err(Violation::SqlTwoTurns {
                    database,
                    turn,
                    newest,
                })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tell;
    use super::*;

    #[test]
    fn turn_that_is_used_after_the_next_was_taken_is_seen() {
        let story = |host, database| {
            let story = [
                (
                    1,
                    Event::SqlTurnTaken {
                        database: 5,
                        turn: 1,
                    },
                ),
                (host, Event::SqlTurnTaken { database, turn: 2 }),
                (
                    1,
                    Event::SqlTurnUsed {
                        database: 5,
                        turn: 1,
                    },
                ),
            ];
            tell(SqlOneTurn::default(), 3, &story)
        };
        assert_eq!((story(2, 5), story(1, 6)), (Ok(()), Ok(())));
        let broken = Violation::SqlTwoTurns {
            database: 5,
            turn: 1,
            newest: Some(2),
        };
        assert_eq!(story(1, 5), Err(broken));
    }
}
