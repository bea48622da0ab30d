//! A lease does not expire before its time is over. The time starts when the lease is granted, and
//! again when a new leader begins to lead. The new leader gives each lease its whole time again, or
//! what the last checkpoint of an earlier leader has left.
//!
//! Time is that of the world. The clock of a leader may be a little faster.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::event::Event;

use super::{Invariant, Seen, Violation};

/// The clock of a leader may be faster by one part in this many.
const DRIFT: u32 = 100;

/// For how many terms the beginning is remembered.
const TERMS: usize = 1_000;

/// Checks that no lease expires too early.
#[derive(Debug, Default)]
pub(super) struct LeaseLives {
    /// The last index that any node has reported. Nodes that lag behind report the same events
    /// again.
    told_to: u64,
    granted: BTreeMap<i64, Grant>,
    led: BTreeMap<u64, Duration>,
}

#[derive(Debug)]
struct Grant {
    since: Duration,
    ttl: Duration,
    /// The newest checkpoints, each with the term of the leader that counted. `None` is a
    /// checkpoint that was taken back.
    checkpoints: BTreeMap<u64, Option<Duration>>,
}

impl Grant {
    /// The time that the leader of `term` has to give to the lease.
    fn owed(&self, term: u64, led: Duration) -> Duration {
        let earlier = self.checkpoints.range(..term).next_back();
        let remaining = earlier.and_then(|(_, remaining)| *remaining);
        remaining
            .filter(|_| self.since < led)
            .unwrap_or(self.ttl)
            .min(self.ttl)
    }
}

impl LeaseLives {
    fn is_news(&mut self, at: u64) -> bool {
        let is_news = at > self.told_to;
        self.told_to = self.told_to.max(at);
        is_news
    }
}

impl Invariant for LeaseLives {
    fn check(&mut self, seen: &Seen<'_>) -> Result<(), Violation> {
        match *seen.event {
            Event::Led { term } => {
                self.led.entry(term).or_insert(seen.time);
                if self.led.len() > TERMS {
                    self.led.pop_first();
                }
            }
            Event::LeaseGranted { at, lease, ttl } if self.is_news(at) => {
                let since = seen.time;
                let checkpoints = BTreeMap::new();
                let grant = Grant {
                    since,
                    ttl,
                    checkpoints,
                };
                self.granted.insert(lease, grant);
            }
            // One entry has the checkpoints of many leases.
            Event::LeaseCheckpointed {
                at,
                lease,
                term,
                remaining,
            } if at == self.told_to || self.is_news(at) => {
                if let Some(grant) = self.granted.get_mut(&lease) {
                    grant.checkpoints.insert(term, remaining);
                    while grant.checkpoints.len() > 2 {
                        grant.checkpoints.pop_first();
                    }
                }
            }
            Event::LeaseRevoked {
                at,
                lease,
                expired_in,
            } if self.is_news(at) => {
                let Some((grant, term)) = self.granted.remove(&lease).zip(expired_in) else {
                    return Ok(());
                };
                let led = self.led.get(&term).copied().unwrap_or_default();
                let lived = seen.time - grant.since.max(led);
                let owed = grant.owed(term, led);
                if lived + owed / DRIFT < owed {
                    return Err(Violation::LeaseEarly {
                        lease,
                        term,
                        lived,
                        ttl: grant.ttl,
                    });
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tell;
    use super::*;

    const TTL: Duration = Duration::from_secs(3);

    fn granted(host: u16, at: u64) -> (u16, Event) {
        let (lease, ttl) = (7, TTL);
        (host, Event::LeaseGranted { at, lease, ttl })
    }

    fn revoked(host: u16, at: u64, expired_in: Option<u64>) -> (u16, Event) {
        let lease = 7;
        let event = Event::LeaseRevoked {
            at,
            lease,
            expired_in,
        };
        (host, event)
    }

    fn left(at: u64, seconds: u64) -> (u16, Event) {
        let event = Event::LeaseCheckpointed {
            at,
            lease: 7,
            term: 1,
            remaining: Some(Duration::from_secs(seconds)).filter(|left| !left.is_zero()),
        };
        (1, event)
    }

    fn led(term: u64) -> (u16, Event) {
        (1, Event::Led { term })
    }

    fn early(term: u64, seconds: u64) -> Result<(), Violation> {
        Err(Violation::LeaseEarly {
            lease: 7,
            term,
            lived: Duration::from_secs(seconds),
            ttl: TTL,
        })
    }

    #[test]
    fn lease_that_expires_before_its_time_is_seen() {
        let pause = || led(1);
        let whole = [
            led(1),
            granted(1, 5),
            pause(),
            pause(),
            revoked(1, 6, Some(1)),
        ];
        assert_eq!(tell(LeaseLives::default(), 3, &whole), Ok(()));
        let cut = [led(1), granted(1, 5), pause(), revoked(1, 6, Some(1))];
        assert_eq!(tell(LeaseLives::default(), 3, &cut), early(1, 2));
        let asked_for = [led(1), granted(1, 5), revoked(1, 6, None)];
        assert_eq!(tell(LeaseLives::default(), 3, &asked_for), Ok(()));
    }

    #[test]
    fn new_leader_gives_the_whole_time_again() {
        let story = [
            led(1),
            granted(1, 5),
            led(2),
            led(2),
            revoked(1, 6, Some(2)),
        ];
        assert_eq!(tell(LeaseLives::default(), 3, &story), early(2, 2));
    }

    #[test]
    fn new_leader_gives_what_the_last_checkpoint_has_left() {
        let ends = |checkpoints: &[(u16, Event)]| {
            let began = [led(1), granted(1, 5)];
            let ended = [led(2), led(2), revoked(1, 9, Some(2))];
            tell(
                LeaseLives::default(),
                3,
                &[&began, checkpoints, &ended].concat(),
            )
        };
        assert_eq!(ends(&[left(6, 2)]), Ok(()));
        assert_eq!(ends(&[left(6, 2), left(7, 0)]), early(2, 2));
        // The leader that has written the checkpoint goes on counting.
        let same = [led(1), granted(1, 5), left(6, 1), revoked(1, 7, Some(1))];
        assert_eq!(tell(LeaseLives::default(), 3, &same), early(1, 2));
    }

    #[test]
    fn node_that_lags_behind_tells_nothing_new() {
        let story = [
            led(1),
            granted(1, 5),
            led(1),
            led(1),
            revoked(1, 6, Some(1)),
            granted(2, 5),
            revoked(2, 6, Some(1)),
        ];
        assert_eq!(tell(LeaseLives::default(), 3, &story), Ok(()));
        let granted_again = [&story[..5], &[granted(1, 7), revoked(1, 8, Some(1))]].concat();
        assert_eq!(tell(LeaseLives::default(), 3, &granted_again), early(1, 1));
    }
}
