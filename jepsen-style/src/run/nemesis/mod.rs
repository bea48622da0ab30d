//! Faults and their schedules.
//!
//! | file | noun |
//! |---|---|
//! | [`fault`] | [`Fault`]: a fault as data, and its form in a history |
//! | [`package`] | [`Package`]: faults of one kind, with a schedule and the end of the fault |
//! | [`processes`] | [`Processes`]: real processes that are killed, paused and started |
//! | `group` | a node as a process group |
//! | [`links`] | [`Links`]: links between real processes that are cut |
//!
//! A nemesis is a [`Client`](crate::run::client::Client) for
//! [`Process::Nemesis`](crate::history::Process::Nemesis). It injects faults in a simulator or into
//! real processes; this crate has one for processes of this machine. Its response is recorded like
//! that of any other operation: *ok* if the fault is active, *failed* if it could not be injected.
//! So a run without faults does not look like a run that survived them.

pub mod fault;
mod group;
pub mod links;
pub mod package;
pub mod processes;

pub use fault::{Fault, Shape, Target};
pub use links::Links;
pub use package::{Package, packages};
pub use processes::Processes;
