//! The heal: the moment at which the faults of a run end.
//!
//! Only responses after the heal show what the cluster has kept. So clients go on for a while, and
//! a run without such responses does not pass.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use quorate_jepsen_style::random::Random;
use quorate_sim::seed::Seed;

/// Tells the clients of a run that the faults are over, or that the run has taken a branch. All
/// clones share one state.
#[derive(Debug, Clone, Default)]
pub struct Heal {
    has_happened: Arc<AtomicBool>,
    /// What the last branch mixes into the draws of clients, or 0 before the first branch.
    salt: Arc<AtomicU64>,
}

impl Heal {
    /// Says that the run goes on with another seed.
    pub fn branch(&self, seed: Seed) {
        self.salt
            .store(seed.labelled("clients").number(), Ordering::SeqCst);
    }

    /// Lets the next draws of a client depend on the last branch.
    pub fn vary(&self, random: &mut Random) {
        if let salt @ 1.. = self.salt.load(Ordering::SeqCst) {
            *random = Random::new(random.bits() ^ salt);
        }
    }

    /// Says that the faults are over.
    pub fn announce(&self) {
        self.has_happened.store(true, Ordering::SeqCst);
    }

    /// Whether the faults are over.
    #[must_use]
    pub fn has_happened(&self) -> bool {
        self.has_happened.load(Ordering::SeqCst)
    }
}
