//! Streams: a client's session between its requests.
//!
//! Each response has a random *baton*, which the next request shows. A baton works once. A request
//! takes its stream out of the table, so a client that disconnects ends its transaction at once.
//!
//! Most clients open a stream for each statement, and a new session has to read the schema. So a
//! closed stream waits as a *spare* for the next client of its database.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;

use super::writer::{Ticket, Turn, Writer};
use crate::runtime::{self, Instant, Task};
use crate::sql::{Session, SqlError};
use crate::transport::Permit;

/// How long a stream waits outside a transaction.
const IDLE: Duration = Duration::from_secs(60);
/// How long a closed stream waits for another client.
const SPARE: Duration = Duration::from_secs(2);
/// The baton of a stream with an open transaction begins with this sign, and no other does.
const IN_TRANSACTION: char = 't';

/// One client's connection to one database. Dropping it rolls its transaction back.
pub(super) struct Stream {
    pub(super) writer: Arc<Writer>,
    /// Opened for the first statement. It is also `None` while a statement runs.
    pub(super) session: Option<Session>,
    pub(super) transaction: Option<Transaction>,
    /// The name of the next transaction that changes something.
    pub(super) transaction_id: Option<String>,
    /// The statements that the client has stored under numbers.
    pub(super) texts: BTreeMap<i32, Arc<str>>,
    /// Whether it only reads, and without asking the leader.
    pub(super) is_stale: bool,
    pub(super) _slot: Permit,
}

/// An open transaction.
pub(super) struct Transaction {
    /// `None` if the transaction may only read.
    pub(super) turn: Option<Turn>,
    /// For the commits in its base that may be in flight.
    pub(super) ticket: Option<Ticket>,
    pub(super) deadline: Instant,
}

/// What a waiting stream is found by.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Baton(String),
    /// The id of the database, and a number that grows.
    Spare(u64, u64),
}

/// The streams that wait for a request, each with the task that ends it.
#[derive(Default)]
pub(super) struct Streams {
    parked: Mutex<BTreeMap<Key, (Stream, Task<()>)>>,
    spares: AtomicU64,
}

impl Streams {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, (Stream, Task<()>)>> {
        self.parked.lock()
    }

    /// Keeps a stream, and returns its baton. An open transaction waits for `idle` at most.
    pub(super) fn park(self: &Arc<Self>, stream: Stream, idle: Duration) -> String {
        let (baton, wait) = match &stream.transaction {
            Some(open) => (
                format!("{IN_TRANSACTION}{}", random_text()),
                idle.min(open.deadline.since(runtime::now())),
            ),
            None => {
                let seconds = runtime::limit!("limit/sql.idle-seconds", IDLE.as_secs() as usize);
                (random_text(), Duration::from_secs(seconds as u64))
            }
        };
        self.keep(Key::Baton(baton.clone()), stream, wait);
        baton
    }

    /// Keeps a closed stream as a spare, if its session is as good as new.
    pub(super) fn recycle(self: &Arc<Self>, mut stream: Stream) {
        stream.session = stream.session.and_then(Session::recycled);
        if stream.session.is_some() {
            stream.texts.clear();
            stream.transaction_id = None;
            let number = self.spares.fetch_add(1, Ordering::Relaxed);
            self.keep(Key::Spare(stream.writer.database_id, number), stream, SPARE);
        }
    }

    fn keep(self: &Arc<Self>, key: Key, stream: Stream, wait: Duration) {
        let (streams, expired) = (Arc::downgrade(self), key.clone());
        // The lock is taken first, so that the task cannot end before the stream is in the table.
        let mut parked = self.lock();
        let expiry = runtime::spawn(async move {
            runtime::sleep(wait).await;
            if let Some(streams) = streams.upgrade() {
                let stream = streams.lock().remove(&expired);
                drop(stream);
            }
        });
        parked.insert(key, (stream, expiry));
    }

    /// Takes the stream of a baton, if it belongs to this database.
    pub(super) fn take(&self, baton: String, database_id: u64) -> Result<Stream, SqlError> {
        let (mut parked, key) = (self.lock(), Key::Baton(baton));
        let found = parked.get(&key);
        let is_ours = found.is_some_and(|(stream, _)| stream.writer.database_id == database_id);
        let Some((stream, expiry)) = is_ours.then(|| parked.remove(&key)).flatten() else {
            return Err(SqlError::fatal(
                "STREAM_EXPIRED",
                "the stream has expired: it was idle or open for too long, or the leader has changed. An open transaction was rolled back",
            ));
        };
        expiry.abort();
        Ok(stream)
    }

    /// Takes the newest spare of a database, so that the others can expire.
    pub(super) fn take_spare(&self, database_id: u64) -> Option<Stream> {
        let mut parked = self.lock();
        let spares = Key::Spare(database_id, 0)..=Key::Spare(database_id, u64::MAX);
        let key = parked.range(spares).next_back()?.0.clone();
        let (stream, expiry) = parked.remove(&key)?;
        expiry.abort();
        Some(stream)
    }
}

/// Whether the body of a request claims to continue an open transaction.
pub(super) fn continues_transaction(body: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Head<'a> {
        baton: &'a str,
    }
    serde_json::from_slice::<Head<'_>>(body)
        .is_ok_and(|head| head.baton.starts_with(IN_TRANSACTION))
}

/// 32 secret bytes in hexadecimal digits.
pub(super) fn random_text() -> String {
    let mut bytes = [0; 32];
    runtime::secret(&mut bytes);
    bytes.map(|byte| format!("{byte:02x}")).concat()
}
