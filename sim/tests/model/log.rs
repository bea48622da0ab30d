//! A log of a few entries. Each entry counts as a client's write.

use quorate::raft::types::{LogId, log_id};

/// Term and index of an entry. Bytes keep the states small.
pub(crate) type Id = (u8, u8);

/// The id as the node's functions take it.
pub(crate) fn wide((term, index): Id) -> (u64, u64) {
    (term.into(), index.into())
}

/// Entries from index 1 on. An entry's content is the process that wrote it, so two leaders of one
/// term write different entries with equal ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Log {
    pub(crate) len: u8,
    terms: [u8; 8],
    authors: [u8; 8],
}

impl Log {
    pub(crate) fn push(&mut self, (term, author): (u8, u8)) {
        self.len += 1;
        self.terms[usize::from(self.len)] = term;
        self.authors[usize::from(self.len)] = author;
    }

    pub(crate) fn entry(&self, index: u8) -> (u8, u8) {
        (self.id(index).0, self.authors[usize::from(index)])
    }

    pub(crate) fn id(&self, index: u8) -> Id {
        (self.terms[usize::from(index)], index)
    }

    pub(crate) fn last(&self) -> Id {
        self.id(self.len)
    }

    pub(crate) fn log_ids(&self) -> impl Iterator<Item = LogId> {
        (1..=self.len).map(|index| log_id(self.id(index).0.into(), index.into()))
    }

    pub(crate) fn prefix(&self, len: u8) -> Self {
        let mut prefix = Self::default();
        (1..=len.min(self.len)).for_each(|index| prefix.push(self.entry(index)));
        prefix
    }

    /// Whether one of the logs is a prefix of the other.
    pub(crate) fn agrees(&self, other: &Self) -> bool {
        (1..=self.len.min(other.len)).all(|index| self.entry(index) == other.entry(index))
    }

    pub(crate) fn starts_with(&self, other: &Self) -> bool {
        self.len >= other.len && self.agrees(other)
    }
}
