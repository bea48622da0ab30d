//! The shapes of arguments and responses. A checker understands only operations of its shapes.

use std::mem::discriminant;

use super::{Operation, Value};

/// What an argument or a response has to look like.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// Any value.
    Any,
    /// No value. Some recordings copy the response of a read into its invocation, which is allowed.
    Nothing,
    /// Any value but nil.
    Something,
    /// An integer.
    Integer,
    /// A list or a set. Nil is empty.
    List,
    /// A map.
    Map,
    /// A response that only confirms: nil, `true`, `"ok"` or the argument.
    Confirmation,
    /// A confirmation or `false`.
    Decision,
    /// The steps `[f key value]` of the request. Only the values of reads may differ.
    Steps,
}

impl Shape {
    /// Checks the argument of an operation.
    ///
    /// # Errors
    /// With the reason why the argument does not fit.
    pub fn argument(self, operation: &Operation) -> Result<(), String> {
        self.check(&operation.input, operation)
            .map_err(|wanted| format!("the argument must be {wanted}"))
    }

    /// Checks the response of an operation. Without success the value may describe an error, so it
    /// is checked only if it has the type of the argument and is no text.
    ///
    /// # Errors
    /// With the reason why the response does not fit.
    pub fn response(self, operation: &Operation) -> Result<(), String> {
        let is_echo = discriminant(&operation.output) == discriminant(&operation.input)
            && operation.output.as_text().is_none()
            && matches!(self, Self::Confirmation | Self::Decision | Self::Steps);
        if !operation.is_ok() && !is_echo {
            return Ok(());
        }
        self.check(&operation.output, operation)
            .map_err(|wanted| format!("the response must be {wanted}"))
    }

    fn check(self, value: &Value, operation: &Operation) -> Result<(), &'static str> {
        let confirms = || {
            matches!(value, Value::Nil | Value::Bool(true))
                || *value == operation.input
                || value
                    .as_text()
                    .is_some_and(|text| text.eq_ignore_ascii_case("ok"))
        };
        let (fits, wanted) = match self {
            Self::Any => (true, ""),
            Self::Nothing if matches!(value.as_list(), Some([_, Value::Nil])) => {
                (false, "null; pairs [key value] need --independent")
            }
            Self::Nothing => (
                value.is_nil() || !operation.is_ok() || *value == operation.output,
                "null",
            ),
            Self::Something => (!value.is_nil(), "a value"),
            Self::Integer => (value.as_integer().is_some(), "an integer"),
            Self::List => (value.is_nil() || value.as_list().is_some(), "a list"),
            Self::Map => (value.as_map().is_some(), "a map"),
            Self::Confirmation => (confirms(), "the argument, true or null"),
            Self::Decision => (
                confirms() || *value == Value::Bool(false),
                "the argument, true, false or null",
            ),
            Self::Steps => (
                same_steps(&operation.input, value),
                "the steps [f key value] of the request",
            ),
        };
        if fits { Ok(()) } else { Err(wanted) }
    }
}

fn same_steps(request: &Value, response: &Value) -> bool {
    let is_same = |(asked, told): (&Value, &Value)| match (asked.as_list(), told.as_list()) {
        (Some(asked @ [function, _, _]), Some(told @ [_, _, _])) => {
            asked[..2] == told[..2]
                && (matches!(function.as_text(), Some("r" | "read")) || asked[2] == told[2])
        }
        _ => false,
    };
    let lists = request.as_list().zip(response.as_list());
    lists.is_some_and(|(asked, told)| {
        asked.len() == told.len() && asked.iter().zip(told).all(is_same)
    })
}
