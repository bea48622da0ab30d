//! The tables of the keyspace, as the writer uses them: finding a key, adding a version.

use bytes::Bytes;
use rusqlite::{Connection, OptionalExtension, params};

use super::checksum::Label;
use super::error::StateError;
use super::position::Position;
use super::scan::missing;
use super::statement::LazyStatement;
use crate::proto::mvccpb::KeyValue;

/// Each version of a key points back to the last anchor. This constant is the number of versions
/// from one anchor to the next.
const ANCHOR_EVERY: i64 = 64;

/// The approximate bytes of a version in both tables, beside its key and its value.
const ROW_BYTES: usize = 64;

/// A version of a key, without its value. It may be a deletion: [`KeyVersion::exists`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyVersion {
    pub(super) head: Position,
    pub(super) created: i64,
    pub(super) version: i64,
    pub(super) lease: i64,
    pub(super) jump: Position,
    pub(super) steps: i64,
    pub(super) shift: i64,
}

impl KeyVersion {
    pub(super) const COLUMNS: usize = 7;

    /// Reads seven columns from `first` on: head, created, version, lease, jump, steps, shift.
    pub(super) fn from_row(row: &rusqlite::Row<'_>, first: usize) -> rusqlite::Result<Self> {
        Ok(Self {
            head: Position(row.get(first)?),
            created: row.get(first + 1)?,
            version: row.get(first + 2)?,
            lease: row.get(first + 3)?,
            jump: Position(row.get(first + 4)?),
            steps: row.get(first + 5)?,
            shift: row.get(first + 6)?,
        })
    }

    /// The revision that made the version.
    pub(super) fn modified(&self) -> i64 {
        self.head.revision(self.shift).0
    }

    pub(super) fn exists(&self) -> bool {
        self.version > 0
    }

    /// The version as clients see it, with a value from the caller.
    pub(super) fn key_value(&self, key: Bytes, value: Bytes) -> KeyValue {
        KeyValue {
            key,
            create_revision: self.created,
            mod_revision: self.modified(),
            version: self.version,
            value,
            lease: self.lease,
        }
    }
}

/// A version to be added.
pub(super) struct NewVersion<'v> {
    pub(super) position: Position,
    pub(super) shift: i64,
    pub(super) key: &'v [u8],
    pub(super) value: &'v [u8],
    pub(super) created: i64,
    /// Number of the version; 0 if it deletes the key.
    pub(super) version: i64,
    pub(super) lease: i64,
}

impl NewVersion<'_> {
    fn label(&self) -> Label<'_> {
        Label {
            key: self.key,
            position: self.position,
            shift: self.shift,
            created: self.created,
            version: self.version,
            lease: self.lease,
        }
    }
}

/// The prepared statements of one batch, on the writer's connection.
pub(super) struct Keyspace<'c> {
    connection: &'c Connection,
    find: LazyStatement<'c>,
    append: LazyStatement<'c>,
    point: LazyStatement<'c>,
    value: LazyStatement<'c>,
    attach: LazyStatement<'c>,
    detach: LazyStatement<'c>,
    lease: LazyStatement<'c>,
    /// Buffer for a value with its checksum.
    sealed: Vec<u8>,
    /// The approximate bytes of the versions that were added.
    pub(super) written: u64,
}

/// The SQL for the live tables, or for those that receive a snapshot.
struct Sql {
    find: &'static str,
    append: &'static str,
    point: &'static str,
    value: &'static str,
    attach: &'static str,
    detach: &'static str,
    lease: &'static str,
}

macro_rules! sql {
    ($prefix:literal) => {
        Sql {
            find: concat!(
                "SELECT head, created, version, lease, jump, steps, shift FROM ",
                $prefix,
                "keys WHERE key = ?1"
            ),
            append: concat!(
                "INSERT INTO ",
                $prefix,
                "history (position, prev, jump, created, version, lease, key, value, shift)
                 VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)"
            ),
            // REPLACE overwrites the row in place after one search, because this table has no
            // rowid, no secondary index and no trigger.
            point: concat!(
                "REPLACE INTO ",
                $prefix,
                "keys (key, head, created, version, lease, jump, steps, shift) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8)"
            ),
            value: concat!("SELECT value FROM ", $prefix, "history WHERE position = ?1"),
            attach: concat!("INSERT INTO ", $prefix, "lease_keys (lease, key) VALUES (?1, ?2)"),
            detach: concat!("DELETE FROM ", $prefix, "lease_keys WHERE lease = ?1 AND key = ?2"),
            lease: concat!("SELECT 1 FROM ", $prefix, "leases WHERE id = ?1"),
        }
    };
}

impl<'c> Keyspace<'c> {
    pub(super) fn new(connection: &'c Connection) -> Self {
        Self::over(connection, &sql!(""))
    }

    /// For the tables that receive a snapshot.
    pub(super) fn staged(connection: &'c Connection) -> Self {
        Self::over(connection, &sql!("staged_"))
    }

    fn over(connection: &'c Connection, sql: &Sql) -> Self {
        let lazy = |sql| LazyStatement::new(connection, sql);
        Self {
            connection,
            find: lazy(sql.find),
            append: lazy(sql.append),
            point: lazy(sql.point),
            value: lazy(sql.value),
            attach: lazy(sql.attach),
            detach: lazy(sql.detach),
            lease: lazy(sql.lease),
            sealed: Vec::new(),
            written: 0,
        }
    }

    pub(super) fn connection(&self) -> &'c Connection {
        self.connection
    }

    /// The key's newest version, which may be a deletion.
    pub(super) fn newest(&mut self, key: &[u8]) -> Result<Option<KeyVersion>, StateError> {
        Ok(self
            .find
            .get()?
            .query_row([key], |row| KeyVersion::from_row(row, 0))
            .optional()?)
    }

    /// The key's newest version, if the key exists.
    pub(super) fn existing(&mut self, key: &[u8]) -> Result<Option<KeyVersion>, StateError> {
        Ok(self.newest(key)?.filter(KeyVersion::exists))
    }

    /// The value of a key's newest version.
    pub(super) fn value(&mut self, key: &[u8], newest: &KeyVersion) -> Result<Bytes, StateError> {
        let position = newest.head;
        let mut rows = self.value.get()?.query([position.0])?;
        let row = rows.next()?.ok_or_else(|| missing(position))?;
        let sealed = row.get_ref(0)?.as_blob().map_err(rusqlite::Error::from)?;
        Label::of(key, newest).open(sealed)
    }

    pub(super) fn lease_exists(&mut self, lease: i64) -> Result<bool, StateError> {
        Ok(self.lease.get()?.exists([lease])?)
    }

    /// Adds a version after `before`, the key's newest version.
    pub(super) fn add(
        &mut self,
        new: &NewVersion<'_>,
        before: Option<&KeyVersion>,
    ) -> Result<(), StateError> {
        let newest = self.append(new, before)?;
        self.point(new.key, &newest)
    }

    /// Adds a version to history and to its lease, after `before`. Returns the key's new newest
    /// version, which the caller has to store with [`Keyspace::point`].
    pub(super) fn append(
        &mut self,
        new: &NewVersion<'_>,
        before: Option<&KeyVersion>,
    ) -> Result<KeyVersion, StateError> {
        let (prev, jump, steps, lease) = match before {
            None => (Position::NONE, Position::NONE, 0, 0),
            Some(newest) if newest.head < new.position => {
                (newest.head, newest.jump, newest.steps, newest.lease)
            }
            Some(newest) => {
                return Err(StateError::Damaged(format!(
                    "a key has a version at {}, which has not happened yet",
                    newest.head.0
                )));
            }
        };
        new.label().seal(new.value, &mut self.sealed);
        self.append.get()?.execute(params![
            new.position.0,
            prev.0,
            jump.0,
            new.created,
            new.version,
            new.lease,
            new.key,
            self.sealed,
            new.shift
        ])?;
        self.written += (2 * new.key.len() + self.sealed.len() + ROW_BYTES) as u64;
        if lease != new.lease {
            self.move_between_leases(new.key, lease, new.lease)?;
        }
        let (jump, steps) = if steps + 1 == ANCHOR_EVERY {
            (new.position, 0)
        } else {
            (jump, steps + 1)
        };
        Ok(KeyVersion {
            head: new.position,
            created: new.created,
            version: new.version,
            lease: new.lease,
            jump,
            steps,
            shift: new.shift,
        })
    }

    /// Stores the key's newest version.
    pub(super) fn point(&mut self, key: &[u8], newest: &KeyVersion) -> Result<(), StateError> {
        self.point.get()?.execute(params![
            key,
            newest.head.0,
            newest.created,
            newest.version,
            newest.lease,
            newest.jump.0,
            newest.steps,
            newest.shift
        ])?;
        Ok(())
    }

    fn move_between_leases(&mut self, key: &[u8], from: i64, to: i64) -> Result<(), StateError> {
        if from != 0 {
            self.detach.get()?.execute(params![from, key])?;
        }
        if to != 0 {
            self.attach.get()?.execute(params![to, key])?;
        }
        Ok(())
    }
}

/// Finds the last version of a key before `bound`, walking back from its newest one. Versions at or
/// after `bound` must not be compacted. If the sweep has deleted the returned version, the key did
/// not exist at that time.
pub(super) fn version_before(
    connection: &Connection,
    newest: &KeyVersion,
    bound: Position,
) -> Result<Position, StateError> {
    if newest.head < bound {
        return Ok(newest.head);
    }
    let mut pointers =
        connection.prepare_cached("SELECT prev, jump FROM history WHERE position = ?1")?;
    let mut at = if newest.jump >= bound {
        newest.jump
    } else {
        newest.head
    };
    loop {
        let found = pointers
            .query_row([at.0], |row| {
                Ok((Position(row.get(0)?), Position(row.get(1)?)))
            })
            .optional()?;
        let (prev, jump) = found
            .ok_or_else(|| StateError::Damaged(format!("the version at {} is missing", at.0)))?;
        if prev >= at || jump >= at {
            return Err(StateError::Damaged(format!(
                "the version at {} points forward",
                at.0
            )));
        }
        match (prev, jump) {
            (_, jump) if jump >= bound => at = jump,
            (prev, _) if prev >= bound => at = prev,
            (prev, _) => return Ok(prev),
        }
    }
}
