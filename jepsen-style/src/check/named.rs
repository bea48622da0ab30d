//! Checkers by name, for command lines and scenarios.

use super::Checker;
use super::cycles::{IsolationLevel, ListAppend, RwRegister};
use super::etcd::EtcdApi;
use super::simple::assumptions::SingleThreaded;
use super::simple::bank::{Bank, Overdraft};
use super::simple::counter::Counter;
use super::simple::long_fork::LongFork;
use super::simple::queue::TotalQueue;
use super::simple::set::{SetFull, Staleness};
use super::simple::stats::Stats;
use super::simple::unhandled::UnhandledErrors;
use super::simple::unique_ids::UniqueIds;

/// A name and its checker.
type Entry = (&'static str, fn() -> Box<dyn Checker>);

const STRICTEST: IsolationLevel = IsolationLevel::StrictSerializable;

/// Every checker that needs no options.
const CHECKERS: &[Entry] = &[
    ("bank", || {
        Box::new(Bank {
            total: None,
            overdraft: Overdraft::Forbidden,
        })
    }),
    ("counter", || Box::new(Counter)),
    ("etcd-api", || Box::new(EtcdApi)),
    ("list-append", || Box::new(ListAppend { level: STRICTEST })),
    ("long-fork", || Box::new(LongFork)),
    ("queue", || Box::new(TotalQueue)),
    ("rw-register", || Box::new(RwRegister { level: STRICTEST })),
    ("set", || {
        Box::new(SetFull {
            staleness: Staleness::Forbidden,
        })
    }),
    ("single-threaded", || Box::new(SingleThreaded)),
    ("stats", || Box::new(Stats)),
    ("unhandled-errors", || Box::new(UnhandledErrors::default())),
    ("unique-ids", || Box::new(UniqueIds)),
];

/// The names of all checkers.
pub fn names() -> impl Iterator<Item = &'static str> {
    CHECKERS.iter().map(|(name, _)| *name)
}

/// Returns the checker called `name` with its strictest options. `list-append` and `rw-register`
/// also accept an isolation level after a colon, for example `list-append:snapshot-isolation`.
#[must_use]
pub fn named(name: &str) -> Option<Box<dyn Checker>> {
    if let Some((workload, level)) = name.split_once(':') {
        let level = IsolationLevel::by_name(level)?;
        return match workload {
            "list-append" => Some(Box::new(ListAppend { level })),
            "rw-register" => Some(Box::new(RwRegister { level })),
            _ => None,
        };
    }
    CHECKERS
        .iter()
        .find(|(known, _)| *known == name)
        .map(|(_, make)| make())
}

/// The documentation of operations, with a section for each name.
const OPERATIONS: &str = include_str!("../../OPERATIONS.md");

/// Returns the operations that the model or checker called `name` judges, with a history that
/// passes and one that fails.
#[must_use]
pub fn example(name: &str) -> Option<&'static str> {
    let mut sections = OPERATIONS.split("\n## ").skip(1);
    sections.find_map(|section| section.strip_prefix(name)?.strip_prefix("\n\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_has_a_checker() {
        assert!(names().all(|name| named(name).is_some()));
        assert!(named("list-append:snapshot-isolation").is_some());
        assert!(named("list-append:hope").is_none());
        assert!(named("nothing").is_none());
    }
}
