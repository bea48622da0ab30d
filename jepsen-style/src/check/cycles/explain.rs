//! Texts for findings.

use serde_json::json;

use super::anomaly::Anomaly;
use super::convert::Converted;
use super::evidence::{Evidence, Flaw, KnownFrom, Reason, Step};
use super::graph::EdgeKind;
use super::transactions::{KeyId, Span, TransactionId, ValueId};

/// Finds the reason of an edge. The graph does not store reasons, because only a few of millions of
/// edges are ever explained.
pub(super) trait Explain {
    /// Returns the reason for an edge that comes from values.
    fn explain(
        &self,
        first: TransactionId,
        kind: EdgeKind,
        second: TransactionId,
    ) -> Option<Reason>;
}

/// Returns the reason for any edge.
pub(super) fn reason(
    explain: &impl Explain,
    spans: &[Span],
    first: TransactionId,
    kind: EdgeKind,
    second: TransactionId,
) -> Reason {
    match kind {
        EdgeKind::Process => Reason::SameProcess {
            process: spans[first.index()].process,
        },
        EdgeKind::RealTime => Reason::CompletedBefore {
            completed: spans[first.index()].completed,
            invoked: spans[second.index()].invoked,
        },
        _ => explain
            .explain(first, kind, second)
            .expect("an edge was made of what these two read and wrote"),
    }
}

/// Why a history cannot be judged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unjudgeable {
    /// A process has two open transactions, or a transaction ends before it begins.
    #[error("T{} was invoked while its process had another open transaction, or completed before it was invoked", .transaction.0)]
    Overlap {
        /// The transaction.
        transaction: TransactionId,
    },
    /// A value was written twice, so a read does not tell which write it saw.
    #[error("value #{value} was written to key #{} twice, by T{} and T{}", .key.0, .first.0, .second.0)]
    RepeatedValue {
        /// The first writer.
        first: TransactionId,
        /// The second writer.
        second: TransactionId,
        /// The key.
        key: KeyId,
        /// The value.
        value: ValueId,
    },
    /// A key is used both as a list and as a register.
    #[error("T{} uses key #{} both as a list and as a register", .transaction.0, .key.0)]
    WrongKind {
        /// The transaction.
        transaction: TransactionId,
        /// The key.
        key: KeyId,
    },
}

impl Unjudgeable {
    /// The error with the names of transactions, keys and values.
    #[must_use]
    pub fn in_words(&self, names: &Converted<'_>) -> String {
        match self {
            Self::Overlap { transaction } => format!(
                "{} was invoked while its process had another open transaction, or it completed \
                 before it was invoked",
                names.operation(*transaction)
            ),
            Self::RepeatedValue {
                first,
                second,
                key,
                value,
            } => format!(
                "{} was written to {} twice, so a read does not tell which write it saw: {}; {}",
                names.value(*value),
                names.key(*key),
                names.operation(*first),
                names.operation(*second)
            ),
            Self::WrongKind { transaction, key } => format!(
                "{} uses {} both as a list and as a register",
                names.operation(*transaction),
                names.key(*key)
            ),
        }
    }
}

/// Describes one occurrence: a headline, a line for each edge of a cycle, and the transactions that
/// take part.
#[must_use]
pub fn in_words(anomaly: Anomaly, evidence: &Evidence, names: &Converted<'_>) -> Vec<String> {
    let mut lines = vec![format!("{anomaly}: {}", headline(evidence, names))];
    if let Evidence::Cycle(steps) = evidence {
        for (place, step) in steps.iter().enumerate() {
            let next = steps[(place + 1) % steps.len()].transaction;
            let why = reason_in_words(*step, next, names);
            lines.push(format!("{} < {next}: {why}", step.transaction));
        }
    }
    for transaction in participants(evidence) {
        lines.push(format!("{transaction}: {}", names.operation(transaction)));
    }
    lines
}

fn headline(evidence: &Evidence, names: &Converted<'_>) -> String {
    match evidence {
        Evidence::Read {
            reader,
            key,
            value,
            flaw,
        } => {
            let (key, value) = (names.key(*key), names.value(*value));
            let read = format!("{reader} read {value} at {key}");
            match flaw {
                Flaw::Garbage => format!("{read}, which no transaction wrote"),
                Flaw::Future => format!("{read} before it wrote that value itself"),
                Flaw::Duplicate => format!("{reader} read {value} twice in the list {key}"),
                Flaw::Reordered(writer) => {
                    format!("{read} without an element that {writer} had appended before")
                }
                Flaw::Aborted(writer) => format!("{read}, which {writer} wrote before it aborted"),
                Flaw::Intermediate(writer) => {
                    format!("{read}, which {writer} wrote and then overwrote")
                }
            }
        }
        Evidence::Incompatible {
            first,
            second,
            key,
            position,
        } => format!(
            "{first} and {second} read different lists at {}; they differ from position {position} on",
            names.key(*key)
        ),
        Evidence::Contradiction { transaction, key } => format!(
            "{transaction} read {} differently from what it had read or written there before",
            names.key(*key)
        ),
        Evidence::Lost {
            first,
            second,
            key,
            seen,
        } => {
            let (key, seen) = (names.key(*key), version(*seen, names));
            format!("{first} and {second} both read {seen} at {key} and both overwrote it")
        }
        Evidence::Cycle(steps) => format!("a cycle of {} transactions", steps.len()),
        Evidence::NoOrder(transactions) => match transactions.len() {
            0 => "no order of the transactions explains every read".to_owned(),
            count => format!("no order of the transactions explains every read of these {count}"),
        },
    }
}

fn version(seen: Option<ValueId>, names: &Converted<'_>) -> String {
    seen.map_or_else(|| "the initial state".to_owned(), |seen| names.value(seen))
}

/// The transactions of an occurrence as data: the name of each, its place in the history, and in a
/// cycle the reason why it comes before the next one.
pub(super) fn occurrence(evidence: &Evidence, names: &Converted<'_>) -> Vec<serde_json::Value> {
    let steps = match evidence {
        Evidence::Cycle(steps) => &steps[..],
        _ => &[],
    };
    let taking_part = participants(evidence);
    let transactions = taking_part.iter().enumerate().map(|(place, transaction)| {
        let next = taking_part[(place + 1) % taking_part.len()];
        let because = steps
            .get(place)
            .map(|step| reason_in_words(*step, next, names));
        json!({
            "name": transaction.to_string(),
            "operation": names.place(*transaction),
            "because": because,
        })
    });
    transactions.collect()
}

/// The transactions of an occurrence.
fn participants(evidence: &Evidence) -> Vec<TransactionId> {
    match evidence {
        Evidence::Read { reader, flaw, .. } => match flaw {
            Flaw::Garbage | Flaw::Future | Flaw::Duplicate => vec![*reader],
            Flaw::Reordered(writer) | Flaw::Aborted(writer) | Flaw::Intermediate(writer) => {
                vec![*writer, *reader]
            }
        },
        Evidence::Contradiction { transaction, .. } => vec![*transaction],
        Evidence::Incompatible { first, second, .. } | Evidence::Lost { first, second, .. } => {
            vec![*first, *second]
        }
        Evidence::Cycle(steps) => steps.iter().map(|step| step.transaction).collect(),
        Evidence::NoOrder(transactions) => transactions.clone(),
    }
}

/// Why the transaction of `step` comes before `second`.
fn reason_in_words(step: Step, second: TransactionId, names: &Converted<'_>) -> String {
    let first = step.transaction;
    match step.reason {
        Reason::Overwrote {
            key,
            before,
            after,
            known,
        } => {
            let (key, before, after) = (names.key(key), names.value(before), names.value(after));
            format!(
                "{first} wrote {before} to {key}, and {second} overwrote it with {after}{}",
                source_in_words(known)
            )
        }
        Reason::Read { key, value } => {
            let (key, value) = (names.key(key), names.value(value));
            format!("{first} wrote {value} to {key}, and {second} read it")
        }
        Reason::Missed {
            key,
            seen,
            missed,
            known,
        } => {
            let seen = version(seen, names);
            let (key, missed) = (names.key(key), names.value(missed));
            format!(
                "{first} read {seen} at {key}, which is older than {missed} from {second}{}",
                source_in_words(known)
            )
        }
        Reason::SameProcess { process } => {
            format!("process {process} ran {first} and then {second}")
        }
        Reason::CompletedBefore { completed, invoked } => {
            format!(
                "{first} completed at event {completed}, before {second} was invoked at event {invoked}"
            )
        }
    }
}

const fn source_in_words(known: KnownFrom) -> &'static str {
    match known {
        KnownFrom::Observation | KnownFrom::ReadBeforeWrite => "",
        KnownFrom::NeverSeen => " (no read shows it, so it is the latest)",
        KnownFrom::NoMissedWrite => {
            " (in the opposite order a transaction would have missed a write that it had to see)"
        }
        KnownFrom::RealTime => {
            " (later, because the older value was in use before any transaction with the newer one began)"
        }
    }
}
