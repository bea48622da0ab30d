//! Bounds on the time, memory and threads of a search.
//!
//! Deciding linearizability is NP-complete (Gibbons & Korach 1997), so some histories cannot be
//! decided in a reasonable time. A search that reaches a bound reports *unknown*.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::deadline;
pub(super) use crate::deadline::now;

/// Limits of a search.
#[derive(Debug, Clone)]
pub struct Bounds {
    /// Wall time for the whole history. `None` means no limit.
    pub time: Option<Duration>,
    /// Approximate number of bytes that the searches may hold. The threads share them.
    pub memory: u64,
    /// Number of threads. More threads than objects do not help.
    pub jobs: usize,
}

impl Bounds {
    /// One thread, 4 GiB of memory, no time limit.
    pub fn generous() -> Self {
        Self {
            time: None,
            memory: 4 << 30,
            jobs: 1,
        }
    }

    /// The same bounds with a limit of wall time.
    #[must_use]
    pub fn within(mut self, time: Duration) -> Self {
        self.time = Some(time);
        self
    }

    /// The same bounds with a limit of memory, in bytes.
    #[must_use]
    pub fn remembering(mut self, bytes: u64) -> Self {
        self.memory = bytes;
        self
    }

    /// The same bounds for `jobs` threads.
    #[must_use]
    pub fn on(mut self, jobs: usize) -> Self {
        self.jobs = jobs.max(1);
        self
    }
}

/// Why a search gave up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Exhausted {
    #[error("the search did not end within its time")]
    Time,
    #[error("the search did not end within its memory")]
    Memory,
    #[error("more operations are open at a time than a search can hold")]
    Open,
    /// The turn of the search is over. It may have another one.
    #[error("the search did not end within its steps")]
    Steps,
    /// Another thread has found the verdict.
    #[error("the search was stopped")]
    Stopped,
}

/// The steps and the time that one search has spent. It reads the clock rarely, because that takes
/// longer than a step.
pub(super) struct Budget<'a> {
    bounds: &'a Bounds,
    /// The earlier of the time limit in `bounds` and the deadline of the thread.
    end: Option<Instant>,
    steps: u64,
    most_steps: u64,
    /// Stops the searches of all threads, because the verdict is known.
    stop: Option<&'a AtomicBool>,
}

/// Steps between two readings of the clock.
const STRIDE: u64 = 2048;

impl<'a> Budget<'a> {
    pub(super) fn new(bounds: &'a Bounds, started: Instant) -> Self {
        // A time limit that overflows the clock is no limit.
        let end = bounds.time.and_then(|time| started.checked_add(time));
        Self {
            bounds,
            end: end.into_iter().chain(deadline::current()).min(),
            steps: 0,
            most_steps: u64::MAX,
            stop: None,
        }
    }

    /// Ends the search after `steps` or when `stop` is set, at the next reading of the clock.
    pub(super) fn for_turn(mut self, steps: u64, stop: &'a AtomicBool) -> Self {
        self.stop = Some(stop);
        self.most_steps = steps;
        self
    }

    #[inline]
    pub(super) fn spend(&mut self) -> Result<(), Exhausted> {
        self.steps += 1;
        if !self.steps.is_multiple_of(STRIDE) {
            return Ok(());
        }
        if self.stop.is_some_and(|stop| stop.load(Ordering::Relaxed)) {
            return Err(Exhausted::Stopped);
        }
        match self.end {
            Some(end) if now() > end => Err(Exhausted::Time),
            _ if self.steps >= self.most_steps => Err(Exhausted::Steps),
            _ => Ok(()),
        }
    }

    #[inline]
    pub(super) fn should_check_memory(&self) -> bool {
        self.steps.is_multiple_of(STRIDE)
    }

    /// Bytes that one thread may hold.
    pub(super) fn memory(&self) -> u64 {
        self.bounds.memory / self.bounds.jobs as u64
    }
}
