//! The checksums of the pages that this process has written to a write-ahead log.
//!
//! That file starts over again and again. After a lost write, a frame still holds a page of an
//! earlier round with a valid checksum. SQLite would find that only in its next recovery.

use std::sync::Arc;

use parking_lot::Mutex;

/// Frames behind so many are not remembered. A usual log has some thousand.
const MOST_FRAMES: usize = 1 << 18;

/// A checksum for each frame, shared by all connections to one database.
#[derive(Clone, Debug, Default)]
pub(super) struct WrittenFrames(Arc<Mutex<Vec<Option<u32>>>>);

impl WrittenFrames {
    /// Notes that a page with this checksum goes to the frame of this number.
    pub(super) fn note(&self, frame: usize, sum: u32) {
        let mut sums = self.0.lock();
        if (sums.len()..MOST_FRAMES).contains(&frame) {
            sums.resize(frame + 1, None);
        }
        if let Some(noted) = sums.get_mut(frame) {
            *noted = Some(sum);
        }
    }

    /// Whether a page with another checksum than `sum` was written to this frame last.
    pub(super) fn is_stale(&self, frame: usize, sum: u32) -> bool {
        matches!(self.0.lock().get(frame), Some(Some(noted)) if *noted != sum)
    }
}
