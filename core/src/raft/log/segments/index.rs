//! What the records of a log add up to, and where each entry is.
//!
//! A write and a replay apply the same records with the same code, so they cannot disagree.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use super::format::{Extent, Position, Record};
use super::{Contents, PeerPosition};
use crate::ids::NodeId;
use crate::raft::types::{LogId, Vote, log_id, term_of};

/// The log after some records.
#[derive(Debug, Default)]
pub(super) struct Index {
    vote: Option<Vote>,
    purged: Option<LogId>,
    committed: Option<LogId>,
    peers: BTreeMap<NodeId, PeerPosition>,
    /// The indexes of the entries.
    indexes: Range<u64>,
    /// The term and the record of each of `indexes`.
    entries: VecDeque<(u64, Extent)>,
    /// The end of the last batch of an open log. No byte before it changes any more.
    pub(super) synced: Position,
}

/// The indexes of a log's entries after `record`, without regard to an entry that it adds.
pub(super) fn remaining(indexes: &Range<u64>, record: &Record) -> Range<u64> {
    match record {
        Record::TruncateFrom(from) => indexes.start.min(*from)..indexes.end.min(*from),
        Record::PurgeTo(id) => {
            let next = id.index + 1;
            indexes.start.max(next)..indexes.end.max(next)
        }
        _ => indexes.clone(),
    }
}

/// The indexes of a log's entries after `record`.
fn after(indexes: &Range<u64>, record: &Record) -> Result<Range<u64>, String> {
    let Record::Entry(entry) = record else {
        return Ok(remaining(indexes, record));
    };
    match entry.log_id.index {
        index if indexes.is_empty() => Ok(index..index + 1),
        index if index == indexes.end => Ok(indexes.start..index + 1),
        index => Err(format!("log entry {index} follows {}", indexes.end - 1)),
    }
}

impl Index {
    /// Checks that each entry among `records` follows the one before it.
    pub(super) fn check<'a>(
        &self,
        records: impl IntoIterator<Item = &'a Record>,
    ) -> Result<(), String> {
        let mut records = records.into_iter();
        let checked = records.try_fold(self.indexes.clone(), |now, record| after(&now, record));
        checked.map(drop)
    }

    /// Applies the record at `extent`.
    ///
    /// # Panics
    /// When the record has not passed [`Self::check`].
    pub(super) fn apply(&mut self, record: &Record, extent: Extent) {
        self.indexes = after(&self.indexes, record).expect("the record was checked");
        let count = (self.indexes.end - self.indexes.start) as usize;
        match record {
            Record::Begin(_) => {}
            Record::Entry(entry) => self.entries.push_back((term_of(&entry.log_id), extent)),
            Record::Vote(vote) => self.vote = Some(*vote),
            Record::TruncateFrom(_) => self.entries.truncate(count),
            Record::PurgeTo(id) => {
                self.entries.drain(..self.entries.len() - count);
                self.purged = Some(*id);
            }
            Record::Committed(id) => self.committed = Some(*id),
            Record::Peer(node, position) => drop(self.peers.insert(*node, *position)),
        }
        assert_eq!(self.entries.len(), count, "each index has one record");
    }

    /// The records that begin a new segment. They repeat everything but the entries.
    pub(super) fn beginning(&self) -> Vec<Record> {
        let mut records = vec![Record::Begin(self.indexes.clone())];
        records.extend(self.vote.map(Record::Vote));
        records.extend(self.purged.map(Record::PurgeTo));
        records.extend(self.committed.map(Record::Committed));
        let peers = self.peers.iter();
        records.extend(peers.map(|(node, position)| Record::Peer(*node, *position)));
        records
    }

    /// The same log without its entries.
    pub(super) fn without_entries(&self) -> Self {
        Self {
            peers: self.peers.clone(),
            indexes: 0..0,
            entries: VecDeque::new(),
            ..*self
        }
    }

    /// The position of the first entry.
    pub(super) fn first_at(&self) -> Option<Position> {
        self.entries.front().map(|(_, extent)| extent.at)
    }

    /// The index and the record of each entry of `range` that is present.
    pub(super) fn find(&self, range: &Range<u64>) -> impl Iterator<Item = (u64, Extent)> {
        let present = range.start.max(self.indexes.start)..range.end.min(self.indexes.end);
        present.map(|index| (index, self.entries[(index - self.indexes.start) as usize].1))
    }

    /// The bytes from the first entry to the last one, summed over the segments.
    fn bytes(&self) -> u64 {
        let (mut bytes, mut end) = (0, Position::default());
        for (_, Extent { at, bytes: own }) in &self.entries {
            let from = if at.segment == end.segment { end } else { *at };
            end = at.plus(*own);
            bytes += end.offset - from.offset;
        }
        bytes
    }

    pub(super) fn contents(&self) -> Contents {
        let top = self.entries.back();
        let top = top.map(|(term, _)| log_id(*term, self.indexes.end - 1));
        let last = top.or(self.purged);
        Contents {
            vote: self.vote,
            last,
            purged: self.purged,
            // A stale committed id is safe, one ahead of the log is not.
            committed: self.committed.min(last),
            peer_positions: self.peers.clone().into_iter().collect(),
            bytes: self.bytes(),
            dropped: None,
        }
    }
}
