//! Checkers, which judge histories.
//!
//! | file | noun |
//! |---|---|
//! | [`report`] | [`Verdict`], [`Report`], [`Origin`]: a verdict with its evidence, its node and its time |
//! | [`compose`] | [`Composition`]: several checkers by name, assumptions first |
//! | [`linear`] | linearizability with respect to a [`Model`](crate::model::Model) |
//! | [`named`](mod@named) | checkers by name |
//! | [`cycles`] | isolation of transactions: lists and registers |
//! | [`etcd`] | the whole etcd API: every field of every response, event and error |
//! | [`simple`] | checkers of one file each: sets, queues, counters, banks, statistics |
//!
//! A checker returns one of four verdicts. *Pass* and *fail* are statements about the system.
//! *Unknown* means that the checker could not decide: a bound was reached, an assumption does not
//! hold, or the checker panicked. *Not-run* means that it did not look. Neither of the last two
//! counts as a success.
//!
//! No checker skips an operation. One that it does not understand makes the history a
//! [misfit](Report::misfit). A pass [counts](Report::counting) the operations that it has judged.

pub mod compose;
pub mod cycles;
pub mod etcd;
pub mod linear;
pub mod named;
pub mod report;
pub mod simple;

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
