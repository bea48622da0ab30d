//! The time by which tokens and tombstones expire.
//!
//! Nodes do not share a clock, and each command carries the time of the node that proposed it. The
//! cluster therefore uses the highest time so far, so that an expired token does not come back
//! under a leader whose clock is slow. But a clock that was ever far ahead must not expire all
//! tokens for good, so the highest time counts only as long as it is plausible.

/// How far a clock may be wrong, in milliseconds: an hour.
const TOLERANCE_MS: u64 = 60 * 60 * 1000;

/// The time by which the cluster judges, when the highest time so far is `highest` and a node's
/// clock says `now`.
///
/// A highest time more than an hour ahead of `now` came from a wrong clock, and `now` replaces it.
/// The exception is a `now` before the cluster was `created`: then the node's clock is the wrong
/// one.
#[must_use]
pub fn cluster_time(highest: u64, now: u64, created: u64) -> u64 {
    let was_wrong = highest.saturating_sub(now) > TOLERANCE_MS;
    if was_wrong && now >= created {
        now
    } else {
        highest.max(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = TOLERANCE_MS;
    const YEAR: u64 = 365 * 24 * HOUR;
    /// In the year 2025.
    const CREATED: u64 = 55 * YEAR;

    #[test]
    fn slow_clock_does_not_turn_time_back() {
        let now = CREATED + YEAR;
        assert_eq!(cluster_time(now, now - HOUR, CREATED), now);
        assert_eq!(cluster_time(now, now + 5, CREATED), now + 5);
        // The clock was never set.
        assert_eq!(cluster_time(now, 0, CREATED), now);
    }

    #[test]
    fn one_fast_clock_does_not_decide_for_ever() {
        let now = CREATED + YEAR;
        let seen = cluster_time(now, now + 20 * YEAR, CREATED);
        assert_eq!(seen, now + 20 * YEAR);
        assert_eq!(cluster_time(seen, now + 1, CREATED), now + 1);
    }
}
