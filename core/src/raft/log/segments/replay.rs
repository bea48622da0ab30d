//! Reads the segments of a log into an index, and tells damage from a torn end.
//!
//! The replay looks for an opening record in every block that no valid batch covers. The position
//! that such a record names as synced decides what it means:
//!
//! * **The end of the last valid batch:** this is the next batch, or a torn attempt at it.
//! * **An earlier position:** this is a torn attempt that a later batch has replaced.
//! * **A later position:** a batch was synced and is not valid any more. The log is damaged.
//!
//! The replay continues after damage, so that a recovery can use the entries behind it.

use std::mem::replace;
use std::ops::Range;

use bytes::Bytes;

use super::DroppedBatch;
use super::format::{Extent, Header, Opening, Position, Record, remains};
use super::index::{Index, remaining};
use crate::ids::NodeId;

/// Why a log cannot be trusted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Damage {
    /// The file `log.head` is missing.
    HeadMissing,
    /// The file `log.head` fails its checksum.
    Head,
    /// The segment of this number is missing.
    Missing(u64),
    /// The segment of this number is damaged, as the text says.
    Segment(u64, String),
}

/// The result of a replay.
#[derive(Debug, Default)]
pub(super) struct Replayed {
    /// The log. After damage it has only the entries behind that damage.
    pub(super) index: Index,
    /// The log as it was before each damaged batch, oldest first.
    pub(super) earlier: Vec<Index>,
    /// The last valid batch, with its padding. A log without damage has one.
    pub(super) last_batch: (Position, Vec<u8>),
    /// The invalid batch behind the last valid one.
    pub(super) dropped: Option<DroppedBatch>,
    /// The first damage.
    pub(super) damage: Option<Damage>,
}

/// A replay in progress.
pub(super) struct Replay {
    head: Header,
    found: Replayed,
    /// The numbers of the first and the last segment so far.
    segments: Option<(u64, u64)>,
    /// The end of the last valid batch.
    end: Option<Position>,
    /// The indexes of the entries that only segments before the first one hold. Later records must
    /// purge or truncate all of them.
    absent: Range<u64>,
}

impl Replay {
    /// Begins the replay of the log with this `head`.
    pub(super) fn new(head: Header) -> Self {
        Self {
            head,
            found: Replayed::default(),
            segments: None,
            end: None,
            absent: 0..0,
        }
    }

    fn note(&mut self, damage: Damage) {
        self.found.damage.get_or_insert(damage);
    }

    /// Replays the next segment, whose content is `file`.
    pub(super) fn segment(&mut self, segment: u64, file: &Bytes) {
        let (first, before) = self.segments.unwrap_or((segment, segment - 1));
        self.segments = Some((first, segment));
        if before + 1 != segment {
            self.note(Damage::Missing(before + 1));
        }
        if let Err(detail) = self.check_header(segment, file) {
            self.note(Damage::Segment(segment, detail));
        }
        let (mut at, mut last) = (self.head.first_batch(segment), None);
        while at.offset < file.len() as u64 {
            let rest = file.slice(at.offset as usize..);
            let bytes = self.batch(at, &rest, first);
            self.found.dropped = match bytes {
                Some(_) => None,
                None => self.found.dropped.max(self.dropped(at, &rest)),
            };
            last = bytes.map(|bytes| (at, rest.slice(..bytes))).or(last);
            at = at.plus(self.head.padded(bytes.unwrap_or(1)));
        }
        if let Some((at, batch)) = last {
            let mut batch = batch.to_vec();
            batch.resize(self.head.padded(batch.len()), 0);
            self.found.last_batch = (at, batch);
        }
    }

    /// The invalid batch that `bytes` begin with, if the next batch belongs at `at`.
    fn dropped(&self, at: Position, bytes: &Bytes) -> Option<DroppedBatch> {
        let end = self
            .end
            .filter(|end| at == *end || at == self.head.first_batch(end.segment + 1))?;
        Some(DroppedBatch {
            most_entries: remains(&self.head, at, end, bytes)?,
            segment: at.segment,
            offset: at.offset,
        })
    }

    fn check_header(&self, segment: u64, file: &[u8]) -> Result<(), String> {
        let header = Header::decode(file).ok_or("its header is not that of a log segment")?;
        let (length, owner) = (file.len() as u64, NodeId(header.owner));
        if header.salt != self.head.salt {
            Err(format!("it is from another log, of node {owner}"))
        } else if header.segment != segment {
            Err(format!("it holds segment {}", header.segment))
        } else if length < header.bytes {
            Err(format!("it was cut to {length} of {} bytes", header.bytes))
        } else {
            Ok(())
        }
    }

    /// Applies the batch that `bytes` begin with, if it is valid. Returns its bytes without
    /// padding. `first` is the number of the oldest segment.
    fn batch(&mut self, at: Position, bytes: &Bytes, first: u64) -> Option<usize> {
        let opening = Opening::decode(&self.head, at, bytes)?;
        let synced = opening.synced;
        let follows_damage = match self.end {
            Some(end) if synced < end => return None,
            Some(end) => synced > end,
            None => synced.segment >= first,
        };
        if follows_damage {
            self.note(lost_before(synced));
        }
        let records = opening.records(&self.head, at, bytes)?;
        if follows_damage {
            // The lost batch may have replaced any of the entries before it.
            let behind = self.found.index.without_entries();
            let before = replace(&mut self.found.index, behind);
            self.found.earlier.push(before);
        }
        if let Err(detail) = self.apply(&records) {
            self.note(Damage::Segment(at.segment, detail));
            return None;
        }
        self.end = Some(at.plus(self.head.padded(opening.bytes)));
        Some(opening.bytes)
    }

    fn apply(&mut self, records: &[(Record, Extent)]) -> Result<(), String> {
        let index = &mut self.found.index;
        index.check(records.iter().map(|(record, _)| record))?;
        for (record, extent) in records {
            self.absent = match record {
                Record::Begin(indexes) if self.end.is_none() => indexes.clone(),
                _ => remaining(&self.absent, record),
            };
            index.apply(record, *extent);
        }
        Ok(())
    }

    /// The first damage so far, in a log that is known to be synced up to `synced`.
    pub(super) fn damage_before(&self, synced: Position) -> Option<Damage> {
        let lost = || (self.end != Some(synced)).then(|| lost_before(synced));
        self.found.damage.clone().or_else(lost)
    }

    /// Ends the replay, and checks that no segment is missing at either end.
    pub(super) fn finish(mut self) -> Replayed {
        match self.segments {
            None => self.note(Damage::Missing(self.head.segment)),
            Some((_, last)) if last < self.head.segment => self.note(Damage::Missing(last + 1)),
            Some((1, _)) if self.end.is_none() => {
                self.note(Damage::Segment(1, "it holds no valid batch".to_owned()));
            }
            Some((first, _)) if self.end.is_none() || !self.absent.is_empty() => {
                self.note(Damage::Missing(first - 1));
            }
            Some(_) => {}
        }
        self.found
    }
}

fn lost_before(synced: Position) -> Damage {
    let detail = format!("a synced batch before byte {} is lost", synced.offset);
    Damage::Segment(synced.segment, detail)
}
