//! Converts a history to packed transactions.
//!
//! A transaction is an operation `txn` of a client whose value is a list of micro-operations, as in
//! Jepsen: `[["append", "x", 1], ["r", "x", null]]` when it is invoked, `[["append", "x", 1], ["r",
//! "x", [1]]]` when it completes. Registers use `w` and `r`. Keys and values may be anything. They
//! are numbered here, and reports show the original ones.

use rustc_hash::FxHashMap;

use super::explain::Names;
use super::transactions::{
    KeyId, NEVER, NIL, Span, TransactionId, Transactions, ValueId, index_u32,
};
use crate::deadline;
use crate::history::{History, Operation, Outcome, Process, Shape, Value};

/// The kind of micro-operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// `append` adds to a list, `r` reads it.
    ListAppend,
    /// `w` writes a register, `r` reads it.
    Register,
}

/// Why a history cannot be converted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConvertError {
    /// An operation is not a transaction.
    #[error(
        "operation {place} is not a transaction (f is not txn or the value is not a list): {operation}"
    )]
    NotATransaction {
        /// Index of the operation in the history.
        place: usize,
        /// The operation.
        operation: String,
    },
    /// A completion has other micro-operations than its invocation.
    #[error("{0}")]
    OtherSteps(String),
    /// A micro-operation is not valid.
    #[error("operation {place} has an invalid micro-operation: {micro}")]
    NotUnderstood {
        /// Index of the operation in the history.
        place: usize,
        /// The micro-operation.
        micro: String,
    },
}

/// Packed transactions with the original keys and values.
#[derive(Debug)]
pub struct Converted<'a> {
    /// The input of the checkers.
    pub transactions: Transactions,
    history: &'a [Operation],
    /// The place of each transaction in the history.
    places: Vec<u32>,
    /// Each key with the object of its transaction. Objects are independent.
    keys: Interner<(&'a Value, &'a Value)>,
    values: Interner<&'a Value>,
}

/// Numbers for the values of a history.
#[derive(Debug)]
struct Interner<T> {
    numbers: FxHashMap<T, u32>,
    values: Vec<T>,
}

impl<T: Copy + Eq + std::hash::Hash> Interner<T> {
    fn new() -> Self {
        Self {
            numbers: FxHashMap::default(),
            values: Vec::new(),
        }
    }

    fn number(&mut self, value: T) -> u32 {
        *self.numbers.entry(value).or_insert_with(|| {
            self.values.push(value);
            index_u32(self.values.len() - 1)
        })
    }
}

/// Numbers from here on are indexes of interned values. Smaller numbers stand for themselves.
const FIRST_INTERNED: ValueId = 1 << 31;

impl<'a> Converted<'a> {
    /// Packs the transactions of a history.
    pub fn new(history: &'a History, dialect: Dialect) -> Result<Self, ConvertError> {
        let mut converted = Self {
            transactions: Transactions::with_capacity(history.len(), history.len() * 2, 0),
            history: history.operations(),
            places: Vec::with_capacity(history.len()),
            keys: Interner::new(),
            values: Interner::new(),
        };
        let mut list = Vec::new();
        for (place, operation) in history.operations().iter().enumerate() {
            deadline::look();
            if let Process::Client(process) = operation.process {
                converted.add_transaction(place, operation, dialect, &mut list)?;
                converted.transactions.finish(Span {
                    process,
                    invoked: u64::from(operation.invoked.order),
                    completed: operation
                        .returned()
                        .map_or(NEVER, |moment| u64::from(moment.order)),
                    outcome: operation.outcome,
                });
                converted.places.push(index_u32(place));
            }
        }
        Ok(converted)
    }

    fn add_transaction(
        &mut self,
        place: usize,
        operation: &'a Operation,
        dialect: Dialect,
        list: &mut Vec<ValueId>,
    ) -> Result<(), ConvertError> {
        let told = match operation.outcome {
            Outcome::Ok => &operation.output,
            Outcome::Failed | Outcome::Unknown => &operation.input,
        };
        let micros = match (operation.function.as_str(), told.as_list()) {
            ("txn", Some(micros)) => micros,
            _ => {
                let operation = operation.to_string();
                return Err(ConvertError::NotATransaction { place, operation });
            }
        };
        Shape::Steps
            .response(operation)
            .map_err(|why| ConvertError::OtherSteps(format!("{operation}: {why}")))?;
        for micro in micros {
            self.micro(micro, dialect, operation, list).ok_or_else(|| {
                ConvertError::NotUnderstood {
                    place,
                    micro: micro.to_string(),
                }
            })?;
        }
        Ok(())
    }

    /// Adds a micro-operation. Returns `None` if it is not valid.
    fn micro(
        &mut self,
        micro: &'a Value,
        dialect: Dialect,
        operation: &'a Operation,
        list: &mut Vec<ValueId>,
    ) -> Option<()> {
        let [function, key, value] = micro.as_list()? else {
            return None;
        };
        let key = KeyId(self.keys.number((&operation.key, key)));
        match (dialect, function.as_text()?) {
            (Dialect::ListAppend, "append") => {
                let value = self.value(value);
                self.transactions.append(key, value);
            }
            // A read could not tell a written nil from the initial state.
            (Dialect::Register, "w" | "write") if !value.is_nil() => {
                let value = self.value(value);
                self.transactions.write(key, value);
            }
            // Without a commit the result of a read is not known.
            (_, "r" | "read") if !operation.is_ok() => {}
            (Dialect::ListAppend, "r" | "read") => {
                list.clear();
                if !value.is_nil() {
                    list.extend(value.as_list()?.iter().map(|element| self.value(element)));
                }
                self.transactions.read_list(key, list);
            }
            (Dialect::Register, "r" | "read") => {
                let value = if value.is_nil() {
                    NIL
                } else {
                    self.value(value)
                };
                self.transactions.read_value(key, value);
            }
            _ => return None,
        }
        Some(())
    }

    fn value(&mut self, value: &'a Value) -> ValueId {
        match value.as_integer().map(u32::try_from) {
            Some(Ok(number)) if number < FIRST_INTERNED => number,
            _ => FIRST_INTERNED + self.values.number(value),
        }
    }
}

impl Names for Converted<'_> {
    fn place(&self, transaction: TransactionId) -> Option<usize> {
        Some(self.places[transaction.index()] as usize)
    }

    fn story(&self, transaction: TransactionId) -> Option<String> {
        Some(self.history[self.place(transaction)?].to_string())
    }

    fn key(&self, key: KeyId) -> String {
        self.keys.values[key.index()].1.to_string()
    }

    fn value(&self, value: ValueId) -> String {
        match value.checked_sub(FIRST_INTERNED) {
            None => value.to_string(),
            Some(place) => self.values.values[place as usize].to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::read::read;

    #[test]
    fn values_of_any_size_and_kind_stay_distinct() {
        let values = r#"[["append","x",1],["append","x",2147483647],["append","x",2147483648],["append","x","a"],["append","x",-1],["append","x","1"]]"#;
        let log = ["invoke", "ok"]
            .map(|kind| format!(r#"{{"process":0,"type":"{kind}","f":"txn","value":{values}}}"#));
        let history = read(log.join("\n").as_bytes(), None).unwrap();
        let converted = Converted::new(&history, Dialect::ListAppend).unwrap();
        let steps = converted.transactions.operations(TransactionId(0));
        let names: Vec<String> = steps
            .iter()
            .map(|step| converted.value(step.value()))
            .collect();
        assert_eq!(
            names,
            ["1", "2147483647", "2147483648", "\"a\"", "-1", "\"1\""]
        );
    }
}
