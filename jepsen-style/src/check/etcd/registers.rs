//! The second judge of a recording: it searches for a linearization, and trusts no revision.
//!
//! The replay takes the order of writes from the servers' own revisions. This judge reads only
//! values and the clients' clock. A *register* is a key that only plain puts may change, each with
//! another value. Its puts and linearizable gets go to [`Register`]. Unique values let that model
//! decide by sorting, so no number of unknown outcomes makes the verdict unknown.

use std::collections::{BTreeMap, BTreeSet};

use super::recording::{Call, Recording};
use super::request::{Keys, Op, Put, Range, Request};
use super::response::Response;
use crate::check::linear::Linearizability;
use crate::check::{Checker, Report, Verdict};
use crate::history::{History, Operation, Value};
use crate::model::register::Register;

/// The puts and gets of the registers of a recording.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registers {
    /// A history for [`Register`], with one object for each key.
    pub history: History,
}

impl Registers {
    /// Takes the registers from a history that [`Recording::history`] has made.
    ///
    /// # Errors
    /// As [`Recording::of`].
    pub fn of(history: &History) -> Result<Self, String> {
        let recording = Recording::of(history)?;
        let registers = registers(&recording);
        let calls = history.clients().skip(1).zip(&recording.calls);
        let accesses = calls.filter_map(|(operation, call)| access(operation, call, &registers));
        Ok(Self {
            history: accesses.collect(),
        })
    }

    /// The verdict. It is unknown if no get has succeeded. The detail `reads` counts these gets.
    pub fn judge(&self) -> Report {
        let is_read = |one: &&Operation| one.function.as_str() == "get" && one.is_ok();
        let reads = self.history.clients().filter(is_read).count();
        let report = Linearizability::of(Register::default()).check(&self.history);
        if report.verdict != Verdict::Fail && reads == 0 {
            return Report::unknown("no get of a register has succeeded");
        }
        report.with("reads", reads)
    }
}

/// The keys that do not exist at first, and that only plain puts of distinct values may change.
fn registers(recording: &Recording) -> BTreeSet<&str> {
    let mut values: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    let present = recording.conditions.keys.iter();
    let mut others = Vec::from_iter(present.map(|kv| Keys::one(&kv.key)));
    for call in recording.calls.iter().filter(|call| call.may_act()) {
        match &call.request {
            Request::Kv(Op::Put(put)) if is_plain(put) => {
                let is_new = values.entry(&put.key).or_default().insert(&put.value);
                if !is_new {
                    others.push(Keys::one(&put.key));
                }
            }
            Request::Kv(Op::Get(range)) if reads_one_value(range) => {
                values.entry(&range.keys.key).or_default();
            }
            Request::Kv(op) => changed_keys(op, &mut others),
            Request::Lock(place) | Request::Campaign(place) => others.push(Keys::one(place.key())),
            _ => {}
        }
    }
    let keys = values.into_keys();
    keys.filter(|key| !others.iter().any(|keys| keys.contains(key)))
        .collect()
}

/// Whether a put sets its value until the next write. A lease would delete the key.
fn is_plain(put: &Put) -> bool {
    put.lease == 0 && !put.keep_value
}

/// Whether a range is a linearizable read of the newest value of one key.
fn reads_one_value(range: &Range) -> bool {
    *range == Range::of(Keys::one(&range.keys.key))
}

/// Adds the keys that an operation may change, in any of its branches.
fn changed_keys(op: &Op, changed: &mut Vec<Keys>) {
    match op {
        Op::Get(_) => {}
        Op::Put(put) => changed.push(Keys::one(&put.key)),
        Op::Delete(delete) => changed.push(delete.keys.clone()),
        Op::Txn(txn) => txn.both().for_each(|inner| changed_keys(inner, changed)),
    }
}

/// A call as an operation of a register, if it is one. Process, times and outcome stay.
fn access(operation: &Operation, call: &Call, registers: &BTreeSet<&str>) -> Option<Operation> {
    let (key, input) = match &call.request {
        Request::Kv(Op::Put(put)) if is_plain(put) => (&put.key, put.value.as_str().into()),
        Request::Kv(Op::Get(range)) if reads_one_value(range) => (&range.keys.key, Value::Nil),
        _ => return None,
    };
    let output = match &call.result {
        Ok((_, Response::Get(found))) => found.kvs.first().map(|kv| kv.value.as_str()).into(),
        _ => Value::Nil,
    };
    registers.contains(key.as_str()).then(|| Operation {
        input,
        output,
        ..operation.clone()
    })
}
