//! Values and their differences as text.

use serde::Serialize;
use serde_json::Value as Json;

use super::recording::{SECOND, Time};
use crate::history::Value;

/// The most characters that are shown of one value.
const SHOWN: usize = 700;

pub(super) fn json(value: &impl Serialize) -> Json {
    serde_json::to_value(value).expect("all keys of maps are strings")
}

/// A value without the fields that are zero, false or empty.
pub(super) fn brief(json: Json) -> Value {
    let is_default = |field: &Json| match field {
        Json::Null | Json::Bool(false) => true,
        Json::Number(number) => number.as_i64() == Some(0),
        Json::String(text) => text.is_empty(),
        Json::Array(items) => items.is_empty(),
        Json::Bool(true) | Json::Object(_) => false,
    };
    match json {
        Json::Null => Value::Nil,
        Json::Bool(truth) => truth.into(),
        Json::Number(number) => number.as_i64().into(),
        Json::String(text) => text.into(),
        Json::Array(items) => Value::list(items.into_iter().map(brief)),
        Json::Object(fields) => {
            // The only field of an object names a variant.
            let is_variant = fields.len() == 1;
            let kept = fields
                .into_iter()
                .filter(|(_, field)| is_variant || !is_default(field));
            Value::map(kept.map(|(name, field)| (name.into(), brief(field))))
        }
    }
}

/// A value on one line, cut short if it is long.
pub(super) fn show(value: &impl Serialize) -> String {
    let mut text = json(&brief(json(value))).to_string();
    if let Some((end, _)) = text.char_indices().nth(SHOWN) {
        text.replace_range(end.., "…");
    }
    text
}

/// The name of an enum's variant.
pub(super) fn name(variant: &impl Serialize) -> String {
    match json(variant) {
        Json::Object(fields) => fields.into_iter().map(|(name, _)| name).collect(),
        Json::String(name) => name,
        other => other.to_string(),
    }
}

pub(super) fn seconds(time: Time) -> String {
    format!("{:.3} s", time as f64 / SECOND as f64)
}

/// Fails with the first field in which `got` differs from `expected`.
pub(super) fn same<T: Serialize + PartialEq>(
    what: &str,
    expected: &T,
    got: &T,
) -> Result<(), String> {
    if expected == got {
        return Ok(());
    }
    let (expected, got) = (json(expected), json(got));
    let (mut expected, mut got, mut path) = (&expected, &got, String::new());
    loop {
        let inner = match (expected, got) {
            (Json::Object(left), Json::Object(right)) => left.iter().find_map(|(name, left)| {
                let right = right.get(name).filter(|right| *right != left)?;
                Some((format!(".{name}"), left, right))
            }),
            (Json::Array(left), Json::Array(right)) if left.len() == right.len() => {
                let place = left
                    .iter()
                    .zip(right)
                    .position(|(left, right)| left != right);
                place.map(|place| (format!("[{place}]"), &left[place], &right[place]))
            }
            _ => None,
        };
        let Some((step, left, right)) = inner else {
            let field = if path.is_empty() {
                path
            } else {
                format!(", in {}", path.trim_start_matches('.'))
            };
            return Err(format!(
                "{what}{field}: expected {}, got {}",
                show(expected),
                show(got)
            ));
        };
        path += &step;
        (expected, got) = (left, right);
    }
}

/// Fails with a reason unless a condition holds.
macro_rules! require {
    ($condition:expr, $($reason:tt)+) => {{
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($reason)+));
        }
    }};
}
pub(super) use require;
