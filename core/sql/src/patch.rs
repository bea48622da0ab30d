//! The changed bytes of a page, and the parts of a change.

use quorate_base::proto::store::{SqlChange, SqlDatabase, SqlPatch};
use quorate_runtime::limit;

use crate::error::SqlError;
use crate::pages::{Layer, PAGE_BYTES, Pages, zeros};

/// The most patches in one log entry. They hold about half a MiB at most, so that a write of a key
/// never waits long behind them.
pub const PART_PAGES: usize = 128;

/// The bytes of a range's offset and length. A shorter gap between two ranges is not worth a cut.
const HEAD_BYTES: usize = 4;

/// The patch that turns the page `old` into `new`.
pub(crate) fn between(page: u32, old: &[u8], new: &[u8]) -> SqlPatch {
    let mut ranges = Vec::new();
    let differs = |at: &usize| old[*at] != new[*at];
    let mut end = 0;
    while let Some(start) = (end..PAGE_BYTES).find(differs) {
        end = start + 1;
        while let Some(next) = (end..PAGE_BYTES.min(end + HEAD_BYTES + 1)).find(differs) {
            end = next + 1;
        }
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

/// The log entries for `layer`, which was made on `base`, the pages of `database`. There is at
/// least one. `id` has to be random.
///
/// # Errors
/// When `base` cannot be read.
pub fn parts(
    database: &SqlDatabase,
    base: &dyn Pages,
    layer: &Layer,
    id: u64,
) -> Result<Vec<SqlChange>, SqlError> {
    let mut patches = Vec::new();
    for (number, new) in &layer.pages {
        let is_gained = *number > base.count();
        let old = if is_gained {
            zeros()
        } else {
            base.page(*number)?
        };
        if is_gained || old != *new {
            patches.push(between(*number, &old, new));
        }
    }
    let mut parts = Vec::new();
    let mut patches = patches.into_iter();
    let most = limit!("limit/sql.part-pages", PART_PAGES);
    for part in 0.. {
        parts.push(SqlChange {
            database_id: database.id,
            base: database.version,
            id,
            part,
            patches: patches.by_ref().take(most).collect(),
            more: patches.len() > 0,
            pages: layer.count,
        });
        if patches.len() == 0 {
            break;
        }
    }
    Ok(parts)
}
