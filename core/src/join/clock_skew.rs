//! How far clocks may be apart, and which time the cluster uses.

use std::fmt;
use std::time::Duration;

use crate::runtime::WallTime;
use crate::tls::validity::{BACK_DATED, PROGRAM_BEGAN, Validity};

/// From this skew on, a fresh certificate may not be valid yet on the node that checks it.
pub const LIMIT: Duration = BACK_DATED;

/// Rejects a clock that shows a time before this program existed, as machines without a battery do
/// until their clock is set. Certificates that are issued at such a time have expired in the
/// present.
///
/// # Errors
/// With a message for the operator.
pub fn check_clock(now: WallTime) -> Result<(), String> {
    if now >= PROGRAM_BEGAN {
        return Ok(());
    }
    Err(format!(
        "this machine's clock shows {now}, a time before this program existed: set the clock first"
    ))
}

/// Compares this machine's clock with two other sources of time. `others` are the clocks of other
/// members. `certified` runs from the start of the node's certificate to the end of the CA's
/// certificate.
///
/// # Errors
/// With a message for the operator.
pub fn compare_clock(
    now: WallTime,
    certified: Option<Validity>,
    others: &[WallTime],
) -> Result<(), String> {
    match certified {
        Some(Validity { not_before, .. }) if now < not_before => {
            return Err(format!(
                "this machine's clock shows {now}, a time before this node's certificate was issued ({not_before}): set the clock first. \
                 If it is right, move node.crt out of the directory, and the certificate is made anew"
            ));
        }
        Some(Validity { not_after, .. }) if now > not_after => {
            return Err(format!(
                "this machine's clock shows {now}, a time after the end of the cluster's CA ({not_after}): set the clock first. \
                 If it is right, move ca.key out of the directory, and a new CA is made"
            ));
        }
        _ => {}
    }
    let (Some(one), rest) = (others.first(), others.iter().skip(1)) else {
        return Ok(());
    };
    match Gap::between(now, median(*one, rest.copied())) {
        Some(gap) => Err(format!(
            "this machine's clock is {gap} the other members': set the one that is wrong first"
        )),
        None => Ok(()),
    }
}

/// The time by the clocks of a cluster: the median, so that one wrong clock changes nothing. With
/// two clocks the earlier one counts, so that no token expires too soon. A clock that shows a time
/// before this program existed does not count.
#[must_use]
pub fn median(own: WallTime, others: impl IntoIterator<Item = WallTime>) -> WallTime {
    let all = others.into_iter().chain([own]);
    let mut clocks: Vec<_> = all.filter(|clock| *clock >= PROGRAM_BEGAN).collect();
    clocks.sort_unstable();
    let middle = clocks.len().saturating_sub(1) / 2;
    clocks.get(middle).copied().unwrap_or(own)
}

/// How wrong a clock is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    minutes: u64,
    behind: bool,
}

impl Gap {
    /// How far one clock is from another; none if the difference does no harm.
    #[must_use]
    pub fn between(clock: WallTime, other: WallTime) -> Option<Self> {
        let millis = clock.millis().abs_diff(other.millis());
        (Duration::from_millis(millis) >= LIMIT).then_some(Self {
            minutes: millis / 60_000,
            behind: clock < other,
        })
    }
}

/// As in "the clock is 61 minutes behind".
impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let direction = if self.behind { "behind" } else { "ahead of" };
        write!(f, "{} minutes {direction}", self.minutes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_from_before_this_program_is_rejected() {
        assert!(check_clock(WallTime::from_millis(1_764_000_000_000)).is_ok());
        for reset in [0, 946_684_800_000] {
            let error = check_clock(WallTime::from_millis(reset)).unwrap_err();
            assert!(error.contains("set the clock"), "{error}");
        }
    }

    #[test]
    fn one_wrong_clock_does_not_change_the_time_of_a_cluster() {
        let now = WallTime::from_millis(1_764_000_000_000);
        let years = Duration::from_secs(20 * 365 * 24 * 3_600);
        let (fast, slow, reset) = (now + years, now - years / 100, WallTime::from_millis(5));
        assert_eq!(median(now, []), now);
        assert_eq!(median(fast, [now, now]), now);
        assert_eq!(median(now, [slow, now]), now);
        for (own, other) in [(fast, now), (now, fast), (reset, now), (now, reset)] {
            assert_eq!(median(own, [other]), now);
        }
        assert_eq!(median(now, [reset, fast, now]), now);
        assert_eq!(median(reset, [reset]), reset);
    }

    #[test]
    fn a_recovery_needs_a_clock_that_agrees_with_what_is_known() {
        let now = WallTime::from_millis(1_764_000_000_000);
        let hours = |hours: u64| Duration::from_secs(hours * 3_600);
        assert!(compare_clock(now, None, &[]).is_ok());
        let certified = Some(Validity::starting(now, hours(24)));
        assert!(compare_clock(now, certified, &[now]).is_ok());
        let late = compare_clock(now + hours(25), certified, &[]).unwrap_err();
        assert!(late.contains("after the end of the cluster's CA"), "{late}");
        let behind = compare_clock(now - hours(2), certified, &[]).unwrap_err();
        assert!(behind.contains("certificate was issued"), "{behind}");
        let ahead = compare_clock(now + hours(48), None, &[now]).unwrap_err();
        assert!(ahead.contains("2880 minutes ahead"), "{ahead}");
        assert!(compare_clock(now, None, &[now + hours(48)]).is_err());
    }

    #[test]
    fn an_hour_is_too_much_in_either_direction() {
        let member = WallTime::from_millis(1_764_000_000_000);
        let minutes = |minutes: u64| Duration::from_secs(minutes * 60);
        for fine in [member, member - minutes(59), member + minutes(59)] {
            assert_eq!(Gap::between(fine, member), None);
        }
        let words = |joiner| Gap::between(joiner, member).unwrap().to_string();
        assert_eq!(words(member - minutes(60)), "60 minutes behind");
        assert_eq!(words(member + minutes(90)), "90 minutes ahead of");
    }
}
