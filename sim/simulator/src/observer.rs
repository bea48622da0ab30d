//! The receiver of the events that programs report, such as a checker of invariants.

use std::any::Any;
use std::time::Duration;

use tracing::level_filters::LevelFilter;

use crate::host::HostId;
use crate::trace::Detail;

/// Watches a run from outside its machines, so that no crash makes it forget anything. Every method
/// is optional, and `()` is the observer that ignores everything.
pub trait Observer: Send + Sync + 'static {
    /// Receives an event that a program has passed to [`observe`](crate::runtime::observe), when
    /// the world has run for `time`. Returns the event's kind and detail for the trace, or `None`
    /// to leave the event out of the trace.
    fn observe(
        &self,
        _time: Duration,
        _host: HostId,
        _event: &dyn Any,
    ) -> Option<(&'static str, Detail)> {
        None
    }

    /// A process starts on a machine.
    fn process_started(&self, _host: HostId) {}

    /// The disk of a machine was replaced by an empty one or by an older image.
    fn disk_replaced(&self, _host: HostId) {}

    /// The disk of a machine may hold anything until it is replaced.
    fn disk_damaged(&self, _host: HostId) {}

    /// Which `tracing` events of a crate are kept in the [log](crate::log). Events that are more
    /// verbose than `INFO` are never kept.
    fn log_level(&self, _crate_name: &str) -> LevelFilter {
        LevelFilter::INFO
    }
}

impl Observer for () {}
