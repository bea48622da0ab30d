//! A limit on the rate of requests.

use std::time::Duration;

use parking_lot::Mutex;

use crate::runtime::Instant;

/// Limits the rate of requests with a token bucket: `burst` may come at once, and one more in each
/// `span`.
#[derive(Debug)]
pub(super) struct TokenBucket {
    burst: u32,
    span: Duration,
    state: Mutex<(u32, Instant)>,
}

impl TokenBucket {
    /// Makes a full bucket.
    pub(super) fn new(burst: u32, span: Duration, now: Instant) -> Self {
        Self {
            burst,
            span,
            state: Mutex::new((burst, now)),
        }
    }

    /// Whether one more may pass now.
    pub(super) fn pass(&self, now: Instant) -> bool {
        let mut state = self.state.lock();
        let (left, since) = *state;
        let earned = now.since(since).as_nanos() / self.span.as_nanos().max(1);
        let earned = u32::try_from(earned).unwrap_or(u32::MAX);
        let left = left.saturating_add(earned).min(self.burst);
        let since = if earned == 0 { since } else { now };
        *state = (left.saturating_sub(1), since);
        left > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_lets_a_burst_through_and_then_a_trickle() {
        let at = |millis| Instant::from_start(Duration::from_millis(millis));
        let bucket = TokenBucket::new(3, Duration::from_millis(200), at(0));
        let passed = |moment: Instant| (0..10).filter(|_| bucket.pass(moment)).count();
        assert_eq!(passed(at(0)), 3);
        assert_eq!(passed(at(199)), 0);
        assert_eq!(passed(at(400)), 2);
        assert_eq!(passed(at(60_000)), 3);
    }
}
