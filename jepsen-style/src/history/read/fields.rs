//! The fields of an event. All formats share them.

use super::cursor::{Cursor, Names, Parsed};
use super::processes::Processes;
use crate::history::{Details, Event, EventKind, Name, Process, Text, Value};

/// The fields of one event that have been read.
#[derive(Default)]
pub(super) struct Fields {
    process: Option<Process>,
    /// The name of a process that has no number.
    process_name: Option<Box<str>>,
    kind: Option<EventKind>,
    pub(super) function: Option<Name>,
    pub(super) key: Value,
    pub(super) value: Value,
    pub(super) nanoseconds: u64,
    details: Option<Box<Details>>,
    /// The fields that have been read, one bit each.
    met: u16,
}

/// A field with a meaning. Its name is the same in every format.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    Process,
    Kind,
    Function,
    Key,
    Value,
    Time,
    Error,
    Node,
    Index,
}

impl Field {
    #[inline]
    pub(super) fn of_name(name: &str) -> Option<Self> {
        Some(match name {
            "process" => Self::Process,
            "type" => Self::Kind,
            "f" => Self::Function,
            "value" => Self::Value,
            "time" => Self::Time,
            "key" => Self::Key,
            "index" => Self::Index,
            "error" => Self::Error,
            "node" => Self::Node,
            _ => return None,
        })
    }
}

/// One member of the object or map that is an event.
pub(super) struct Member<'a> {
    pub(super) name: &'a str,
    /// The position of the value in the text.
    pub(super) at: usize,
    pub(super) value: Value,
}

impl Fields {
    /// Sets the field that `member` names. `events` is the number of earlier events.
    pub(super) fn set(
        &mut self,
        cursor: &mut Cursor<'_>,
        member: Member<'_>,
        names: &mut Names,
        events: u32,
    ) -> Parsed<()> {
        let Member { name, at, value } = member;
        let Some(field) = Field::of_name(name) else {
            return self.other(cursor, at, name, value);
        };
        self.once(cursor, at, field)?;
        match field {
            Field::Process => self.process(cursor, at, &value)?,
            Field::Kind => self.kind(cursor, at, value.as_text().unwrap_or("a value"))?,
            Field::Function => {
                let problem =
                    || cursor.problem_at(at, format!("a function must be a name, not {value}"));
                let function = value.as_text().ok_or_else(problem)?;
                self.function = Some(names.name(cursor, function)?);
            }
            Field::Key => self.key = value,
            Field::Value => self.value = value,
            Field::Time => self.time(cursor, at, &value)?,
            Field::Error => self.details(cursor)?.error = value,
            Field::Node => self.details(cursor)?.node = value,
            // An index that equals the position of the event says nothing new.
            Field::Index if value == Value::Integer(events.into()) => {}
            Field::Index => self.other(cursor, at, name, value)?,
        }
        Ok(())
    }

    /// Records that a field was read. A repeated field is an error, because one of the two values
    /// would be lost.
    #[inline]
    pub(super) fn once(&mut self, cursor: &Cursor<'_>, at: usize, field: Field) -> Parsed<()> {
        let bit = 1 << field as u16;
        if self.met & bit != 0 {
            return Err(cursor.problem_at(at, "this event repeats a field"));
        }
        self.met |= bit;
        Ok(())
    }

    /// Sets the process to a client.
    #[inline]
    pub(super) fn client(&mut self, cursor: &Cursor<'_>, at: usize, number: i64) -> Parsed<()> {
        let fits = u32::try_from(number).map_err(|_| {
            cursor.problem_at(
                at,
                format!("process number {number} does not fit into 32 bits"),
            )
        })?;
        self.process = Some(Process::Client(fits));
        Ok(())
    }

    /// Sets the process from a number, the word `nemesis` or a name.
    #[inline]
    pub(super) fn process(&mut self, cursor: &Cursor<'_>, at: usize, value: &Value) -> Parsed<()> {
        self.process = Some(match value {
            Value::Integer(number) => return self.client(cursor, at, *number),
            Value::Text(text) if text.as_str().parse::<u32>().is_ok() => {
                return self.client(cursor, at, text.as_str().parse().unwrap_or_default());
            }
            other => match other.as_text() {
                Some("nemesis") => Process::Nemesis,
                Some(name) if !name.is_empty() => {
                    self.process_name = Some(name.into());
                    return Ok(());
                }
                _ => {
                    let problem = format!("a process must be a number or a name, not {other}");
                    return Err(cursor.problem_at(at, problem));
                }
            },
        });
        Ok(())
    }

    #[inline]
    pub(super) fn kind(&mut self, cursor: &Cursor<'_>, at: usize, word: &str) -> Parsed<()> {
        let kind = EventKind::of_word(word).ok_or_else(|| {
            cursor.problem_at(
                at,
                format!("a type must be invoke, ok, fail or info, not {word}"),
            )
        })?;
        self.kind = Some(kind);
        Ok(())
    }

    pub(super) fn time(&mut self, cursor: &mut Cursor<'_>, at: usize, value: &Value) -> Parsed<()> {
        let time = value.as_integer().and_then(|time| u64::try_from(time).ok());
        // A recording may have -1 for a missing clock reading.
        self.nanoseconds = match (time, value) {
            (Some(time), _) => time,
            (None, Value::Nil | Value::Integer(-1)) => 0,
            // A date, such as `#inst "2020-01-01"`, has another start than the run.
            (None, Value::Tagged(_)) => {
                self.other(cursor, at, "time", value.clone())?;
                0
            }
            _ => {
                return Err(cursor.problem_at(
                    at,
                    format!("a time must be nanoseconds since the start of the run, not {value}"),
                ));
            }
        };
        Ok(())
    }

    /// Keeps a field without a meaning. Its value began at `at`.
    pub(super) fn other(
        &mut self,
        cursor: &mut Cursor<'_>,
        at: usize,
        name: &str,
        value: Value,
    ) -> Parsed<()> {
        cursor.take_memory(size_of::<(Text, Value)>())?;
        cursor.take_memory_for_text(name.len())?;
        let others = &mut self.details(cursor)?.others;
        if others.iter().any(|(other, _)| other.as_str() == name) {
            return Err(cursor.problem_at(at, "this event repeats a field"));
        }
        others.push((Text::from(name), value));
        Ok(())
    }

    fn details(&mut self, cursor: &mut Cursor<'_>) -> Parsed<&mut Details> {
        if self.details.is_none() {
            cursor.take_memory(size_of::<Details>())?;
        }
        Ok(self.details.get_or_insert_with(Box::default))
    }

    /// Returns the event, or an error if a required field is missing. The event began at `start`.
    ///
    /// Histories of transactions may lack two fields. Without `f`, a list is a transaction. Without
    /// `process`, each completion is a transaction of its own.
    pub(super) fn finish(
        self,
        cursor: &mut Cursor<'_>,
        start: usize,
        names: &mut Names,
        processes: &mut Processes,
    ) -> Parsed<Event> {
        let missing = |cursor: &Cursor<'_>, field: &str| {
            cursor.problem_at(start, format!("this event has no {field}"))
        };
        let kind = self.kind.ok_or_else(|| missing(cursor, "type"))?;
        let is_completion = kind != EventKind::Invoke;
        let may_be_transaction =
            matches!(self.value, Value::List(_)) || is_completion && self.value.is_nil();
        let function = match self.function {
            Some(function) => function,
            None if may_be_transaction => names.name(cursor, "txn")?,
            None => return Err(missing(cursor, "f")),
        };
        let process = match (self.process, self.process_name) {
            (Some(process), _) => processes.numbered(process),
            (None, Some(name)) => {
                cursor.take_memory_for_text(name.len())?;
                processes.named(&name)
            }
            (None, None) => match is_completion.then(|| processes.missing()).flatten() {
                Some(process) => Ok(process),
                None => return Err(missing(cursor, "process")),
            },
        };
        let process = process.map_err(|problem| cursor.problem_at(start, problem))?;
        Ok(Event {
            process,
            kind,
            function,
            key: self.key,
            value: self.value,
            nanoseconds: self.nanoseconds,
            details: self.details,
        })
    }
}
