//! State shared by the writer and the watchers of a watch load: when each put began, and how many
//! events have arrived.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The starts of the puts and the number of seen events.
pub(super) struct Board {
    origin: Instant,
    /// The start of each put, in nanoseconds after `origin`.
    started: Vec<AtomicU64>,
    /// Events that arrived at any watcher.
    seen: AtomicU64,
    /// The number of events that the writer waits for.
    awaited: AtomicU64,
    arrived: Notify,
}

impl Board {
    pub(super) fn new(puts: u64) -> Self {
        Self {
            origin: Instant::now(),
            started: (0..puts).map(|_| AtomicU64::new(0)).collect(),
            seen: AtomicU64::new(0),
            awaited: AtomicU64::new(u64::MAX),
            arrived: Notify::new(),
        }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Put `number` begins.
    pub(super) fn begin(&self, number: u64) {
        self.started[number as usize].store(self.now(), Ordering::Relaxed);
    }

    /// One watcher has the event of put `number`. Returns the time since the put began, or `None`
    /// for a put of another load.
    pub(super) fn see(&self, number: usize) -> Option<Duration> {
        let started = self.started.get(number)?.load(Ordering::Relaxed);
        let seen = self.seen.fetch_add(1, Ordering::SeqCst) + 1;
        if seen >= self.awaited.load(Ordering::SeqCst) {
            self.arrived.notify_one();
        }
        Some(Duration::from_nanos(self.now().saturating_sub(started)))
    }

    /// Waits until the watchers have seen this number of events. Only one task may wait.
    pub(super) async fn seen(&self, events: u64) {
        self.awaited.store(events, Ordering::SeqCst);
        while self.seen.load(Ordering::SeqCst) < events {
            self.arrived.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn the_writer_waits_for_the_last_event() {
        let board = Board::new(2);
        board.begin(0);
        assert!(board.see(0).is_some());
        assert!(board.see(2).is_none(), "this load has two puts");
        let mut both = Box::pin(board.seen(2));
        assert!((&mut both).now_or_never().is_none());
        board.see(0);
        both.await;
    }
}
