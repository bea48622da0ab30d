//! Reports of runs, for people and for programs.
//!
//! | file | noun |
//! |---|---|
//! | [`run`] | [`RunReport`], a run in one line; [`Counts`] of its operations |
//! | [`json`] | that line for programs, and back |
//! | [`text`] | the same for a terminal |
//! | [`document`] | [`RunDocument`], everything that is known about a run, as versioned JSON |
//! | [`soak`] | [`SoakDocument`], the sum of many runs, as versioned JSON |
//! | [`page`] | documents as HTML files that need no network |
//! | [`files`] | documents and pages on a disk |
//! | [`diff`] | where two runs differ first, and what is new in a soak |
//! | [`exit`] | [`Exit`], the status that a program ends with |
//!
//! This crate knows neither the datastore nor a simulator. The caller tells it what happened.

pub mod diff;
pub mod document;
pub mod exit;
pub mod files;
pub mod json;
pub mod page;
pub mod run;
pub mod soak;
pub mod text;

pub use document::RunDocument;
pub use exit::Exit;
pub use quorate_jepsen_style::check::Verdict;
pub use run::{Counts, RunReport};
pub use soak::SoakDocument;

/// The examples of the README are compiled and run.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(test)]
use std::collections::BTreeMap;

/// For tests: a run in which something was found.
#[cfg(test)]
fn example() -> RunReport {
    RunReport {
        format: run::FORMAT,
        scenario: "partitions".to_owned(),
        seed: 7,
        world: "madsim".to_owned(),
        verdict: Verdict::Fail,
        reason: "history: object 2: 5 was read but never written".to_owned(),
        evidence: vec!["process 3: read 2 -> 5".to_owned()],
        trace_digest: "00c0ffee00c0ffee".to_owned(),
        trace_events: 1234,
        simulated_seconds: 31.5,
        cpu_seconds: 0.75,
        operations: Counts {
            ok: 120,
            failed: 7,
            unknown: 3,
        },
        checks: BTreeMap::new(),
        faults: [("link-blocked".to_owned(), 4)].into(),
        recoveries: [("led".to_owned(), 3)].into(),
        reached: BTreeMap::new(),
        branches: Vec::new(),
        options: "nodes=3 faults=partition:1".to_owned(),
        repeat: "chaos run partitions --seed 7 --world madsim".to_owned(),
    }
}
