//! Adds one to a counter, and reads it.

use super::Workload;
use crate::check::simple::counter::Counter;
use crate::run::generator::{Ask, forever, mix};

/// The workload.
pub fn counter() -> Workload {
    let add = forever(Ask::new("add").with(1));
    let read = forever(Ask::new("read"));
    Workload {
        name: "counter",
        generator: Box::new(mix(vec![(1, Box::new(add)), (1, Box::new(read))])),
        read: Ask::new("read"),
        checker: Box::new(Counter),
    }
}
