//! The Raft log on disk: entries, vote, committed id, purged id, and the positions of the peers.
//!
//! This module is synchronous and implements no trait of openraft. The log is a sequence of records
//! in *segments*. A segment is filled with zeros before its first use and recycled afterwards, so
//! an fsync writes no metadata. One call of [`SegmentLog::write`] is one *batch*: one write and one
//! fsync, whatever the number of steps in it. [`super`] decides what goes together.
//!
//! * A batch begins in a block of its own, so a torn write cannot harm an earlier batch.
//! * A batch counts wholly or not at all. It names the position that was synced before it. So the
//!   log can tell a torn last batch, which it drops, from earlier damage, which it refuses.
//! * A segment begins with everything but the entries, so the segments before it may go when their
//!   entries are purged.
//! * After a failed fsync the page cache shows bytes that the disk never got. So a log refuses
//!   every write after an error, and the next one writes the last batch again before it trusts it.
//!
//! | file | what it holds |
//! |---|---|
//! | `format.rs` | the bytes of headers, records and batches; pure |
//! | `index.rs` | what the records add up to, and where each entry is; pure |
//! | `replay.rs` | reads segments into an index, and tells damage from a torn end; pure |
//! | `files.rs` | the files: how segments are prepared, retired and recycled |
//! | `reader.rs` | reads entries, also those of a damaged log |
//! | `scan.rs` | checks the files of an open log |
//! | `tests.rs` | golden bytes, and damaged files |

mod files;
mod format;
mod index;
mod reader;
mod replay;
mod scan;

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

use self::files::{Segment, Segments};
use self::format::{Position, Record};
use self::index::Index;
pub use self::reader::{Inspection, SegmentReader};
use self::replay::Damage;
pub use self::scan::LogScan;
use crate::ids::NodeId;
use crate::raft::types::{Entry, LogId, Vote};
use crate::runtime::{Disk, planted};
use crate::storage::file_names::LOG_HEAD;
use crate::storage::sqlite::{DatabaseError, Databases, OpenMode, Registration};

/// One step of a write.
#[derive(Clone, Debug)]
pub enum Step {
    /// Adds entries behind the last one.
    Append(Vec<Entry>),
    /// Keeps this vote.
    Vote(Vote),
    /// Deletes the entries from this index on.
    TruncateFrom(u64),
    /// Deletes the entries up to this id, which becomes the purged id.
    PurgeTo(LogId),
    /// Removes the segments that wait to be recycled.
    GiveBack,
}

/// The position that a peer acknowledged to this node last: the highest term in which it
/// acknowledged anything, and the last log id in that term.
///
/// Positions are ordered by term first. A follower may rightly have a shorter log than it
/// acknowledged once, after another leader truncated it, but then it has that leader's higher term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerPosition {
    /// The term.
    pub term: u64,
    /// Term and index of the last entry it acknowledged.
    pub last: (u64, u64),
}

impl fmt::Display for PeerPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (term, index) = self.last;
        write!(f, "term {} and entry {index} of term {term}", self.term)
    }
}

/// Facts that may be lost in a crash. They cause no fsync of their own and go with the next write.
#[derive(Clone, Debug, Default)]
pub struct Piggyback {
    /// The committed id, when it moved.
    pub committed: Option<LogId>,
    /// Positions of peers that moved.
    pub peer_positions: Vec<(NodeId, PeerPosition)>,
}

impl Piggyback {
    /// Replaces the position of `node`.
    pub(super) fn set(&mut self, node: NodeId, position: PeerPosition) {
        self.peer_positions.retain(|(other, _)| *other != node);
        self.peer_positions.push((node, position));
    }
}

/// A last batch that is torn or damaged. The next write may overwrite it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DroppedBatch {
    /// So many entries fit into its bytes.
    pub most_entries: u32,
    /// The number of its segment.
    pub segment: u64,
    /// Its first byte there.
    pub offset: u64,
}

/// The contents of a log when it is opened.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// The vote.
    pub vote: Option<Vote>,
    /// The last entry, or the purged id when there is none.
    pub last: Option<LogId>,
    /// The last id that was purged.
    pub purged: Option<LogId>,
    /// The committed id; never beyond `last`.
    pub committed: Option<LogId>,
    /// The last known positions of the peers.
    pub peer_positions: Vec<(NodeId, PeerPosition)>,
    /// The bytes of the entries, with the padding between them.
    pub bytes: u64,
    /// The last batch, if it was left out.
    pub dropped: Option<DroppedBatch>,
}

/// The writing half.
pub struct SegmentLog {
    segments: Arc<Segments>,
    index: Arc<Mutex<Index>>,
    /// The segment that holds the last batch.
    current: Arc<Segment>,
    /// The end of the last batch. Everything before it is synced.
    end: Position,
    registration: Arc<Registration>,
}

impl SegmentLog {
    /// Opens the log of the node `owner`. The returned contents are durable.
    ///
    /// # Errors
    /// When the log is missing and `mode` forbids creating it, when it is open already, damaged or
    /// another node's, or when the disk fails. A refused log is not changed.
    pub fn open(
        disk: Arc<dyn Disk>,
        databases: &Databases,
        mode: OpenMode,
        owner: NodeId,
    ) -> Result<(Self, Contents), DatabaseError> {
        let registration = Arc::new(Registration::exclusive(databases, LOG_HEAD)?);
        if mode == OpenMode::CreateIfMissing {
            Segments::create_if_missing(&disk, databases.directory(), owner)?;
        }
        let (segments, mut replayed) = Segments::read(disk, databases.directory())?;
        // Beside a foreign `log.head` each segment looks damaged, so the owner comes first.
        if !matches!(replayed.damage, Some(Damage::HeadMissing | Damage::Head)) {
            segments.check_owner(owner)?;
        }
        if let Some(damage) = replayed.damage {
            return Err(segments.refusal(damage));
        }
        let (at, batch) = replayed.last_batch;
        let current = segments.get(at.segment);
        let current = current.expect("the last batch was read from a segment");
        // The process that wrote this batch, or renamed a file, may have ended before its fsync.
        segments.write(&current, at.offset, &batch)?;
        segments.sync(&current)?;
        segments.sync_names()?;
        replayed.index.synced = at.plus(batch.len());
        let contents = Contents {
            dropped: replayed.dropped,
            ..replayed.index.contents()
        };
        let segment_log = Self {
            segments: Arc::new(segments),
            index: Arc::new(Mutex::new(replayed.index)),
            current,
            end: at.plus(batch.len()),
            registration,
        };
        Ok((segment_log, contents))
    }

    /// A reader that sees each batch from its fsync on.
    #[must_use]
    pub fn reader(&self) -> SegmentReader {
        SegmentReader::new(Arc::clone(&self.segments), Arc::clone(&self.index))
    }

    /// Writes `steps` in order, and `piggyback`, as one batch. All of it is durable when this
    /// returns. Returns the bytes that the batch takes in its segment.
    ///
    /// # Errors
    /// When the disk fails or is full, or an entry does not follow the last one. Then none of the
    /// steps counts as written, and nothing more is written.
    pub fn write(&mut self, steps: &[Step], piggyback: &Piggyback) -> Result<u64, DatabaseError> {
        self.registration.check_writable()?;
        let records = records(steps, piggyback);
        let gives_back = steps.iter().any(|step| matches!(step, Step::GiveBack));
        let mut written = Ok(0);
        // A node with a full disk gives back again and again, which must take no space.
        if !(gives_back && records.is_empty()) {
            written = self.write_batch(records);
        }
        if gives_back {
            written = written.and_then(|bytes| self.segments.remove_spares().map(|()| bytes));
        }
        written.inspect_err(|error| self.registration.forbid_writes(error))
    }

    fn write_batch(&mut self, mut records: Vec<Record>) -> Result<u64, DatabaseError> {
        let checked = self.index.lock().check(&records);
        checked.map_err(|detail| self.segments.corrupt(self.end.segment, detail))?;
        let head = self.segments.head();
        let mut at = self.end;
        if !self.current.takes(at.offset, format::estimate(&records)) {
            at = head.first_batch(at.segment + 1);
            // The first call takes no lock, so the write does not wait for a recycling.
            if !self.segments.is_prepared(at.segment) {
                self.segments.prepare(at.segment)?;
            }
            let next = self.segments.get(at.segment);
            self.current = next.expect("a prepared segment is open");
            records.splice(..0, self.index.lock().beginning());
        }
        assert!(
            self.end <= at,
            "positions only grow: {at:?} after {:?}",
            self.end
        );
        assert!(
            at.offset.is_multiple_of(head.block),
            "a batch begins in a block of its own: {at:?}"
        );
        let (batch, extents) = format::encode_batch(&head, at, self.end, &records);
        self.segments.write(&self.current, at.offset, &batch)?;
        self.segments.sync(&self.current)?;
        self.end = at.plus(batch.len());
        let mut index = self.index.lock();
        index.synced = self.end;
        for (record, extent) in records.iter().zip(extents) {
            index.apply(record, extent);
        }
        Ok(batch.len() as u64)
    }

    /// The work on segments that is due, if any. It may run on another thread, concurrently with
    /// the next writes. Without it a write prepares its own segment, and none is recycled.
    #[must_use]
    pub fn recycling(&self) -> Option<Recycling> {
        let first_needed = self.index.lock().first_at().unwrap_or(self.end).segment;
        assert!(
            first_needed <= self.end.segment,
            "the segment of the last batch is never recycled"
        );
        let next = self.end.segment + 1;
        let is_half_full = self.end.offset >= self.current.bytes() / 2;
        let next = (is_half_full && !self.segments.is_prepared(next)).then_some(next);
        (next.is_some() || self.segments.has_before(first_needed)).then(|| Recycling {
            segments: Arc::clone(&self.segments),
            first_needed,
            next,
            registration: Arc::clone(&self.registration),
        })
    }
}

/// Retires the segments whose entries are purged, and prepares the next segment.
pub struct Recycling {
    segments: Arc<Segments>,
    first_needed: u64,
    next: Option<u64>,
    registration: Arc<Registration>,
}

impl Recycling {
    /// Does the work. On a full disk it stays due.
    ///
    /// # Errors
    /// When the disk fails. The [`SegmentLog`] then refuses every further write.
    pub fn run(self) -> Result<(), DatabaseError> {
        self.registration.check_writable()?;
        let retired = self.segments.retire(self.first_needed);
        let done = retired.and_then(
            |()| match self.next.map(|next| self.segments.prepare(next)) {
                None | Some(Ok(()) | Err(DatabaseError::Full { .. })) => Ok(()),
                Some(Err(error)) => Err(error),
            },
        );
        done.inspect_err(|error| self.registration.forbid_writes(error))
    }
}

fn records(steps: &[Step], piggyback: &Piggyback) -> Vec<Record> {
    let mut records = Vec::new();
    for step in steps {
        match step {
            Step::Append(entries) => records.extend(entries.iter().cloned().map(Record::Entry)),
            Step::Vote(_) if planted!("bug/log.vote-not-written") => {}
            Step::Vote(vote) => records.push(Record::Vote(*vote)),
            Step::TruncateFrom(index) => records.push(Record::TruncateFrom(*index)),
            Step::PurgeTo(id) => records.push(Record::PurgeTo(*id)),
            Step::GiveBack => {}
        }
    }
    records.extend(piggyback.committed.map(Record::Committed));
    let positions = piggyback.peer_positions.iter();
    records.extend(positions.map(|(node, position)| Record::Peer(*node, *position)));
    records
}

#[cfg(test)]
pub(crate) mod tests;
