//! The clocks of one machine, which are never quite right.
//!
//! The monotonic clock drifts and may jump forward, as after a virtual machine was suspended, but
//! it never goes back. The wall clock follows it, and can also be set wrong or strobe between two
//! times.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_runtime::{Instant, WallTime};

/// Where wall time starts in every world: the beginning of 2026, in milliseconds since the Unix
/// epoch.
const EPOCH_MILLIS: i64 = 1_767_225_600_000;
/// The unit of rates.
const MILLION: u128 = 1_000_000;

/// A wall clock that is set forth and back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Strobe {
    /// The time between two settings.
    pub period: Duration,
    /// The distance between the two times, in milliseconds.
    pub millis: i64,
}

/// An impairment of a machine's clocks, which ends after a while.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockImpairment {
    /// Both clocks run faster by this number of millionths, or slower if it is negative.
    Drift(i32),
    /// Both clocks jump forward.
    Jump(Duration),
    /// The error of wall time, in milliseconds.
    Bump(i64),
    /// Wall time is set forth and back.
    Strobe(Strobe),
}

/// The lasting error of a machine's clocks. A heal does not remove it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ClockError {
    /// The error of wall time at the start, in milliseconds.
    pub millis: i64,
    /// By how many millionths both clocks run too fast.
    pub per_million: i32,
}

/// The number of an impairment that has begun, by which it is ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClockImpairmentId(u64);

/// The clocks of one machine.
#[derive(Debug, Clone, Default)]
pub struct MachineClock {
    /// The monotonic clock when its rate last changed, and how long the world had run then.
    shown: Duration,
    at: Duration,
    /// The lasting error.
    built: ClockError,
    /// By how many millionths both clocks run too fast while there is no impairment.
    own_drift: i32,
    wall_offset_millis: i64,
    /// The present impairments, each with its start time. Impairments add up, and each ends on its
    /// own.
    impairments: BTreeMap<ClockImpairmentId, (Duration, ClockImpairment)>,
    begun: u64,
}

impl MachineClock {
    /// Clocks that are right.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the lasting error. This is for a machine that has not been started yet.
    pub fn build(&mut self, error: ClockError) {
        self.built = error;
        self.own_drift = error.per_million;
        self.wall_offset_millis = error.millis;
    }

    /// How many microseconds the monotonic clock shows for each second of the world.
    fn rate(&self) -> u32 {
        if self.impairments.is_empty() && self.own_drift == 0 {
            return 1_000_000;
        }
        let drifts = self
            .impairments
            .values()
            .map(|(_, impairment)| match impairment {
                ClockImpairment::Drift(per_million) => *per_million,
                _ => 0,
            });
        let drift = drifts.fold(self.own_drift, i32::saturating_add);
        1_000_000_u32.saturating_add_signed(drift).max(1)
    }

    /// The monotonic clock, when the world has run for `elapsed`.
    #[must_use]
    pub fn now(&self, elapsed: Duration) -> Instant {
        let real = elapsed.saturating_sub(self.at);
        Instant::from_start(self.shown + self.by_its_rate(real))
    }

    /// How far the monotonic clock advances in a span of simulated time.
    fn by_its_rate(&self, real: Duration) -> Duration {
        // Most clocks are right, and clocks are read all the time.
        match self.rate() {
            1_000_000 => real,
            rate => nanos(real.as_nanos() * u128::from(rate) / MILLION),
        }
    }

    /// The wall clock, when the world has run for `elapsed`.
    #[must_use]
    pub fn wall(&self, elapsed: Duration) -> WallTime {
        let strobed = |strobe: &Strobe| {
            let odd = elapsed.as_nanos() / strobe.period.as_nanos().max(1) % 2 == 1;
            if odd { strobe.millis } else { 0 }
        };
        let impairments = self
            .impairments
            .values()
            .map(|(_, impairment)| match impairment {
                ClockImpairment::Bump(millis) => *millis,
                ClockImpairment::Strobe(strobe) => strobed(strobe),
                ClockImpairment::Drift(_) | ClockImpairment::Jump(_) => 0,
            });
        let offset = self.wall_offset_millis + impairments.sum::<i64>();
        let monotonic =
            i64::try_from(self.now(elapsed).since_start().as_millis()).unwrap_or(i64::MAX / 2);
        WallTime::from_millis(u64::try_from(EPOCH_MILLIS + monotonic + offset).unwrap_or(0))
    }

    /// How long the world has to run until the monotonic clock has gone on by at least `duration`.
    #[must_use]
    pub fn real(&self, duration: Duration) -> Duration {
        match self.rate() {
            1_000_000 => duration,
            rate => nanos((duration.as_nanos() * MILLION).div_ceil(u128::from(rate))),
        }
    }

    /// Sets by how many millionths both clocks run too fast from now on.
    pub fn drift(&mut self, elapsed: Duration, per_million: i32) {
        self.reach(elapsed);
        self.own_drift = per_million;
    }

    /// Fixes what the monotonic clock has shown until now, before its rate changes.
    fn reach(&mut self, elapsed: Duration) {
        self.shown = self.now(elapsed).since_start();
        self.at = elapsed;
    }

    /// Begins an impairment. Other impairments continue.
    pub fn begin(&mut self, elapsed: Duration, impairment: ClockImpairment) -> ClockImpairmentId {
        self.reach(elapsed);
        if let ClockImpairment::Jump(by) = impairment {
            self.jump(by);
        }
        self.begun += 1;
        let id = ClockImpairmentId(self.begun);
        self.impairments.insert(id, (elapsed, impairment));
        id
    }

    /// Ends one impairment, and no other. Wall time is then as if the impairment had not been, but
    /// the monotonic clock keeps what it has gained or lost. Nothing happens if a heal has ended
    /// the impairment before.
    pub fn end(&mut self, elapsed: Duration, id: ClockImpairmentId) {
        self.reach(elapsed);
        let Some((since, impairment)) = self.impairments.remove(&id) else {
            return;
        };
        let millis = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(0);
        self.wall_offset_millis -= match impairment {
            ClockImpairment::Drift(per_million) => {
                millis(elapsed.saturating_sub(since)) * i64::from(per_million) / 1_000_000
            }
            ClockImpairment::Jump(by) => millis(by),
            ClockImpairment::Bump(_) | ClockImpairment::Strobe(_) => 0,
        };
    }

    /// Both clocks jump forward.
    pub fn jump(&mut self, duration: Duration) {
        self.shown += duration;
    }

    /// Adds `millis` to the error of the wall clock.
    pub fn bump_wall(&mut self, millis: i64) {
        self.wall_offset_millis += millis;
    }

    /// Ends all impairments. Wall time and the rate are then wrong only by the lasting error. The
    /// monotonic clock keeps what it has gained or lost.
    pub fn heal(&mut self, elapsed: Duration) {
        self.reach(elapsed);
        self.impairments.clear();
        self.drift(elapsed, self.built.per_million);
        let ahead = i128::try_from(self.shown.as_millis()).unwrap_or(0)
            - i128::try_from(elapsed.as_millis()).unwrap_or(0);
        self.wall_offset_millis = self.built.millis + i64::try_from(-ahead).unwrap_or(0);
    }
}

fn nanos(nanos: u128) -> Duration {
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    #[test]
    fn what_is_wrong_by_itself_outlasts_a_heal() {
        let mut clock = MachineClock::new();
        let right = clock.wall(Duration::ZERO);
        clock.build(ClockError {
            millis: -5_000,
            per_million: 100_000,
        });
        assert_eq!(right.millis() - clock.wall(Duration::ZERO).millis(), 5_000);
        assert_eq!(clock.now(secs(10)).since_start(), secs(11));
        clock.begin(secs(10), ClockImpairment::Bump(60_000));
        clock.heal(secs(10));
        let healed = clock.wall(secs(10)).millis();
        assert_eq!(healed, right.millis() + 10_000 - 5_000);
        assert_eq!(
            clock.now(secs(20)).since_start(),
            secs(22),
            "at its own rate"
        );
    }

    #[test]
    fn drift_changes_the_rate_and_never_the_past() {
        let mut clock = MachineClock::new();
        clock.drift(secs(100), 100_000);
        assert_eq!(clock.now(secs(100)).since_start(), secs(100));
        assert_eq!(clock.now(secs(110)).since_start(), secs(111));
        clock.drift(secs(110), -500_000);
        assert_eq!(clock.now(secs(112)).since_start(), secs(112));
        clock.jump(secs(5));
        assert_eq!(clock.now(secs(112)).since_start(), secs(117));
    }

    #[test]
    fn wait_is_never_shorter_than_asked_by_the_own_clock() {
        let mut clock = MachineClock::new();
        for per_million in [-300_000, -1, 0, 1, 7, 300_000] {
            clock.drift(secs(1), per_million);
            for millis in [1, 3, 50, 299] {
                let duration = Duration::from_millis(millis);
                let before = clock.now(secs(1));
                assert!(
                    clock.now(secs(1) + clock.real(duration)) - before >= duration,
                    "{per_million} {millis}"
                );
            }
        }
    }

    #[test]
    fn impairment_that_ends_ends_no_other() {
        let mut clock = MachineClock::new();
        let right = clock.wall(secs(0)).millis();
        let after = |seconds: u64, off: i64| right + seconds * 1_000 + off.unsigned_abs();
        let bump = clock.begin(secs(0), ClockImpairment::Bump(7_000));
        let drift = clock.begin(secs(10), ClockImpairment::Drift(500_000));
        let jump = clock.begin(secs(10), ClockImpairment::Jump(secs(3)));
        assert_eq!(
            clock.wall(secs(20)).millis(),
            after(20, 7_000 + 5_000 + 3_000)
        );
        clock.end(secs(20), jump);
        assert_eq!(clock.wall(secs(20)).millis(), after(20, 7_000 + 5_000));
        clock.end(secs(20), drift);
        assert_eq!(clock.wall(secs(30)).millis(), after(30, 7_000));
        assert_eq!(
            clock.now(secs(30)).since_start(),
            secs(38),
            "it never goes back"
        );
        let strobe = Strobe {
            period: secs(1),
            millis: 500,
        };
        let strobe = clock.begin(secs(30), ClockImpairment::Strobe(strobe));
        clock.end(secs(30), bump);
        assert_eq!(clock.wall(secs(31)).millis(), after(31, 500));
        clock.heal(secs(31));
        clock.end(secs(31), strobe);
        assert_eq!(clock.wall(secs(31)).millis(), after(31, 0));
    }

    #[test]
    fn wall_clock_is_bumped_and_strobes_and_heals() {
        let mut clock = MachineClock::new();
        let right = clock.wall(secs(10)).millis();
        clock.bump_wall(-3_600_000);
        assert_eq!(clock.wall(secs(10)).millis(), right - 3_600_000);
        let strobe = Strobe {
            period: secs(1),
            millis: 500,
        };
        clock.begin(secs(10), ClockImpairment::Strobe(strobe));
        assert_eq!(
            clock.wall(secs(11)).millis() - clock.wall(secs(10)).millis(),
            1500
        );
        clock.jump(secs(40));
        clock.heal(secs(10));
        assert_eq!(clock.wall(secs(10)).millis(), right);
    }
}
