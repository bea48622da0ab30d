//! The calm: the part of a run after the disturbance.
//!
//! Only answers in the calm show what the cluster has kept. So clients look for a node that
//! answers, and a run without such answers does not pass.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_jepsen_style::history::Operation;

/// Tells the clients of a run that the disturbance is over. All clones share one state.
#[derive(Debug, Clone, Default)]
pub struct Calm(Arc<AtomicBool>);

impl Calm {
    /// Says that the disturbance is over.
    pub fn begin(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    /// Whether the disturbance is over.
    #[must_use]
    pub fn has_begun(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

/// Whether the operation was asked at `moment` or later, and succeeded.
pub(crate) fn is_answered_since(operation: &Operation, moment: Duration) -> bool {
    operation.is_ok() && Duration::from_nanos(operation.invoked.nanoseconds) >= moment
}
