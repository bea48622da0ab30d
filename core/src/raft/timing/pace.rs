//! The heartbeat interval of the moment, and the clock that makes openraft follow it.
//!
//! openraft's timeouts are fixed when it starts, but it reads the time through our runtime. So it
//! is configured with the floor of the interval, and gets a clock that runs slower by the ratio of
//! the interval to that floor. No read and no lease of a client uses this clock.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::config::Timing;
use super::links::{Links, Sample};
use super::quorum_contact::QuorumContact;
use crate::ids::NodeId;
use crate::raft::runtime::RaftInstant;
use crate::runtime::{self, Instant};

/// A leader learns of its quorum's acknowledgements up to this many heartbeats late.
const USUAL_SILENCE: u32 = 3;

/// The timing of a node as it follows links and disks.
pub struct Pace {
    clock: Mutex<Clock>,
    links: Mutex<Links>,
    quorum: Mutex<QuorumContact>,
    /// The term in which this node, as a leader, sends no heartbeats at the moment; 0 for none.
    paused_term: AtomicU64,
    /// When a leader last gave this node its interval.
    followed: Mutex<Option<Instant>>,
}

/// A clock that runs at the rate of its timing, and never jumps.
#[derive(Clone, Copy)]
struct Clock {
    timing: Timing,
    /// When the timing was set, in real time.
    since: Instant,
    /// The reading at that moment.
    reading: RaftInstant,
}

impl Clock {
    fn read(&self, now: Instant) -> RaftInstant {
        self.reading + self.timing.shrink(now - self.since)
    }

    fn set(&mut self, heartbeat: Duration, now: Instant) {
        (self.reading, self.since) = (self.read(now), now);
        self.timing = self.timing.with_heartbeat(heartbeat);
    }
}

impl Pace {
    /// Begins with the configured `timing`.
    pub(crate) fn new(timing: Timing) -> Self {
        let since = runtime::now();
        Self {
            clock: Mutex::new(Clock {
                timing,
                since,
                reading: RaftInstant::real(since),
            }),
            links: Mutex::default(),
            quorum: Mutex::default(),
            paused_term: AtomicU64::new(0),
            followed: Mutex::default(),
        }
    }

    pub(crate) fn links(&self) -> MutexGuard<'_, Links> {
        self.links.lock()
    }

    pub(crate) fn quorum(&self) -> MutexGuard<'_, QuorumContact> {
        self.quorum.lock()
    }

    /// For how long this node has missed its quorum. It leads in `term`, and has `committed` that
    /// index.
    pub(crate) fn quorum_missed(&self, term: u64, committed: u64) -> Duration {
        let (now, timing) = (self.now(), self.timing());
        let mut quorum = self.quorum();
        quorum.note_progress(term, committed, now);
        timing.stretch(
            quorum
                .silence(now)
                .saturating_sub(timing.floor() * USUAL_SILENCE),
        )
    }

    /// Whether a leader has given this node its interval within the last `period`.
    pub(crate) fn has_followed(&self, period: Duration) -> bool {
        let followed = *self.followed.lock();
        followed.is_some_and(|at| runtime::now() - at < period)
    }

    /// The timing of this node.
    #[must_use]
    pub fn timing(&self) -> Timing {
        self.clock.lock().timing
    }

    /// The timing for calls to `node`, which may be farther away than the quorum.
    #[must_use]
    pub fn timing_to(&self, node: NodeId) -> Timing {
        let timing = self.timing();
        timing.with_heartbeat(self.latency(node).max(timing.heartbeat()))
    }

    /// The round trip to `node` as it was last measured.
    #[must_use]
    pub fn round_trip(&self, node: NodeId) -> Option<Duration> {
        self.links().round_trip(node)
    }

    /// The round trip to `node` and an fsync on each side. Zero if they are unknown.
    pub(crate) fn latency(&self, node: NodeId) -> Duration {
        self.links().latency(node).unwrap_or_default()
    }

    /// The reading of openraft's clock.
    pub(crate) fn now(&self) -> RaftInstant {
        // The real clock is read under the lock, so that no reading is earlier than another.
        let clock = self.clock.lock();
        clock.read(runtime::now())
    }

    /// Whether `node` has missed at most so many `heartbeats`. The last one that it acknowledged
    /// was sent at `sent`.
    #[must_use]
    pub fn is_recent(&self, node: NodeId, sent: RaftInstant, heartbeats: u32) -> bool {
        let timing = self.timing();
        // One heartbeat is in flight at a time, and it may have waited for the one before.
        let in_flight = timing.bounded(self.latency(node)) * 2;
        timing.stretch(self.now() - sent) <= timing.heartbeat() * heartbeats + in_flight
    }

    /// Notes the response of `node` to a call that `began`. The peer says for how many microseconds
    /// it held the call, and how many its fsync takes.
    pub(crate) fn note(&self, node: NodeId, began: Instant, held_micros: u64, sync_micros: u64) {
        let sample = Sample {
            began,
            ended: runtime::now(),
            held: Duration::from_micros(held_micros),
            sync: Duration::from_micros(sync_micros),
        };
        self.links().note(node, sample);
    }

    /// The interval that a leader gives to `node`, in microseconds.
    pub(crate) fn micros_for(&self, node: NodeId) -> u64 {
        micros(self.timing_to(node).heartbeat())
    }

    /// Takes the interval that a leader has given, within this node's own bounds.
    pub(crate) fn follow(&self, heartbeat_micros: u64) {
        *self.followed.lock() = Some(runtime::now());
        let mut clock = self.clock.lock();
        clock.set(Duration::from_micros(heartbeat_micros), runtime::now());
    }

    /// Moves the interval by the samples of the node `me`, `elapsed` after the last step.
    pub(crate) fn adapt(
        &self,
        me: NodeId,
        voters: &[BTreeSet<NodeId>],
        elapsed: Duration,
        leads: bool,
    ) {
        let heartbeat = self.timing().heartbeat();
        let need = self.links().need(me, voters, heartbeat, runtime::now());
        let mut clock = self.clock.lock();
        clock.set(need.next(heartbeat, elapsed, leads), runtime::now());
    }

    /// Stops the heartbeats of this node in `term`, or lets them go on.
    pub(crate) fn pause_in(&self, term: Option<u64>) {
        self.paused_term.store(term.unwrap_or(0), Ordering::Relaxed);
    }

    /// Whether this node's heartbeats are stopped in `term`.
    pub(crate) fn is_paused_in(&self, term: u64) -> bool {
        term != 0 && self.paused_term.load(Ordering::Relaxed) == term
    }
}

/// A duration as messages carry it.
pub(crate) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_changes_its_rate_and_does_not_jump() {
        let at = |millis| Instant::from_start(Duration::from_millis(millis));
        let mut clock = Clock {
            timing: Timing::default(),
            since: at(0),
            reading: RaftInstant::real(at(0)),
        };
        clock.set(Duration::from_millis(500), at(100));
        assert_eq!(clock.read(at(100)), RaftInstant::real(at(100)));
        assert_eq!(clock.read(at(1_100)), RaftInstant::real(at(200)));
        clock.set(Duration::ZERO, at(1_100));
        assert_eq!(clock.read(at(1_150)), RaftInstant::real(at(250)));
    }
}
