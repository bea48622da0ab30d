//! A view of the state at one applied entry, read in many short transactions.
//!
//! History only grows at its end, so the versions up to a position can be read page by page while
//! writes continue. Only the sweep that follows compaction deletes versions, and it waits while a
//! [`Pin`] exists. Members, tokens, leases and users have no versions. They are few, and are read
//! in the first transaction.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use parking_lot::{Mutex, MutexGuard};
use quorate_sql::{Dump, Scope};
use rusqlite::{Connection, params};

use super::auth::Auth;
use super::checksum::Label;
use super::counters::{self, Applied, Counters};
use super::error::StateError;
use super::position::Position;
use super::reader::{Lease, Reader};
use super::{alarms, cluster_tables};
use crate::proto::etcdserverpb::AlarmMember;
use crate::proto::store::{Cluster, Member, SqlPiece, Token, Tombstone};
use crate::storage::sqlite::Databases;

/// Number of existing views. The sweep holds the lock during a step, so that no view begins in the
/// middle of one.
#[derive(Clone, Debug, Default)]
pub(super) struct Pins(Arc<Mutex<usize>>);

impl Pins {
    pub(super) fn lock(&self) -> MutexGuard<'_, usize> {
        // A counter is valid even if its holder panicked.
        self.0.lock()
    }

    fn pin(&self) -> Pin {
        *self.lock() += 1;
        Pin(self.clone())
    }
}

/// Stops the sweep while it exists.
struct Pin(Pins);

impl Drop for Pin {
    fn drop(&mut self) {
        *self.0.lock() -= 1;
    }
}

/// A row of history.
pub(super) struct Row {
    pub(super) position: Position,
    pub(super) shift: i64,
    pub(super) prev: Position,
    pub(super) created: i64,
    pub(super) version: i64,
    pub(super) lease: i64,
    pub(super) key: Bytes,
    pub(super) value: Bytes,
}

impl Row {
    /// Reads eight columns: position, prev, created, version, lease, key, value, shift. The bytes
    /// are stored in `buffer`, together with those of other rows that live equally long.
    pub(super) fn read(row: &rusqlite::Row<'_>, buffer: &mut BytesMut) -> Result<Self, StateError> {
        let blob = |column| {
            row.get_ref(column)?
                .as_blob()
                .map_err(rusqlite::Error::from)
        };
        let read = Self {
            position: Position(row.get(0)?),
            shift: row.get(7)?,
            prev: Position(row.get(1)?),
            created: row.get(2)?,
            version: row.get(3)?,
            lease: row.get(4)?,
            key: keep(buffer, blob(5)?),
            value: Bytes::new(),
        };
        let label = Label {
            key: &read.key,
            position: read.position,
            shift: read.shift,
            created: read.created,
            version: read.version,
            lease: read.lease,
        };
        let value = keep(buffer, label.value_in(blob(6)?)?);
        Ok(Self { value, ..read })
    }
}

fn keep(buffer: &mut BytesMut, bytes: &[u8]) -> Bytes {
    buffer.extend_from_slice(bytes);
    buffer.split().freeze()
}

/// The part of the state that has no versions.
pub(super) struct Records {
    pub(super) cluster: Option<Cluster>,
    pub(super) members: Vec<Member>,
    pub(super) tombstones: Vec<Tombstone>,
    pub(super) tokens: Vec<Token>,
    pub(super) trusted: Vec<Bytes>,
    pub(super) leases: Vec<Lease>,
    pub(super) auth: Auth,
    pub(super) alarms: Vec<AlarmMember>,
}

/// The state at one applied entry.
pub(super) struct SnapshotView {
    reader: Reader,
    pub(super) counters: Counters,
    pub(super) applied: Applied,
    pub(super) records: Records,
    next: Position,
    end: Position,
    sql: Dump,
    pin: Option<Pin>,
}

impl SnapshotView {
    pub(super) fn new(databases: &Databases, pins: &Pins) -> Result<Self, StateError> {
        let pin = pins.pin();
        let reader = Reader::open(databases)?;
        let (counters, sql, membership, records) = reader.at_one_state(|connection| {
            let applied =
                || Counters::read(connection).map(|it| it.log_id.map_or(0, |id| id.index));
            let sql = Dump::new(connection, databases.sql(), applied)?;
            Ok::<_, StateError>((
                Counters::read(connection)?,
                sql,
                counters::read_membership(connection)?,
                records(connection, &reader)?,
            ))
        })?;
        let applied = Applied {
            log_id: counters.log_id,
            membership,
        };
        let end = counters.end_of(counters.revision);
        Ok(Self {
            reader,
            counters,
            applied,
            records,
            next: Position::NONE,
            end,
            sql,
            pin: Some(pin),
        })
    }

    /// Limits the view to versions up to a revision.
    pub(super) fn until(self, revision: i64) -> Self {
        Self {
            end: self.counters.end_of(revision),
            ..self
        }
    }

    /// Begins again with the first version.
    pub(super) fn rewind(&mut self) {
        self.next = Position::NONE;
        self.sql.rewind();
    }

    /// Lets compaction free space while the SQL databases are read. No version may be read later.
    pub(super) fn release_history(&mut self) {
        self.pin.take();
    }

    /// Reads the next piece of the SQL databases; `None` after the last.
    pub(super) fn sql_piece(&mut self, scope: Scope) -> Result<Option<SqlPiece>, StateError> {
        if self.sql.databases().is_empty() {
            return Ok(None);
        }
        unless_replaced(&self.reader, &self.counters, |connection| {
            Ok(self.sql.next_piece(connection, scope)?)
        })
    }

    /// Runs `read` in a transaction that also sees the writes since the view began.
    pub(super) fn read<T>(
        &self,
        read: impl FnOnce(&Connection) -> Result<T, StateError>,
    ) -> Result<T, StateError> {
        unless_replaced(&self.reader, &self.counters, read)
    }

    /// Reads the next versions in order: at least one, and about `budget` bytes; an empty page is
    /// the end. `read` gets each version, with a connection that is in the same transaction.
    pub(super) fn page<T>(
        &mut self,
        budget: usize,
        mut read: impl FnMut(&Connection, Row) -> Result<T, StateError>,
    ) -> Result<Vec<T>, StateError> {
        let (next, end) = (self.next, self.end);
        let mut last = None;
        let page = self.read(|connection| {
            let mut statement = connection.prepare_cached("SELECT position, prev, created, version, lease, key, value, shift FROM history WHERE position >= ?1 AND position < ?2 ORDER BY position")?;
            let mut rows = statement.query(params![next.0, end.0])?;
            let (mut page, mut bytes) = (Vec::new(), 0);
            let mut buffer = BytesMut::new();
            while bytes < budget {
                let Some(row) = rows.next()? else { break };
                let row = Row::read(row, &mut buffer)?;
                bytes += row.key.len() + row.value.len() + 64;
                last = Some(row.position);
                page.push(read(connection, row)?);
            }
            Ok(page)
        })?;
        if let Some(last) = last {
            self.next = Position(last.0 + 1);
        }
        Ok(page)
    }

    /// Reads one version by its position, if it still exists.
    pub(super) fn version(
        connection: &Connection,
        position: Position,
    ) -> Result<Option<Row>, StateError> {
        let mut statement = connection.prepare_cached("SELECT position, prev, created, version, lease, key, value, shift FROM history WHERE position = ?1")?;
        let mut rows = statement.query([position.0])?;
        let read = |row| Row::read(row, &mut BytesMut::new());
        rows.next()?.map(read).transpose()
    }
}

/// Runs `read` in one transaction, unless a snapshot has replaced the state that had `counters`.
fn unless_replaced<T>(
    reader: &Reader,
    counters: &Counters,
    read: impl FnOnce(&Connection) -> Result<T, StateError>,
) -> Result<T, StateError> {
    reader.at_one_state(|connection| {
        if Counters::read(connection)?.installs != counters.installs {
            let why = "the state was replaced by a received one meanwhile";
            return Err(StateError::Snapshot(why.to_owned()));
        }
        read(connection)
    })
}

fn records(connection: &Connection, reader: &Reader) -> Result<Records, StateError> {
    Ok(Records {
        cluster: cluster_tables::cluster(connection)?,
        members: cluster_tables::members(connection)?,
        tombstones: cluster_tables::tombstones(connection)?,
        tokens: cluster_tables::tokens(connection)?,
        trusted: cluster_tables::trusted(connection)?,
        leases: reader.leases()?,
        auth: Auth::read(connection)?,
        alarms: alarms(connection)?,
    })
}
