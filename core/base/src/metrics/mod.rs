//! A node's metrics and their encoding in the Prometheus text format.
//!
//! Counting is one atomic addition: no lock, no allocation and no clock. The code that measures a
//! duration takes the time from the runtime. Each node has its own counters, because a simulation
//! runs several nodes in one process.
//!
//! The crate `prometheus-client` takes a lock for each duration, and writes `OpenMetrics` only. The
//! text format is older, and every tool that reads etcd's metrics knows it.

mod counter;
mod exposition;
mod histogram;

pub use counter::{Counter, Gauge};
pub use exposition::{Exposition, Kind, Samples};
pub use histogram::{CALL_SECONDS, DISK_SECONDS, Histogram, ROUND_TRIP_SECONDS};
