//! Compaction. It takes effect for readers at once, and a sweep deletes the old versions later, in
//! small steps.
//!
//! The compacted revision is replicated. The progress of the sweep is local to each node and
//! changes no response and no digest. The sweep needs no index by key. Each version up to the
//! compacted revision points back to the version that it replaced, and the sweep deletes that older
//! version. If the version itself is a deletion, it is deleted too, and so is the key's row unless
//! the key has a newer version. The versions of the compacted revision itself stay until the next
//! compaction, because a watch may start there. The versions that they replaced are deleted at
//! once, so one deletion and one compaction are enough to get below the quota.

use rusqlite::{Connection, params};

use super::counters::Counters;
use super::error::{Rejection, StateError};
use super::position::Position;

/// Sets the compacted revision.
pub(super) fn compact(counters: &mut Counters, revision: i64) -> Result<(), Rejection> {
    if revision <= counters.compacted {
        return Err(Rejection::Compacted);
    }
    if revision > counters.revision {
        return Err(Rejection::FutureRevision);
    }
    counters.compact(revision);
    Ok(())
}

/// The progress of the sweep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sweep {
    /// There is more to delete.
    More,
    /// Everything is deleted.
    Done,
    /// The sweep waits, because a snapshot is being read.
    Pinned,
}

/// The position at which the sweep ends for now.
pub(super) fn end(counters: &Counters) -> Position {
    match counters.compacted {
        ..=0 => Position::NONE,
        compacted => counters.end_of(compacted),
    }
}

/// Looks at the next `limit` versions and deletes what compaction has made obsolete.
pub(super) fn sweep(
    connection: &Connection,
    counters: &mut Counters,
    limit: u32,
) -> Result<Sweep, StateError> {
    let bound = end(counters);
    let kept = counters.start_of(counters.compacted);
    let mut versions = connection.prepare_cached("SELECT position, prev, version, key FROM history WHERE position >= ?1 AND position < ?2 ORDER BY position")?;
    let mut forget = connection.prepare_cached("DELETE FROM history WHERE position = ?1")?;
    let mut forget_key =
        connection.prepare_cached("DELETE FROM keys WHERE key = ?1 AND head = ?2")?;
    let page = versions.query_map(params![counters.swept.0, bound.0], |row| {
        Ok((
            Position(row.get(0)?),
            Position(row.get(1)?),
            row.get::<_, i64>(2)? == 0,
            row.get::<_, Vec<u8>>(3)?,
        ))
    })?;
    // All rows are read before any is deleted: it is undefined whether a running SELECT sees
    // deletes of its own connection.
    let limit = usize::try_from(limit).expect("a page fits");
    let page = page.take(limit).collect::<Result<Vec<_>, _>>()?;
    let full = page.len() == limit;
    for (position, prev, deleted, key) in page {
        if prev != Position::NONE && prev < kept {
            forget.execute([prev.0])?;
        }
        if deleted && position < kept {
            forget.execute([position.0])?;
            forget_key.execute(params![key, position.0])?;
        }
        counters.swept = Position(position.0 + 1);
    }
    if full {
        return Ok(Sweep::More);
    }
    counters.swept = counters.swept.max(bound);
    Ok(Sweep::Done)
}
