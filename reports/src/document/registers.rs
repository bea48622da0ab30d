//! Reads and writes of keys, and which values a read may return.
//!
//! Most systems under test hold values under keys. For them a wrong read can be explained without a
//! model: a read may return the last value that was written before it, or a value that was written
//! at the same time. This module looks at one key at a time. It explains a failure that a checker
//! has found, and finds none itself.

use quorate_jepsen_style::history::{History, Operation, Outcome, Process};

use super::words::plain;

/// A key and a value, in words. The value of a key that is not there is empty.
type Pair = (String, String);

/// The reads and writes of an operation.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Effects {
    /// The values that the operation read.
    pub(super) reads: Vec<Pair>,
    /// The values that the operation wrote, if it took effect.
    pub(super) writes: Vec<Pair>,
}

/// The reads and writes of `operation`; none if they are unknown.
pub(super) fn effects(operation: &Operation) -> Effects {
    let mut effects = Effects::default();
    let key = plain(&operation.key);
    let is_ok = operation.outcome == Outcome::Ok;
    let (input, output) = (&operation.input, &operation.output);
    match operation.function.as_str() {
        "read" | "r" if is_ok && output.as_list().is_none() => {
            effects.reads.push((key, plain(output)));
        }
        "get" if is_ok => effects.reads.push((key, plain(output))),
        "write" | "w" | "put" => effects.writes.push((key, plain(input))),
        // A compare-and-set that returns false has written nothing.
        "cas" if output.as_bool() != Some(false) => {
            if let Some([from, to]) = input.as_list() {
                if is_ok {
                    effects.reads.push((key.clone(), plain(from)));
                }
                effects.writes.push((key, plain(to)));
            }
        }
        _ => {}
    }
    effects
}

/// Whether [`effects`] knows all that an operation may have done.
fn is_understood(operation: &Operation) -> bool {
    let known = ["read", "r", "get", "write", "w", "put", "cas"];
    known.contains(&operation.function.as_str())
}

/// A read that no order of the writes of its key explains.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct WrongRead {
    /// The key.
    pub(super) key: String,
    /// The response.
    pub(super) answered: String,
    /// The index of the operation that wrote the response, if there is one.
    pub(super) written_by: Option<usize>,
    /// The last write before the read that had been acknowledged.
    pub(super) replaced_by: Option<usize>,
    /// Writes that were open at that moment. Their values were allowed as well.
    pub(super) open: Vec<usize>,
    /// The values that were allowed.
    pub(super) allowed: Vec<String>,
}

/// The first read of the operation at `place` whose response its key never had at any moment of the
/// operation.
pub(super) fn wrong_read(history: &History, place: usize) -> Option<WrongRead> {
    let operations = history.operations();
    let read = operations.get(place)?;
    let returned = read.returned()?.order;
    let before = operations.iter().enumerate().filter(|(_, other)| {
        other.process != Process::Nemesis
            && other.outcome != Outcome::Failed
            && other.invoked.order < returned
    });
    // An append or a delete makes values that no write shows.
    if !before.clone().all(|(_, other)| is_understood(other)) {
        return None;
    }
    for (key, answered) in effects(read).reads {
        let written = |other: &Operation| {
            let mut writes = effects(other).writes.into_iter();
            writes.rfind(|(wrote, _)| *wrote == key).map(|pair| pair.1)
        };
        let mut writes: Vec<(usize, &Operation, String)> = Vec::new();
        for (number, other) in before.clone() {
            if number != place
                && let Some(value) = written(other)
            {
                writes.push((number, other, value));
            }
        }
        // A write that ended before the last of these began cannot be read any more.
        let over = writes.iter().filter(|(_, write, _)| write.precedes(read));
        let replaced_by = over.max_by_key(|(_, write, _)| write.invoked.order);
        let last_begun = replaced_by.map_or(0, |(_, write, _)| write.invoked.order);
        let possible = |write: &Operation| {
            write
                .returned()
                .is_none_or(|moment| moment.order > last_begun)
        };
        // The acknowledged value comes first, then the values of open writes.
        let mut allowed: Vec<&str> = Vec::new();
        if replaced_by.is_none() {
            allowed.push("");
        }
        let (open, acknowledged): (Vec<_>, Vec<_>) = writes
            .iter()
            .filter(|(_, write, _)| possible(write))
            .partition(|(_, write, _)| !write.precedes(read));
        for (_, _, value) in acknowledged.iter().chain(&open) {
            if !allowed.contains(&value.as_str()) {
                allowed.push(value);
            }
        }
        if allowed.contains(&answered.as_str()) {
            continue;
        }
        return Some(WrongRead {
            written_by: writes
                .iter()
                .rfind(|(_, _, value)| *value == answered)
                .map(|write| write.0),
            replaced_by: replaced_by.map(|write| write.0),
            open: open.iter().map(|write| write.0).collect(),
            allowed: allowed.into_iter().map(str::to_owned).collect(),
            key,
            answered,
        });
    }
    None
}

#[cfg(test)]
mod tests {
    use quorate_jepsen_style::history::read::read;

    use super::*;

    fn history(lines: &[&str]) -> History {
        read(lines.join("\n").as_bytes(), None).unwrap()
    }

    #[test]
    fn read_of_what_had_been_replaced_is_wrong_and_what_is_open_is_allowed() {
        let history = history(&[
            "{:process 0 :type :invoke :f :write :value 1}",
            "{:process 0 :type :ok :f :write :value 1}",
            "{:process 0 :type :invoke :f :write :value 2}",
            "{:process 0 :type :ok :f :write :value 2}",
            "{:process 1 :type :invoke :f :write :value 3}",
            "{:process 2 :type :invoke :f :read}",
            "{:process 2 :type :ok :f :read :value 1}",
        ]);
        let wrong = wrong_read(&history, 3).unwrap();
        assert_eq!(wrong.allowed, ["2", "3"]);
        assert_eq!((wrong.written_by, wrong.replaced_by), (Some(0), Some(1)));
        assert_eq!(wrong.open, [2]);
        // The writes themselves read nothing.
        assert_eq!(wrong_read(&history, 1), None);
    }

    #[test]
    fn two_writes_at_a_time_may_end_in_either_order() {
        let history = history(&[
            "{:process 0 :type :invoke :f :write :value 1}",
            "{:process 1 :type :invoke :f :write :value 2}",
            "{:process 0 :type :ok :f :write :value 1}",
            "{:process 1 :type :ok :f :write :value 2}",
            "{:process 2 :type :invoke :f :read}",
            "{:process 2 :type :ok :f :read :value 1}",
        ]);
        assert_eq!(wrong_read(&history, 2), None);
    }

    #[test]
    fn nothing_is_said_where_a_value_can_have_been_made_otherwise() {
        let history = history(&[
            "{:process 0 :type :invoke :f :append :value 1}",
            "{:process 0 :type :ok :f :append :value 1}",
            "{:process 2 :type :invoke :f :read}",
            "{:process 2 :type :ok :f :read :value 9}",
        ]);
        assert_eq!(wrong_read(&history, 1), None);
    }

    #[test]
    fn a_comparison_that_failed_wrote_nothing() {
        let history = history(&[
            "{:process 0 :type :invoke :f :cas :value [1 2]}",
            "{:process 0 :type :ok :f :cas :value false}",
            "{:process 2 :type :invoke :f :read}",
            "{:process 2 :type :ok :f :read :value 2}",
        ]);
        let wrong = wrong_read(&history, 1).unwrap();
        assert_eq!((wrong.written_by, wrong.replaced_by), (None, None));
    }

    #[test]
    fn a_value_that_no_client_wrote_has_no_writer() {
        let history = history(&[
            "{:process 2 :type :invoke :f :read}",
            "{:process 2 :type :ok :f :read :value 9}",
        ]);
        let wrong = wrong_read(&history, 0).unwrap();
        assert_eq!((wrong.written_by, wrong.replaced_by), (None, None));
        assert_eq!(wrong.allowed, [""]);
    }
}
