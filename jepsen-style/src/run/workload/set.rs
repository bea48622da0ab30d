//! Adds elements to one set and reads them at the end. Every element whose addition has succeeded
//! must be there.

use super::Workload;
use crate::check::simple::set::{SetFull, Staleness};
use crate::run::generator::{Ask, Unique, forever, from_fn, mix};

/// The workload, with ten additions for each read.
pub fn set() -> Workload {
    let mut unique = Unique::default();
    let add = from_fn(move |_| Some(Ask::new("add").with(unique.value())));
    let read = forever(Ask::new("read"));
    Workload {
        name: "set",
        generator: Box::new(mix(vec![(10, Box::new(add)), (1, Box::new(read))])),
        read: Ask::new("read"),
        checker: Box::new(SetFull {
            staleness: Staleness::Forbidden,
        }),
    }
}
