//! The simulator's world, with an [`InvariantObserver`].

use std::any::Any;
use std::time::Duration;

use quorate::event::Event;
use quorate_simulator::observer::Observer;
pub use quorate_simulator::world::*;
use tracing::level_filters::LevelFilter;

use crate::engine::Engine;
use crate::host::HostId;
use crate::invariants::{InvariantObserver, kind};
use crate::seed::Seed;
use crate::trace::{Detail, Keep};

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

impl Observer for InvariantObserver {
    fn observe(
        &self,
        time: Duration,
        host: HostId,
        event: &dyn Any,
    ) -> Option<(&'static str, Detail)> {
        let event = event.downcast_ref::<Event>()?;
        self.see(time, host, event);
        let detail = match event {
            // This event comes with every message, so its text would cost too much.
            Event::CallAccepted { node, method } => Detail::Labelled(*node, method),
            event => Detail::Text(format!("{event:?}")),
        };
        Some((kind(event), detail))
    }

    fn process_started(&self, host: HostId) {
        self.begin(host);
    }

    fn disk_replaced(&self, host: HostId) {
        self.forget(host);
    }

    fn disk_damaged(&self, host: HostId) {
        self.excuse(host);
    }

    /// The levels that a node logs without options.
    fn log_level(&self, crate_name: &str) -> LevelFilter {
        match crate_name {
            "quorate" | "quorate_store" => LevelFilter::INFO,
            "openraft" => LevelFilter::ERROR,
            _ => LevelFilter::OFF,
        }
    }
}
