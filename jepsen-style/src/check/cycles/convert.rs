//! Converts a history to packed transactions.
//!
//! A transaction is an operation `txn` of a client whose value is a list of micro-operations, as in
//! Jepsen: `[["append", "x", 1], ["r", "x", null]]` when it is invoked, `[["append", "x", 1], ["r",
//! "x", [1]]]` when it completes. Registers use `w` and `r`. Keys and values may be anything. They
//! are numbered here, and reports show the original ones.

use indexmap::IndexSet;
use rustc_hash::FxBuildHasher;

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

/// Packed transactions with the original keys and values.
#[derive(Debug)]
pub struct Converted<'a> {
    /// The input of the checkers.
    pub transactions: Transactions,
    history: &'a [Operation],
    /// The place of each transaction in the history.
    places: Vec<u32>,
    /// Each key with the object of its transaction. Objects are independent.
    keys: IndexSet<(&'a Value, &'a Value), FxBuildHasher>,
    values: IndexSet<&'a Value, FxBuildHasher>,
}

/// Numbers from here on are indexes of interned values. Smaller numbers stand for themselves.
const FIRST_INTERNED: ValueId = 1 << 31;

impl<'a> Converted<'a> {
    /// Packs the transactions of a history.
    pub fn new(history: &'a History, dialect: Dialect) -> Result<Self, String> {
        let mut converted = Self {
            transactions: Transactions::with_capacity(history.len(), history.len() * 2, 0),
            history: history.operations(),
            places: Vec::with_capacity(history.len()),
            keys: IndexSet::default(),
            values: IndexSet::default(),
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
    ) -> Result<(), String> {
        let told = match operation.outcome {
            Outcome::Ok => &operation.output,
            Outcome::Failed | Outcome::Unknown => &operation.input,
        };
        let ("txn", Some(micros)) = (operation.function.as_str(), told.as_list()) else {
            return Err(format!(
                "operation {place} is not a transaction (f is not txn or the value is not a list): {operation}"
            ));
        };
        Shape::Steps
            .response(operation)
            .map_err(|why| format!("{operation}: {why}"))?;
        for micro in micros {
            self.micro(micro, dialect, operation, list).ok_or_else(|| {
                format!("operation {place} has an invalid micro-operation: {micro}")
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
        let key = KeyId(index_u32(self.keys.insert_full((&operation.key, key)).0));
        match (dialect, function.as_text()?) {
            (Dialect::ListAppend, "append") => {
                let value = self.number(value);
                self.transactions.append(key, value);
            }
            // A read could not tell a written nil from the initial state.
            (Dialect::Register, "w" | "write") if !value.is_nil() => {
                let value = self.number(value);
                self.transactions.write(key, value);
            }
            // Without a commit the result of a read is not known.
            (_, "r" | "read") if !operation.is_ok() => {}
            (Dialect::ListAppend, "r" | "read") => {
                list.clear();
                if !value.is_nil() {
                    list.extend(value.as_list()?.iter().map(|element| self.number(element)));
                }
                self.transactions.read_list(key, list);
            }
            (Dialect::Register, "r" | "read") => {
                let value = if value.is_nil() {
                    NIL
                } else {
                    self.number(value)
                };
                self.transactions.read_value(key, value);
            }
            _ => return None,
        }
        Some(())
    }

    fn number(&mut self, value: &'a Value) -> ValueId {
        match value.as_integer().map(u32::try_from) {
            Some(Ok(number)) if number < FIRST_INTERNED => number,
            _ => FIRST_INTERNED + index_u32(self.values.insert_full(value).0),
        }
    }

    /// The place of a transaction in its history.
    pub(super) fn place(&self, transaction: TransactionId) -> usize {
        self.places[transaction.index()] as usize
    }

    /// A transaction with all that it did.
    pub(super) fn operation(&self, transaction: TransactionId) -> &Operation {
        &self.history[self.place(transaction)]
    }

    /// The name of a key in texts.
    pub(super) fn key(&self, key: KeyId) -> String {
        self.keys[key.index()].1.to_string()
    }

    /// The name of a value in texts.
    pub(super) fn value(&self, value: ValueId) -> String {
        match value.checked_sub(FIRST_INTERNED) {
            None => value.to_string(),
            Some(place) => self.values[place as usize].to_string(),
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
