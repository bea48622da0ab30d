//! The faults of a history.
//!
//! The end of a fault is an operation of its own, with another name: `kill` ends with `start`, and
//! `start-partition` with `stop-partition`. Jepsen's oldest tests have only `start` and `stop`.

use super::{History, Moment, Operation, Outcome};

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

impl History {
    /// The faults that took effect, each with the moment of its end, if it has ended.
    pub fn faults(&self) -> Vec<(&Operation, Option<Moment>)> {
        let has_stop = self.nemesis().any(|one| one.function == "stop");
        let mut faults: Vec<(&Operation, Option<Moment>)> = Vec::new();
        // Faults that have not ended: their places, with the names of their ends.
        let mut open: Vec<(usize, String)> = Vec::new();
        for operation in self.nemesis().filter(|one| one.outcome != Outcome::Failed) {
            let (function, before) = (operation.function.as_str(), open.len());
            for (place, _) in open.extract_if(.., |(_, end)| end == function) {
                faults[place].1 = Some(operation.end());
            }
            let begins =
                is_fault(function) || function == "start" && has_stop && open.len() == before;
            if begins && took_effect(operation) {
                let end = end_of(function);
                faults.push((operation, end.is_none().then(|| operation.end())));
                open.extend(end.map(|end| (faults.len() - 1, end)));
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
