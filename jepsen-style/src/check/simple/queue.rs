//! Queues: every element that is enqueued is dequeued once.
//!
//! Operations: `enqueue VALUE`; `dequeue`, answered with a value, or nil for an empty queue;
//! `drain`, answered with the list of all remaining elements. The order is not judged here, because
//! a model of linearizability does that. Only counts are compared: every acknowledged element is
//! dequeued, none more often than it may have been enqueued, and none before its enqueue began.
//!
//! A missing element is lost only if a client found the queue empty later and no dequeue of unknown
//! outcome may have removed the element.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::functions::Functions;
use crate::check::{Checker, Report};
use crate::deadline;
use crate::history::{History, Moment, Operation, Outcome, Shape, Value};

/// Judges one queue by counting.
#[derive(Clone, Copy, Debug)]
pub struct TotalQueue;

/// The counts of one value.
#[derive(Clone, Copy, Default)]
struct Account {
    acknowledged: u64,
    attempted: u64,
    taken: u64,
    /// When the last acknowledged enqueue returned.
    settled: Moment,
}

const FUNCTIONS: Functions = Functions(&[
    ("enqueue", Shape::Something, Shape::Confirmation),
    ("dequeue", Shape::Nothing, Shape::Any),
    ("drain", Shape::Nothing, Shape::List),
]);

impl Checker for TotalQueue {
    fn check(&self, history: &History) -> Report {
        FUNCTIONS.judge(history, Self::object)
    }
}

impl TotalQueue {
    fn object(history: &History) -> Report {
        let mut accounts: BTreeMap<&Value, Account> = BTreeMap::new();
        let (mut found_empty, mut unknown_dequeues) = (None, 0_u64);
        for operation in history.clients() {
            match operation.function.as_str() {
                "enqueue" => enqueue(accounts.entry(&operation.input).or_default(), operation),
                "drain" if operation.outcome == Outcome::Unknown => unknown_dequeues = u64::MAX,
                "dequeue" if operation.outcome == Outcome::Unknown => {
                    unknown_dequeues = unknown_dequeues.saturating_add(1);
                }
                "dequeue" | "drain" if operation.is_ok() => {
                    for value in taken(operation) {
                        deadline::look();
                        accounts.entry(value).or_default().taken += 1;
                    }
                    let is_empty = operation.function == "drain" || operation.output.is_nil();
                    found_empty = found_empty.max(is_empty.then_some(operation.invoked));
                }
                _ => {}
            }
        }
        judge(history, &accounts, found_empty, unknown_dequeues)
    }
}

/// The values that an operation has certainly removed.
fn taken(operation: &Operation) -> &[Value] {
    match operation.function.as_str() {
        _ if !operation.is_ok() || operation.output.is_nil() => &[],
        "dequeue" => std::slice::from_ref(&operation.output),
        "drain" => operation.output.as_list().unwrap_or_default(),
        _ => &[],
    }
}

/// Finds an operation that took a value for the nth time before the nth enqueue of it began.
fn taken_early(history: &History) -> Option<(&Operation, &Operation)> {
    let mut offers: BTreeMap<&Value, VecDeque<&Operation>> = BTreeMap::new();
    let mut all = Vec::from_iter(history.clients());
    all.retain(|one| one.outcome != Outcome::Failed);
    for offer in all.iter().filter(|one| one.function == "enqueue") {
        offers.entry(&offer.input).or_default().push_back(offer);
    }
    all.sort_by_key(|one| one.end());
    all.into_iter().find_map(|taker| {
        let next = |value| offers.get_mut(value)?.pop_front();
        let mut used = taken(taker).iter().filter_map(next);
        Some((taker, used.find(|offer| taker.precedes(offer))?))
    })
}

fn enqueue(account: &mut Account, operation: &Operation) {
    account.attempted += u64::from(operation.outcome != Outcome::Failed);
    if let (true, Some(ended)) = (operation.is_ok(), operation.ended) {
        account.acknowledged += 1;
        account.settled = account.settled.max(ended);
    }
}

fn judge(
    history: &History,
    accounts: &BTreeMap<&Value, Account>,
    found_empty: Option<Moment>,
    unknown_dequeues: u64,
) -> Report {
    let (mut unexpected, mut duplicated, mut lost) = (Vec::new(), Vec::new(), Vec::new());
    let (mut lost_count, mut remaining, mut recovered) = (0_u64, 0_u64, 0_u64);
    let mut gone = BTreeSet::new();
    for (value, account) in accounts {
        deadline::look();
        if account.taken > account.attempted {
            match account.attempted {
                0 => unexpected.push(format!("{value} was dequeued but never enqueued")),
                times => duplicated.push(format!(
                    "{value} was dequeued {} times and enqueued {times} times",
                    account.taken
                )),
            }
        }
        let missing = account.acknowledged.saturating_sub(account.taken);
        if missing > 0 && found_empty.is_some_and(|empty| account.settled < empty) {
            lost.push(format!(
                "{value} was enqueued at {} and never dequeued",
                account.settled
            ));
            lost_count += missing;
            gone.insert(*value);
        } else {
            remaining += missing;
        }
        recovered += account
            .taken
            .min(account.attempted)
            .saturating_sub(account.acknowledged);
    }
    let enqueues = || history.clients().filter(|one| one.function == "enqueue");
    let surplus = |reason: String| {
        let values = accounts
            .iter()
            .filter(|(_, account)| account.taken > account.attempted);
        let (value, _) = values
            .min_by_key(|(_, account)| account.attempted)
            .expect("there is a surplus");
        let mut takers = Vec::from_iter(history.clients().filter(|one| taken(one).contains(value)));
        let last = takers.pop().expect("the value was taken");
        Report::fail(reason)
            .blaming(last)
            .citing(
                enqueues().filter(|one| one.input == **value),
                "offered the value",
            )
            .citing(takers, "had taken the value")
    };
    let report = if !unexpected.is_empty() {
        surplus(format!("{} unexpected values", unexpected.len()))
            .with_evidence(unexpected.into_iter().take(8))
    } else if !duplicated.is_empty() {
        surplus(format!("{} duplicated values", duplicated.len()))
            .with_evidence(duplicated.into_iter().take(8))
    } else if let Some((taker, offer)) = taken_early(history) {
        Report::fail(format!("{} was dequeued before its enqueue", offer.input))
            .blaming(taker)
            .citing([offer], "offered the value later")
    } else if lost_count > unknown_dequeues {
        let empty = history
            .clients()
            .find(|one| Some(one.invoked) == found_empty);
        let excuse = format!("dequeues of unknown outcome explain at most {unknown_dequeues}");
        Report::fail(format!("{lost_count} elements were lost; {excuse}"))
            .blaming(empty.expect("a client has found the queue empty"))
            .citing(
                enqueues().filter(|one| gone.contains(&one.input)),
                "enqueued a lost element",
            )
            .with_evidence(lost.into_iter().take(8))
    } else if lost_count > 0 {
        Report::unknown(format!(
            "{lost_count} elements are missing; dequeues of unknown outcome may have taken them"
        ))
    } else if remaining > 0 {
        Report::unknown(format!(
            "{remaining} elements were not dequeued, and no client found the queue empty after them"
        ))
    } else if accounts.values().all(|account| account.taken == 0) {
        Report::unknown("no element has passed the queue")
    } else {
        Report::pass()
    };
    report
        .with("lost", lost_count)
        .with("remaining", remaining)
        .with("recovered", recovered)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::testing::{history, numbers, ok, unknown};
    use super::*;
    use crate::check::Verdict;

    #[test]
    fn without_an_empty_queue_a_missing_element_is_unknown() {
        let history = history([ok(0, (0, 1), "enqueue", 1, 1)]);
        assert_eq!(TotalQueue.check(&history).verdict, Verdict::Unknown);
    }

    #[test]
    fn an_unknown_dequeue_excuses_one_missing_element_and_not_two() {
        let run = |count: i64| {
            let puts = (0..count).map(|value| ok(0, (0, 1), "enqueue", value, value));
            let end = [
                unknown(1, (2, 3), "dequeue", Value::Nil),
                ok(2, (4, 5), "drain", Value::Nil, numbers(&[])),
            ];
            TotalQueue.check(&history(puts.chain(end))).verdict
        };
        assert_eq!((run(1), run(2)), (Verdict::Unknown, Verdict::Fail));
    }

    proptest! {
        /// A queue that is drained at the end passes. A lost, duplicated or invented element fails.
        #[test]
        fn a_drained_queue_passes_until_it_is_tampered_with(
            values in prop::collection::vec(0_i64..5, 1..8), taken in 0_usize..8, crime in 0_u8..4
        ) {
            let mut out = values.clone();
            match crime {
                0 => {}
                1 => {
                    out.pop();
                }
                2 => out.push(values[0]),
                _ => out.push(9),
            }
            let split = taken.min(out.len());
            let puts = values.iter().map(|value| ok(0, (0, 1), "enqueue", *value, *value));
            let takes = out[..split].iter().map(|value| ok(1, (2, 3), "dequeue", Value::Nil, *value));
            let drain = ok(1, (4, 5), "drain", Value::Nil, numbers(&out[split..]));
            let report = TotalQueue.check(&history(puts.chain(takes).chain([drain])));
            let expected = if crime == 0 { Verdict::Pass } else { Verdict::Fail };
            prop_assert_eq!(report.verdict, expected, "{}", report);
        }
    }
}
