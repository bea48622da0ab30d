//! Records histories of distributed systems and judges them.
//!
//! This crate is independent of the datastore that it was written for. Record what your clients
//! called and what the system answered ([`history`]), choose the guarantee of your system
//! ([`check`]), and get a verdict with its evidence. The method is that of Kyle Kingsbury's Jepsen,
//! hence the name.
//!
//! | module | content |
//! |---|---|
//! | [`history`] | operations, their outcomes, readers and the writer |
//! | [`check`] | verdicts, the [`Checker`](check::Checker) trait and every checker |
//! | [`model`] | sequential models of systems, for linearizability |
//! | [`run`] | runs a test: generators, clients, faults and workloads |
//! | [`deadline`] | time limits for reading and judging |
//! | [`random`] | random numbers that depend only on a seed |
//!
//! One rule holds everywhere: *an operation of unknown outcome stays open for ever*. It may take
//! effect at any later moment or never, and every checker accepts both.

/// The example of the README is a test.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
pub struct Readme;

pub mod check;
pub mod deadline;
pub mod history;
pub mod model;
pub mod random;
pub mod run;
