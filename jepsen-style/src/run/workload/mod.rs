//! Workloads: the operations of a test, with the checker for them.
//!
//! | file | noun |
//! |---|---|
//! | [`register`] | reads, writes and compare-and-set on many keys |
//! | [`append`] | appends to strings, key by key |
//! | [`set`] | elements added, and read back at the end |
//! | [`counter`] | additions and reads |
//!
//! A [`Workload`] knows no client, because clients depend on the system. To add a workload, copy
//! the smallest one.

pub mod append;
pub mod counter;
pub mod register;
pub mod set;

use crate::check::Checker;
use crate::run::generator::{Ask, Generator};

/// The operations of a test, with the checker for them.
pub struct Workload {
    /// The name in reports.
    pub name: &'static str,
    /// The operations during the faults. This generator never ends, so it needs a limit.
    pub generator: Box<dyn Generator>,
    /// A read. Every node has to serve it before the faults and after the heal.
    pub read: Ask,
    /// The checker.
    pub checker: Box<dyn Checker>,
}

/// The size of a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size {
    /// Number of clients that work on one key at a time.
    pub group: u32,
    /// Number of operations on each key. A few hundred are judged quickly.
    pub per_key: u64,
}
