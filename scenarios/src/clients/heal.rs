//! The heal: the moment at which the faults of a run end.
//!
//! Only responses after the heal show what the cluster has kept. So clients go on for a while, and
//! a run without such responses does not pass.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Tells the clients of a run that the faults are over. All clones share one state.
#[derive(Debug, Clone, Default)]
pub struct Heal(Arc<AtomicBool>);

impl Heal {
    /// Says that the faults are over.
    pub fn announce(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    /// Whether the faults are over.
    #[must_use]
    pub fn has_happened(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}
