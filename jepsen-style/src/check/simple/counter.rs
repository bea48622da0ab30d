//! Counters: every read lies between the sum of the certain additions and the sum of the possible
//! ones.
//!
//! Operations: `add NUMBER`, which may be negative, and `read`, answered with a number. An add that
//! returned before a read began must be in the read. An add that may have taken effect before the
//! read returned can be in it. Every counter respects these bounds, linearizable or not. They cost
//! one sort.

use super::functions::Functions;
use crate::check::{Checker, Report};
use crate::history::{History, Operation, Outcome, Shape};

/// Judges reads of one counter that started at zero.
#[derive(Clone, Copy, Debug)]
pub struct Counter;

/// A change of the bounds, or a read that needs them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    /// An add returned, so all later reads include it.
    Certain(i64),
    /// An add began, so reads that are open may include it.
    Possible(i64),
    Begin(usize),
    End(usize),
}

/// A read, with its least and greatest correct response.
struct Read<'a> {
    shown: i64,
    /// No number of additions overflows it.
    least: i128,
    greatest: i128,
    operation: &'a Operation,
}

const FUNCTIONS: Functions = Functions(&[
    ("add", Shape::Integer, Shape::Confirmation),
    ("read", Shape::Nothing, Shape::Integer),
]);

impl Checker for Counter {
    fn check(&self, history: &History) -> Report {
        FUNCTIONS.judge(history, Self::object)
    }
}

impl Counter {
    fn object(history: &History) -> Report {
        let mut steps: Vec<(u32, Step)> = Vec::new();
        let mut reads: Vec<Read<'_>> = Vec::new();
        for operation in history.clients() {
            match (
                operation.function.as_str(),
                operation.outcome,
                operation.ended,
            ) {
                ("add", Outcome::Failed, _) | ("read", Outcome::Failed | Outcome::Unknown, _) => {}
                ("add", outcome, ended) => {
                    let number = operation.input.as_integer().expect("the shape was checked");
                    steps.push((operation.invoked.order, Step::Possible(number)));
                    if let (Outcome::Ok, Some(ended)) = (outcome, ended) {
                        steps.push((ended.order, Step::Certain(number)));
                    }
                }
                ("read", Outcome::Ok, Some(ended)) => {
                    let shown = operation
                        .output
                        .as_integer()
                        .expect("the shape was checked");
                    let invoked = operation.invoked.order;
                    steps.push((invoked, Step::Begin(reads.len())));
                    steps.push((ended.order, Step::End(reads.len())));
                    reads.push(Read {
                        shown,
                        least: 0,
                        greatest: 0,
                        operation,
                    });
                }
                _ => {}
            }
        }
        steps.sort_unstable();
        bound(&steps, &mut reads);
        judge(history, &reads)
    }
}

/// Computes the bounds of each read from four sums: the certain and the possible additions, and the
/// certain and the possible subtractions. An addition is certain if it returned before the read
/// began, and possible if it began before the read returned. Subtractions are the reverse for the
/// other bound.
fn bound(steps: &[(u32, Step)], reads: &mut [Read<'_>]) {
    let (mut certain, mut possible) = ([0_i128; 2], [0_i128; 2]);
    for (_, step) in steps {
        match *step {
            Step::Certain(number) => certain[usize::from(number < 0)] += i128::from(number),
            Step::Possible(number) => possible[usize::from(number < 0)] += i128::from(number),
            Step::Begin(read) => {
                reads[read].least += certain[0];
                reads[read].greatest += certain[1];
            }
            Step::End(read) => {
                reads[read].least += possible[1];
                reads[read].greatest += possible[0];
            }
        }
    }
}

fn judge(history: &History, reads: &[Read<'_>]) -> Report {
    let wrong = |read: &&Read<'_>| !(read.least..=read.greatest).contains(&i128::from(read.shown));
    let words = |read: &Read<'_>| {
        format!(
            "the read invoked at {} shows {}, not a value from {} to {}",
            read.operation.invoked, read.shown, read.least, read.greatest
        )
    };
    let count = reads.iter().filter(wrong).count();
    let report = match reads.iter().find(wrong) {
        _ if reads.is_empty() => Report::unknown(
            "the counter was never read, so no read can show whether it is right; Jepsen calls this valid",
        ),
        None => Report::pass(),
        Some(first) => {
            let before = reads
                .iter()
                .rfind(|read| read.operation.precedes(first.operation))
                .map(|read| read.operation);
            let is_between = |add: &&Operation| {
                add.function == "add"
                    && add.outcome != Outcome::Failed
                    && !first.operation.precedes(add)
                    && before.is_none_or(|before| !add.precedes(before))
            };
            Report::fail(words(first))
                .blaming(first.operation)
                .citing(before, "was the last right read")
                .citing(
                    history.clients().filter(is_between),
                    "counts for the bounds",
                )
                .with_evidence(reads.iter().filter(wrong).take(8).map(words))
        }
    };
    report.with("reads", reads.len()).with("wrong", count)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::testing::{history, ok, unknown};
    use super::*;
    use crate::check::Verdict;
    use crate::history::Value;

    /// Whether some order of the adds and this read explains the read. Adds of unknown outcome may
    /// be left out. An add that returned before the read is included, and one that began after it
    /// is not.
    fn explained(operations: &[Operation], read: &Operation) -> bool {
        let adds: Vec<&Operation> = operations
            .iter()
            .filter(|operation| operation.function.as_str() == "add")
            .collect();
        (0..1_u32 << adds.len()).any(|mask| {
            let is_in = |place: usize| mask >> place & 1 == 1;
            let sum: i64 = (0..adds.len())
                .filter(|place| is_in(*place))
                .filter_map(|place| adds[place].input.as_integer())
                .sum();
            let fits = adds
                .iter()
                .enumerate()
                .all(|(place, add)| match is_in(place) {
                    true => !read.precedes(add),
                    false => !add.precedes(read),
                });
            fits && read.output.as_integer() == Some(sum)
        })
    }

    proptest! {
        /// Not every value within the bounds can be reached: adds of 5 never make 3. With adds of 1
        /// the bounds are exact.
        #[test]
        fn bounds_are_exact_for_steps_of_one(
            drawn in prop::collection::vec((0_u32..10, 1_u32..6, 0_u8..6, -2_i64..4), 1..7)
        ) {
            let operations: Vec<Operation> = (0_u32..)
                .zip(&drawn)
                .map(|(place, (start, length, kind, shown))| {
                    // All moments differ, because simultaneous events have no order.
                    let span = (start * 32 + place, (start + length) * 32 + 8 + place);
                    match kind {
                        0 | 1 => ok(place, span, "add", 1, 1),
                        2 => ok(place, span, "add", -1, -1),
                        3 => unknown(place, span, "add", 1),
                        _ => ok(place, span, "read", Value::Nil, *shown),
                    }
                })
                .collect();
            let mut reads = operations.iter().filter(|operation| operation.function.as_str() == "read").peekable();
            prop_assume!(reads.peek().is_some());
            let expected = if reads.all(|read| explained(&operations, read)) { Verdict::Pass } else { Verdict::Fail };
            let report = Counter.check(&history(operations.clone()));
            prop_assert_eq!(report.verdict, expected, "{}", report);
        }
    }

    #[test]
    fn a_counter_that_was_never_read_is_unknown_and_says_why() {
        let report = Counter.check(&history(vec![ok(0, (1, 2), "add", 1, 1)]));
        assert_eq!(report.verdict, Verdict::Unknown);
        assert!(report.to_string().contains("Jepsen calls this valid"));
    }
}
