//! Checks the files of an open log, by the replay that its next start would run.

use std::sync::Arc;

use super::files::Segments;
use super::format::{Header, Position};
use super::replay::{Damage, Replay};
use crate::storage::file_names::LogFile;
use crate::storage::sqlite::DatabaseError;

/// A check in progress. It delays neither writes nor the recycling of segments.
pub struct LogScan {
    segments: Arc<Segments>,
    replay: Replay,
    /// The number of the next segment.
    next: u64,
    /// The end of the log when the check began.
    end: Position,
    bytes: u64,
}

impl LogScan {
    pub(super) fn new(segments: Arc<Segments>, end: Position) -> Self {
        Self {
            replay: Replay::new(segments.head()),
            segments,
            next: 0,
            end,
            bytes: 0,
        }
    }

    /// Reads one segment. The last step returns the bytes that all steps have read.
    ///
    /// # Errors
    /// When a file is damaged or missing, or the disk fails.
    pub fn step(&mut self) -> Result<Option<u64>, DatabaseError> {
        let segments = &self.segments;
        let Some(number) = segments
            .first_from(self.next)
            .filter(|it| *it <= self.end.segment)
        else {
            return self.check_head().map(|()| Some(self.bytes));
        };
        let content = segments.content(LogFile::Segment(number));
        if segments.get(number).is_none() {
            // The segment was retired during the read.
            return Ok(None);
        }
        let mut content = content?.ok_or_else(|| segments.refusal(Damage::Missing(number)))?;
        if number != self.next {
            // All earlier segments are retired.
            self.replay = Replay::new(segments.head());
        }
        (self.next, self.bytes) = (number + 1, self.bytes + content.len() as u64);
        let is_last = number == self.end.segment;
        if is_last && let Some(being_written) = content.get_mut(self.end.offset as usize..) {
            being_written.fill(0);
        }
        self.replay.segment(number, &content.into());
        let damage = self.replay.damage_before(self.end).filter(|_| is_last);
        damage.map_or(Ok(None), |damage| Err(segments.refusal(damage)))
    }

    fn check_head(&self) -> Result<(), DatabaseError> {
        let damage = match self.segments.content(LogFile::Head)? {
            Some(bytes) if Header::decode(&bytes).is_some() => return Ok(()),
            Some(_) => Damage::Head,
            None => Damage::HeadMissing,
        };
        Err(self.segments.refusal(damage))
    }
}
