//! Hostile or broken machines at the nodes' ports.
//!
//! Intruders have their own machine in the network. Their actions are drawn from a seed, and end
//! with the fault or with a heal. An intruder also checks the responses that it gets: it panics if
//! a node carries out what it should have refused, and the run reports that panic.
//!
//! | file | what it holds |
//! |---|---|
//! | `mod.rs` | [`Visit`]: how long an intruder stays, and how its deeds are counted |
//! | `stranger.rs` | a machine without a certificate: silence, garbage, half handshakes, half frames, calls of members and web pages at client ports |
//! | `idler.rs` | calls that never get a message |
//! | `liar.rs` | an authenticated node that says what is not true |
//! | `lies.rs` | the numbers and messages of its lies |
//! | `thief.rs` | a machine with a signing key that has been replaced |

mod idler;
mod liar;
mod lies;
mod stranger;
mod thief;

use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::runtime;

pub(crate) use self::liar::{Standing, join_to_lie, lie, stolen};
pub(crate) use self::stranger::{Ports, bother};
pub(crate) use self::thief::try_stolen_key;

use crate::engine::Engine;
use crate::host::HostId;
use crate::machine::Machine;

/// The machine of all intruders. Nodes have lower numbers.
pub(crate) const INTRUDERS: HostId = HostId::new(201);

/// How often a waiting intruder checks whether it has to leave.
const LOOK: Duration = Duration::from_millis(200);

/// The stay of an intruder.
#[derive(Clone)]
pub(crate) struct Visit<E> {
    machine: Arc<Machine>,
    until: Duration,
    /// Set by a heal.
    over: Arc<AtomicBool>,
    engine: PhantomData<fn() -> E>,
}

impl<E: Engine> Visit<E> {
    /// A visit from `machine` until the world has run for `until`, or `over` is set.
    pub(crate) fn new(machine: Arc<Machine>, until: Duration, over: Arc<AtomicBool>) -> Self {
        Self {
            machine,
            until,
            over,
            engine: PhantomData,
        }
    }

    /// A part of this visit, which ends at this moment.
    pub(crate) fn until(&self, moment: Duration) -> Self {
        Self {
            until: self.until.min(moment),
            ..self.clone()
        }
    }

    pub(crate) fn is_over(&self) -> bool {
        self.over.load(Ordering::SeqCst) || E::elapsed() >= self.until
    }

    /// Waits for `time`, or until the visit is over.
    pub(crate) async fn wait(&self, time: Duration) {
        let until = E::elapsed() + time;
        while !self.is_over() && E::elapsed() < until {
            let left = until.saturating_sub(E::elapsed());
            runtime::sleep(left.min(LOOK)).await;
        }
    }

    /// Counts an action, and writes it to the trace.
    pub(crate) fn count(&self, deed: &'static str, detail: String) {
        self.machine.count(deed, detail, E::elapsed());
    }
}
