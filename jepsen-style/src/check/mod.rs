//! Checkers, which judge histories.
//!
//! | file | noun |
//! |---|---|
//! | [`report`] | [`Verdict`], [`Report`], [`Origin`]: a verdict with its evidence, its node and its time |
//! | [`compose`] | [`Composition`]: several checkers by name, assumptions first |
//! | [`linear`] | linearizability with respect to a [`Model`](crate::model::Model) |
//! | [`named`](mod@named) | checkers by name |
//! | [`assumptions`] | assumptions of the other checkers |
//! | [`cycles`] | isolation of transactions: lists and registers |
//! | [`etcd`] | the whole etcd API: every field of every response, event and error |
//! | [`set`], [`queue`], [`counter`] | nothing that was added is lost |
//! | [`bank`], [`long_fork`] | snapshots: constant totals, and one order of writes for all readers |
//! | [`unique_ids`] | no id is given twice |
//! | [`stats`], [`unhandled`] | counts and latencies, and unexpected errors |
//! | `latency`, `testing` | quantiles, and histories in tests |
//!
//! A checker returns one of four verdicts. *Pass* and *fail* are statements about the system.
//! *Unknown* means that the checker could not decide: a bound was reached, an assumption does not
//! hold, or the checker panicked. *Not-run* means that it did not look. Neither of the last two
//! counts as a success.

pub mod assumptions;
pub mod bank;
pub mod compose;
pub mod counter;
pub mod cycles;
pub mod etcd;
mod latency;
pub mod linear;
pub mod long_fork;
pub mod named;
pub mod queue;
pub mod report;
pub mod set;
pub mod stats;
#[cfg(test)]
mod testing;
pub mod unhandled;
pub mod unique_ids;

pub use compose::{Composition, guarded};
pub use named::{example, named, names};
pub use report::{Origin, Report, Verdict};

use crate::history::History;

/// A checker of histories.
pub trait Checker: Send + Sync {
    /// Judges `history`. [`guarded`] and [`Composition`] report a panic as *unknown*.
    fn check(&self, history: &History) -> Report;
}

impl<F: Fn(&History) -> Report + Send + Sync> Checker for F {
    fn check(&self, history: &History) -> Report {
        self(history)
    }
}
