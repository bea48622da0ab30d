//! The changed bytes of a page, and the parts of a change.

use std::borrow::Borrow;

use quorate_base::proto::store::{SqlChange, SqlDatabase, SqlPatch};
use quorate_runtime::limit;

use crate::error::SqlError;
use crate::pages::{Layer, Pages, zeros};

/// The most patches in one log entry. They hold about half a MiB at most, so that a write of a key
/// never waits long behind them.
pub const PART_PAGES: usize = 128;

/// The bytes of a range's offset and length.
const HEAD_BYTES: usize = 4;

/// The patch that turns the page `old` into `new`. A range ends before an unchanged word.
pub(crate) fn between(page: u32, old: &[u8], new: &[u8]) -> SqlPatch {
    let mut ranges = Vec::new();
    let differs = |at: &usize| old[*at] != new[*at];
    let words = (old.as_chunks::<8>().0, new.as_chunks::<8>().0);
    let is_same = |at: &usize| u64::from_ne_bytes(words.0[*at]) == u64::from_ne_bytes(words.1[*at]);
    let (mut behind, count) = (0, words.0.len());
    while let Some(first) = (behind..count).find(|at| !is_same(at)) {
        behind = (first..count).find(is_same).unwrap_or(count);
        let mut changed = (8 * first..8 * behind).filter(differs);
        let start = changed.next().expect("the first word differs");
        let end = changed.next_back().unwrap_or(start) + 1;
        for number in [start, end - start] {
            let number = u16::try_from(number).expect("a page is shorter than 64 KiB");
            ranges.extend_from_slice(&number.to_be_bytes());
        }
        ranges.extend_from_slice(&new[start..end]);
    }
    SqlPatch {
        page,
        ranges: ranges.into(),
        checksum: crc32fast::hash(new),
    }
}

/// The page after the patch. `None` if the patch is malformed or was made on other bytes.
pub(crate) fn apply(old: &[u8], patch: &SqlPatch) -> Option<Vec<u8>> {
    let mut page = old.to_vec();
    let mut rest = &patch.ranges[..];
    while !rest.is_empty() {
        let (head, tail) = rest.split_first_chunk::<HEAD_BYTES>()?;
        let start = usize::from(u16::from_be_bytes([head[0], head[1]]));
        let length = usize::from(u16::from_be_bytes([head[2], head[3]]));
        let (bytes, tail) = tail.split_at_checked(length)?;
        page.get_mut(start..start + length)?.copy_from_slice(bytes);
        rest = tail;
    }
    (crc32fast::hash(&page) == patch.checksum).then_some(page)
}

/// Makes the log entries for a layer one by one. There is at least one.
pub struct Parts<L> {
    layer: L,
    /// The next entry without its patches.
    head: SqlChange,
    /// The number of the last page that was compared.
    last: u32,
}

impl<L: Borrow<Layer>> Parts<L> {
    /// Begins with `layer`, which was made on the pages of `database`. `id` has to be random.
    pub fn new(database: &SqlDatabase, layer: L, id: u64) -> Self {
        let head = SqlChange {
            database_id: database.id,
            base: database.version,
            id,
            pages: layer.borrow().count,
            ..SqlChange::default()
        };
        Self {
            layer,
            head,
            last: 0,
        }
    }

    /// The next entry, which says whether another follows. `base` has the pages of the database.
    ///
    /// # Errors
    /// When `base` or a temporary file cannot be read.
    pub fn next(&mut self, base: &dyn Pages) -> Result<SqlChange, SqlError> {
        let (layer, mut part) = (self.layer.borrow(), self.head.clone());
        self.head.part += 1;
        while let Some(number) = layer.behind(self.last) {
            let new = layer.page(number)?.expect("the layer has named this page");
            let is_gained = number > base.count();
            let old = if is_gained {
                zeros()
            } else {
                base.page(number)?
            };
            if is_gained || old != new {
                if part.patches.len() >= limit!("limit/sql.part-pages", PART_PAGES) {
                    part.more = true;
                    break;
                }
                part.patches.push(between(number, &old, &new));
            }
            self.last = number;
        }
        Ok(part)
    }
}

/// All [`Parts`] of a small layer.
///
/// # Errors
/// As [`Parts::next`].
pub fn parts(
    database: &SqlDatabase,
    base: &dyn Pages,
    layer: &Layer,
    id: u64,
) -> Result<Vec<SqlChange>, SqlError> {
    let (mut parts, mut all) = (Parts::new(database, layer, id), Vec::new());
    while all.last().is_none_or(|last: &SqlChange| last.more) {
        all.push(parts.next(base)?);
    }
    Ok(all)
}
