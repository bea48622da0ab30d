//! Explains the dependencies between transactions that append to lists.
//!
//! The longest read of a key shows the order of its versions. From it follows for each edge which
//! values two transactions read and appended.

use super::evidence::{KnownFrom, Reason};
use super::explain::Explain;
use super::graph::EdgeKind;
use super::keys::NONE;
use super::transactions::{KeyId, MicroKind, MicroOperation, TransactionId, Transactions, ValueId};

/// The order of versions: the longest read of each key. It explains edges later.
pub(super) struct AppendOrder<'a> {
    transactions: &'a Transactions,
    longest_reads: Vec<u32>,
}

/// The position of a value in the order of versions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum VersionPlace {
    Seen(usize),
    /// After all values that reads show.
    Unseen,
}

impl<'a> AppendOrder<'a> {
    /// From the micro-operation that is the longest read of each key, or [`NONE`].
    pub(super) fn new(transactions: &'a Transactions, longest_reads: Vec<u32>) -> Self {
        Self {
            transactions,
            longest_reads,
        }
    }

    fn longest(&self, key: KeyId) -> &[ValueId] {
        match self.longest_reads[key.index()] {
            NONE => &[],
            operation => self
                .transactions
                .elements(self.transactions.operation(operation)),
        }
    }

    fn place(&self, key: KeyId, value: ValueId) -> VersionPlace {
        self.longest(key)
            .iter()
            .position(|element| *element == value)
            .map_or(VersionPlace::Unseen, VersionPlace::Seen)
    }

    fn steps(
        &self,
        transaction: TransactionId,
        kind: MicroKind,
    ) -> impl Iterator<Item = &MicroOperation> {
        self.transactions
            .operations(transaction)
            .iter()
            .filter(move |operation| operation.kind == kind)
    }

    /// Finds an append of `second` that comes after an append of `first`, with the fewest versions
    /// between the two.
    fn overwrote(&self, first: TransactionId, second: TransactionId) -> Option<Reason> {
        let pairs = self.steps(first, MicroKind::Append).filter_map(|before| {
            let VersionPlace::Seen(from) = self.place(before.key, before.value()) else {
                return None;
            };
            Some((before, self.nearest(second, before.key, from + 1)?))
        });
        let (before, (_, after, known)) = pairs.min_by_key(|(_, (distance, ..))| *distance)?;
        Some(Reason::Overwrote {
            key: before.key,
            before: before.value(),
            after,
            known,
        })
    }

    fn missed(&self, first: TransactionId, second: TransactionId) -> Option<Reason> {
        let pairs = self.steps(first, MicroKind::ReadList).filter_map(|read| {
            let list = self.transactions.elements(read);
            if !self.longest(read.key).starts_with(list) {
                // This read has no place in the order, so it made no edge.
                return None;
            }
            Some((read, self.nearest(second, read.key, list.len())?))
        });
        let (read, (_, missed, known)) = pairs.min_by_key(|(_, (distance, ..))| *distance)?;
        Some(Reason::Missed {
            key: read.key,
            seen: self.transactions.elements(read).last().copied(),
            missed,
            known,
        })
    }

    /// Finds a key whose last known version `first` read before it appended, and to which `second`
    /// appended as well. No read shows either append.
    fn appended_first(&self, first: TransactionId, second: TransactionId) -> Option<Reason> {
        self.steps(first, MicroKind::ReadList).find_map(|read| {
            let unseen = |transaction| {
                let mut appends = self.steps(transaction, MicroKind::Append);
                let append = appends.find(|append| {
                    append.key == read.key
                        && self.place(append.key, append.value()) == VersionPlace::Unseen
                })?;
                Some(append.value())
            };
            if self.transactions.elements(read) != self.longest(read.key) {
                return None;
            }
            Some(Reason::Overwrote {
                key: read.key,
                before: unseen(first)?,
                after: unseen(second)?,
                known: KnownFrom::NoMissedWrite,
            })
        })
    }

    /// The first append of `writer` at or after position `from` of a key: its distance from there,
    /// its value, and how its place is known.
    fn nearest(
        &self,
        writer: TransactionId,
        key: KeyId,
        from: usize,
    ) -> Option<(usize, ValueId, KnownFrom)> {
        let appends = self.steps(writer, MicroKind::Append);
        let later = appends.filter(|it| it.key == key).filter_map(|append| {
            let (place, known) = match self.place(key, append.value()) {
                VersionPlace::Seen(place) => (place, KnownFrom::Observation),
                VersionPlace::Unseen => (self.longest(key).len(), KnownFrom::NeverSeen),
            };
            Some((place.checked_sub(from)?, append.value(), known))
        });
        later.min_by_key(|(distance, ..)| *distance)
    }
}

impl Explain for AppendOrder<'_> {
    fn explain(
        &self,
        first: TransactionId,
        kind: EdgeKind,
        second: TransactionId,
    ) -> Option<Reason> {
        match kind {
            EdgeKind::WriteWrite => self.overwrote(first, second),
            EdgeKind::WriteRead => self.steps(second, MicroKind::ReadList).find_map(|read| {
                let value = *self.transactions.elements(read).last()?;
                let is_source = self
                    .steps(first, MicroKind::Append)
                    .any(|append| append.key == read.key && append.value() == value);
                is_source.then_some(Reason::Read {
                    key: read.key,
                    value,
                })
            }),
            EdgeKind::ReadWrite => self.missed(first, second),
            EdgeKind::ImpliedWriteWrite => self.appended_first(first, second),
            _ => None,
        }
    }
}
