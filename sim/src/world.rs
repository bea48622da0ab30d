//! The simulator's world, with an [`InvariantObserver`].

pub use quorate_simulator::world::*;

use crate::engine::Engine;
use crate::invariants::InvariantObserver;
use crate::seed::Seed;
use crate::trace::Keep;

/// A world in which the invariants check every event of a node.
pub type SimulatedWorld<E> = quorate_simulator::world::SimulatedWorld<E, InvariantObserver>;

/// Runs `body` in a new world with all invariants, on a thread of its own.
///
/// # Panics
/// When `body` panics.
pub fn simulate<E: Engine, T: Send>(
    seed: Seed,
    keep: Keep,
    body: impl FnOnce(&mut SimulatedWorld<E>) -> T + Send,
) -> T {
    simulate_with(seed, keep, InvariantObserver::new(), body)
}
