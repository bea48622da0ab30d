//! The revision at which a restored or recovered cluster begins.
//!
//! Clients may have seen revisions that the backup or the survivor lacks, also those of an earlier
//! restore. The new revision must be above all of them, or their watches would wait in silence. So
//! it is the time in microseconds since 1970. No cluster makes a million revisions a second, so the
//! clock stays ahead of every history that began by this rule or at revision 1.

use crate::ids::Revision;
use crate::node::error::JumpError;
use crate::runtime::WallTime;
use crate::state::HIGHEST_JUMP;

/// The beginning of the year 2100. A later clock is taken to be wrong: its revision would be above
/// those of all restores with a right clock.
const LATEST: WallTime = WallTime::from_millis(4_102_444_800_000);

/// The first revision after data of revision `known`: the `chosen` one, or that of the clock.
pub(super) fn first_revision(
    known: Revision,
    chosen: Option<Revision>,
    now: WallTime,
) -> Result<Revision, JumpError> {
    let by_clock = Revision(now.millis().cast_signed().saturating_mul(1_000));
    match chosen {
        Some(chosen) if chosen > known && chosen.0 <= HIGHEST_JUMP => Ok(chosen),
        Some(_) => Err(JumpError::OutOfRange(known)),
        None if now >= LATEST => Err(JumpError::ClockAhead(now)),
        None if by_clock <= known => Err(JumpError::ClockBehind { now, known }),
        None => Ok(by_clock),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const NOW: WallTime = WallTime::from_millis(1_800_000_000_000);

    #[test]
    fn a_second_jump_is_above_all_that_followed_the_first() {
        let first = first_revision(Revision(7), None, NOW).unwrap();
        let seen = Revision(first.0 + 999_999);
        for known in [Revision(7), first, seen] {
            let second = first_revision(known, None, NOW + Duration::from_secs(1));
            assert!(second.unwrap() > seen);
        }
    }

    #[test]
    fn an_implausible_clock_is_refused_unless_a_revision_is_chosen() {
        let ahead = Revision(1 << 52);
        assert!(first_revision(ahead, None, NOW).is_err());
        assert!(first_revision(Revision(7), None, LATEST).is_err());
        assert_eq!(first_revision(Revision(7), Some(ahead), LATEST), Ok(ahead));
        for wrong in [-1, 7, 1 << 53] {
            assert!(first_revision(Revision(7), Some(Revision(wrong)), NOW).is_err());
        }
    }
}
