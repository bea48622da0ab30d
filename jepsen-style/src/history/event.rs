//! An event: one line of a recording.

use super::op::{Details, Process};
use super::text::Name;
use super::value::Value;

/// Whether an operation began, or how it ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EventKind {
    /// The operation began.
    Invoke,
    /// The operation took effect.
    Ok,
    /// The operation did not take effect and never will.
    Fail,
    /// The process stopped waiting and does not know the outcome.
    Info,
}

impl EventKind {
    /// The word for this kind in JSON Lines and EDN.
    pub fn word(self) -> &'static str {
        match self {
            Self::Invoke => "invoke",
            Self::Ok => "ok",
            Self::Fail => "fail",
            Self::Info => "info",
        }
    }

    /// The kind that `word` names.
    pub fn of_word(word: &str) -> Option<Self> {
        Some(match word {
            "invoke" => Self::Invoke,
            "ok" => Self::Ok,
            "fail" => Self::Fail,
            "info" => Self::Info,
            _ => return None,
        })
    }
}

/// An invocation or a completion. Its order is its position in the recording.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The process that acted.
    pub process: Process,
    /// Whether the operation began or ended.
    pub kind: EventKind,
    /// The function, for example `read`.
    pub function: Name,
    /// The object of the operation, if the recording has it apart from the value.
    pub key: Value,
    /// The argument of an invocation, or the response of a completion.
    pub value: Value,
    /// Nanoseconds since the start of the run, or 0 if the recording has no clock.
    pub nanoseconds: u64,
    /// All other fields of the line.
    pub details: Option<Box<Details>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_is_found_by_its_word() {
        for kind in [
            EventKind::Invoke,
            EventKind::Ok,
            EventKind::Fail,
            EventKind::Info,
        ] {
            assert_eq!(EventKind::of_word(kind.word()), Some(kind));
        }
        assert_eq!(EventKind::of_word("begin"), None);
    }
}
