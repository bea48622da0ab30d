//! Checkers that need neither a search nor a graph. Each one judges one guarantee.
//!
//! | file | noun |
//! |---|---|
//! | [`assumptions`] | assumptions of the other checkers |
//! | [`set`], [`queue`], [`counter`] | nothing that was added is lost |
//! | [`bank`], [`long_fork`] | snapshots: constant totals, and one order of writes for all readers |
//! | [`unique_ids`] | no id is given twice |
//! | [`stats`], [`unhandled`] | counts and latencies, and unexpected errors |
//! | `exposure` | the rules of a run: faults took effect, and each node served after them |
//! | `functions` | the functions that a checker understands |
//! | `latency`, `testing` | quantiles, and histories in tests |

pub mod assumptions;
pub mod bank;
pub mod counter;
mod exposure;
mod functions;
mod latency;
pub mod long_fork;
pub mod queue;
pub mod set;
pub mod stats;
#[cfg(test)]
mod testing;
pub mod unhandled;
pub mod unique_ids;
