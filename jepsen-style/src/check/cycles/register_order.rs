//! Explains the dependencies between transactions that write and read registers.

use super::evidence::{KnownFrom, Reason};
use super::explain::Explain;
use super::graph::{EdgeKind, Node};
use super::transactions::{
    KeyId, MicroKind, MicroOperation, NIL, TransactionId, Transactions, ValueId,
};

/// The data that explains edges.
pub(super) struct RegisterOrder<'a> {
    transactions: &'a Transactions,
    /// Sorted implied write dependencies, with their keys.
    implied: Vec<(Node, Node, KeyId)>,
}

impl<'a> RegisterOrder<'a> {
    /// From sorted implied write dependencies.
    pub(super) fn new(transactions: &'a Transactions, implied: Vec<(Node, Node, KeyId)>) -> Self {
        Self {
            transactions,
            implied,
        }
    }

    fn wrote_first(&self, first: TransactionId, second: TransactionId) -> Option<Reason> {
        let place = self
            .implied
            .partition_point(|(one, other, _)| (*one, *other) < (first.0, second.0));
        let implied = self.implied.get(place).copied();
        let implied = implied.filter(|(one, other, _)| (*one, *other) == (first.0, second.0));
        let key = implied.map(|(.., key)| key).or_else(|| {
            let initial = self.reads(first).filter(|read| read.value() == NIL);
            let both = |key| {
                self.final_write(first, key).is_some() && self.final_write(second, key).is_some()
            };
            initial.map(|read| read.key).find(|key| both(*key))
        })?;
        Some(Reason::Overwrote {
            key,
            before: self.final_write(first, key)?,
            after: self.final_write(second, key)?,
            known: KnownFrom::NoMissedWrite,
        })
    }

    fn writes(
        &self,
        transaction: TransactionId,
    ) -> impl DoubleEndedIterator<Item = &MicroOperation> {
        let operations = self.transactions.operations(transaction).iter();
        operations.filter(|operation| operation.kind == MicroKind::Write)
    }

    /// The first reads of a transaction at keys that it had not written before.
    fn reads(&self, transaction: TransactionId) -> impl Iterator<Item = &MicroOperation> {
        let operations = self.transactions.operations(transaction);
        operations
            .iter()
            .enumerate()
            .filter_map(|(place, operation)| {
                let is_first = operations[..place]
                    .iter()
                    .all(|before| before.key != operation.key);
                (operation.kind == MicroKind::ReadValue && is_first).then_some(operation)
            })
    }

    /// The last write of the transaction to a key.
    fn final_write(&self, transaction: TransactionId, key: KeyId) -> Option<ValueId> {
        self.writes(transaction)
            .rev()
            .find(|write| write.key == key)
            .map(|write| write.value())
    }

    fn wrote(&self, transaction: TransactionId, key: KeyId, value: ValueId) -> bool {
        self.writes(transaction)
            .any(|write| write.key == key && write.value() == value)
    }

    fn missed(
        &self,
        first: TransactionId,
        second: TransactionId,
        holds: impl Fn(KeyId, Option<ValueId>) -> bool,
        known: KnownFrom,
    ) -> Option<Reason> {
        self.reads(first).find_map(|read| {
            let (key, missed) = (read.key, self.final_write(second, read.key)?);
            let seen = (read.value() != NIL).then_some(read.value());
            holds(key, seen).then_some(Reason::Missed {
                key,
                seen,
                missed,
                known,
            })
        })
    }

    /// Finds a version that `first` read and `second` overwrote. `second` had read it too, or it
    /// was the initial state.
    fn missed_update(&self, first: TransactionId, second: TransactionId) -> Option<Reason> {
        let read_by_second = |key, seen: &dyn Fn(ValueId) -> bool| {
            self.reads(second)
                .any(|read| read.key == key && seen(read.value()))
        };
        let known = KnownFrom::ReadBeforeWrite;
        let exact = |key, seen: Option<ValueId>| {
            seen.is_none_or(|seen| read_by_second(key, &|other| other == seen))
        };
        // Two reads of the same transaction's version can have different values. Then one of them
        // is a G1b.
        let alike = |key, seen: Option<ValueId>| {
            seen.is_some() && read_by_second(key, &|other| other != NIL)
        };
        self.missed(first, second, exact, known)
            .or_else(|| self.missed(first, second, alike, known))
    }

    fn missed_in_time(&self, first: TransactionId, second: TransactionId) -> Option<Reason> {
        let holds =
            |key, seen: Option<ValueId>| seen.is_some_and(|seen| !self.wrote(second, key, seen));
        self.missed(first, second, holds, KnownFrom::RealTime)
    }
}

impl Explain for RegisterOrder<'_> {
    fn explain(
        &self,
        first: TransactionId,
        kind: EdgeKind,
        second: TransactionId,
    ) -> Option<Reason> {
        let read = |key: KeyId, value: ValueId| self.wrote(first, key, value).then_some(value);
        let steps = self.transactions.operations(second);
        let mut reads = steps
            .iter()
            .enumerate()
            .filter(|(_, step)| step.kind == MicroKind::ReadValue);
        match kind {
            EdgeKind::WriteRead => reads.find_map(|(_, operation)| {
                let (key, value) = (operation.key, read(operation.key, operation.value())?);
                Some(Reason::Read { key, value })
            }),
            EdgeKind::WriteWrite => reads.find_map(|(place, operation)| {
                let (key, before) = (operation.key, read(operation.key, operation.value())?);
                let is_write =
                    |step: &&MicroOperation| step.kind == MicroKind::Write && step.key == key;
                let after = steps[place..].iter().rfind(is_write)?.value();
                Some(Reason::Overwrote {
                    key,
                    before,
                    after,
                    known: KnownFrom::ReadBeforeWrite,
                })
            }),
            EdgeKind::TimedWriteWrite => self.writes(first).find_map(|write| {
                let (key, after) = (write.key, self.final_write(second, write.key)?);
                let before = self.final_write(first, key)?;
                Some(Reason::Overwrote {
                    key,
                    before,
                    after,
                    known: KnownFrom::RealTime,
                })
            }),
            EdgeKind::ReadWrite => self.missed_update(first, second),
            EdgeKind::TimedReadWrite => self.missed_in_time(first, second),
            EdgeKind::ImpliedWriteWrite => self.wrote_first(first, second),
            EdgeKind::Process | EdgeKind::RealTime | EdgeKind::Relay => None,
        }
    }
}
