//! Reads the entries of a log, also those of a damaged one.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::files::{Segment, Segments};
use super::format::{Extent, Record};
use super::index::Index;
use super::{Contents, LogScan};
use crate::raft::types::Entry;
use crate::runtime::Disk;
use crate::storage::sqlite::DatabaseError;

/// The reading half. It checks each record again, so a flipped bit is never another command.
pub struct SegmentReader {
    segments: Arc<Segments>,
    index: Arc<Mutex<Index>>,
}

/// The records of neighbouring entries, which one read fetches.
struct Run {
    segment: Arc<Segment>,
    whole: Extent,
    entries: Vec<(u64, Extent)>,
}

impl SegmentReader {
    pub(super) fn new(segments: Arc<Segments>, index: Arc<Mutex<Index>>) -> Self {
        Self { segments, index }
    }

    /// Reads the entries of `range` that are present, until it has about `max_bytes`. It returns at
    /// least one if there is one.
    ///
    /// # Errors
    /// When an entry fails its checksum, or the disk fails.
    pub fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<Entry>, DatabaseError> {
        let (head, mut entries) = (self.segments.head(), Vec::new());
        for run in self.runs(&range, max_bytes) {
            let Extent { at, bytes } = run.whole;
            let mut rest = Bytes::from(self.segments.read_at(&run.segment, at.offset, bytes)?);
            for (index, extent) in run.entries {
                let record = rest.split_to(extent.bytes.min(rest.len()));
                let Some(Record::Entry(entry)) = Record::decode(&head, extent.at, &record) else {
                    let detail = format!("log entry {index} fails its checksum");
                    return Err(self.segments.corrupt(at.segment, detail));
                };
                entries.push(entry);
            }
        }
        Ok(entries)
    }

    /// Begins a check of all that is synced now.
    #[must_use]
    pub fn scan(&self) -> LogScan {
        LogScan::new(Arc::clone(&self.segments), self.index.lock().synced)
    }

    /// Finds the records under the lock of the index, so that no segment is retired meanwhile.
    fn runs(&self, range: &Range<u64>, max_bytes: usize) -> Vec<Run> {
        let (mut runs, mut bytes) = (Vec::<Run>::new(), 0);
        let locked = self.index.lock();
        for (index, extent) in locked.find(range) {
            match runs.last_mut() {
                Some(run) if run.whole.at.plus(run.whole.bytes) == extent.at => {
                    run.whole.bytes += extent.bytes;
                    run.entries.push((index, extent));
                }
                _ => {
                    let segment = self.segments.get(extent.at.segment);
                    runs.push(Run {
                        segment: segment.expect("a segment stays while an entry needs it"),
                        whole: extent,
                        entries: vec![(index, extent)],
                    });
                }
            }
            bytes += extent.bytes;
            if bytes >= max_bytes {
                break;
            }
        }
        runs
    }
}

/// What can be read of a log that may be damaged.
pub struct Inspection {
    /// The contents. After damage the last id is that of the last part.
    pub contents: Contents,
    /// The entries between the damaged places, oldest part first. An intact log has one part.
    pub parts: Vec<SegmentReader>,
    /// Why a node would refuse this log.
    pub damage: Option<DatabaseError>,
}

impl Inspection {
    /// Reads the whole log in `directory`, and changes nothing.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn of(disk: Arc<dyn Disk>, directory: &Path) -> Result<Self, DatabaseError> {
        let (segments, replayed) = Segments::read(disk, directory)?;
        let segments = Arc::new(segments);
        let reader = |index| SegmentReader::new(Arc::clone(&segments), Arc::new(Mutex::new(index)));
        let contents = Contents {
            dropped: replayed.dropped,
            ..replayed.index.contents()
        };
        let parts = replayed.earlier.into_iter().chain([replayed.index]);
        Ok(Self {
            contents,
            parts: parts.map(reader).collect(),
            damage: replayed.damage.map(|damage| segments.refusal(damage)),
        })
    }
}
