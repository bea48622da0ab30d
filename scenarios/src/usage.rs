//! The operations of a scenario's clients, and the checks of their results.

use std::time::Duration;

use quorate_jepsen_style::check::Report;
use quorate_jepsen_style::generator::Generator;
use quorate_jepsen_style::history::History;

use crate::scenario::Workload;

/// Makes the generator of a run.
pub type Requests = fn(&Workload) -> Box<dyn Generator>;

/// A way to use the store.
#[derive(Debug, Clone, Copy)]
pub struct Usage {
    /// The kinds of requests. A run shows something only if one of each was answered in the calm.
    pub functions: &'static [&'static str],
    /// Makes the requests of a run, one after the other, each for a free client. `None` for the
    /// [traffic](crate::traffic), whose clients draw their own.
    pub requests: Option<Requests>,
    /// Judges the answers of all clients. The time is when the disturbance was over.
    pub judge: fn(&History, Duration) -> Report,
}
