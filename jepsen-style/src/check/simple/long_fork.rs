//! Long forks: two readers see two writes in different orders.
//!
//! Operations: `txn` of `[["w", KEY, VALUE]]`, with one write for each key, and `txn` of several
//! `["r", KEY, VALUE or nil]`. Each read shows a set of written keys. If all readers see one order
//! of writes, then of two reads of the same keys one contains the other. Parallel snapshot
//! isolation allows long forks, and snapshot isolation does not.
//!
//! The reads of one group of keys are sorted by size. Each must contain the one before it. This
//! avoids a comparison of all pairs. Two groups that overlap are compared in their common keys.

use std::collections::{BTreeMap, BTreeSet};

use super::functions::Functions;
use crate::check::{Checker, Report};
use crate::deadline;
use crate::history::{History, Operation, Outcome, Shape, Value};

/// Judges reads of groups of keys that are written once.
#[derive(Clone, Copy, Debug)]
pub struct LongFork;

type Keys<'a> = BTreeSet<&'a Value>;

/// The written keys that one read shows.
type Shown<'a> = (Keys<'a>, &'a Operation);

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
                        if written.insert(key, value).is_some() {
                            return Report::misfit(format!("{key} is written more than once"));
                        }
                    }
                }
            }
        }
        let mut groups: BTreeMap<Keys<'_>, Vec<Shown<'_>>> = BTreeMap::new();
        for (mut shown, read) in reads {
            let keys = shown.keys().copied().collect();
            shown.retain(|_, value| !value.is_nil());
            if let Some((key, value)) = shown
                .iter()
                .find(|(key, value)| written.get(*key) != Some(value))
            {
                return Report::fail(format!("{value} was read at {key}, but never written"))
                    .blaming(read);
            }
            groups
                .entry(keys)
                .or_default()
                .push((shown.into_keys().collect(), read));
        }
        judge(&groups)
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

fn judge(groups: &BTreeMap<Keys<'_>, Vec<Shown<'_>>>) -> Report {
    let (mut forks, mut has_compared) = (Vec::new(), false);
    let mut groups_of: BTreeMap<&Value, Vec<&Keys<'_>>> = BTreeMap::new();
    for (keys, reads) in groups {
        let mut overlapping = BTreeSet::new();
        for key in keys {
            let with_key = groups_of.entry(key).or_default();
            with_key.push(keys);
            overlapping.extend(with_key.iter().copied());
        }
        for other in overlapping {
            let common = keys & other;
            let both = reads
                .iter()
                .chain(groups[other].iter().filter(|_| other != keys));
            let mut both = Vec::from_iter(
                both.inspect(|_| deadline::look())
                    .map(|(seen, read)| (seen & &common, *read)),
            );
            has_compared |= common.len() > 1 && both.len() > 1;
            both.sort_by_key(|(seen, read)| (seen.len(), read.invoked.order));
            let pairs = both
                .windows(2)
                .filter(|pair| !pair[0].0.is_subset(&pair[1].0));
            forks.extend(pairs.map(|pair| (pair[0].1, pair[1].1)));
        }
    }
    let words = |(one, other): &(&Operation, &Operation)| {
        format!("neither read contains the other: {one} and {other}")
    };
    let report = match forks.first() {
        None if !has_compared => Report::unknown("no two reads have two keys in common"),
        None => Report::pass(),
        Some(first) => Report::fail(format!("{} forks: {}", forks.len(), words(first)))
            .blaming(first.1)
            .citing([first.0], "saw the writes in the other order")
            .with_evidence(forks.iter().take(8).map(words)),
    };
    report.with("reads", groups.values().map(Vec::len).sum::<usize>())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::testing::{history, ok};
    use super::*;
    use crate::check::Verdict;

    fn read(place: u32, mask: u8) -> Operation {
        let micros = (0_i64..3).map(|key| {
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
        /// A comparison of all pairs gives the same verdict.
        #[test]
        fn a_fork_is_a_pair_of_reads_that_disagree(masks in prop::collection::vec(0_u8..8, 1..7)) {
            let disagree = |one: u8, other: u8| one & !other != 0 && other & !one != 0;
            let forks = masks.iter().any(|one| masks.iter().any(|other| disagree(*one, *other)));
            let reads = (0_u32..).zip(&masks).map(|(place, mask)| read(place, *mask));
            let writes = Value::list((0_i64..3).map(|key| Value::list(["w".into(), key.into(), 1.into()])));
            let reads = reads.chain([ok(9, (0, 99), "txn", writes.clone(), writes)]);
            prop_assert_eq!(LongFork.check(&history(reads)).verdict == Verdict::Fail, forks);
        }
    }
}
