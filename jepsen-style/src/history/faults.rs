//! The faults of a history.
//!
//! The end of a fault is an operation of its own, with another name: `kill` ends with `start`, and
//! `start-partition` with `stop-partition`. Jepsen's oldest tests have only `start` and `stop`.

use super::{History, Moment, Operation, Outcome, Value};

/// The operation in which a nemesis only looks at the nodes.
pub const INSPECT: &str = "inspect";
/// How the error of a nemesis begins if it has found that a node ended without a fault.
pub const ENDED_BY_ITSELF: &str = "ended by itself";

/// Faults, each with the operation that ends it.
const ENDS: [(&str, &str); 10] = [
    ("kill", "start"),
    ("pause", "resume"),
    ("partition", "heal-network"),
    ("flaky", "heal-network"),
    ("skew-clock", "reset-clock"),
    ("slow-disk", "heal-disk"),
    ("fail-disk", "heal-disk"),
    ("fill-disk", "heal-disk"),
    ("corrupt-disk", "heal-disk"),
    ("start", "stop"),
];

/// The name of the operation that ends a fault; nothing for a fault that is a moment.
fn end_of(function: &str) -> Option<String> {
    if let Some(what) = function.strip_prefix("start-") {
        return Some(format!("stop-{what}"));
    }
    let known = ENDS.iter().find(|(begin, _)| *begin == function);
    known.map(|(_, end)| (*end).to_owned())
}

/// Whether an operation of the nemesis took effect. An empty response means that it struck no node.
fn took_effect(operation: &Operation) -> bool {
    let struck_none =
        operation.output.as_list() == Some(&[]) || operation.output.as_text() == Some("");
    let has_error = !operation.error().is_nil() && operation.output.is_nil();
    operation.outcome != Outcome::Failed && !struck_none && !has_error
}

/// Whether the nemesis has completed an operation without an error of its own.
pub(crate) fn has_succeeded(operation: &Operation) -> bool {
    let said = operation.error().as_text().unwrap_or_default();
    operation.is_ok() && (operation.error().is_nil() || said.starts_with(ENDED_BY_ITSELF))
}

/// The nodes that the response of the nemesis lists, or else its argument.
pub(crate) fn nodes(operation: &Operation) -> Option<Vec<&str>> {
    let names = operation.output.as_list().or(operation.input.as_list())?;
    names.iter().map(Value::as_text).collect()
}

impl History {
    /// The faults that took effect, each with the moment of its end, if it has ended.
    pub fn faults(&self) -> Vec<(&Operation, Option<Moment>)> {
        let has_stop = self.nemesis().any(|one| one.function == "stop");
        let mut faults: Vec<(&Operation, Option<Moment>)> = Vec::new();
        // Faults that have not ended: their places, the names of their ends, and the nodes left.
        let mut open: Vec<(usize, String, Vec<&str>)> = Vec::new();
        for operation in self.nemesis().filter(|one| one.outcome != Outcome::Failed) {
            let (function, healed) = (operation.function.as_str(), nodes(operation));
            let is_end = open.iter().any(|(_, end, _)| end == function);
            let ended = open.extract_if(.., |(_, end, left)| {
                if end != function || !has_succeeded(operation) {
                    return false;
                }
                left.retain(|node| healed.as_ref().is_some_and(|it| !it.contains(node)));
                left.is_empty()
            });
            for (place, ..) in ended {
                faults[place].1 = Some(operation.end());
            }
            let begins = is_fault(function) || function == "start" && has_stop && !is_end;
            if begins && took_effect(operation) {
                let end = end_of(function);
                faults.push((operation, end.is_none().then(|| operation.end())));
                let struck = nodes(operation).unwrap_or_default();
                open.extend(end.map(|end| (faults.len() - 1, end, struck)));
            }
        }
        faults
    }
}

/// Whether a function of the nemesis certainly begins a fault.
pub(crate) fn is_fault(function: &str) -> bool {
    function != INSPECT
        && !function.starts_with("stop-")
        && ENDS.iter().all(|(_, end)| *end != function)
}
