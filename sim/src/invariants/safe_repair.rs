//! A node sets its files aside only if its disk was damaged, and only after the others have
//! committed an entry that is newer than its whole log.
//!
//! A repair hides its cause. Without the first rule, a bug that damages a file would pass.

use quorate::event::Event;

use super::{Invariant, Seen, Violation};

/// Checks each repair.
#[derive(Debug, Default)]
pub(super) struct SafeRepair;

impl Invariant for SafeRepair {
    fn check(&mut self, seen: &Seen<'_>) -> Result<(), Violation> {
        let (&Event::LogSetAside { fence }, host) = (seen.event, seen.host) else {
            return Ok(());
        };
        let own = seen.ledger.standing(host).last;
        let why = if fence <= own || seen.ledger.highest_applied() <= own {
            "the others have committed nothing without it"
        } else if !seen.ledger.was_damaged(host) {
            "no fault has damaged them"
        } else {
            return Ok(());
        };
        Err(Violation::UnsafeRepair { host, why })
    }
}

#[cfg(test)]
mod tests {
    use super::super::{flushed, tell};
    use super::*;

    #[test]
    fn early_or_needless_repair_is_found() {
        for (last, words) in [((1, 9), "committed nothing"), ((1, 10), "no fault")] {
            let story = [
                (3, flushed((1, 9))),
                (1, Event::Applied { last, revision: 1 }),
                (3, Event::LogSetAside { fence: (1, 10) }),
            ];
            assert!(tell(SafeRepair, 3, &story).is_err_and(|it| it.to_string().contains(words)));
        }
    }
}
