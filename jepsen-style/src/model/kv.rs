//! Keys with string values: `get`, `put` and `append`. Each key is an object of its own.
//!
//! A key that was never written holds the empty string. The response of a `get` starts with
//! everything that the key held since the last `put`. This makes a `get` a [goal](Model::is_goal),
//! and most appends find their place without a search.

use super::Model;
use crate::history::{Operation, Text, Value};

/// Keys with string values.
#[derive(Debug, Clone, Copy, Default)]
pub struct KeyValue;

/// A call on one key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Call {
    /// The string that was read.
    Get(Text),
    /// Replaces the string.
    Put(Text),
    /// Appends this string.
    Append(Text),
}

impl Model for KeyValue {
    type State = Text;
    type Call = Call;

    fn init(&self) -> Text {
        Text::from("")
    }

    fn call(&self, operation: &Operation) -> Result<Option<Call>, String> {
        super::check_shapes(operation)?;
        match operation.function.as_str() {
            "get" | "read" if !operation.is_ok() => Ok(None),
            "get" | "read" => Ok(Some(Call::Get(text(&operation.output)?))),
            "put" | "write" => Ok(Some(Call::Put(text(&operation.input)?))),
            "append" => Ok(Some(Call::Append(text(&operation.input)?))),
            other => Err(format!(
                "a key has the functions get, put and append, not {other}"
            )),
        }
    }

    fn step(&self, state: &Text, call: &Call) -> Option<Text> {
        match call {
            Call::Get(seen) => (seen == state).then(|| state.clone()),
            Call::Put(value) => Some(value.clone()),
            Call::Append(value) => Some(Text::from([state.as_str(), value.as_str()].concat())),
        }
    }

    fn object<'a>(&self, operation: &'a Operation) -> Option<&'a Value> {
        Some(&operation.key)
    }

    fn can_be_wrong(&self, call: &Call) -> bool {
        matches!(call, Call::Get(_))
    }

    fn is_read_only(&self, call: &Call) -> bool {
        matches!(call, Call::Get(_))
    }

    fn is_goal(&self, call: &Call) -> bool {
        matches!(call, Call::Get(_))
    }

    fn can_reach(&self, state: &Text, goal: &Call) -> bool {
        match goal {
            Call::Get(seen) => seen.as_bytes().starts_with(state.as_bytes()),
            Call::Put(_) | Call::Append(_) => true,
        }
    }

    fn resets(&self, call: &Call, goal: &Call) -> bool {
        match (call, goal) {
            (Call::Put(value), Call::Get(seen)) => seen.as_bytes().starts_with(value.as_bytes()),
            _ => false,
        }
    }

    fn heap_bytes(&self, state: &Text) -> usize {
        match state.as_bytes().len() {
            inline if inline <= Text::INLINE => 0,
            bytes => bytes,
        }
    }

    fn describe(&self, state: &Text) -> String {
        format!("{state:?}")
    }
}

/// Reads a value as a string. Nil is empty.
fn text(value: &Value) -> Result<Text, String> {
    match value {
        Value::Nil => Ok(Text::from("")),
        Value::Text(text) => Ok(text.clone()),
        other => Err(format!("the value of a key must be a string, not {other}")),
    }
}
