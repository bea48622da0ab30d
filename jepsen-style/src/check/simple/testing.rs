//! Helpers that build histories in tests.

use crate::history::{History, Moment, Name, Operation, Outcome, Process, Value};

/// Consecutive events of a test history are one second apart.
pub(super) const SECOND: u64 = 1_000_000_000;

fn moment(order: u32) -> Moment {
    Moment {
        order,
        nanoseconds: u64::from(order) * SECOND,
    }
}

fn operation(
    process: u32,
    span: (u32, u32),
    function: &str,
    input: Value,
    output: Value,
    outcome: Outcome,
) -> Operation {
    Operation {
        process: Process::Client(process),
        function: Name::from(function),
        key: Value::Nil,
        input,
        output,
        outcome,
        invoked: moment(span.0),
        ended: Some(moment(span.1)),
        details: None,
    }
}

/// An operation that succeeded.
pub(super) fn ok(
    process: u32,
    span: (u32, u32),
    function: &str,
    input: impl Into<Value>,
    output: impl Into<Value>,
) -> Operation {
    operation(
        process,
        span,
        function,
        input.into(),
        output.into(),
        Outcome::Ok,
    )
}

/// An operation that failed.
pub(super) fn failed(
    process: u32,
    span: (u32, u32),
    function: &str,
    input: impl Into<Value>,
) -> Operation {
    operation(
        process,
        span,
        function,
        input.into(),
        Value::Nil,
        Outcome::Failed,
    )
}

/// An operation of unknown outcome.
pub(super) fn unknown(
    process: u32,
    span: (u32, u32),
    function: &str,
    input: impl Into<Value>,
) -> Operation {
    operation(
        process,
        span,
        function,
        input.into(),
        Value::Nil,
        Outcome::Unknown,
    )
}

/// A list of integers.
pub(super) fn numbers(numbers: &[i64]) -> Value {
    Value::list(numbers.iter().map(|number| Value::from(*number)))
}

/// Creates a history.
pub(super) fn history(operations: impl IntoIterator<Item = Operation>) -> History {
    History::new(operations.into_iter().collect())
}
