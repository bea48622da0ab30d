//! Detects idle connections, for the idle timeout.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Counts the requests of one connection.
#[derive(Debug, Default)]
pub(super) struct IdleTracker {
    begun: AtomicU64,
    ended: AtomicU64,
}

impl IdleTracker {
    /// Starts a request, which lasts until the returned value is dropped.
    pub(super) fn begin(self: &Arc<Self>) -> Use {
        self.begun.fetch_add(1, Ordering::Relaxed);
        Use(Arc::clone(self))
    }

    /// The number of requests so far, if none is in progress.
    pub(super) fn quiet_after(&self) -> Option<u64> {
        let begun = self.begun.load(Ordering::Relaxed);
        (begun == self.ended.load(Ordering::Relaxed)).then_some(begun)
    }
}

/// A request in progress.
#[derive(Debug)]
pub(super) struct Use(Arc<IdleTracker>);

impl Drop for Use {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Ordering::Relaxed);
    }
}
