//! How a world learns that a machine has lost its power. The loss happens inside the machine: at a
//! write, or at a fault point. A trigger that trips wakes the world in the same way.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

/// Where the disks of a world report that their power is gone. All clones are the same place.
#[derive(Clone, Default)]
pub struct Outages {
    inner: Arc<Inner>,
}

#[derive(Default)]
struct Inner {
    happened: AtomicBool,
    waiting: Mutex<Option<Waker>>,
}

impl Outages {
    /// Reports an outage.
    pub(crate) fn tell(&self) {
        self.inner.happened.store(true, Ordering::SeqCst);
        if let Some(waiting) = self.inner.waiting.lock().take() {
            waiting.wake();
        }
    }

    /// Whether there was an outage since the last call.
    pub(crate) fn take(&self) -> bool {
        self.inner.happened.swap(false, Ordering::SeqCst)
    }

    /// Ready if there was an outage since the last call. Otherwise the next outage wakes the
    /// caller.
    pub(crate) fn poll(&self, context: &Context<'_>) -> Poll<()> {
        *self.inner.waiting.lock() = Some(context.waker().clone());
        if self.take() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}
