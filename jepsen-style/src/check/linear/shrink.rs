//! Shrinks a failing history.
//!
//! Removing an operation can make a history illegal for a new reason, for example a read whose
//! write was removed. So the outcome of an operation is made *unknown* instead: it may have
//! happened or not. If the history still fails, the operation was not needed for the failure and is
//! left out of the result. Every violation in the small history is also one in the large history.

use std::time::Duration;

use super::explain::Span;
use super::{Explanation, Judgement, Linearizability, NIL, Partition};
use crate::deadline;
use crate::history::{History, Operation, Outcome, Process, Value};
use crate::model::Model;

/// A cause with more operations explains nothing.
const LARGEST_CAUSE: usize = 12;
/// A longer prefix is not searched for a cause.
const LONGEST_PREFIX: usize = 20_000;
/// How often a smaller history is judged in the search for a cause.
const ATTEMPTS: usize = 400;
/// The time for that search. The verdict does not depend on it.
const TIME: Duration = Duration::from_secs(1);
/// The memory limit of that search. A candidate that needs more is not reported as a cause.
const MEMORY: u64 = 64 << 20;

/// Makes outcomes of `history` unknown, in smaller and smaller chunks, as long as `keeps` accepts
/// the result. Returns the operations that are needed, with those whose outcome was unknown before.
/// `attempts` limits the calls of `keeps`. The deadline of the thread ends the search too.
pub fn shrink(
    history: &History,
    attempts: usize,
    mut keeps: impl FnMut(&History) -> bool,
) -> History {
    let mut operations = history.operations().to_vec();
    let mut kept: Vec<usize> = (0..operations.len())
        .filter(|number| operations[*number].outcome == Outcome::Ok)
        .collect();
    let mut attempts = attempts;
    let mut chunk = kept.len();
    while chunk > 0 && attempts > 0 && !deadline::has_passed() {
        let mut from = 0;
        while from < kept.len() && attempts > 0 && !deadline::has_passed() {
            attempts -= 1;
            let to = (from + chunk).min(kept.len());
            let forgotten = kept[from..to].to_vec();
            let before: Vec<Operation> = forgotten
                .iter()
                .map(|number| operations[*number].clone())
                .collect();
            forgotten
                .iter()
                .for_each(|number| forget(&mut operations[*number]));
            if keeps(&History::new(operations.clone())) {
                kept.drain(from..to);
            } else {
                for (number, operation) in forgotten.into_iter().zip(before) {
                    operations[number] = operation;
                }
                from = to;
            }
        }
        chunk /= 2;
    }
    let was_unknown = |number: &usize| history.operations()[*number].outcome == Outcome::Unknown;
    let left = (0..operations.len())
        .filter(|number| kept.binary_search(number).is_ok() || was_unknown(number));
    History::new(left.map(|number| operations[number].clone()).collect())
        .with_story(history.story())
}

fn forget(operation: &mut Operation) {
    operation.outcome = Outcome::Unknown;
    operation.output = Value::Nil;
}

impl<M: Model> Linearizability<M> {
    /// Returns the operations that make an illegal history illegal.
    pub fn shrink(&self, history: &History, attempts: usize) -> History {
        shrink(history, attempts, |smaller| {
            matches!(self.judge(smaller), Judgement::Illegal { .. })
        })
    }

    /// Adds the cause to the explanation of `object`, if it is found in a short time.
    pub(super) fn with_cause(
        &self,
        mut explanation: Explanation,
        history: &History,
        object: &Value,
    ) -> Explanation {
        let operations = history.operations();
        let culprit = explanation.culprit.as_ref().map(|span| span.operation);
        if let Some(returned) = culprit.and_then(|culprit| operations[culprit].returned()) {
            let cause = self.cause(operations, object, returned.order);
            let spans = cause.into_iter().map(|number| Span::of(operations, number));
            explanation.cause = spans.collect();
        }
        explanation
    }

    /// A few operations of `object` that have no valid order. All of them returned at the event
    /// `end` or before.
    pub(crate) fn cause(&self, operations: &[Operation], object: &Value, end: u32) -> Vec<u32> {
        let are_together = self.partition == Partition::Off && object.is_nil();
        let is_meant = |operation: &&Operation| {
            operation.process != Process::Nemesis
                && operation.outcome != Outcome::Failed
                && operation.invoked.order < end
                && (are_together || self.model.object(operation).unwrap_or(NIL) == object)
        };
        let as_of_end = |operation: &Operation| {
            let mut operation = operation.clone();
            if operation
                .returned()
                .is_some_and(|moment| moment.order > end)
            {
                forget(&mut operation);
            }
            operation
        };
        let prefix = operations.iter().filter(is_meant);
        if prefix.clone().count() > LONGEST_PREFIX {
            return Vec::new();
        }
        let until = deadline::now() + TIME;
        let bounds = self.bounds.clone();
        let bounds = bounds.remembering(self.bounds.memory.min(MEMORY));
        let small = shrink(&prefix.map(as_of_end).collect(), ATTEMPTS, |smaller| {
            let judged = deadline::within(Some(until), || self.judge_within(smaller, &bounds));
            matches!(judged, Ok(Judgement::Illegal { .. }))
        });
        let certain = small.operations().iter().filter(|one| one.is_ok());
        let numbers = certain.filter_map(|one| {
            let place =
                operations.binary_search_by_key(&one.invoked.order, |known| known.invoked.order);
            u32::try_from(place.ok()?).ok()
        });
        let mut numbers: Vec<u32> = numbers.collect();
        // The wrong response returned last.
        numbers.sort_by_key(|number| operations[*number as usize].ended);
        if numbers.len() > LARGEST_CAUSE {
            numbers.clear();
        }
        numbers
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::read::{Format, read};
    use crate::model::register::CasRegister;

    fn event(process: u32, kind: &str, function: &str, value: &str) -> String {
        format!(
            "{{\"process\":{process},\"type\":\"{kind}\",\"f\":\"{function}\",\"value\":{value}}}\n"
        )
    }

    #[test]
    fn operations_of_unknown_outcome_stay_because_a_read_may_need_them() {
        let log = [
            event(1, "invoke", "write", "1"),
            event(2, "invoke", "read", "null"),
            event(2, "ok", "read", "1"),
            event(2, "invoke", "read", "null"),
            event(2, "ok", "read", "null"),
        ];
        let history = read(log.concat().as_bytes(), Some(Format::JsonLines)).unwrap();
        let small = Linearizability::of(CasRegister::default()).shrink(&history, 1000);
        assert_eq!(small, history);
    }

    #[test]
    fn only_the_operations_that_cause_the_failure_are_left() {
        let mut log = String::new();
        let mut one = |process: u32, function: &str, asked: &str, answered: &str| {
            for (kind, value) in [("invoke", asked), ("ok", answered)] {
                log += &event(process, kind, function, value);
            }
        };
        for round in 0..20 {
            one(1, "write", &round.to_string(), &round.to_string());
            one(2, "read", "null", &round.to_string());
        }
        one(3, "read", "null", "7");
        let history = read(log.as_bytes(), Some(Format::JsonLines)).unwrap();
        let small = Linearizability::of(CasRegister::default()).shrink(&history, 1000);
        let left: Vec<String> = small.operations().iter().map(ToString::to_string).collect();
        // The write of 7, a later write that returned before the read, and the stale read.
        assert!(left.len() <= 3, "{left:?}");
        assert!(
            left.contains(&"process 3: read -> 7".to_owned()),
            "{left:?}"
        );
    }
}
