//! Deletes the rows that no reader sees. Each node does that by itself, at its own pace.
//!
//! A command marks the ranges of pages in which it may leave old rows. The marks are in memory
//! only, so the first sweep after a start looks at the index of all pages.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_base::proto::store::SqlDatabase;
use quorate_runtime::{Instant, limit};
use rusqlite::{Connection, OptionalExtension as _};

use crate::mvcc::Mvcc;
use crate::pins::Version;
use crate::store;

/// The pages that share a mark.
const CHUNK_PAGES: u32 = 64;
/// A step ends when it has deleted so many rows, or has looked at so many chunks.
const STEP: (usize, usize) = (256, 64);
/// The old pages that the readers of any database may keep while SQL has no room.
const LEAST_KEPT: usize = 256;
/// With room they may keep this many times more, or two copies of the database.
const KEPT_FACTOR: usize = 64;

/// The id of a database, and the number of a chunk of its pages.
type Chunk = (u64, u32);

/// The chunks that may have old or staged rows.
#[derive(Debug, Default)]
pub(crate) struct Marks {
    chunks: BTreeSet<Chunk>,
    /// Whether all other chunks are known to have none.
    is_complete: bool,
}

impl Mvcc {
    /// Whether a sweep may find something.
    #[must_use]
    pub fn needs_sweep(&self) -> bool {
        let marks = self.marks.lock();
        !marks.is_complete || !marks.chunks.is_empty()
    }

    pub(crate) fn mark(&self, id: u64, pages: RangeInclusive<u32>) {
        let chunks = pages.start() / CHUNK_PAGES..=pages.end() / CHUNK_PAGES;
        self.marks
            .lock()
            .chunks
            .extend(chunks.map(|chunk| (id, chunk)));
    }

    /// Marks all stored pages, also those of dropped databases.
    fn mark_all(&self, store: &Connection) -> rusqlite::Result<()> {
        let mut last = store.prepare(
            "SELECT db, page FROM sql_pages WHERE db <= ?1 ORDER BY db DESC, page DESC LIMIT 1",
        )?;
        let mut highest = Some(i64::MAX);
        while let Some((id, page)) = last
            .query_row([highest], |row| <(i64, u32)>::try_from(row))
            .optional()?
        {
            self.mark(id.cast_unsigned(), 1..=page);
            highest = id.checked_sub(1);
        }
        self.marks.lock().is_complete = true;
        Ok(())
    }
}

/// The rows of one database that have to stay.
pub(crate) struct Needed {
    id: u64,
    /// A dropped database has no pages in this version.
    newest: Version,
    /// Whether the rows after `newest` belong to a change that may still commit.
    is_staging: bool,
    readable: BTreeSet<Version>,
}

/// The numbers of rows that [`Needed::prune`] has met, beside those of the newest version.
#[derive(Default)]
pub(crate) struct Pruned {
    deleted: usize,
    pinned: usize,
    staged: usize,
}

impl Needed {
    pub(crate) fn of(mvcc: &Mvcc, id: u64, database: Option<&SqlDatabase>) -> Self {
        let dropped = Version {
            index: u64::MAX,
            pages: 0,
        };
        Self {
            id,
            newest: database.map_or(dropped, Version::of),
            is_staging: database.is_some_and(store::is_staging),
            readable: mvcc.readable(id),
        }
    }

    /// Deletes all other rows of these `pages`.
    pub(crate) fn prune(
        &self,
        store: &Connection,
        mvcc: &Mvcc,
        pages: RangeInclusive<u32>,
    ) -> rusqlite::Result<Pruned> {
        let mut rows = store.prepare_cached(
            "SELECT page, since, rowid FROM sql_pages WHERE db = ?1 AND page BETWEEN ?2 AND ?3 ORDER BY page, since",
        )?;
        let bounds = (self.id.cast_signed(), pages.start(), pages.end());
        let rows = rows.query_map(bounds, |row| <(u32, u64, i64)>::try_from(row))?;
        let (rows, mut pruned) = (rows.collect::<Result<Vec<_>, _>>()?, Pruned::default());
        for (place, &(page, since, rowid)) in rows.iter().enumerate() {
            let next = rows.get(place + 1).filter(|next| next.0 == page);
            let valid = since..next.map_or(u64::MAX, |next| next.1);
            let sees = |version: &Version| page <= version.pages && valid.contains(&version.index);
            if since > self.newest.index && self.is_staging {
                pruned.staged += 1;
            } else if sees(&self.newest) {
                continue;
            } else if since <= self.newest.index && self.readable.iter().any(sees) {
                pruned.pinned += 1;
            } else {
                store
                    .prepare_cached("DELETE FROM sql_pages WHERE rowid = ?1")?
                    .execute([rowid])?;
                mvcc.added.lock().remove(&(self.id, page, since));
                pruned.deleted += 1;
            }
        }
        Ok(pruned)
    }
}

/// One pass over all marks, in short steps.
#[derive(Debug, Default)]
pub struct Sweep {
    next: Chunk,
    /// By the id of a database: its newest version, and the old rows that stay for its readers.
    pinned: BTreeMap<u64, (u64, usize)>,
}

impl Sweep {
    /// Takes a step inside the caller's transaction. Returns the number of deleted rows, or `None`
    /// after the last step.
    ///
    /// # Errors
    /// When `store` cannot be read or written.
    pub fn step(&mut self, store: &Connection, mvcc: &Mvcc) -> rusqlite::Result<Option<usize>> {
        if !mvcc.marks.lock().is_complete {
            mvcc.mark_all(store)?;
        }
        let chunks = Vec::from_iter(
            mvcc.marks
                .lock()
                .chunks
                .range(self.next..)
                .take(STEP.1)
                .copied(),
        );
        let Some(&(id, _)) = chunks.first() else {
            return Ok(None);
        };
        let databases = store::databases(store)?;
        let needed = Needed::of(mvcc, id, databases.iter().find(|it| it.id == id));
        let mut deleted = 0;
        for chunk in chunks.into_iter().filter(|chunk| chunk.0 == id) {
            let first = chunk.1 * CHUNK_PAGES;
            let pruned = needed.prune(store, mvcc, first..=first + (CHUNK_PAGES - 1))?;
            if pruned.pinned + pruned.staged == 0 {
                mvcc.marks.lock().chunks.remove(&chunk);
            }
            let pinned = self.pinned.entry(id).or_default();
            *pinned = (needed.newest.index, pinned.1 + pruned.pinned);
            self.next = (id, chunk.1 + 1);
            deleted += pruned.deleted;
            if deleted >= STEP.0 {
                break;
            }
        }
        Ok(Some(deleted))
    }

    /// Ends the pins that this pass has found to keep too much, or to keep it for `longest`.
    /// Returns whether another pass can delete more.
    #[must_use]
    pub fn expire_pins(
        &self,
        mvcc: &Mvcc,
        now: Instant,
        longest: Duration,
        has_room: bool,
    ) -> bool {
        let (least, mut has_ended) = (limit!("limit/sql.kept-pages", LEAST_KEPT), false);
        for (&id, &(newest, pinned)) in &self.pinned {
            let largest = mvcc.pins.versions(id).iter().map(|it| it.pages).max();
            let allowed = match has_room {
                true => (KEPT_FACTOR * least).max(2 * largest.unwrap_or(0) as usize),
                false => least,
            };
            has_ended |= mvcc
                .pins
                .expire((id, newest), (now, longest), pinned > allowed);
        }
        has_ended
    }
}
