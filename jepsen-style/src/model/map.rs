//! A map with transactions over several keys. `txn` has steps `[r key value]` and `[w key value]`
//! that take effect at one moment. `read` and `write` act on the key of the operation.
//!
//! A linearizable order of whole transactions is strict serializability. The search is exponential
//! in the number of transactions that are open at a time. The [checkers of dependency
//! cycles](crate::check::cycles) scale further but decide fewer histories.

use std::collections::BTreeMap;

use super::Model;
use crate::history::{Operation, Value};

/// A map with transactions.
#[derive(Debug, Clone, Copy, Default)]
pub struct MultiKeyMap;

/// One step of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Step {
    /// Reads this value of this key.
    Read(Value, Value),
    /// Writes this value to this key.
    Write(Value, Value),
}

/// The steps of a transaction. Reads without a response are left out.
pub type Call = Vec<Step>;

impl Model for MultiKeyMap {
    type State = BTreeMap<Value, Value>;
    type Call = Call;

    fn init(&self) -> Self::State {
        BTreeMap::new()
    }

    fn call(&self, operation: &Operation) -> Result<Option<Call>, String> {
        super::check_shapes(operation)?;
        let answered = operation.is_ok();
        let steps = match operation.function.as_str() {
            "txn" => {
                let said = if answered {
                    &operation.output
                } else {
                    &operation.input
                };
                let steps = said
                    .as_list()
                    .ok_or("a transaction must be a list of steps")?;
                steps
                    .iter()
                    .filter_map(|said| step(said, answered).transpose())
                    .collect::<Result<_, _>>()?
            }
            "read" | "get" if answered => {
                vec![Step::Read(operation.key.clone(), operation.output.clone())]
            }
            "read" | "get" => Vec::new(),
            "write" | "put" => vec![Step::Write(operation.key.clone(), operation.input.clone())],
            other => {
                return Err(format!(
                    "a map has the functions txn, read and write, not {other}"
                ));
            }
        };
        Ok((answered || !steps.is_empty()).then_some(steps))
    }

    fn step(&self, state: &Self::State, call: &Call) -> Option<Self::State> {
        let mut after = state.clone();
        for step in call {
            match step {
                Step::Read(key, seen) if after.get(key).unwrap_or(&Value::Nil) == seen => {}
                Step::Read(..) => return None,
                Step::Write(key, value) => {
                    after.insert(key.clone(), value.clone());
                }
            }
        }
        Some(after)
    }

    fn can_be_wrong(&self, call: &Call) -> bool {
        call.iter().any(|step| matches!(step, Step::Read(..)))
    }

    fn is_read_only(&self, call: &Call) -> bool {
        call.iter().all(|step| matches!(step, Step::Read(..)))
    }

    fn heap_bytes(&self, state: &Self::State) -> usize {
        // A node of a B-tree is about three quarters full.
        state.len() * size_of::<(Value, Value)>() * 4 / 3
    }

    fn describe(&self, state: &Self::State) -> String {
        Value::map(state.clone()).to_string()
    }

    fn describe_for(&self, state: &Self::State, call: &Call) -> String {
        let keys = call.iter().map(|step| match step {
            Step::Read(key, _) | Step::Write(key, _) => key.clone(),
        });
        let value = |key: &Value| state.get(key).cloned().unwrap_or_default();
        Value::map(keys.map(|key| (key.clone(), value(&key)))).to_string()
    }
}

fn step(said: &Value, answered: bool) -> Result<Option<Step>, String> {
    let Some([function, key, value]) = said.as_list() else {
        return Err(format!("{said} is not a step [f key value]"));
    };
    match function.as_text() {
        Some("r" | "read") => Ok(answered.then(|| Step::Read(key.clone(), value.clone()))),
        Some("w" | "write") => Ok(Some(Step::Write(key.clone(), value.clone()))),
        _ => Err(format!(
            "the function of a step must be r or w, not {function}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_named_by_a_letter_or_a_word() {
        let said = |function: &str| Value::list([function.into(), "x".into(), 1.into()]);
        for (letter, word) in [("r", "read"), ("w", "write")] {
            let named = step(&said(word), true);
            assert!(matches!(named, Ok(Some(_))), "{named:?}");
            assert_eq!(named, step(&said(letter), true));
        }
    }

    #[test]
    fn a_transaction_sees_what_it_wrote_itself() {
        let read = |value: i64| Step::Read("x".into(), value.into());
        let write = |value: i64| Step::Write("x".into(), value.into());
        let before = BTreeMap::from([("x".into(), 1.into())]);
        let step = |steps: &[Step]| MultiKeyMap.step(&before, &steps.to_vec());
        assert!(step(&[read(1), write(2), read(2)]).is_some());
        assert!(step(&[write(2), read(1)]).is_none());
        assert!(step(&[read(2), write(2)]).is_none());
    }
}
