//! Histories: the operations of a run with their responses and their order.
//!
//! | file | noun |
//! |---|---|
//! | [`text`] | [`Text`], a string that is stored inline when short; [`Name`], a shared string |
//! | [`value`] | [`Value`], an argument or a response: any value of JSON or EDN |
//! | [`op`] | [`Operation`], [`Process`], [`Outcome`], [`Moment`] |
//! | [`event`] | [`Event`], one line of a log: an invocation or a completion |
//! | [`pair`] | [`Pairing`], which combines events to operations |
//! | [`shape`] | [`Shape`], what an argument or a response has to look like |
//! | [`faults`] | the faults of a history, each with its end |
//! | [`read`] | readers of JSON Lines, EDN and logs, with errors by line and column |
//! | [`write`](mod@write) | the writer of JSON Lines |
//!
//! A [`History`] is a list of operations in the order of their invocations. Operations are ordered
//! by the positions of their events in the recording ([`Moment::order`]), never by clock readings.
//! Clock readings serve latencies and reports.

pub mod event;
pub mod faults;
pub mod op;
pub mod pair;
pub mod read;
pub mod shape;
pub mod text;
pub mod value;
pub mod write;

use std::collections::BTreeMap;

pub use event::{Event, EventKind};
pub use op::{Details, Moment, Operation, Outcome, Process};
pub use pair::{PairError, Pairing};
pub use shape::Shape;
pub use text::{Name, Text};
pub use value::Value;

use crate::deadline;

/// The operations of a run, in the order of their invocations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    operations: Vec<Operation>,
    story: String,
}

impl History {
    /// Creates a history. The operations are sorted by their invocations.
    pub fn new(mut operations: Vec<Operation>) -> Self {
        // Operations of a recording are sorted already, and the check is cheaper than a sort.
        if !operations.is_sorted_by_key(|operation| operation.invoked.order) {
            operations.sort_by_key(|operation| operation.invoked.order);
        }
        Self {
            operations,
            story: String::new(),
        }
    }

    /// Creates a history from events, which must be in the order in which they happened.
    pub fn from_events(events: impl IntoIterator<Item = Event>) -> Result<Self, PairError> {
        let mut pairing = Pairing::default();
        for event in events {
            pairing.push(event)?;
        }
        Ok(pairing.finish())
    }

    /// Sets the sentence that tells a reader what happens in the history.
    #[must_use]
    pub fn with_story(mut self, story: impl Into<String>) -> Self {
        self.story = story.into();
        self
    }

    /// The sentence that tells what happens in the history, or an empty string.
    pub fn story(&self) -> &str {
        &self.story
    }

    /// All operations, including faults, in the order of their invocations.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// The operations of clients, without those of the nemesis.
    pub fn clients(&self) -> impl Iterator<Item = &Operation> {
        self.operations
            .iter()
            .inspect(|_| deadline::look())
            .filter(|operation| operation.process != Process::Nemesis)
    }

    /// The operations of the nemesis.
    pub fn nemesis(&self) -> impl Iterator<Item = &Operation> {
        self.operations
            .iter()
            .filter(|operation| operation.process == Process::Nemesis)
    }

    /// Number of operations, including faults.
    pub fn len(&self) -> usize {
        self.operations.len()
    }

    /// Whether the history has no operation.
    pub fn is_empty(&self) -> bool {
        self.operations.is_empty()
    }

    /// The operations of clients by key. Those without a key are under [`Value::Nil`].
    pub fn by_key(&self) -> BTreeMap<&Value, Vec<&Operation>> {
        let mut parts: BTreeMap<&Value, Vec<&Operation>> = BTreeMap::new();
        for operation in self.clients() {
            parts.entry(&operation.key).or_default().push(operation);
        }
        parts
    }

    /// The events of the history in the order in which they happened. [`Pairing`] makes the same
    /// history from them.
    pub fn events(&self) -> Vec<Event> {
        let mut events = Vec::with_capacity(self.operations.len() * 2);
        for operation in &self.operations {
            events.push((operation.invoked.order, operation.invocation()));
            if let (Some(moment), Some(event)) = (operation.ended, operation.completion()) {
                events.push((moment.order, event));
            }
        }
        events.sort_by_key(|(order, _)| *order);
        events.into_iter().map(|(_, event)| event).collect()
    }

    /// Converts values `[key value]`, as Jepsen's independent workloads record them, to values with
    /// a key. Returns an error if the argument of a client's operation is not such a pair, or if
    /// its completion has another key.
    ///
    /// An argument without a key can be a list of two elements too. So the value of `cas` must be a
    /// list, and the key of `txn` must not be one.
    pub fn split_pairs(mut self) -> Result<Self, String> {
        fn split(value: &Value, function: &str) -> Option<(Value, Value)> {
            let Value::List(pair) = value else {
                return None;
            };
            let [key, inner] = &**pair else {
                return None;
            };
            let is_argument = match function {
                "cas" => inner.as_list().is_none(),
                "txn" => key.as_list().is_some(),
                _ => false,
            };
            (!is_argument).then(|| (key.clone(), inner.clone()))
        }
        for operation in &mut self.operations {
            deadline::look();
            if operation.process == Process::Nemesis {
                continue;
            }
            let function = operation.function.as_str();
            let Some((key, input)) = split(&operation.input, function) else {
                return Err(format!("the value is not a pair [key value]: {operation}"));
            };
            // The value of a completion can also be an error without a key.
            match split(&operation.output, function) {
                Some((other, output)) if other == key => operation.output = output,
                Some((_, output)) if operation.is_ok() || output == input => {
                    return Err(format!("the completion has another key: {operation}"));
                }
                _ => {}
            }
            (operation.key, operation.input) = (key, input);
        }
        Ok(self)
    }

    /// Returns the operations.
    pub fn into_operations(self) -> Vec<Operation> {
        self.operations
    }
}

impl FromIterator<Operation> for History {
    fn from_iter<I: IntoIterator<Item = Operation>>(operations: I) -> Self {
        Self::new(operations.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pairs_of_a_key_and_a_value_are_split() {
        let split = |function: &str, value: &str| {
            let log = ["invoke", "ok"].map(|kind| {
                format!("{{:process 1, :type :{kind}, :f :{function}, :value {value}}}")
            });
            let history = read::read(log.join("\n").as_bytes(), None).unwrap();
            let operations = history.split_pairs().map(History::into_operations);
            operations.map(|operations| operations[0].to_string())
        };
        assert_eq!(
            split("write", "[7 3]").unwrap(),
            "process 1: write 7 3 -> ok"
        );
        assert_eq!(
            split("cas", "[7 [3 4]]").unwrap(),
            "process 1: cas 7 [3 4] -> ok"
        );
        for (function, value) in [
            ("write", "3"),
            ("write", "[1 2 3]"),
            ("cas", "[3 4]"),
            ("txn", "[[:r 1 nil] [:w 1 2]]"),
        ] {
            let error = split(function, value).unwrap_err();
            assert!(
                error.contains("is not a pair"),
                "{function} {value}: {error}"
            );
        }
    }
}
