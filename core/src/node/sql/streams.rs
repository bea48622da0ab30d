//! Streams: a client's connection between its requests.
//!
//! A request takes its stream out of the table, so a client that disconnects ends its transaction
//! at once. Most streams never wait here, because they travel in their [baton](super::baton). A new
//! session has to read the schema, so their sessions wait as *spares* for the next request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::baton::{Holding, Traveller};
use super::cursor::Cursor;
use super::transaction::Transaction;
use super::writer::Writer;
use crate::runtime::{self, Instant, Task};
use crate::sql::{Portable, Session, SqlError};
use crate::transport::{Permit, Pool};

/// How long a stream with state waits outside a transaction, in seconds.
const STATE_SECONDS: usize = 3600;
/// A transaction without the turn delays no writer. It may pause this many times as long.
const READER_IDLE_FACTOR: u32 = 12;
/// How long a spare waits at least.
const SPARE: Duration = Duration::from_secs(1);
/// The pool of waiting streams that have a session or texts, and the minimum of a database.
const HEAVY: (usize, usize) = (256, 8);
/// The same for those that have only said `BEGIN`.
const LIGHT: (usize, usize) = (16_384, 256);

/// One client's connection to one database. Dropping it rolls its transaction back.
pub(super) struct Stream {
    pub(super) writer: Arc<Writer>,
    /// Taken for the first statement. It is also `None` while a statement runs.
    pub(super) session: Option<Session>,
    /// `None` if no other session can stand in for this one.
    pub(super) portable: Option<Portable>,
    pub(super) transaction: Option<Transaction>,
    /// The name of the next transaction that changes something.
    pub(super) transaction_id: Option<String>,
    /// The statements that the client has stored under numbers.
    pub(super) texts: BTreeMap<i32, Arc<str>>,
    /// Whether it only reads, and without asking the leader.
    pub(super) is_stale: bool,
    pub(super) cursor: Option<Cursor>,
    /// For the results of its request, and for a paused statement.
    pub(super) memory: Option<Permit>,
    /// Its right to wait in the table, and whether that is the right of a heavy stream.
    slot: Option<(Permit, bool)>,
}

impl Stream {
    pub(super) fn new(writer: Arc<Writer>, traveller: Traveller, is_stale: bool) -> Self {
        Self {
            writer,
            session: None,
            portable: Some(traveller.state),
            transaction: None,
            transaction_id: traveller.id,
            texts: BTreeMap::new(),
            is_stale,
            cursor: None,
            memory: None,
            slot: None,
        }
    }

    pub(super) fn has_turn(&self) -> bool {
        self.transaction.as_ref().is_some_and(Transaction::has_turn)
    }

    /// The stream without its transaction and its cursor, if the rest can travel.
    pub(super) fn traveller(&self) -> Option<Traveller> {
        Some(Traveller {
            database: self.writer.database_id,
            state: self.portable.filter(|_| self.texts.is_empty())?,
            id: self.transaction_id.clone(),
        })
    }

    /// Why the stream has to wait on this node. `None` if it travels.
    pub(super) fn holding(&self) -> Option<Holding> {
        let can_travel = self.traveller().is_some();
        let is_autocommit = self.session.as_ref().is_some_and(Session::is_autocommit);
        Some(match (&self.cursor, &self.transaction) {
            (Some(cursor), _) if cursor.has_only_rows() && is_autocommit && can_travel => {
                Holding::Rows
            }
            (Some(cursor), _) if cursor.only_reads && !self.has_turn() => Holding::Query,
            (Some(_), _) => Holding::Cursor,
            (None, Some(open)) if open.has_turn() => Holding::Turn,
            (None, Some(open)) if open.has_snapshot => Holding::Snapshot,
            (None, Some(_)) => Holding::Begun,
            (None, None) if can_travel => return None,
            (None, None) => Holding::State,
        })
    }

    fn is_heavy(&self) -> bool {
        self.session.is_some() || self.cursor.is_some() || !self.texts.is_empty()
    }
}

struct Parked {
    stream: Stream,
    since: Instant,
    expiry: Task<()>,
}

/// The streams that wait for a request, and the spare sessions.
pub(super) struct Streams {
    parked: Mutex<BTreeMap<String, Parked>>,
    /// By the id of the database, oldest first. A task empties each entry, and then removes it.
    spares: Mutex<BTreeMap<u64, Vec<(Instant, Session)>>>,
    heavy: Pool,
    light: Pool,
}

impl Streams {
    pub(super) fn new() -> Self {
        Self {
            parked: Mutex::default(),
            spares: Mutex::default(),
            heavy: Pool::new(HEAVY.0, HEAVY.1),
            light: Pool::new(LIGHT.0, LIGHT.1),
        }
    }

    /// The number of waiting streams.
    pub(super) fn count(&self) -> usize {
        self.parked.lock().len()
    }

    /// Waits until `stream` may be parked. Meanwhile the streams of its database end if they pause
    /// for longer than `idle`. The holder of the turn never waits, because all writers wait for it.
    pub(super) async fn admit(&self, stream: &mut Stream, idle: Duration) {
        let is_heavy = stream.is_heavy();
        if stream.has_turn() || stream.slot.as_ref().is_some_and(|slot| slot.1 == is_heavy) {
            return;
        }
        let pool = if is_heavy { &self.heavy } else { &self.light };
        let writer = Arc::clone(&stream.writer);
        let mut slot = std::pin::pin!(pool.turn(&writer.holder));
        loop {
            if let Ok(permit) = runtime::timeout(idle / 10, &mut slot).await {
                stream.slot = Some((permit, is_heavy));
                return;
            }
            self.evict(writer.database_id, is_heavy, idle);
        }
    }

    fn evict(&self, database_id: u64, is_heavy: bool, idle: Duration) {
        let mut parked = self.parked.lock();
        let rivals = parked.iter().filter(|(_, Parked { stream, since, .. })| {
            let is_rival =
                stream.writer.database_id == database_id && stream.is_heavy() == is_heavy;
            is_rival && !stream.has_turn() && runtime::now() - *since >= idle
        });
        let oldest = rivals
            .min_by_key(|(_, it)| it.since)
            .map(|(baton, _)| baton.clone());
        if let Some(evicted) = oldest.and_then(|baton| parked.remove(&baton)) {
            evicted.expiry.abort();
        }
    }

    /// Keeps an [admitted](Self::admit) stream. The holder of the turn waits for `idle` at most.
    pub(super) fn park(self: &Arc<Self>, baton: String, stream: Stream, idle: Duration) {
        let since = runtime::now();
        let wait = match &stream.transaction {
            Some(open) if open.has_turn() => idle.min(open.deadline.since(since)),
            Some(open) => (idle * READER_IDLE_FACTOR).min(open.deadline.since(since)),
            None if stream.cursor.is_some() => idle * READER_IDLE_FACTOR,
            None => {
                Duration::from_secs(runtime::limit!("limit/sql.idle-seconds", STATE_SECONDS) as u64)
            }
        };
        let (streams, expired) = (Arc::downgrade(self), baton.clone());
        // The lock is taken first, so that the task cannot end before the stream is in the table.
        let mut parked = self.parked.lock();
        let expiry = runtime::spawn(async move {
            runtime::sleep(wait).await;
            if let Some(streams) = streams.upgrade() {
                let stream = streams.parked.lock().remove(&expired);
                drop(stream);
            }
        });
        parked.insert(
            baton,
            Parked {
                stream,
                since,
                expiry,
            },
        );
    }

    /// Takes the stream of a baton, if it `fits` the request.
    pub(super) fn take(
        &self,
        baton: &str,
        fits: impl FnOnce(&Stream) -> bool,
    ) -> Result<Stream, SqlError> {
        let mut parked = self.parked.lock();
        let fits = parked.get(baton).is_some_and(|it| fits(&it.stream));
        let found = fits
            .then(|| parked.remove(baton))
            .flatten()
            .ok_or_else(expired)?;
        found.expiry.abort();
        Ok(found.stream)
    }

    /// Keeps the session of a stream as a spare, if another client can take it over. All that the
    /// session has seen has to be committed.
    pub(super) fn recycle(self: &Arc<Self>, stream: Stream) {
        let is_clean =
            |it: &Session| stream.portable.is_some() && it.is_autocommit() && !it.is_paused();
        let Some(session) = stream.session.filter(is_clean) else {
            return;
        };
        let id = stream.writer.database_id;
        let mut spares = self.spares.lock();
        let spares = spares.entry(id).or_insert_with(|| {
            let streams = Arc::downgrade(self);
            runtime::spawn_detached(Box::pin(async move {
                while streams.upgrade().is_some_and(|it| it.drop_old_spares(id)) {
                    runtime::sleep(SPARE).await;
                }
            }));
            Vec::new()
        });
        spares.push((runtime::now(), session));
    }

    /// Returns whether the database still has spares.
    fn drop_old_spares(&self, database_id: u64) -> bool {
        let mut all = self.spares.lock();
        let mut spares = all.remove(&database_id).unwrap_or_default();
        spares.retain(|(since, _)| runtime::now() - *since < SPARE);
        !spares.is_empty() && all.insert(database_id, spares).is_none()
    }

    /// Takes the newest spare of a database, so that the others can expire.
    pub(super) fn take_spare(&self, database_id: u64) -> Option<Session> {
        Some(self.spares.lock().get_mut(&database_id)?.pop()?.1)
    }
}

pub(super) fn expired() -> SqlError {
    SqlError::fatal(
        "STREAM_EXPIRED",
        "the stream has expired: it was idle or open for too long, or the leader has changed. An open transaction was rolled back",
    )
}

/// 32 secret bytes in hexadecimal digits.
pub(super) fn random_text() -> String {
    let mut bytes = [0; 32];
    runtime::secret(&mut bytes);
    bytes.map(|byte| format!("{byte:02x}")).concat()
}
