//! Reads beside the writer. Each reader has its own connection and sees the last commit.

use std::cell::Cell;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use rusqlite::{Connection, OptionalExtension};

use super::auth::Auth;
use super::batch::RevisionEvents;
use super::change::Listening;
use super::counters::{self, Applied, Counters};
use super::error::{ReadError, Rejection, StateError};
use super::feed::{Changes, event_weight, largest_change};
use super::position::Position;
use super::range::{self, Total, View};
use super::scan::{self, Slices};
use super::schema::LAYOUT;
use super::snapshot_view::{Row, SnapshotView};
use super::{cluster_tables, validate};
use crate::ids::{LeaseId, LogIndex, Revision};
use crate::proto::etcdserverpb::{RangeRequest, RangeResponse};
use crate::proto::mvccpb::{Event, KeyValue, event::EventType};
use crate::proto::store::{Cluster, Member, Tombstone};
use crate::runtime::{WallTime, limit};
use crate::storage::sqlite::{DatabaseConnection, Databases};

/// Keys or values that a read handles in one transaction. That takes some milliseconds, and the
/// write-ahead log can wait that long.
const SLICE: usize = 4096;

/// The events that one watcher wants.
#[derive(Clone, Debug)]
pub struct Interest {
    /// The first key.
    pub key: Bytes,
    /// The end of the keys, as in a request.
    pub range_end: Bytes,
    /// Whether events have the previous version of their key.
    pub listening: Listening,
}

impl Interest {
    fn contains(&self, key: &[u8]) -> bool {
        match &self.range_end[..] {
            b"" => key == self.key,
            end => key >= &self.key[..] && (end == b"\0" || key < end),
        }
    }
}

/// How much history is read at a time. A page ends with a whole revision.
#[derive(Clone, Copy, Debug)]
struct PageBounds {
    /// Events after which the page ends.
    events: u32,
    /// Bytes after which the page ends.
    bytes: usize,
    /// The largest revision that is read, in bytes.
    change: usize,
}

/// Whole revisions of history.
struct Page {
    found: Vec<RevisionEvents>,
    /// The page has every change up to this revision.
    upto: Revision,
    /// The next revision, if it is larger than the bounds allow.
    too_large: Option<Revision>,
}

/// A connection that reads. It is not shared: [`reader_pool`](super::reader_pool) lends readers
/// out.
pub struct Reader {
    connection: DatabaseConnection,
    slice: usize,
    sized: Cell<Option<Size>>,
}

/// The size of the database when it last changed.
#[derive(Clone, Copy, Debug)]
struct Size {
    /// SQLite's counter of changes by other connections.
    data_version: u64,
    bytes: u64,
    in_use: u64,
}

/// The revisions of the keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revisions {
    /// The current revision.
    pub current: Revision,
    /// The compacted revision; -1 before the first compaction.
    pub compacted: Revision,
}

/// A lease as the log knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The lease's id.
    pub id: LeaseId,
    /// The time to live that was granted, in seconds.
    pub ttl_seconds: i64,
    /// The seconds that the last checkpoint left of it. `None` for the whole time.
    pub remaining_seconds: Option<i64>,
    /// The log index of its grant, which tells it from other leases that had or will have its id.
    pub granted_at: u64,
}

impl Lease {
    /// Reads four columns: `id, ttl, remaining, granted_at`.
    fn from_row(row: &rusqlite::Row<'_>) -> rusqlite::Result<Self> {
        Ok(Self {
            id: LeaseId(row.get(0)?),
            ttl_seconds: row.get(1)?,
            remaining_seconds: row.get(2)?,
            granted_at: row.get::<_, i64>(3)?.cast_unsigned(),
        })
    }
}

/// The cluster's own tables.
#[derive(Clone, Debug)]
pub struct Roster {
    /// Index of the last applied entry.
    pub applied: LogIndex,
    /// The cluster's time: see [`cluster_time`](mod@super::cluster_time).
    pub clock: WallTime,
    /// The cluster's identity; none until its first command is applied.
    pub cluster: Option<Cluster>,
    /// Every member.
    pub members: Vec<Member>,
    /// The removed nodes whose certificates may still be valid.
    pub tombstones: Vec<Tombstone>,
    /// The trusted CA certificates, in DER.
    pub trusted: Vec<Bytes>,
}

impl Roster {
    pub(super) fn read(connection: &Connection, counters: &Counters) -> Result<Self, StateError> {
        Ok(Self {
            applied: counters.log_id.map_or(LogIndex(0), |id| LogIndex(id.index)),
            clock: WallTime::from_millis(counters.clock),
            cluster: cluster_tables::cluster(connection)?,
            members: cluster_tables::members(connection)?,
            tombstones: cluster_tables::tombstones(connection)?,
            trusted: cluster_tables::trusted(connection)?,
        })
    }
}

impl Reader {
    /// Opens a connection to a state database. A [`State`](super::State) must have opened it
    /// before.
    pub fn open(databases: &Databases) -> Result<Self, StateError> {
        Ok(Self {
            connection: databases.reader(&LAYOUT)?,
            slice: limit!("limit/page.keys", SLICE),
            sized: Cell::default(),
        })
    }

    /// Limits each transaction of a read to `keys` keys, so that a test can write between two
    /// slices.
    #[must_use]
    pub fn in_slices_of(self, keys: usize) -> Self {
        Self {
            slice: keys,
            ..self
        }
    }

    /// The connection, for reads of the cluster's tables.
    #[must_use]
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Serves a range request at the revision that it asks for. The header has the current
    /// revision.
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResponse, ReadError> {
        self.range_with(request, Total::Counted)
    }

    /// Like [`Reader::range`], with the total count only if it is wanted.
    pub fn range_with(
        &self,
        request: &RangeRequest,
        total: Total,
    ) -> Result<RangeResponse, ReadError> {
        self.range_while(request, total, &mut || ())
    }

    /// Like [`Reader::range_with`], and calls `meanwhile` between two slices.
    pub(super) fn range_while(
        &self,
        request: &RangeRequest,
        total: Total,
        meanwhile: &mut dyn FnMut(),
    ) -> Result<RangeResponse, ReadError> {
        validate::range(request)?;
        if let Some(response) = range::point(&self.connection, request)? {
            return Ok(response);
        }
        match self.range_in_slices(Some(self.slice), request, total, meanwhile) {
            // Compaction may have removed history between two slices.
            Err(ReadError::Rejected(Rejection::Compacted)) => {
                self.range_in_slices(None, request, total, meanwhile)
            }
            response => response,
        }
    }

    fn range_in_slices(
        &self,
        keys: Option<usize>,
        request: &RangeRequest,
        total: Total,
        meanwhile: &mut dyn FnMut(),
    ) -> Result<RangeResponse, ReadError> {
        self.at_one_state(|connection| {
            let view = View::of(&Counters::read(connection)?);
            let pause = &mut |revision| {
                meanwhile();
                begin_anew(connection)?;
                let view = View::of(&Counters::read(connection)?);
                Ok(range::check_revision(view, revision)?)
            };
            let mut slices = match keys {
                Some(keys) => Slices::of(keys, pause),
                None => Slices::whole(pause),
            };
            range::range(connection, view, request, total, &mut slices)
        })
    }

    /// The current revision and the compacted one.
    pub fn revisions(&self) -> Result<Revisions, StateError> {
        let counters = Counters::read(&self.connection)?;
        Ok(Revisions {
            current: Revision(counters.revision),
            compacted: Revision(counters.compacted),
        })
    }

    /// The last applied entry and the last membership.
    pub fn applied(&self) -> Result<Applied, StateError> {
        self.at_one_state(|connection| {
            Ok(Applied {
                log_id: Counters::read(connection)?.log_id,
                membership: counters::read_membership(connection)?,
            })
        })
    }

    /// The cluster's own tables, all as of one applied entry.
    pub fn roster(&self) -> Result<Roster, StateError> {
        self.at_one_state(|connection| Roster::read(connection, &Counters::read(connection)?))
    }

    /// The users and their rights, as the database has them.
    pub fn auth(&self) -> Result<Auth, StateError> {
        self.at_one_state(Auth::read)
    }

    /// Number of existing keys.
    pub fn live_keys(&self) -> Result<i64, StateError> {
        Ok(Counters::read(&self.connection)?.live)
    }

    /// The events from revision `first` on: whole revisions, with about `limit` events. The list is
    /// empty when `first` is in the future. Previous versions are included if requested, and may be
    /// missing if they were compacted.
    ///
    /// # Errors
    /// [`Rejection::Compacted`] when `first` is compacted.
    pub fn events(
        &self,
        first: Revision,
        limit: u32,
        listening: Listening,
    ) -> Result<Vec<RevisionEvents>, ReadError> {
        let bounds = PageBounds {
            events: limit,
            bytes: usize::MAX,
            change: usize::MAX,
        };
        let page = self.events_within(first, bounds, listening, None)?;
        Ok(page.found)
    }

    /// The changes from revision `first` on, for a watcher that is behind the feed: about a
    /// megabyte, or one revision if that is larger. Each event has the previous version of its key.
    ///
    /// # Errors
    /// [`Rejection::Compacted`] when `first` is compacted.
    pub fn changes(&self, first: Revision) -> Result<Changes, ReadError> {
        self.changes_for(first, None)
    }

    /// Like [`Reader::changes`]. With an `interest`, only its events are read and count as the size
    /// of a revision, and the page ends after the first revision.
    ///
    /// # Errors
    /// [`Rejection::Compacted`] when `first` is compacted.
    pub fn changes_for(
        &self,
        first: Revision,
        interest: Option<&Interest>,
    ) -> Result<Changes, ReadError> {
        let bounds = PageBounds {
            events: 4096,
            bytes: limit!("limit/page.bytes", 1 << 20),
            change: largest_change(),
        };
        let listening = interest.map_or(Listening::EventsWithPrevious, |only| only.listening);
        let page = self.events_within(first, bounds, listening, interest)?;
        Ok(Changes {
            revisions: page.found.into_iter().map(Arc::new).collect(),
            upto: page.upto,
            too_large: page.too_large,
        })
    }

    /// Whole revisions from `first` on, within bounds.
    fn events_within(
        &self,
        first: Revision,
        bounds: PageBounds,
        listening: Listening,
        interest: Option<&Interest>,
    ) -> Result<Page, ReadError> {
        self.at_one_state(|connection| {
            let counters = Counters::read(connection)?;
            let mut page = Page {
                found: Vec::new(),
                upto: Revision(counters.revision),
                too_large: None,
            };
            if first.0 < counters.compacted {
                return Err(Rejection::Compacted.into());
            }
            if first.0 > counters.revision {
                return Ok(page);
            }
            let (mut count, mut bytes, mut change) = (0, 0, 0);
            let mut statement = connection.prepare_cached("SELECT position, prev, created, version, lease, key, value, shift FROM history WHERE position >= ?1 ORDER BY position")?;
            let mut rows = statement.query([counters.start_of(first.0).0])?;
            while let Some(row) = rows.next()? {
                let revision = Position(row.get(0)?).revision(counters.shift);
                let is_next = page.found.last().is_none_or(|(last, _)| *last != revision);
                let is_full = count >= bounds.events || bytes >= bounds.bytes;
                if is_next && (is_full || interest.is_some() && revision > first) {
                    page.upto = Revision(revision.0 - 1);
                    break;
                }
                if let Some(interest) = interest
                    && !interest.contains(&scan::blob(row, 5)?)
                {
                    continue;
                }
                let event = event(connection, row, listening)?;
                let weight = event_weight(&event);
                bytes += weight;
                change = if is_next { weight } else { change + weight };
                match page.found.last_mut() {
                    Some((_, events)) if !is_next => events.push(event),
                    _ => page.found.push((revision, vec![event])),
                }
                if change > bounds.change {
                    page.found.pop();
                    page.upto = Revision(revision.0 - 1);
                    page.too_large = Some(revision);
                    break;
                }
                count += 1;
            }
            Ok(page)
        })
    }

    /// All leases, by id.
    pub fn leases(&self) -> Result<Vec<Lease>, StateError> {
        let mut statement = self
            .connection
            .prepare_cached("SELECT id, ttl, remaining, granted_at FROM leases ORDER BY id")?;
        let leases = statement.query_map([], Lease::from_row)?;
        Ok(leases.collect::<Result<_, _>>()?)
    }

    /// One lease.
    pub fn lease(&self, id: LeaseId) -> Result<Option<Lease>, StateError> {
        let mut statement = self
            .connection
            .prepare_cached("SELECT id, ttl, remaining, granted_at FROM leases WHERE id = ?1")?;
        Ok(statement.query_row([id.0], Lease::from_row).optional()?)
    }

    /// Leases that keys are attached to but that do not exist. There are none, unless the state
    /// came from another program.
    pub fn missing_leases(&self) -> Result<Vec<LeaseId>, StateError> {
        let mut statement = self.connection.prepare(
            "SELECT DISTINCT lease FROM lease_keys WHERE lease NOT IN (SELECT id FROM leases)",
        )?;
        let missing = statement.query_map([], |row| Ok(LeaseId(row.get(0)?)))?;
        Ok(missing.collect::<Result<_, _>>()?)
    }

    /// The keys of a lease, in order.
    pub fn lease_keys(&self, id: LeaseId) -> Result<Vec<Bytes>, StateError> {
        let mut statement = self
            .connection
            .prepare_cached("SELECT key FROM lease_keys WHERE lease = ?1 ORDER BY key")?;
        let keys = statement.query_map([id.0], |row| scan::blob(row, 0))?;
        Ok(keys.collect::<Result<_, _>>()?)
    }

    /// Size of the database file in bytes, and how much of it is in use.
    pub fn size(&self) -> Result<(u64, u64), StateError> {
        let number = |pragma| {
            let mut statement = self.connection.prepare_cached(pragma)?;
            statement.query_row([], |row| row.get::<_, u64>(0))
        };
        // SQLite compiles a pragma at each call, so the others run only after a change.
        let data_version = number("PRAGMA data_version")?;
        let sized = match self.sized.get() {
            Some(sized) if sized.data_version == data_version => sized,
            _ => {
                let page = number("PRAGMA page_size")?;
                let pages = number("PRAGMA page_count")?;
                let used = pages.saturating_sub(number("PRAGMA freelist_count")?);
                Size {
                    data_version,
                    bytes: pages * page,
                    in_use: used * page,
                }
            }
        };
        self.sized.set(Some(sized));
        Ok((sized.bytes, sized.in_use))
    }

    /// Runs several statements on the same commit. The statements must be short, because the
    /// write-ahead log has to keep everything that a reader sees.
    pub(super) fn at_one_state<T, E>(
        &self,
        read: impl FnOnce(&Connection) -> Result<T, E>,
    ) -> Result<T, E>
    where
        E: From<StateError>,
    {
        at_one_state(&self.connection, read)
    }
}

pub(super) fn at_one_state<T, E>(
    connection: &Connection,
    read: impl FnOnce(&Connection) -> Result<T, E>,
) -> Result<T, E>
where
    E: From<StateError>,
{
    run(connection, "BEGIN")?;
    let response = read(connection);
    // SQLite ends the transaction itself when it finds damage.
    if !connection.is_autocommit() {
        // Nothing was written, so a rollback loses nothing. The connection must leave the
        // transaction in any case.
        run(connection, "COMMIT").or_else(|_| run(connection, "ROLLBACK"))?;
    }
    response
}

/// Ends the transaction of a read and begins another, which may see a later commit.
fn begin_anew(connection: &Connection) -> Result<(), StateError> {
    run(connection, "COMMIT")?;
    run(connection, "BEGIN")
}

fn run(connection: &Connection, sql: &str) -> Result<(), StateError> {
    connection.prepare_cached(sql)?.execute([])?;
    Ok(())
}

/// Makes an event from a row of history:
/// position, prev, created, version, lease, key, value, shift.
fn event(
    connection: &Connection,
    row: &rusqlite::Row<'_>,
    listening: Listening,
) -> Result<Event, StateError> {
    let Row {
        position,
        shift,
        prev,
        created,
        version,
        lease,
        key,
        value,
    } = Row::read(row, &mut BytesMut::new())?;
    let mod_revision = position.revision(shift).0;
    let prev_kv = if listening == Listening::EventsWithPrevious {
        version_of(connection, prev, &key)?
    } else {
        None
    };
    let (kind, kv) = if version == 0 {
        (
            EventType::Delete,
            KeyValue {
                key,
                mod_revision,
                ..KeyValue::default()
            },
        )
    } else {
        (
            EventType::Put,
            KeyValue {
                key,
                create_revision: created,
                mod_revision,
                version,
                value,
                lease,
            },
        )
    };
    Ok(Event {
        r#type: kind.into(),
        kv: Some(kv),
        prev_kv,
    })
}

fn version_of(
    connection: &Connection,
    position: Position,
    key: &Bytes,
) -> Result<Option<KeyValue>, StateError> {
    let found = SnapshotView::version(connection, position)?;
    let Some(row) = found.filter(|row| row.version > 0) else {
        return Ok(None);
    };
    if row.key != *key {
        return Err(StateError::Damaged(format!(
            "the version at {} is of another key",
            position.0
        )));
    }
    Ok(Some(KeyValue {
        key: row.key,
        create_revision: row.created,
        mod_revision: position.revision(row.shift).0,
        version: row.version,
        lease: row.lease,
        value: row.value,
    }))
}
