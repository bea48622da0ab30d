//! Explains to a person why a history is not linearizable.
//!
//! The explanation is about the shortest prefix that has no valid order. Everything before the last
//! response of that prefix can be ordered, so that response is the culprit. The explanation shows
//! the culprit, an order of the operations before it, the states that this order leaves, and the
//! operations that were still open and could not help.

use rustc_hash::FxHashSet;
use serde::Serialize;

use super::bounds::{Budget, now};
use super::plan::Plan;
use super::search::{Found, Lookahead, search};
use super::{Bounds, Linearizability, Partition};
use crate::history::{History, Operation, Outcome, Value};
use crate::model::{Decision, Model, OPEN, Timed};

/// Number of operations shown from the end of the order.
const ORDER_SHOWN: usize = 12;

/// Larger objects get no explanation, because the search for the shortest prefix takes too long.
const MOST_EXPLAINED: usize = 200_000;

/// The calls of each object that is explained.
pub(super) type CallsByObject<C> = Vec<Vec<Timed<C>>>;

/// The longest linearizable prefix, and the shortest one that is not linearizable.
struct PrefixPair<C> {
    good: CallsByObject<C>,
    bad: CallsByObject<C>,
}

/// An order of operations, as indexes into the history with their calls, and the states in which
/// the culprit was tried.
struct Placed<C> {
    order: Vec<(u32, C)>,
    states: Vec<String>,
}

/// The shortest failing prefix of an object.
pub(super) struct Failure<C> {
    /// Number of operations in the prefix.
    pub(super) prefix: usize,
    /// The operation whose response makes the prefix fail.
    pub(super) culprit: Option<u32>,
    /// An order of the operations before it, with their calls.
    pub(super) order: Vec<(u32, C)>,
    /// The states in which the culprit was tried.
    states: Vec<String>,
    /// The other operations of the prefix.
    pub(super) open: Vec<u32>,
}

/// Why a history is not linearizable.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Explanation {
    /// Number of operations in the shortest failing prefix. It is 0 if that prefix was not
    /// computed.
    pub prefix: usize,
    /// The operation whose response makes the prefix fail. Its return is the last event of the
    /// prefix.
    pub culprit: Option<Span>,
    /// The last operations of a valid order of the longest linearizable prefix. If the other
    /// responses need the culprit, it is there too, with another response than the recorded one.
    pub order: Vec<Span>,
    /// The states in which the culprit was tried. Its response is wrong in each of them.
    pub states: Vec<String>,
    /// Operations that were open at that moment and are not in the order. None of them makes the
    /// response possible.
    pub open: Vec<Span>,
    /// A few operations that have no valid order whatever the others did. The culprit is the last
    /// one. The list is empty if none was found in a short time.
    pub cause: Vec<Span>,
}

/// An operation with the events at which it began and ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Span {
    /// The process that invoked the operation.
    pub process: String,
    /// The operation as one line of text.
    pub label: String,
    /// Position of the invocation among all events.
    pub invoked: u32,
    /// Position of the return among all events. `None` means that the outcome is unknown.
    pub returned: Option<u32>,
    /// Index of the operation in the history.
    pub operation: usize,
}

impl Span {
    pub(super) fn of(operations: &[Operation], number: u32) -> Self {
        let operation = &operations[number as usize];
        Self {
            process: operation.process.to_string(),
            label: operation.to_string(),
            invoked: operation.invoked.order,
            returned: operation.returned().map(|moment| moment.order),
            operation: number as usize,
        }
    }
}

impl Explanation {
    /// The failure in one sentence.
    pub fn reason(&self) -> String {
        let Some(culprit) = &self.culprit else {
            return "no order explains every response".to_owned();
        };
        format!("no order explains the response of {}", culprit.label)
    }

    /// The explanation as lines of text.
    pub fn lines(&self) -> Vec<String> {
        let Some(culprit) = &self.culprit else {
            return Vec::new();
        };
        if !self.cause.is_empty() {
            return self.shortest_lines();
        }
        let mut lines = vec![format!(
            "The first {} operations have no valid order. Without this response they have one:",
            self.prefix
        )];
        lines.push(format!("  {}", culprit.label));
        if !self.order.is_empty() {
            lines.push("The end of an order of the operations before it:".to_owned());
            lines.extend(self.order.iter().map(|span| {
                let note = match span == culprit {
                    true => " (with another response)",
                    false => "",
                };
                format!("  {}{note}", span.label)
            }));
        }
        if !self.states.is_empty() {
            lines.push(format!(
                "States in which it was tried: {}",
                self.states.join(", ")
            ));
        }
        if !self.open.is_empty() {
            lines.push("Open at that moment, and no help:".to_owned());
            lines.extend(self.open.iter().map(|span| format!("  {}", span.label)));
        }
        lines
    }

    /// The cause, and the states in which the culprit was tried.
    fn shortest_lines(&self) -> Vec<String> {
        let mut lines = vec![match self.cause.len() {
            1 => "No order explains this response, whatever the other operations did:".to_owned(),
            count => {
                format!("These {count} operations have no valid order, whatever the others did:")
            }
        }];
        lines.extend(self.cause.iter().map(|span| format!("  {}", span.label)));
        if !self.states.is_empty() {
            let states = self.states.join(", ");
            lines.push(format!("States in which the last one was tried: {states}"));
        }
        lines
    }
}

impl<M: Model> Linearizability<M> {
    /// Explains why `object` is not linearizable, without a [cause](Explanation::cause). If all
    /// objects are searched together and `object` is nil, the explanation is about all of them.
    pub fn explain(&self, history: &History, object: &Value) -> Explanation {
        let operations = history.operations();
        let Ok(objects) = self.objects(operations) else {
            return Explanation::default();
        };
        let objects: CallsByObject<M::Call> =
            match objects.keys.iter().position(|key| *key == object) {
                Some(number) => vec![objects.calls[number].clone()],
                None if self.partition == Partition::Off => objects.calls,
                None => return Explanation::default(),
            };
        let Some(failure) = self.failure(operations, &objects) else {
            return Explanation::default();
        };
        let span = |operation: u32| Span::of(operations, operation);
        let skipped = failure.order.len().saturating_sub(ORDER_SHOWN);
        Explanation {
            prefix: failure.prefix,
            culprit: failure.culprit.map(span),
            order: failure.order[skipped..]
                .iter()
                .map(|(operation, _)| span(*operation))
                .collect(),
            states: failure.states,
            open: failure.open.into_iter().map(span).collect(),
            cause: Vec::new(),
        }
    }

    /// Finds the shortest failing prefix of `objects`. Returns `None` if they are too large or a
    /// search reaches a bound.
    pub(super) fn failure(
        &self,
        operations: &[Operation],
        objects: &CallsByObject<M::Call>,
    ) -> Option<Failure<M::Call>> {
        if objects.iter().map(Vec::len).sum::<usize>() > MOST_EXPLAINED {
            return None;
        }
        let PrefixPair { good, bad } = self.shortest_failing(operations, objects)?;
        let plan = Plan::new(&self.model, &bad);
        let placed = self.placed(&plan, &good);
        let culprit = plan
            .returns
            .last()
            .map(|entry| plan.entries[*entry as usize].operation);
        let in_order: FxHashSet<u32> = placed.order.iter().map(|(number, _)| *number).collect();
        let open = plan.entries.iter().map(|entry| entry.operation);
        let open =
            open.filter(|operation| Some(*operation) != culprit && !in_order.contains(operation));
        Some(Failure {
            prefix: plan.entries.len(),
            culprit,
            open: open.collect(),
            order: placed.order,
            states: placed.states,
        })
    }

    /// Finds the shortest failing prefix by bisection. Returns `None` if a search reaches a bound.
    fn shortest_failing(
        &self,
        operations: &[Operation],
        objects: &CallsByObject<M::Call>,
    ) -> Option<PrefixPair<M::Call>> {
        let mut returns: Vec<u32> = objects
            .iter()
            .flatten()
            .map(|timed| timed.returned)
            .collect();
        returns.retain(|returned| *returned != OPEN);
        returns.sort_unstable();
        let (mut good, mut bad) = (0, returns.len());
        while bad - good > 1 {
            let middle = good.midpoint(bad);
            match self.is_legal(&self.cut(operations, objects, returns[middle - 1]))? {
                true => good = middle,
                false => bad = middle,
            }
        }
        let longer = *returns.get(bad.checked_sub(1)?)?;
        let shorter = good.checked_sub(1).map_or(0, |last| returns[last]);
        Some(PrefixPair {
            good: self.cut(operations, objects, shorter),
            bad: self.cut(operations, objects, longer),
        })
    }

    /// Returns the history up to the event `end`. Operations that were invoked later are left out.
    /// Operations that returned later become operations of unknown outcome, because their responses
    /// are not yet known at `end`.
    fn cut(
        &self,
        operations: &[Operation],
        objects: &CallsByObject<M::Call>,
        end: u32,
    ) -> CallsByObject<M::Call> {
        let cut_one = |timed: &Timed<M::Call>| {
            if timed.returned <= end || timed.is_open() {
                return Some(timed.clone());
            }
            let mut operation = operations[timed.operation as usize].clone();
            operation.outcome = Outcome::Unknown;
            operation.output = Value::Nil;
            let call = self.model.call(&operation).ok()??;
            Some(Timed {
                call,
                returned: OPEN,
                ..*timed
            })
        };
        let cut_object = |calls: &Vec<Timed<M::Call>>| {
            let begun = calls.iter().filter(|timed| timed.invoked < end);
            begun.filter_map(cut_one).collect()
        };
        objects.iter().map(cut_object).collect()
    }

    fn is_legal(&self, objects: &CallsByObject<M::Call>) -> Option<bool> {
        if let [calls] = objects.as_slice()
            && let Some(decision) = self.model.decide(calls)
        {
            return Some(decision == Decision::Linearizable);
        }
        let plan = Plan::new(&self.model, objects);
        let budget = Budget::new(&self.bounds, now());
        match search(&self.model, &plan, Lookahead::On, budget) {
            Found::Order(_) => Some(true),
            Found::Nothing(_) => Some(false),
            Found::GaveUp(_) => None,
        }
    }

    /// Returns an order of the operations before the last return of `plan`, and the states in which
    /// the last call was tried. `good` is the prefix that ends just before that return.
    fn placed(&self, plan: &Plan<M::Call>, good: &CallsByObject<M::Call>) -> Placed<M::Call> {
        // A search without lookahead usually reaches the last return but may take very long. A
        // search with lookahead ends sooner and may stop before the last return.
        let bounds = Bounds::generous().within(std::time::Duration::from_secs(2));
        let budget = Budget::new(&bounds, now());
        let mut found = search(&self.model, plan, Lookahead::Off, budget);
        if !matches!(found, Found::Nothing(_)) {
            let budget = Budget::new(&self.bounds, now());
            found = search(&self.model, plan, Lookahead::On, budget);
        }
        match found {
            Found::Nothing(stuck) if stuck.level + 1 == plan.levels() => Placed {
                order: plan.with_calls(&stuck.order),
                states: stuck.states,
            },
            // The culprit's response can make an earlier operation impossible. Then the search does
            // not reach the last return.
            _ => self.placed_before(plan, good),
        }
    }

    /// Returns an order of the linearizable prefix without the culprit if there is one. Otherwise
    /// the culprit is in the order with another response.
    fn placed_before(
        &self,
        plan: &Plan<M::Call>,
        good: &CallsByObject<M::Call>,
    ) -> Placed<M::Call> {
        let mut placed = Placed {
            order: Vec::new(),
            states: Vec::new(),
        };
        let Some(last) = plan.returns.last() else {
            return placed;
        };
        let last = plan.entries[*last as usize];
        let mut others = good.clone();
        for calls in &mut others {
            calls.retain(|timed| timed.operation != last.operation);
        }
        for prefix in [&others, good] {
            let Some(Ok(order)) = self.find_order(prefix, &self.bounds) else {
                continue;
            };
            let object = &prefix[last.object as usize];
            let is_of_object = |operation: u32| {
                let found = object.binary_search_by_key(&operation, |timed| timed.operation);
                found.is_ok()
            };
            let before = order
                .iter()
                .take_while(|(operation, _)| *operation != last.operation)
                .filter(|(operation, _)| is_of_object(*operation));
            let state = before
                .map(|(_, call)| call)
                .try_fold(self.model.init(), |state, call| {
                    self.model.step(&state, call)
                });
            placed.states = state
                .iter()
                .map(|state| self.model.describe(state))
                .collect();
            placed.order = order;
            return placed;
        }
        placed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::read::{Format, read};
    use crate::model::register::CasRegister;

    #[test]
    fn only_the_end_of_a_long_order_is_shown() {
        let mut log = String::new();
        let mut one = |function: &str, value: u32| {
            for kind in ["invoke", "ok"] {
                log += &format!(
                    "{{\"process\":1,\"type\":\"{kind}\",\"f\":\"{function}\",\"value\":{value}}}\n"
                );
            }
        };
        // A repeated value forces a search.
        (0..40).for_each(|round| one("write", round % 30));
        one("read", 30);
        one("write", 77);
        let history = read(log.as_bytes(), Some(Format::JsonLines)).unwrap();
        let explanation =
            Linearizability::of(CasRegister::default()).explain(&history, &Value::Nil);
        assert_eq!(explanation.prefix, 41);
        let skipped: Vec<usize> = explanation
            .order
            .iter()
            .map(|span| span.operation)
            .collect();
        assert_eq!(skipped, (28..40).collect::<Vec<_>>());
        assert_eq!(explanation.culprit.map(|span| span.operation), Some(40));
        assert_eq!(
            (explanation.states, explanation.open),
            (vec!["9".to_owned()], vec![])
        );
    }
}
