//! Finding the versions in a range, and fetching their values.
//!
//! Reads beside the writer do both in slices: `range.rs` explains why.

use bytes::Bytes;
use rusqlite::blob::Blob;
use rusqlite::{Connection, ErrorCode, MAIN_DB, OptionalExtension};

use super::change::LONGEST_RESPONSE;
use super::checksum::Label;
use super::collected::{Collected, Narrow};
use super::error::{ReadError, StateError};
use super::keyspace::{KeyVersion, version_before};
use super::position::Position;
use crate::proto::mvccpb::KeyValue;

/// The keys that a request selects with `key` and `range_end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bounds<'r> {
    /// A single key: `range_end` is empty.
    One(&'r [u8]),
    /// The keys from the first up to the second, which is excluded.
    Between(&'r [u8], &'r [u8]),
    /// All keys from this one on: `range_end` is a zero byte.
    From(&'r [u8]),
}

impl<'r> Bounds<'r> {
    pub(super) fn new(key: &'r [u8], range_end: &'r [u8]) -> Self {
        match range_end {
            [] => Self::One(key),
            [0] => Self::From(key),
            end => Self::Between(key, end),
        }
    }

    /// An SQL condition on the column `key` with parameters ?1 and ?2, and their values. With
    /// `after`, it selects only the keys of the range after that one.
    pub(super) fn condition<'a>(
        &self,
        after: Option<&'a [u8]>,
    ) -> (&'static str, [Option<&'a [u8]>; 2])
    where
        'r: 'a,
    {
        match (*self, after) {
            (Self::One(key), None) => ("key = ?1 AND ?2 IS NULL", [Some(key), None]),
            (Self::One(_), Some(_)) => ("0 AND ?1 IS NULL AND ?2 IS NULL", [None, None]),
            (Self::Between(key, end), None) => ("key >= ?1 AND key < ?2", [Some(key), Some(end)]),
            (Self::Between(_, end), Some(_)) => ("key > ?1 AND key < ?2", [after, Some(end)]),
            (Self::From(key), None) => ("key >= ?1 AND ?2 IS NULL", [Some(key), None]),
            (Self::From(_), Some(_)) => ("key > ?1 AND ?2 IS NULL", [after, None]),
        }
    }
}

/// Bytes of values after which a slice ends.
const SLICE_BYTES: usize = 8 << 20;

/// The division of a read into slices.
pub(super) struct Slices<'p> {
    /// Keys (deleted ones included) or values in one slice.
    rows: usize,
    /// Bytes of values after which a slice ends.
    bytes: usize,
    /// Whether counting the keys of a range may exceed a slice.
    counts_all: bool,
    /// Runs between two slices and ends the transaction of the read. Fails when the given revision
    /// cannot be read any more.
    pause: &'p mut dyn FnMut(i64) -> Result<(), ReadError>,
}

impl<'p> Slices<'p> {
    /// Slices with this number of keys.
    pub(super) fn of(rows: usize, pause: &'p mut dyn FnMut(i64) -> Result<(), ReadError>) -> Self {
        Self {
            rows,
            bytes: crate::runtime::limit!("limit/page.bytes", SLICE_BYTES),
            counts_all: true,
            pause,
        }
    }

    /// A single slice, so `pause` is never called.
    pub(super) fn whole(pause: &'p mut dyn FnMut(i64) -> Result<(), ReadError>) -> Self {
        Self {
            rows: usize::MAX,
            bytes: usize::MAX,
            counts_all: true,
            pause,
        }
    }

    /// One slice of this size. A read that needs more ends with the error of `give_up`.
    pub(super) fn first_only(
        rows: usize,
        bytes: usize,
        give_up: &'p mut dyn FnMut(i64) -> Result<(), ReadError>,
    ) -> Self {
        Self {
            rows,
            bytes,
            counts_all: false,
            pause: give_up,
        }
    }

    /// Number of existing keys in a range at the current `revision`.
    pub(super) fn count(
        &mut self,
        connection: &Connection,
        bounds: &Bounds<'_>,
        revision: i64,
    ) -> Result<i64, ReadError> {
        if !self.counts_all {
            if let Some(count) = count_few(connection, bounds, self.rows)? {
                return Ok(count);
            }
            (self.pause)(revision)?;
        }
        Ok(count(connection, bounds)?)
    }
}

/// A version in the range, without its value.
pub(super) struct FoundVersion {
    pub(super) key: Bytes,
    pub(super) version: KeyVersion,
}

/// The existing keys of a range after `after`, at most `limit` of them.
pub(super) fn existing_keys(
    connection: &Connection,
    bounds: &Bounds<'_>,
    after: Option<&[u8]>,
    limit: usize,
) -> Result<Vec<(Bytes, KeyVersion)>, StateError> {
    let (condition, ends) = bounds.condition(after);
    // The limit is not a parameter, because SQLite would prepare the statement again for each
    // value.
    let mut statement = connection.prepare_cached(&format!(
        "SELECT key, head, created, version, lease, jump, steps, shift FROM keys
         WHERE {condition} AND version > 0 ORDER BY key"
    ))?;
    let found = statement.query_map(ends, |row| {
        Ok((blob(row, 0)?, KeyVersion::from_row(row, 1)?))
    })?;
    Ok(found.take(limit).collect::<Result<_, _>>()?)
}

/// Number of existing keys in a range.
pub(super) fn count(connection: &Connection, bounds: &Bounds<'_>) -> Result<i64, StateError> {
    let (condition, ends) = bounds.condition(None);
    let mut statement = connection.prepare_cached(&format!(
        "SELECT count(*) FROM keys WHERE {condition} AND version > 0"
    ))?;
    Ok(statement.query_row(ends, |row| row.get(0))?)
}

/// Like [`count`], if the range has fewer than `rows` keys, deleted ones included.
fn count_few(
    connection: &Connection,
    bounds: &Bounds<'_>,
    rows: usize,
) -> Result<Option<i64>, StateError> {
    let (condition, ends) = bounds.condition(None);
    let mut statement = connection.prepare_cached(&format!(
        "SELECT count(*), count(*) FILTER (WHERE version = 0)
         FROM (SELECT version FROM keys WHERE {condition} LIMIT {rows})"
    ))?;
    let (seen, deleted): (i64, i64) = statement.query_row(ends, |row| row.try_into())?;
    let is_all = usize::try_from(seen).is_ok_and(|seen| seen < rows);
    Ok(is_all.then_some(seen - deleted))
}

/// How much of a range a scan returns.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    /// The versions to return, at most.
    pub(super) keep: usize,
    /// Whether the others are looked at too, to count them.
    pub(super) counts: bool,
}

/// The versions in a range at a revision.
pub(super) struct Scanned<'n> {
    /// The first versions, as many as wanted.
    pub(super) found: Collected<'n, FoundVersion>,
    /// The number of versions that were looked at.
    pub(super) count: usize,
}

impl Scanned<'_> {
    fn is_complete(&self, extent: Extent) -> bool {
        !extent.counts && self.found.len() >= extent.keep
    }
}

/// Finds the versions in a range at a revision.
pub(super) fn scan<'n>(
    connection: &Connection,
    bounds: &Bounds<'_>,
    revision: i64,
    shift: i64,
    extent: Extent,
    narrow: Narrow<'n, FoundVersion>,
    slices: &mut Slices<'_>,
) -> Result<Scanned<'n>, ReadError> {
    let bound = Position::after(revision - shift);
    let mut scanned = Scanned {
        found: Collected::new(|found| found.key.len(), narrow),
        count: 0,
    };
    let mut after: Option<Bytes> = None;
    while !scanned.is_complete(extent) {
        if after.is_some() {
            (slices.pause)(revision)?;
        }
        let after_key = after.as_deref();
        let rows = slices.rows;
        after = add_found(
            connection,
            bounds,
            after_key,
            bound,
            rows,
            extent,
            &mut scanned,
        )?;
        if after.is_none() {
            break;
        }
    }
    Ok(scanned)
}

/// Adds one slice of the versions before `bound` to `scanned`. Returns the last key that it looked
/// at, if there may be more.
fn add_found(
    connection: &Connection,
    bounds: &Bounds<'_>,
    after: Option<&[u8]>,
    bound: Position,
    rows: usize,
    extent: Extent,
    scanned: &mut Scanned<'_>,
) -> Result<Option<Bytes>, ReadError> {
    let (condition, ends) = bounds.condition(after);
    let mut statement = connection.prepare_cached(&scan_sql(condition))?;
    let mut looked_at = statement.query(ends)?;
    let mut seen = 0;
    while !scanned.is_complete(extent)
        && let Some(row) = looked_at.next()?
    {
        let newest = KeyVersion::from_row(row, 1)?;
        if let Some(version) = version_at(connection, &newest, bound)? {
            scanned.count += 1;
            if scanned.found.len() < extent.keep {
                let key = blob(row, 0)?;
                scanned.found.push(FoundVersion { key, version })?;
            }
        }
        seen += 1;
        if seen == rows {
            return Ok(Some(blob(row, 0)?));
        }
    }
    Ok(None)
}

pub(super) fn scan_sql(condition: &str) -> String {
    format!(
        "SELECT key, head, created, version, lease, jump, steps, shift FROM keys
         WHERE {condition} ORDER BY key"
    )
}

/// A key's version before `bound`; `None` when the key did not exist then.
pub(super) fn version_at(
    connection: &Connection,
    newest: &KeyVersion,
    bound: Position,
) -> Result<Option<KeyVersion>, StateError> {
    let position = version_before(connection, newest, bound)?;
    if position == newest.head {
        return Ok(newest.exists().then_some(*newest));
    }
    let mut statement = connection.prepare_cached(
        "SELECT position, created, version, lease, 0, 0, shift FROM history WHERE position = ?1",
    )?;
    let version = statement
        .query_row([position.0], |row| KeyVersion::from_row(row, 0))
        .optional()?;
    Ok(version.filter(KeyVersion::exists))
}

pub(super) fn missing(position: Position) -> StateError {
    StateError::Damaged(format!("the version at {} is missing", position.0))
}

pub(super) fn with_values(
    connection: &Connection,
    found: Vec<FoundVersion>,
    revision: i64,
    narrow: Narrow<'_, KeyValue>,
    slices: &mut Slices<'_>,
) -> Result<Vec<KeyValue>, ReadError> {
    let mut kvs = Collected::new(|kv: &KeyValue| kv.key.len() + kv.value.len(), narrow);
    let mut found = found.into_iter();
    add_values(connection, &mut found, slices, &mut kvs)?;
    while found.len() > 0 {
        (slices.pause)(revision)?;
        add_values(connection, &mut found, slices, &mut kvs)?;
    }
    Ok(kvs.finish())
}

/// Fetches one slice of the values.
fn add_values(
    connection: &Connection,
    found: &mut impl Iterator<Item = FoundVersion>,
    slices: &Slices<'_>,
    kvs: &mut Collected<'_, KeyValue>,
) -> Result<(), ReadError> {
    let (mut handle, mut sealed) = (None, Vec::new());
    let mut bytes = 0;
    for FoundVersion { key, version } in found.take(slices.rows) {
        let stored = stored_value(connection, handle.take(), version.head)?;
        if stored.len() > LONGEST_RESPONSE {
            // Only a damaged row can have such a length.
            return Err(missing(version.head).into());
        }
        sealed.resize(stored.len(), 0);
        stored.read_at_exact(&mut sealed, 0)?;
        handle = Some(stored);
        let value = Label::of(&key, &version).open(&sealed)?;
        bytes += value.len();
        kvs.push(version.key_value(key, value))?;
        if bytes >= slices.bytes {
            break;
        }
    }
    Ok(())
}

/// A handle on the value at `position`. Moving a `used` handle there costs less than a statement.
fn stored_value<'c>(
    connection: &'c Connection,
    used: Option<Blob<'c>>,
    position: Position,
) -> Result<Blob<'c>, StateError> {
    let opened = match used {
        Some(mut handle) => handle.reopen(position.0).map(|()| handle),
        None => connection.blob_open(MAIN_DB, c"history", c"value", position.0, true),
    };
    opened.map_err(|error| match error.sqlite_error_code() {
        // SQLite reports only its generic error code for a missing row, and for a row without a
        // blob.
        Some(ErrorCode::Unknown) => missing(position),
        _ => error.into(),
    })
}

pub(super) fn blob(row: &rusqlite::Row<'_>, column: usize) -> rusqlite::Result<Bytes> {
    Ok(Bytes::copy_from_slice(row.get_ref(column)?.as_blob()?))
}
