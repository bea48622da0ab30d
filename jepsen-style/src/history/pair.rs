//! Combines events to operations.
//!
//! A completion belongs to the one open invocation of its process. An operation that ends with
//! *info* or stays open has an unknown outcome. The nemesis has looser rules, as in Jepsen's
//! recordings: its *info* lines come in pairs (begin, end) or alone, and they are not judged.

use rustc_hash::FxHashMap;

use super::History;
use super::event::{Event, EventKind};
use super::op::{Details, Moment, Operation, Outcome, Process};
use crate::deadline;

/// Collects events, which must arrive in the order in which they happened.
#[derive(Debug, Default)]
pub struct Pairing {
    operations: Vec<Operation>,
    /// Index in `operations` of the open operation of each process.
    open: Open,
    events: u32,
    /// Whether an operation has been invoked.
    has_invocation: bool,
    /// For a recording without invocations, the last completion of each process.
    completions: FxHashMap<Process, u32>,
}

/// Index of the open operation of each process. Most recordings have small process numbers, which
/// are looked up in an array.
#[derive(Debug, Default)]
struct Open {
    small: Vec<Option<u32>>,
    others: FxHashMap<Process, u32>,
}

/// Processes below this number use the array.
const SMALL: u32 = 4096;

impl Open {
    /// Records the open operation of a process. Returns the previous one if it is still open.
    #[inline]
    fn insert(&mut self, process: Process, place: u32) -> Option<u32> {
        match process {
            Process::Client(number) if number < SMALL => {
                let number = number as usize;
                if self.small.len() <= number {
                    self.small.resize(number + 1, None);
                }
                self.small[number].replace(place)
            }
            _ => self.others.insert(process, place),
        }
    }

    /// Removes the open operation of a process and returns it.
    #[inline]
    fn remove(&mut self, process: Process) -> Option<u32> {
        match process {
            Process::Client(number) if number < SMALL => {
                self.small.get_mut(number as usize)?.take()
            }
            _ => self.others.remove(&process),
        }
    }
}

/// An error for a recording that contradicts itself.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PairError {
    /// A process invoked an operation while another one was open.
    #[error("process {process} invokes {function} while its {open} is still open")]
    TwoOpen {
        /// The process.
        process: Process,
        /// The function that it invoked.
        function: String,
        /// The function that was open.
        open: String,
    },
    /// A process completed an operation that it had not invoked.
    #[error("process {process} completes {function}, which it has not invoked")]
    NothingOpen {
        /// The process.
        process: Process,
        /// The function that it completed.
        function: String,
    },
    /// A process completed another function than it had invoked.
    #[error("process {process} completes {function}, but it has invoked {open}")]
    OtherFunction {
        /// The process.
        process: Process,
        /// The function that it completed.
        function: String,
        /// The function that it had invoked.
        open: String,
    },
    /// A process completed an operation on another key than it had invoked.
    #[error(
        "process {process} completes {function} on key {key}, but it was invoked on key {open}"
    )]
    OtherKey {
        /// The process.
        process: Process,
        /// The function that it completed.
        function: String,
        /// The key in the completion.
        key: String,
        /// The key in the invocation.
        open: String,
    },
    /// A process invoked an operation after completions without an invocation.
    #[error("process {process} invokes {function}, but earlier operations were not invoked")]
    LateInvocation {
        /// The process.
        process: Process,
        /// The function that it invoked.
        function: String,
    },
    /// The recording has more than 2³² events.
    #[error("the recording has more than 2^32 events")]
    TooMany,
}

impl Pairing {
    /// Adds the next event.
    pub fn push(&mut self, event: Event) -> Result<(), PairError> {
        deadline::look();
        let moment = Moment {
            order: self.events,
            nanoseconds: event.nanoseconds,
        };
        self.events = self.events.checked_add(1).ok_or(PairError::TooMany)?;
        if event.process == Process::Nemesis {
            self.nemesis(event, moment);
            return Ok(());
        }
        match event.kind {
            EventKind::Invoke => self.invoke(event, moment),
            EventKind::Ok => self.complete(event, moment, Outcome::Ok),
            EventKind::Fail => self.complete(event, moment, Outcome::Failed),
            EventKind::Info => self.complete(event, moment, Outcome::Unknown),
        }
    }

    /// Number of events so far.
    pub fn events(&self) -> u32 {
        self.events
    }

    /// Returns the history. Open operations have an unknown outcome.
    pub fn finish(self) -> History {
        History::new(self.operations)
    }

    fn invoke(&mut self, event: Event, moment: Moment) -> Result<(), PairError> {
        if !self.completions.is_empty() {
            return Err(PairError::LateInvocation {
                process: event.process,
                function: event.function.to_string(),
            });
        }
        self.has_invocation = true;
        if let Some(open) = self
            .open
            .insert(event.process, self.operations.len() as u32)
        {
            return Err(PairError::TwoOpen {
                process: event.process,
                function: event.function.to_string(),
                open: self.operations[open as usize].function.to_string(),
            });
        }
        self.begin(event, moment);
        Ok(())
    }

    fn begin(&mut self, event: Event, moment: Moment) {
        self.operations.push(Operation::open(event, moment));
    }

    fn complete(
        &mut self,
        event: Event,
        moment: Moment,
        outcome: Outcome,
    ) -> Result<(), PairError> {
        if !self.has_invocation && event.function == "txn" {
            return self.complete_only(event, moment, outcome);
        }
        let Some(open) = self.open.remove(event.process) else {
            return Err(PairError::NothingOpen {
                process: event.process,
                function: event.function.to_string(),
            });
        };
        let operation = &mut self.operations[open as usize];
        if operation.function != event.function {
            return Err(PairError::OtherFunction {
                process: event.process,
                function: event.function.to_string(),
                open: operation.function.to_string(),
            });
        }
        // Some recordings have the key only in the invocation, and some only in the completion.
        if !event.key.is_nil() && !operation.key.is_nil() && event.key != operation.key {
            return Err(PairError::OtherKey {
                process: event.process,
                function: event.function.to_string(),
                key: event.key.to_string(),
                open: operation.key.to_string(),
            });
        }
        close(operation, event, moment, outcome);
        Ok(())
    }

    /// Adds a transaction that was recorded without its invocation, as in examples that people
    /// write by hand. It may have begun at any moment after the last completion of its process.
    fn complete_only(
        &mut self,
        event: Event,
        moment: Moment,
        outcome: Outcome,
    ) -> Result<(), PairError> {
        // The event counts twice, so that the operation can end after it begins.
        self.events = self.events.checked_add(1).ok_or(PairError::TooMany)?;
        let moment = Moment {
            order: moment.order + 1,
            ..moment
        };
        let last = self.completions.insert(event.process, moment.order);
        let invocation = Event {
            kind: EventKind::Invoke,
            details: None,
            ..event.clone()
        };
        self.begin(invocation, Moment::at(last.map_or(0, |last| last + 1)));
        if let Some(operation) = self.operations.last_mut() {
            close(operation, event, moment, outcome);
        }
        Ok(())
    }

    fn nemesis(&mut self, event: Event, moment: Moment) {
        let outcome = match event.kind {
            EventKind::Invoke => Outcome::Unknown,
            EventKind::Ok | EventKind::Info => Outcome::Ok,
            EventKind::Fail => Outcome::Failed,
        };
        match self.open.remove(Process::Nemesis) {
            Some(open)
                if event.kind != EventKind::Invoke
                    && self.operations[open as usize].function == event.function =>
            {
                close(&mut self.operations[open as usize], event, moment, outcome);
            }
            _ => {
                let place = self.operations.len();
                self.open.insert(Process::Nemesis, place as u32);
                self.begin(event, moment);
                self.operations[place].outcome = outcome;
            }
        }
    }
}

fn close(operation: &mut Operation, event: Event, moment: Moment, outcome: Outcome) {
    operation.output = event.value;
    operation.outcome = outcome;
    operation.ended = Some(moment);
    if let Some(later) = event.details {
        match &mut operation.details {
            Some(details) => join(details, *later),
            details => *details = Some(later),
        }
    }
    if operation.key.is_nil() {
        operation.key = event.key;
    }
}

/// Merges the details of the completion into those of the invocation. The completion wins if both
/// have a field.
fn join(details: &mut Details, later: Details) {
    if !later.error.is_nil() {
        details.error = later.error;
    }
    if !later.node.is_nil() {
        details.node = later.node;
    }
    for (name, value) in later.others {
        match details.others.iter_mut().find(|(known, _)| *known == name) {
            Some((_, known)) => *known = value,
            None => details.others.push((name, value)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Name, Value};

    fn event(process: u32, kind: EventKind, function: &str, value: i64) -> Event {
        Event {
            process: Process::Client(process),
            kind,
            function: Name::from(function),
            key: Value::Nil,
            value: value.into(),
            nanoseconds: 0,
            details: None,
        }
    }

    #[test]
    fn completions_find_the_invocation_of_their_process() {
        let history = History::from_events([
            event(1, EventKind::Invoke, "write", 1),
            event(2, EventKind::Invoke, "read", 0),
            event(2, EventKind::Ok, "read", 7),
            event(1, EventKind::Fail, "write", 1),
        ])
        .unwrap();
        let [write, read] = history.operations() else {
            panic!("two operations")
        };
        assert_eq!(
            (write.outcome, write.returned()),
            (Outcome::Failed, Some(Moment::at(3)))
        );
        assert_eq!(
            (read.outcome, &read.output),
            (Outcome::Ok, &Value::Integer(7))
        );
    }

    #[test]
    fn an_operation_of_unknown_outcome_stays_open() {
        let history = History::from_events([
            event(1, EventKind::Invoke, "write", 1),
            event(1, EventKind::Info, "write", 1),
            event(1, EventKind::Invoke, "write", 2),
        ])
        .unwrap();
        for operation in history.operations() {
            assert_eq!(
                (operation.outcome, operation.returned()),
                (Outcome::Unknown, None)
            );
        }
        assert_eq!(history.operations()[0].ended, Some(Moment::at(1)));
    }

    #[test]
    fn transactions_without_invocations_overlap_except_in_one_process() {
        let transaction = |process| event(process, EventKind::Ok, "txn", 1);
        let history = History::from_events([1, 2, 1].map(transaction)).unwrap();
        let precedes = |one: usize, other: usize| {
            let operations = history.operations();
            operations[one].precedes(&operations[other])
        };
        assert!(precedes(0, 2) && !precedes(0, 1) && !precedes(1, 2));
        let late = [transaction(1), event(1, EventKind::Invoke, "txn", 1)];
        assert!(matches!(
            History::from_events(late),
            Err(PairError::LateInvocation { .. })
        ));
    }

    #[test]
    fn contradictions_are_errors() {
        let twice = [
            event(1, EventKind::Invoke, "read", 0),
            event(1, EventKind::Invoke, "write", 0),
        ];
        assert!(matches!(
            History::from_events(twice),
            Err(PairError::TwoOpen { .. })
        ));
        let stray = [event(1, EventKind::Ok, "read", 0)];
        assert!(matches!(
            History::from_events(stray),
            Err(PairError::NothingOpen { .. })
        ));
        let other = [
            event(1, EventKind::Invoke, "read", 0),
            event(1, EventKind::Ok, "write", 0),
        ];
        assert!(matches!(
            History::from_events(other),
            Err(PairError::OtherFunction { .. })
        ));
    }

    #[test]
    fn one_operation_is_about_one_key() {
        let of = |kind, key: &str| Event {
            key: key.into(),
            ..event(1, kind, "write", 1)
        };
        let two = [of(EventKind::Invoke, "x"), of(EventKind::Ok, "y")];
        assert!(matches!(
            History::from_events(two),
            Err(PairError::OtherKey { .. })
        ));
        for (first, second) in [("x", "x"), ("x", "")] {
            let mut ends = of(EventKind::Ok, second);
            if second.is_empty() {
                ends.key = Value::Nil;
            }
            let history = History::from_events([of(EventKind::Invoke, first), ends]).unwrap();
            assert_eq!(history.operations()[0].key, Value::from("x"));
        }
    }

    #[test]
    fn details_of_invocation_and_completion_are_merged() {
        let with = |kind, error: &str, node: &str, other: &str| {
            let value = |text: &str| {
                if text.is_empty() {
                    Value::Nil
                } else {
                    Value::from(text)
                }
            };
            Event {
                details: Some(Box::new(Details {
                    error: value(error),
                    node: value(node),
                    others: vec![(other.into(), Value::Bool(true))],
                })),
                ..event(1, kind, "write", 1)
            }
        };
        let history = History::from_events([
            with(EventKind::Invoke, "", "n1", "first"),
            with(EventKind::Info, "timeout", "", "last"),
        ])
        .unwrap();
        let details = history.operations()[0].details.as_ref().unwrap();
        assert_eq!(details.error, Value::from("timeout"));
        assert_eq!(details.node, Value::from("n1"));
        assert_eq!(details.others.len(), 2);
    }

    #[test]
    fn events_of_a_history_pair_to_the_same_history() {
        let events = vec![
            event(1, EventKind::Invoke, "write", 1),
            event(2, EventKind::Invoke, "read", 0),
            event(1, EventKind::Info, "write", 1),
            event(2, EventKind::Ok, "read", 7),
        ];
        let history = History::from_events(events.clone()).unwrap();
        assert_eq!(history.events(), events);
    }
}
