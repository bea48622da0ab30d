//! Long forks: readers see writes in different orders.
//!
//! Operations: `txn` of `[["w", KEY, VALUE]]`, with one write for each key, and `txn` of several
//! `["r", KEY, VALUE or nil]`. Each read shows a set of written keys. One order of the writes must
//! explain all reads. Parallel snapshot isolation allows long forks; snapshot isolation does not.
//!
//! A read comes after the writes that it shows, and before those that it misses. A topological sort
//! places all reads unless they have a cycle, which is a fork.

use std::collections::{BTreeMap, BTreeSet};

use super::functions::Functions;
use crate::check::{Checker, Report};
use crate::deadline;
use crate::history::{History, Operation, Outcome, Shape, Value};

/// Judges reads of groups of keys that are written once.
#[derive(Clone, Copy, Debug)]
pub struct LongFork;

/// A read with the value of each of its keys.
type Read<'a> = (BTreeMap<&'a Value, &'a Value>, &'a Operation);

const FUNCTIONS: Functions = Functions(&[
    ("txn", Shape::Steps, Shape::Steps),
    ("read", Shape::Steps, Shape::Steps),
    ("write", Shape::Steps, Shape::Steps),
]);

impl Checker for LongFork {
    fn check(&self, history: &History) -> Report {
        FUNCTIONS.judge(history, Self::object)
    }
}

impl LongFork {
    fn object(history: &History) -> Report {
        let mut written = BTreeMap::new();
        let mut reads = Vec::new();
        for operation in history.clients() {
            match (steps(operation, "w"), steps(operation, "r")) {
                (None, None) => {
                    let why = "a transaction has only reads or only writes, each of another key";
                    return Report::misfit(format!("{operation}: {why}"));
                }
                (_, Some(shown)) => reads.extend(operation.is_ok().then_some((shown, operation))),
                _ if operation.outcome == Outcome::Failed => {}
                (Some(writes), _) => {
                    for (key, value) in writes {
                        if written.insert(key, (value, operation)).is_some() {
                            return Report::misfit(format!("{key} is written more than once"));
                        }
                    }
                }
            }
        }
        for (shown, read) in &reads {
            for (key, value) in shown.iter().filter(|(_, value)| !value.is_nil()) {
                let write = written.get(key).filter(|it| it.0 == *value).map(|it| it.1);
                if write.is_none_or(|write| read.precedes(write)) {
                    return Report::fail(format!(
                        "{value} was read at {key}, but never written before"
                    ))
                    .blaming(read)
                    .citing(write, "wrote the value later");
                }
            }
        }
        judge(&reads).with("reads", reads.len())
    }
}

/// The value of each key, if all steps have this function and different keys.
fn steps<'a>(operation: &'a Operation, function: &str) -> Option<BTreeMap<&'a Value, &'a Value>> {
    let told = if operation.is_ok() {
        &operation.output
    } else {
        &operation.input
    };
    let mut values = BTreeMap::new();
    for step in told.as_list()? {
        deadline::look();
        let [name, key, value] = step.as_list()? else {
            return None;
        };
        if name.as_text()? != function || values.insert(key, value).is_some() {
            return None;
        }
    }
    Some(values)
}

fn judge(reads: &[Read<'_>]) -> Report {
    if let Some(cycle) = fork(reads) {
        let cycle = Vec::from_iter(cycle.into_iter().map(|read| reads[read].1));
        return Report::fail("the order of writes forks: each read shows one that the next misses")
            .blaming(cycle[0])
            .citing(
                cycle[1..].iter().copied(),
                "saw the writes in another order",
            )
            .with_evidence(cycle.iter().take(8).map(ToString::to_string));
    }
    let mut readers: BTreeMap<&Value, Vec<usize>> = BTreeMap::new();
    for (place, (shown, _)) in reads.iter().enumerate().filter(|it| it.1.0.len() > 1) {
        let mut met = BTreeSet::new();
        for key in shown.keys() {
            deadline::look();
            let earlier = readers.entry(key).or_default();
            if earlier.iter().any(|other| !met.insert(*other)) {
                return Report::pass();
            }
            earlier.push(place);
        }
    }
    Report::unknown("no two reads have two keys in common")
}

/// A cycle of reads, of which each shows a write that the next one misses.
fn fork(reads: &[Read<'_>]) -> Option<Vec<usize>> {
    let mut missed_by: BTreeMap<&Value, Vec<usize>> = BTreeMap::new();
    let mut shows = vec![Vec::new(); reads.len()];
    for (place, (shown, _)) in reads.iter().enumerate() {
        for (key, value) in shown {
            match value.is_nil() {
                true => missed_by.entry(key).or_default().push(place),
                false => shows[place].push(*key),
            }
        }
    }
    // A depth-first search. A read is placed when its list of keys is empty.
    let mut depths = vec![None; reads.len()];
    for first in (0..reads.len()).rev() {
        let mut path = vec![first];
        while let Some(&read) = path.last() {
            deadline::look();
            depths[read] = Some(path.len() - 1);
            let Some(key) = shows[read].last() else {
                path.pop();
                continue;
            };
            let earlier = missed_by.entry(key).or_default();
            match earlier.last().map(|other| (*other, depths[*other])) {
                None => _ = shows[read].pop(),
                Some((other, _)) if shows[other].is_empty() => _ = earlier.pop(),
                Some((_, Some(depth))) => return Some(path.split_off(depth)),
                Some((other, None)) => path.push(other),
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::testing::{history, ok};
    use super::*;
    use crate::check::Verdict;

    fn read(place: u32, (mask, skipped): (u8, i64)) -> Operation {
        let micros = (0_i64..3).filter(|key| *key != skipped).map(|key| {
            let value = if mask >> key & 1 == 1 {
                1.into()
            } else {
                Value::Nil
            };
            Value::list(["r".into(), key.into(), value])
        });
        ok(
            place,
            (2 * place, 2 * place + 1),
            "txn",
            Value::list(micros.clone()),
            Value::list(micros),
        )
    }

    proptest! {
        /// A search over all orders of three writes gives the same verdict.
        #[test]
        fn reads_fork_if_no_order_explains_them(masks in prop::collection::vec((0_u8..8, 0_i64..4), 1..7)) {
            let orders = [(1, 3), (1, 5), (2, 3), (2, 6), (4, 5), (4, 6)];
            let forks = !orders.into_iter().any(|(one, two)| masks.iter().all(|(mask, skipped)| {
                [0, one, two, 7].iter().any(|state| (state ^ mask) & !(1_u8 << skipped) == 0)
            }));
            let reads = (0_u32..).zip(&masks).map(|(place, mask)| read(place, *mask));
            let writes = Value::list((0_i64..3).map(|key| Value::list(["w".into(), key.into(), 1.into()])));
            let reads = reads.chain([ok(9, (0, 99), "txn", writes.clone(), writes)]);
            prop_assert_eq!(LongFork.check(&history(reads)).verdict == Verdict::Fail, forks);
        }
    }
}
