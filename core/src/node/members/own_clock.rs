//! Whether this machine's clock is known to be wrong, as after a boot without a battery.
//!
//! A clock is wrong while it shows a time before its *floor*: the beginning of the certificate with
//! which the node has started. Later certificates do not raise the floor, because a clock that was
//! ahead for a moment may have signed them.
//!
//! The floor itself may come from such a clock. So a clock that was set while the node runs
//! overrules the floor after [`BELIEVED_AFTER`]. A clock that nobody has set never does.

use std::time::Duration;

use crate::runtime::{Instant, WallTime};
use crate::tls::validity::PROGRAM_BEGAN;

/// The wall clock was set if it has moved by this much against the monotonic clock.
const STEP: Duration = Duration::from_secs(10);
/// NTP or an operator corrects a wrong setting sooner than this.
const BELIEVED_AFTER: Duration = Duration::from_secs(600);

/// What a node has seen of its wall clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct OwnClock {
    /// The last reading of the monotonic clock.
    pub(super) at: Instant,
    /// The wall clock at that moment.
    pub(super) shown: WallTime,
    /// When the clock was last seen to be set.
    pub(super) set_at: Option<Instant>,
    floor: WallTime,
}

impl OwnClock {
    /// The clock of a node that starts with a certificate which begins at `certified`.
    pub(super) fn new(at: Instant, shown: WallTime, certified: WallTime) -> Self {
        Self {
            at,
            shown,
            set_at: None,
            floor: certified.max(PROGRAM_BEGAN),
        }
    }

    /// Takes a reading of both clocks, and the beginning of the node's present certificate.
    pub(super) fn read(&mut self, at: Instant, shown: WallTime, certified: WallTime) {
        let expected = self.shown + (at - self.at);
        if !(expected - STEP..expected + STEP).contains(&shown) {
            self.set_at = Some(at);
        }
        (self.at, self.shown) = (at, shown);
        self.floor = self.floor.min(certified).max(PROGRAM_BEGAN);
    }

    /// A time that has passed, and that the clock has not reached. `None` if it may be right.
    pub(super) fn behind(self) -> Option<WallTime> {
        let is_believed = self
            .set_at
            .is_some_and(|set| self.at - set >= BELIEVED_AFTER);
        let floor = if is_believed {
            PROGRAM_BEGAN
        } else {
            self.floor
        };
        (self.shown < floor).then_some(self.floor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clock_that_was_set_overrules_the_certificate() {
        let (boot, month) = (Instant::default(), Duration::from_hours(30 * 24));
        let (past, certified) = (PROGRAM_BEGAN + month, PROGRAM_BEGAN + month * 9);
        let mut clock = OwnClock::new(boot, past, certified);
        let mut is_wrong = |after, shown| {
            clock.read(boot + after, shown, certified);
            clock.behind().is_some()
        };
        assert!(is_wrong(month, past + month));
        assert!(is_wrong(month, past));
        assert!(!is_wrong(month + BELIEVED_AFTER, past + BELIEVED_AFTER));
        assert!(is_wrong(month * 2, WallTime::default()));
        assert!(is_wrong(month * 3, WallTime::default() + month));
        assert!(!is_wrong(month * 3, certified));
    }
}
