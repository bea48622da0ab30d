//! The whole order of a history, with the state of the model after each operation.
//!
//! A report shows for each operation what the system held before and after it, and which operations
//! have no place in the order. [`Linearizability::linearize`] computes both, for histories that are
//! linearizable and for those that are not:
//!
//! ```
//! use quorate_jepsen_style::check::{Verdict, linear::Linearizability};
//! use quorate_jepsen_style::history::read::read;
//! use quorate_jepsen_style::model::register::Register;
//!
//! let log = r#"{"process":1,"type":"invoke","f":"write","value":7}
//! {"process":1,"type":"ok","f":"write","value":7}
//! {"process":2,"type":"invoke","f":"read"}
//! {"process":2,"type":"ok","f":"read","value":null}"#;
//! let history = read(log.as_bytes(), None).unwrap();
//! let found = Linearizability::of(Register::default()).linearize(&history).unwrap();
//! let register = &found.objects[0];
//! assert_eq!(register.verdict, Verdict::Fail);
//! // The write has a place, and the register holds 7 after it. The stale read has none.
//! assert_eq!(register.order[0].operation, 0);
//! assert_eq!(found.states[register.order[0].state], "7");
//! assert_eq!(register.unplaced[0].operation, 1);
//! ```
//!
//! Each object has an order of its own. Memory is in proportion to the number of operations: equal
//! texts are stored once, and a text has at most [`LONGEST_STATE`] characters.

use std::time::Duration;

use indexmap::IndexSet;
use rustc_hash::{FxBuildHasher, FxHashSet};
use serde::Serialize;

use super::Linearizability;
use crate::check::Verdict;
use crate::deadline;
use crate::history::{History, Operation, Value};
use crate::model::{Decision, Model, Timed};

/// Most characters in the text of a state. Longer texts are cut.
pub const LONGEST_STATE: usize = 240;

/// How long the search for the order of an object takes at most, unless the bounds have a time.
const LONGEST_SEARCH: Duration = Duration::from_secs(2);

/// An order of the operations of each object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Linearization {
    /// The objects, in the order of their first operations.
    pub objects: Vec<ObjectOrder>,
    /// The distinct texts of states. [`Placed::state`] is an index into this list.
    pub states: Vec<String>,
}

/// An order of the operations of one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ObjectOrder {
    /// The object. It is [`Value::Nil`] if the model has one object only.
    pub object: Value,
    /// Whether the object is linearizable. *Unknown* means that a search reached a bound.
    pub verdict: Verdict,
    /// An order that explains every response. If the object is not linearizable, the order ends
    /// before the response that makes it fail. It is empty if a search reached a bound.
    pub order: Vec<Placed>,
    /// Operations that are not in the order, by index. Failed operations are not listed, nor are
    /// those that the model ignores.
    pub unplaced: Vec<Unplaced>,
}

/// An operation with its effect. The texts of both states say only what the operation is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Placed {
    /// Index into [`History::operations`].
    pub operation: usize,
    /// Index of the text of the state before the operation.
    pub before: usize,
    /// Index of the text of the state after the operation.
    pub state: usize,
}

/// An operation without a place in the order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Unplaced {
    /// Index into [`History::operations`].
    pub operation: usize,
    /// Why the operation has no place.
    pub reason: Reason,
}

/// Why an operation has no place in an order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reason {
    /// No order explains its response. It is the first such operation of the object.
    WrongResponse,
    /// It was open when the wrong response returned, and does not explain that response.
    Open,
    /// It began after the wrong response returned, and was not judged.
    Later,
    /// Its outcome is unknown, and the other responses do not need it.
    NotNeeded,
    /// The search for an order reached a bound.
    NotFound,
}

impl<M: Model> Linearizability<M> {
    /// Finds an order for each object of `history`, with the state after each operation. Returns an
    /// error if the model cannot read an operation.
    ///
    /// The time limit of the [bounds](super::Bounds) holds for each search. Without one, the search
    /// for the order of an object ends after two seconds: a verdict can be known although an order
    /// of its other objects takes hours. For a limit on the whole call see [`deadline::within`].
    pub fn linearize(&self, history: &History) -> Result<Linearization, String> {
        let operations = history.operations();
        let objects = self.objects(operations)?;
        let mut states = StateTexts::default();
        let linearize_one = |(key, calls): (&Value, Vec<Timed<M::Call>>)| ObjectOrder {
            object: key.clone(),
            ..self.linearize_object(operations, calls, &mut states)
        };
        let objects = objects.keys.into_iter().zip(objects.calls);
        Ok(Linearization {
            objects: objects.map(linearize_one).collect(),
            states: Vec::from_iter(states.texts),
        })
    }

    fn linearize_object(
        &self,
        operations: &[Operation],
        calls: Vec<Timed<M::Call>>,
        states: &mut StateTexts,
    ) -> ObjectOrder {
        let objects = vec![calls];
        // A special algorithm is faster than a search that fails.
        let decision = self.model.decide(&objects[0]);
        let bounds = match self.bounds.time {
            Some(_) => self.bounds.clone(),
            None => self.bounds.clone().within(LONGEST_SEARCH),
        };
        let order = match decision {
            Some(Decision::Illegal(_)) => None,
            _ => self.find_order(&objects, &bounds),
        };
        let failure = match order {
            Some(Ok(order)) => {
                return self.object_order(Verdict::Pass, order, &objects[0], states, |_| {
                    Reason::NotNeeded
                });
            }
            // The verdict on the object is unknown, and its prefixes are as hard to search.
            Some(Err(_)) => None,
            None => self.failure(operations, &objects),
        };
        let Some(failure) = failure else {
            let verdict = match decision {
                Some(Decision::Linearizable) => Verdict::Pass,
                Some(Decision::Illegal(_)) => Verdict::Fail,
                None => Verdict::Unknown,
            };
            return self.object_order(verdict, Vec::new(), &objects[0], states, |_| {
                Reason::NotFound
            });
        };
        let open: FxHashSet<u32> = failure.open.into_iter().collect();
        let reason = |operation: u32| match operation {
            _ if Some(operation) == failure.culprit => Reason::WrongResponse,
            _ if open.contains(&operation) => Reason::Open,
            _ => Reason::Later,
        };
        // The culprit may be in the order with another response. It is shown without a place.
        let mut order = failure.order;
        if let Some(place) = order
            .iter()
            .position(|(operation, _)| Some(*operation) == failure.culprit)
        {
            order.truncate(place);
        }
        self.object_order(Verdict::Fail, order, &objects[0], states, reason)
    }

    /// Replays `order` and lists the remaining operations of `calls`.
    fn object_order(
        &self,
        verdict: Verdict,
        order: Vec<(u32, M::Call)>,
        calls: &[Timed<M::Call>],
        states: &mut StateTexts,
        reason: impl Fn(u32) -> Reason,
    ) -> ObjectOrder {
        let in_order: FxHashSet<u32> = order.iter().map(|(operation, _)| *operation).collect();
        let mut state = self.model.init();
        let mut placed = Vec::with_capacity(order.len());
        for (operation, call) in order {
            deadline::look();
            let before = states.number(self.model.describe_for(&state, &call));
            // Every call of an order can be applied.
            let Some(after) = self.model.step(&state, &call) else {
                break;
            };
            state = after;
            placed.push(Placed {
                operation: operation as usize,
                before,
                state: states.number(self.model.describe_for(&state, &call)),
            });
        }
        let rest = calls.iter().map(|timed| timed.operation);
        let rest = rest.filter(|operation| !in_order.contains(operation));
        ObjectOrder {
            object: Value::Nil,
            verdict,
            order: placed,
            unplaced: rest
                .map(|operation| Unplaced {
                    operation: operation as usize,
                    reason: reason(operation),
                })
                .collect(),
        }
    }
}

/// Texts of states, each stored once.
#[derive(Default)]
struct StateTexts {
    texts: IndexSet<String, FxBuildHasher>,
}

impl StateTexts {
    fn number(&mut self, mut text: String) -> usize {
        if let Some((end, _)) = text.char_indices().nth(LONGEST_STATE) {
            text.truncate(end);
            text.push('…');
        }
        self.texts.insert_full(text).0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::read::{Format, read};
    use crate::model::register::CasRegister;

    /// Events of the form `process kind function key value`, separated by semicolons.
    fn history(events: &str) -> History {
        let line = |event: &str| {
            let [process, kind, function, key, value] =
                event.split_whitespace().collect::<Vec<_>>()[..]
            else {
                panic!("five words: {event}")
            };
            format!(
                "{{\"process\":{process},\"type\":\"{kind}\",\"f\":\"{function}\",\
                 \"key\":\"{key}\",\"value\":{value}}}\n"
            )
        };
        let log: String = events.split(';').map(line).collect();
        read(log.as_bytes(), Some(Format::JsonLines)).unwrap()
    }

    /// The verdict, `operation=state` for the order, and `operation:reason` for the others.
    fn found(events: &str) -> Vec<String> {
        let checker = Linearizability::of(CasRegister::default());
        let found = checker.linearize(&history(events)).unwrap();
        let describe = |object: &ObjectOrder| {
            let mut text = format!("{} {}:", object.object, object.verdict);
            for placed in &object.order {
                text += &format!(" {}={}", placed.operation, found.states[placed.state]);
            }
            for unplaced in &object.unplaced {
                text += &format!(" {}:{:?}", unplaced.operation, unplaced.reason);
            }
            text
        };
        found.objects.iter().map(describe).collect()
    }

    #[test]
    fn each_object_has_its_order_and_the_states_after_its_operations() {
        let events = "1 invoke write x 1; 2 invoke write y 5; 1 ok write x 1; 2 ok write y 5; \
                      3 invoke write x 2; 1 invoke read x null; 1 ok read x 2; \
                      2 invoke write x 3; 2 info write x 3";
        // The write of 2 has an unknown outcome, but a read saw its value. No read saw 3.
        assert_eq!(
            found(events),
            [r#""x" pass: 0=1 2=2 3=2 4:NotNeeded"#, r#""y" pass: 1=5"#]
        );
    }

    #[test]
    fn the_order_ends_before_the_first_response_that_it_cannot_explain() {
        let events = "1 invoke write x 1; 1 ok write x 1; 2 invoke write x 2; 1 invoke read x null; \
                      1 ok read x 9; 2 ok write x 2; 1 invoke read x null; 1 ok read x 2";
        assert_eq!(
            found(events),
            [r#""x" fail: 0=1 1=2 2:WrongResponse 3:Later"#]
        );
    }

    #[test]
    fn equal_states_are_stored_once_and_long_ones_are_cut() {
        let mut states = StateTexts::default();
        assert_eq!(
            (states.number("a".into()), states.number("a".into())),
            (0, 0)
        );
        let long = states.number("ö".repeat(LONGEST_STATE + 5));
        assert_eq!(states.texts[long].chars().count(), LONGEST_STATE + 1);
    }
}
