//! When leases expire, by the clock of the leader.
//!
//! Only the leader counts, and renewals are not in the log. So a new leader gives a lease its full
//! time to live again, unless a *checkpoint* in the log says how much is left. The leader writes a
//! checkpoint for a long lease that nobody has renewed for a while. Without checkpoints, a lease
//! would never expire in a cluster whose leaders change often. The first renewal after a checkpoint
//! has to take the checkpoint back in the log before the client gets its response.
//!
//! A leader may be replaced before that interval ends. So a leader also writes checkpoints for the
//! leases that it has inherited, even short ones, until they are renewed. It writes them after a
//! second, and then at growing intervals. Clients that renew in time cause checkpoints only after a
//! change of leaders.
//!
//! Time counts only while clients are able to renew. [`LeaseClock::serve`] says how a leader that
//! was suspended, or that had no quorum, gives the time back.
//!
//! Expiry itself is a command in the log: see [`LeaseRevoke`](crate::proto::store::LeaseRevoke).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::feed::LeaseChange;
use super::reader::Lease;
use crate::ids::LeaseId;
use crate::proto::store::LeaseTimeLeft;
use crate::runtime::{Instant, planted};

/// How often the leader confirms that clients are able to renew.
const ROUND: Duration = Duration::from_secs(1);

/// After a stall of this length the leader gives the lost time back to the leases.
const STANDSTILL: Duration = Duration::from_secs(2);

/// How long a new leader waits with its first checkpoints. Then the interval doubles.
const FIRST_CHECKPOINT_ROUND: Duration = ROUND;

/// The most inherited leases that get an early checkpoint; the leases that expire first are chosen.
/// The next renewal of each has to wait for a write.
const MOST_EARLY_CHECKPOINTS: usize = 100;

/// The longest interval between checkpoints. The checkpoints of one round are one command.
const CHECKPOINT_ROUND: Duration = Duration::from_secs(30);

/// The most time that a lease loses from one checkpoint to the next.
const CHECKPOINT_STEP: Duration = Duration::from_secs(300);

/// A lease that has less than this left, as the log knows it, ends soon. It gets a checkpoint only
/// from a leader that inherits it.
const CHECKPOINT_LEAST: Duration = Duration::from_secs(120);

/// The deadlines of all leases. Every method takes the present time as an argument.
#[derive(Debug)]
pub struct LeaseClock {
    leases: BTreeMap<LeaseId, Deadline>,
    by_deadline: BTreeSet<(Instant, LeaseId)>,
    /// The last moment at which clients were certainly able to renew.
    served: Instant,
    /// How much longer than on a local network a confirmation of the quorum may take.
    latency: Duration,
    /// When the leader last looked for expired leases. Renewals must not postpone the next round,
    /// because checkpoints are written in rounds.
    last_round: Instant,
    started: Instant,
    next_checkpoint: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Deadline {
    ttl_seconds: i64,
    granted_at: u64,
    expires: Instant,
    /// Whether the lease is being revoked, so that it cannot be renewed any more.
    is_ending: bool,
    /// Whether an earlier leader was the last to grant or renew the lease.
    is_inherited: bool,
    /// The remaining time in the latest checkpoint, which may not be committed yet. The next leader
    /// starts the lease with this time.
    checkpoint: Option<Duration>,
}

impl Deadline {
    fn ttl(&self) -> Duration {
        seconds(self.ttl_seconds)
    }

    /// Whether the next leader would give the lease much more time than it has. For an early
    /// checkpoint, `tenure` says how long this leader has counted.
    fn needs_checkpoint(&self, now: Instant, tenure: Option<Duration>) -> bool {
        let known = self.checkpoint.unwrap_or_else(|| self.ttl());
        let step = if let Some(tenure) = tenure {
            tenure / 3
        } else if known >= CHECKPOINT_LEAST {
            known / 2
        } else {
            return false;
        };
        !self.is_ending && self.expires.since(now) + step.min(CHECKPOINT_STEP) <= known
    }
}

/// The time that a lease has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeLeft {
    /// The time to live that was granted, in seconds.
    pub granted_seconds: i64,
    /// The seconds that are left of it, rounded down.
    pub seconds: i64,
}

/// The result of renewing a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The lease has its full time to live again.
    Renewed {
        /// The time to live, in seconds.
        ttl_seconds: i64,
        /// Whether a checkpoint has to be taken back before the client gets its response.
        has_checkpoint: bool,
    },
    /// The lease has expired, and its revocation is in flight.
    Ending,
    /// There is no such lease.
    Unknown,
}

impl LeaseClock {
    /// Starts all `leases` with their full time to live, or with what a checkpoint left of it.
    #[must_use]
    pub fn start(leases: impl IntoIterator<Item = Lease>, now: Instant) -> Self {
        let mut clock = Self {
            leases: BTreeMap::new(),
            by_deadline: BTreeSet::new(),
            served: now,
            latency: Duration::ZERO,
            last_round: now,
            started: now,
            next_checkpoint: now + FIRST_CHECKPOINT_ROUND,
        };
        for lease in leases {
            clock.apply(LeaseChange::Granted(lease), now);
        }
        for lease in clock.leases.values_mut() {
            lease.is_inherited = true;
        }
        clock
    }

    /// Follows a change that was applied. A lease that is known already keeps its deadline.
    pub fn apply(&mut self, change: LeaseChange, now: Instant) {
        match change {
            LeaseChange::Granted(lease) => {
                if self.leases.is_empty() {
                    // No rounds ran while there were no leases.
                    self.served = now;
                    self.last_round = now;
                }
                if !self.leases.contains_key(&lease.id) {
                    let checkpoint = lease.remaining_seconds.map(seconds);
                    let left = checkpoint.unwrap_or_else(|| seconds(lease.ttl_seconds));
                    let deadline = Deadline {
                        ttl_seconds: lease.ttl_seconds,
                        granted_at: lease.granted_at,
                        expires: now + left,
                        is_ending: false,
                        is_inherited: false,
                        checkpoint,
                    };
                    self.set(lease.id, deadline);
                }
            }
            LeaseChange::Revoked(id) => {
                if let Some(old) = self.leases.remove(&id) {
                    self.by_deadline.remove(&(old.expires, id));
                }
            }
            LeaseChange::Shortened(id) => {
                // The clock knows this checkpoint already, unless it was started after the
                // checkpoint was proposed.
                if let Some(lease) = self.leases.get_mut(&id) {
                    lease.checkpoint.get_or_insert(Duration::ZERO);
                }
            }
        }
    }

    /// Gives a lease its full time to live again.
    pub fn renew(&mut self, id: LeaseId, now: Instant) -> Renewal {
        match self.leases.get(&id).copied() {
            None => Renewal::Unknown,
            Some(lease) if lease.is_ending => Renewal::Ending,
            Some(lease) => {
                let renewed = Deadline {
                    expires: now + lease.ttl(),
                    is_inherited: false,
                    ..lease
                };
                if !planted!("bug/lease.renewal-ignored") {
                    self.set(id, renewed);
                }
                Renewal::Renewed {
                    ttl_seconds: lease.ttl_seconds,
                    has_checkpoint: lease.checkpoint.is_some(),
                }
            }
        }
    }

    /// The log index of a lease's grant, by which commands name the lease. 0 for an unknown lease.
    #[must_use]
    pub fn granted_at(&self, id: LeaseId) -> u64 {
        self.leases.get(&id).map_or(0, |lease| lease.granted_at)
    }

    /// The checkpoint of a lease was taken back: the next leader gives it its full time to live.
    pub fn forget_checkpoint(&mut self, id: LeaseId) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.checkpoint = None;
        }
    }

    /// Returns the checkpoints that are due, at most `most` of them. They have to be written before
    /// a checkpoint is taken back.
    pub fn checkpoint(&mut self, now: Instant, most: usize) -> Vec<LeaseTimeLeft> {
        if now < self.next_checkpoint {
            return Vec::new();
        }
        let tenure = now.since(self.started);
        let ids = self.by_deadline.iter().map(|(_, id)| *id);
        let inherited = ids.filter(|id| self.leases[id].is_inherited);
        let early: BTreeSet<_> = inherited.take(MOST_EARLY_CHECKPOINTS).collect();
        let due = self.leases.iter_mut();
        let due = due.filter(|(id, lease)| {
            lease.needs_checkpoint(now, early.contains(id).then_some(tenure))
        });
        let written: Vec<_> = due
            .take(most)
            .map(|(id, lease)| {
                // Rounded up, so that no lease expires early.
                let left = lease.expires.since(now).as_secs() + 1;
                lease.checkpoint = Some(Duration::from_secs(left));
                LeaseTimeLeft {
                    id: id.0,
                    seconds: i64::try_from(left).unwrap_or(i64::MAX),
                    granted_at: lease.granted_at,
                }
            })
            .collect();
        if written.len() < most {
            self.next_checkpoint = now + tenure.min(CHECKPOINT_ROUND);
        }
        written
    }

    /// The time that a lease has left. `None` if there is no such lease.
    #[must_use]
    pub fn time_left(&self, id: LeaseId, now: Instant) -> Option<TimeLeft> {
        let lease = self.leases.get(&id)?;
        let left = lease.expires.since(now).as_secs();
        Some(TimeLeft {
            granted_seconds: lease.ttl_seconds,
            seconds: i64::try_from(left).unwrap_or(i64::MAX),
        })
    }

    /// All leases in the order in which they expire.
    #[must_use]
    pub fn by_expiry(&self) -> Vec<LeaseId> {
        self.by_deadline.iter().map(|(_, id)| *id).collect()
    }

    /// Begins a round. Returns the leases whose time is over, the oldest first and at most `most`
    /// of them. They cannot be renewed from now on, because their revocation follows.
    pub fn expire(&mut self, now: Instant, most: usize) -> Vec<LeaseId> {
        self.last_round = now;
        let over = self.by_deadline.iter().take_while(|(at, _)| *at <= now);
        let over: Vec<_> = over.take(most).map(|(_, id)| *id).collect();
        for id in &over {
            if let Some(lease) = self.leases.get_mut(id) {
                lease.is_ending = true;
            }
        }
        over
    }

    /// When the leader has to check the leases again. `None` if there are none.
    #[must_use]
    pub fn next_round(&self) -> Option<Instant> {
        let (next_expiry, _) = self.by_deadline.first()?;
        Some((*next_expiry).min(self.last_round + ROUND))
    }

    /// Notes that clients are able to renew at this moment, because a quorum has confirmed the
    /// leader.
    ///
    /// If the last confirmation was a while ago, the leader stalled in between: its machine was
    /// suspended, its disk did not respond, or it had no quorum. Clients were not able to renew, so
    /// every lease gets the time back. One round of the stall still counts, so that leases also
    /// expire under a leader that is always slow.
    pub fn serve(&mut self, now: Instant) {
        let silence = now.since(self.served);
        if silence >= STANDSTILL + self.latency {
            self.extend_all(silence - ROUND, now);
        }
        self.served = now;
    }

    /// Says how much longer than on a local network a confirmation of the quorum may take. That
    /// time is no stall. If it were given back in each round, leases would live too long.
    pub fn allow_for(&mut self, latency: Duration) {
        self.latency = latency;
    }

    fn extend_all(&mut self, time: Duration, now: Instant) {
        for (id, lease) in &mut self.leases {
            // A lease that is being revoked had already expired.
            if !lease.is_ending {
                self.by_deadline.remove(&(lease.expires, *id));
                // A lease that was granted during the stall has lost only a part of it.
                lease.expires = (lease.expires + time).min(now + lease.ttl());
                self.by_deadline.insert((lease.expires, *id));
            }
        }
    }

    fn set(&mut self, id: LeaseId, lease: Deadline) {
        if let Some(old) = self.leases.insert(id, lease) {
            self.by_deadline.remove(&(old.expires, id));
        }
        self.by_deadline.insert((lease.expires, id));
    }
}

fn seconds(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant::from_start(Duration::from_secs(1000));

    fn at(seconds: u64) -> Instant {
        START + Duration::from_secs(seconds)
    }

    fn lease(id: i64, ttl_seconds: i64) -> Lease {
        Lease {
            id: LeaseId(id),
            ttl_seconds,
            remaining_seconds: None,
            granted_at: 5,
        }
    }

    fn renewed(ttl_seconds: i64, has_checkpoint: bool) -> Renewal {
        Renewal::Renewed {
            ttl_seconds,
            has_checkpoint,
        }
    }

    /// Lets time pass under a leader that serves its clients.
    fn serve_until(clock: &mut LeaseClock, seconds: std::ops::RangeInclusive<u64>) {
        seconds.for_each(|second| clock.serve(at(second)));
    }

    #[test]
    fn a_lease_lives_as_long_as_it_is_renewed_and_never_shorter_than_granted() {
        let mut clock = LeaseClock::start([lease(1, 10), lease(2, 20)], START);
        assert_eq!(clock.expire(at(9), 9), []);
        assert_eq!(clock.renew(LeaseId(1), at(9)), renewed(10, false));
        assert_eq!(clock.expire(at(18), 9), []);
        assert_eq!(clock.expire(at(20), 9), [LeaseId(1), LeaseId(2)]);
        assert_eq!(clock.expire(at(20), 1), [LeaseId(1)]);
        let left = clock.time_left(LeaseId(2), at(5));
        let expected = TimeLeft {
            granted_seconds: 20,
            seconds: 15,
        };
        assert_eq!(left, Some(expected));
    }

    #[test]
    fn a_lease_that_is_being_revoked_is_not_renewed() {
        let mut clock = LeaseClock::start([lease(1, 10)], START);
        assert_eq!(clock.expire(at(10), 9), [LeaseId(1)]);
        assert_eq!(clock.renew(LeaseId(1), at(10)), Renewal::Ending);
        // The revocation may have failed, so it is requested again, even after a stall.
        clock.serve(at(60));
        assert_eq!(clock.expire(at(60), 9), [LeaseId(1)]);
    }

    #[test]
    fn a_revoked_lease_is_unknown() {
        let mut clock = LeaseClock::start([lease(1, 10)], START);
        clock.apply(LeaseChange::Revoked(LeaseId(1)), at(1));
        assert_eq!(clock.renew(LeaseId(1), at(1)), Renewal::Unknown);
        assert_eq!(clock.next_round(), None);
    }

    #[test]
    fn a_grant_that_is_heard_of_twice_changes_no_deadline() {
        let mut clock = LeaseClock::start([lease(1, 10)], START);
        clock.apply(LeaseChange::Granted(lease(1, 10)), at(5));
        assert_eq!(clock.expire(at(10), 9), [LeaseId(1)]);
    }

    #[test]
    fn the_longest_lease_overflows_nothing() {
        let mut clock = LeaseClock::start([lease(1, 9_000_000_000)], START);
        assert_eq!(clock.expire(at(1 << 40), 9), [LeaseId(1)]);
        assert_eq!(clock.expire(at(8_999_999_999), 9), []);
    }

    #[test]
    fn time_in_which_nobody_was_able_to_renew_does_not_count() {
        let mut clock = LeaseClock::start([lease(1, 40), lease(2, 60)], START);
        serve_until(&mut clock, 1..=9);
        // The leader stalled and goes on just before the first deadline. One round counts.
        clock.serve(at(39));
        assert_eq!(clock.expire(at(68), 9), []);
        assert_eq!(clock.expire(at(69), 9), [LeaseId(1)]);
        assert_eq!(clock.expire(at(89), 9), [LeaseId(1), LeaseId(2)]);
    }

    #[test]
    fn a_lease_that_is_granted_during_a_stall_gets_no_more_than_its_time_to_live() {
        let mut clock = LeaseClock::start([lease(1, 100)], START);
        clock.apply(LeaseChange::Granted(lease(2, 5)), at(29));
        clock.serve(at(30));
        let left = |id| clock.time_left(LeaseId(id), at(30)).map(|it| it.seconds);
        assert_eq!((left(1), left(2)), (Some(99), Some(5)));
    }

    #[test]
    fn leases_expire_under_a_leader_that_is_always_slow() {
        let mut clock = LeaseClock::start([lease(1, 10)], START);
        (1..=10).for_each(|round| clock.serve(at(3 * round)));
        assert_eq!(clock.expire(at(30), 9), [LeaseId(1)]);
    }

    #[test]
    fn the_first_lease_gets_no_time_for_the_silence_before_it() {
        let mut clock = LeaseClock::start([], START);
        assert_eq!(clock.next_round(), None);
        clock.apply(LeaseChange::Granted(lease(1, 10)), at(500));
        assert_eq!(clock.next_round(), Some(at(501)));
        clock.serve(at(501));
        assert_eq!(clock.expire(at(510), 9), [LeaseId(1)]);
    }

    #[test]
    fn a_long_lease_gets_checkpoints_until_it_is_renewed() {
        let mut clock = LeaseClock::start([], START - CHECKPOINT_ROUND);
        clock.apply(LeaseChange::Granted(lease(1, 1000)), START);
        clock.apply(LeaseChange::Granted(lease(2, 60)), START);
        let mut written = Vec::new();
        for second in 0..1000 {
            let due = clock.checkpoint(at(second), 9);
            written.extend(due.iter().map(|lease| (second, lease.id, lease.seconds)));
        }
        // Every 300 s, then whenever half of the rest is over, and none for the short lease.
        let expected = [(300, 1, 701), (600, 1, 401), (810, 1, 191), (930, 1, 71)];
        assert_eq!(written, expected);
        assert_eq!(clock.renew(LeaseId(1), at(999)), renewed(1000, true));
        clock.forget_checkpoint(LeaseId(1));
        assert_eq!(clock.renew(LeaseId(1), at(999)), renewed(1000, false));
        assert_eq!(clock.checkpoint(at(1270), 9), []);
        assert_eq!(clock.checkpoint(at(1300), 9).len(), 1);
    }

    #[test]
    fn clients_that_renew_in_time_cause_no_checkpoint() {
        let mut clock = LeaseClock::start([lease(1, 120), lease(2, 9000)], START);
        for second in 0..10_000 {
            if second % 40 == 0 {
                assert_eq!(clock.renew(LeaseId(1), at(second)), renewed(120, false));
            }
            if second % 200 == 0 {
                assert_eq!(clock.renew(LeaseId(2), at(second)), renewed(9000, false));
            }
            assert_eq!(clock.checkpoint(at(second), 9), []);
        }
    }

    #[test]
    fn the_next_leader_continues_from_the_checkpoint() {
        let shortened = Lease {
            remaining_seconds: Some(30),
            ..lease(1, 1000)
        };
        let mut clock = LeaseClock::start([shortened, lease(2, 1000)], START);
        assert_eq!(clock.expire(at(30), 9), [LeaseId(1)]);
        assert_eq!(clock.renew(LeaseId(2), at(30)), renewed(1000, false));
        // A checkpoint that was on its way when this clock was started.
        clock.apply(LeaseChange::Shortened(LeaseId(2)), at(31));
        assert_eq!(clock.renew(LeaseId(2), at(31)), renewed(1000, true));
    }

    #[test]
    fn a_new_leader_writes_early_checkpoints_for_a_few_leases_that_nobody_has_renewed() {
        let mut clock = LeaseClock::start((1..=5_000).map(|id| lease(id, 30)), START);
        clock.renew(LeaseId(1), START);
        assert_eq!(clock.checkpoint(at(0), 1_000), []);
        let written = clock.checkpoint(at(4), 1_000);
        assert!(written.iter().map(|lease| lease.id).eq(2..=101));
        assert!(written.iter().all(|lease| lease.seconds == 27));
    }

    #[test]
    fn renewals_put_no_round_off() {
        let mut clock = LeaseClock::start([lease(1, 10), lease(2, 1000)], START);
        clock.serve(at(1));
        clock.renew(LeaseId(1), at(1));
        assert_eq!(clock.next_round(), Some(at(1)));
        assert_eq!(clock.expire(at(1), 9), []);
        assert_eq!(clock.next_round(), Some(at(2)));
    }

    #[test]
    fn a_leader_that_lasts_for_one_round_shortens_a_lease() {
        let mut clock = LeaseClock::start([lease(1, 10)], START);
        let written = clock.checkpoint(at(1) + Duration::from_millis(1), 9);
        assert_eq!(
            written,
            [LeaseTimeLeft {
                id: 1,
                seconds: 9,
                granted_at: 5
            }]
        );
    }
}
