//! An operation: a call of a process, with its outcome.

use std::fmt;

use super::event::{Event, EventKind};
use super::text::{Name, Text};
use super::value::Value;

/// A process. A client process is a logical thread: it never has two open operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Process {
    /// A client of the system under test.
    Client(u32),
    /// The part of the test that injects faults. Its operations are not judged.
    Nemesis,
}

impl fmt::Display for Process {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client(number) => write!(formatter, "{number}"),
            Self::Nemesis => formatter.write_str("nemesis"),
        }
    }
}

/// The outcome of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The operation took effect at one moment between invocation and completion.
    Ok,
    /// The operation did not take effect and never will.
    Failed,
    /// The outcome is not known. The operation may take effect at any moment after its invocation,
    /// or never. It stays open for ever.
    Unknown,
}

/// The moment of an event.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment {
    /// The position of the event among all events of the history. Checkers compare only this.
    pub order: u32,
    /// Nanoseconds since the start of the run, simulated or real. It is 0 if the recording has no
    /// clock.
    pub nanoseconds: u64,
}

/// The time in seconds, or the position of the event if there is no clock.
impl fmt::Display for Moment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.nanoseconds {
            0 => write!(formatter, "event {}", self.order),
            time => write!(formatter, "{:.3} s", time as f64 / 1e9),
        }
    }
}

impl Moment {
    /// The moment of the event at position `order`, without a clock reading.
    pub const fn at(order: u32) -> Self {
        Self {
            order,
            nanoseconds: 0,
        }
    }
}

/// An invocation with its completion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// The process that invoked the operation.
    pub process: Process,
    /// The function: `read`, `write`, `cas`, `txn` …
    pub function: Name,
    /// The object of the operation. It is [`Value::Nil`] if the history has one object only, or if
    /// the input names the object.
    pub key: Value,
    /// The argument.
    pub input: Value,
    /// The response, or [`Value::Nil`] if there is none.
    pub output: Value,
    /// The outcome.
    pub outcome: Outcome,
    /// The moment of the invocation.
    pub invoked: Moment,
    /// The moment when the process stopped waiting: with a response, with a failure, or without
    /// knowing the outcome. `None` if the recording ends earlier. Use [`Operation::returned`] to
    /// order operations.
    pub ended: Option<Moment>,
    /// All other recorded fields. Most operations have none.
    pub details: Option<Box<Details>>,
}

/// Fields that only some operations have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Details {
    /// Why the operation failed, or why its outcome is unknown.
    pub error: Value,
    /// The node that received the operation.
    pub node: Value,
    /// Fields that have no meaning here. They are kept unchanged.
    pub others: Vec<(Text, Value)>,
}

impl Operation {
    /// The open operation that `event` invokes.
    pub(crate) fn open(event: Event, invoked: Moment) -> Self {
        Self {
            process: event.process,
            function: event.function,
            key: event.key,
            input: event.value,
            output: Value::Nil,
            outcome: Outcome::Unknown,
            invoked,
            ended: None,
            details: event.details,
        }
    }

    /// The moment when the operation was certainly over. `None` for an unknown outcome, because
    /// such an operation stays open for ever.
    pub fn returned(&self) -> Option<Moment> {
        match self.outcome {
            Outcome::Unknown => None,
            Outcome::Ok | Outcome::Failed => self.ended,
        }
    }

    /// The moment of the last event of the operation.
    pub fn end(&self) -> Moment {
        self.ended.unwrap_or(self.invoked)
    }

    /// The name of the node that received the operation, if it was recorded.
    pub fn node(&self) -> Option<String> {
        let node = &self.details.as_ref()?.node;
        (!node.is_nil()).then(|| {
            node.as_text()
                .map_or_else(|| node.to_string(), str::to_owned)
        })
    }

    /// Whether the operation certainly took effect.
    pub fn is_ok(&self) -> bool {
        self.outcome == Outcome::Ok
    }

    /// Whether the operation returned before `other` was invoked. Then no order may put it after
    /// `other`.
    pub fn precedes(&self, other: &Self) -> bool {
        self.returned()
            .is_some_and(|moment| moment.order < other.invoked.order)
    }

    /// Nanoseconds from invocation to completion.
    pub fn latency(&self) -> Option<u64> {
        self.ended
            .map(|ended| ended.nanoseconds.saturating_sub(self.invoked.nanoseconds))
    }

    /// Why the operation failed or its outcome is unknown, or [`Value::Nil`] if the recording has
    /// no reason.
    pub fn error(&self) -> &Value {
        const NIL: &Value = &Value::Nil;
        self.details.as_ref().map_or(NIL, |details| &details.error)
    }

    /// The invocation. Details are part of the completion if there is one.
    pub fn invocation(&self) -> Event {
        Event {
            process: self.process,
            // A line of the nemesis that stands alone keeps its outcome.
            kind: match (self.process, self.ended, self.outcome) {
                (Process::Nemesis, None, Outcome::Ok) => EventKind::Info,
                (Process::Nemesis, None, Outcome::Failed) => EventKind::Fail,
                _ => EventKind::Invoke,
            },
            function: self.function.clone(),
            key: self.key.clone(),
            value: self.input.clone(),
            nanoseconds: self.invoked.nanoseconds,
            details: match self.ended {
                Some(_) => None,
                None => self.details.clone(),
            },
        }
    }

    /// The completion, if one was recorded.
    pub fn completion(&self) -> Option<Event> {
        let ended = self.ended?;
        let kind = match self.outcome {
            Outcome::Ok => EventKind::Ok,
            Outcome::Failed => EventKind::Fail,
            Outcome::Unknown => EventKind::Info,
        };
        Some(Event {
            process: self.process,
            kind,
            function: self.function.clone(),
            key: self.key.clone(),
            value: self.output.clone(),
            nanoseconds: ended.nanoseconds,
            details: self.details.clone(),
        })
    }
}

/// One line, for example `process 3: cas 1 [2 4] -> true`.
impl fmt::Display for Operation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "process {}: {}", self.process, self.function)?;
        if !self.key.is_nil() {
            write!(formatter, " {}", self.key)?;
        }
        if !self.input.is_nil() {
            write!(formatter, " {}", self.input)?;
        }
        match self.outcome {
            Outcome::Ok if self.output == self.input => formatter.write_str(" -> ok"),
            Outcome::Ok => write!(formatter, " -> {}", self.output),
            Outcome::Failed => formatter.write_str(" -> failed"),
            Outcome::Unknown => formatter.write_str(" -> unknown"),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::history::read::read;

    #[test]
    fn an_operation_precedes_only_those_that_begin_after_its_return() {
        let events = "{:process 0 :type :invoke :f :read} {:process 1 :type :invoke :f :read}
                      {:process 0 :type :ok :f :read} {:process 2 :type :invoke :f :read}";
        let history = read(events.as_bytes(), None).unwrap();
        let [first, overlapping, later] = history.operations() else {
            panic!("three operations")
        };
        assert!(first.precedes(later));
        assert!(!first.precedes(overlapping) && !overlapping.precedes(later));
    }
}
