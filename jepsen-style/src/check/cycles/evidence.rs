//! Findings as data, for texts and for drawings.

use std::collections::BTreeMap;

use super::anomaly::{Anomaly, CycleKind, IsolationLevel, Layer};
use super::graph::Node;
use super::transactions::{KeyId, TransactionId, ValueId};
use crate::check::Verdict;

/// Why one transaction comes before another, with the values involved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The second overwrote `before`, which the first wrote, with `after`.
    Overwrote {
        /// The key.
        key: KeyId,
        /// The value that the first wrote.
        before: ValueId,
        /// The value that the second wrote.
        after: ValueId,
        /// How this order is known.
        known: KnownFrom,
    },
    /// The second read a value of the first.
    Read {
        /// The key.
        key: KeyId,
        /// The value.
        value: ValueId,
    },
    /// The first did not see a write of the second.
    Missed {
        /// The key.
        key: KeyId,
        /// The newest value that the first saw, or `None` for the initial state.
        seen: Option<ValueId>,
        /// The value that the second wrote.
        missed: ValueId,
        /// How it is known that `missed` is newer than `seen`.
        known: KnownFrom,
    },
    /// The same process ran both.
    SameProcess {
        /// The process.
        process: u32,
    },
    /// The first had completed before the second was invoked.
    CompletedBefore {
        /// The event at which the first completed.
        completed: u64,
        /// The event at which the second was invoked.
        invoked: u64,
    },
}

/// How the order of two versions of a key is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KnownFrom {
    /// A read shows both in this order.
    Observation,
    /// No read shows the later one, so it comes after all versions that reads show.
    NeverSeen,
    /// The writer of the later one read the earlier one.
    ReadBeforeWrite,
    /// A transaction that used the earlier one completed before one that used the later one began.
    RealTime,
    /// In the opposite order a transaction would have missed a write that it had to see.
    NoMissedWrite,
}

/// A transaction of a cycle, and the reason why it comes before the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The transaction.
    pub transaction: TransactionId,
    /// Why it comes before the transaction of the next step. The last step leads to the first.
    pub reason: Reason,
}

/// One occurrence of an anomaly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// A transaction read a value that it must not see.
    Read {
        /// The reader.
        reader: TransactionId,
        /// The key.
        key: KeyId,
        /// The value.
        value: ValueId,
        /// What is wrong with the value.
        flaw: Flaw,
    },
    /// The lists that `first` and `second` read differ at `position`.
    Incompatible {
        /// The reader of one list.
        first: TransactionId,
        /// The reader of the other list.
        second: TransactionId,
        /// The key.
        key: KeyId,
        /// The first position at which the lists differ.
        position: usize,
    },
    /// The transaction reads `key` inconsistently.
    Contradiction {
        /// The transaction.
        transaction: TransactionId,
        /// The key.
        key: KeyId,
    },
    /// `first` and `second` both read `seen` and overwrote it.
    Lost {
        /// One of the two transactions.
        first: TransactionId,
        /// The other.
        second: TransactionId,
        /// The key.
        key: KeyId,
        /// The version that both read, or `None` for the initial state.
        seen: Option<ValueId>,
    },
    /// A cycle: each transaction comes before the next, and the last before the first.
    Cycle(Vec<Step>),
    /// These transactions have no valid order. The list is empty if no short one was found.
    NoOrder(Vec<TransactionId>),
}

/// What is wrong with a value that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// No transaction wrote it.
    Garbage,
    /// The reader wrote it only later.
    Future,
    /// The list has it twice.
    Duplicate,
    /// The list has it without an element that this writer had appended before.
    Reordered(TransactionId),
    /// This writer aborted.
    Aborted(TransactionId),
    /// This writer overwrote it.
    Intermediate(TransactionId),
}

/// The occurrences of one anomaly.
#[derive(Clone, Debug, Default)]
pub struct Found {
    /// Number of occurrences. For cycles it is the number of components with one.
    pub count: u64,
    /// Some occurrences. For cycles these are the shortest.
    pub examples: Vec<Evidence>,
}

/// Most examples of one anomaly.
const EXAMPLES: usize = 4;

/// All anomalies of a history.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    anomalies: BTreeMap<Anomaly, Found>,
    /// Whether a G-single may exist besides the G-nonadjacent that was found.
    pub(super) undecided: bool,
    /// The levels for which the search has found no order of versions.
    pub(super) open: Vec<IsolationLevel>,
}

impl Findings {
    /// All anomalies, the worst first within each group.
    #[must_use]
    pub const fn anomalies(&self) -> &BTreeMap<Anomaly, Found> {
        &self.anomalies
    }

    /// The verdict on an isolation level.
    #[must_use]
    pub fn verdict(&self, level: IsolationLevel) -> Verdict {
        if self.anomalies.keys().any(|anomaly| level.forbids(*anomaly)) {
            return Verdict::Fail;
        }
        if self.undecided && level == IsolationLevel::ConsistentView {
            return Verdict::Unknown;
        }
        Verdict::Pass
    }

    /// Keeps a G0 only if committed transactions alone have one. A read proves a commit
    /// only where G1 is forbidden, so any other cycle of writes is a G1c.
    pub(super) fn with_certain_g0<E>(
        mut self,
        certain: impl FnOnce() -> Result<Self, E>,
    ) -> Result<Self, E> {
        let [g0, g1c] =
            [CycleKind::G0, CycleKind::G1c].map(|kind| Anomaly::Cycle(kind, Layer::Value));
        if let Some(found) = self.anomalies.remove(&g0) {
            let (anomaly, found) = certain()?
                .anomalies
                .remove_entry(&g0)
                .unwrap_or((g1c, found));
            self.anomalies.entry(anomaly).or_insert(found);
        }
        Ok(self)
    }

    pub(super) fn add(&mut self, anomaly: Anomaly, evidence: Evidence) {
        let found = self.anomalies.entry(anomaly).or_default();
        found.count += 1;
        found.examples.push(evidence);
        if found.examples.len() > EXAMPLES {
            // The sort is stable, so the first of equal examples stay. Only cycles differ in size.
            found.examples.sort_by_key(Evidence::size);
            found.examples.truncate(EXAMPLES);
        }
    }

    /// Adds a wrong read as the anomaly that its flaw is.
    pub(super) fn add_read(&mut self, reader: Node, key: KeyId, value: ValueId, flaw: Flaw) {
        let anomaly = match flaw {
            Flaw::Garbage | Flaw::Future => Anomaly::GarbageRead,
            Flaw::Duplicate => Anomaly::DuplicateElements,
            Flaw::Reordered(_) => Anomaly::IncompatibleOrder,
            Flaw::Aborted(_) => Anomaly::G1a,
            Flaw::Intermediate(_) => Anomaly::G1b,
        };
        let evidence = Evidence::Read {
            reader: TransactionId(reader),
            key,
            value,
            flaw,
        };
        self.add(anomaly, evidence);
    }
}

impl Evidence {
    fn size(&self) -> usize {
        match self {
            Self::Cycle(steps) => steps.len(),
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_search_is_unknown_only_where_it_matters() {
        let mut findings = Findings::default();
        let anomaly = Anomaly::Cycle(CycleKind::GNonadjacent, Layer::Value);
        findings.add(anomaly, Evidence::Cycle(Vec::new()));
        let verdicts = |findings: &Findings| {
            let levels = [
                IsolationLevel::ReadCommitted,
                IsolationLevel::ConsistentView,
                IsolationLevel::SnapshotIsolation,
            ];
            levels.map(|level| findings.verdict(level))
        };
        assert_eq!(
            verdicts(&findings),
            [Verdict::Pass, Verdict::Pass, Verdict::Fail]
        );
        findings.undecided = true;
        assert_eq!(
            verdicts(&findings),
            [Verdict::Pass, Verdict::Unknown, Verdict::Fail]
        );
    }
}
