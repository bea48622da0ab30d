//! Streams: a client's session between its requests.
//!
//! Each response has a random *baton*, which the next request shows. A baton works once. A request
//! takes its stream out of the table, so a client that disconnects ends its transaction at once.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::writer::{Ticket, Turn, Writer};
use crate::runtime::{self, Instant, Task};
use crate::sql::{Session, SqlError};
use crate::transport::Permit;

/// How long a stream waits outside a transaction.
const IDLE: Duration = Duration::from_secs(60);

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

/// The streams that wait for a request, by baton, each with the task that ends it.
#[derive(Default)]
pub(super) struct Streams(Mutex<BTreeMap<String, (Stream, Task<()>)>>);

impl Streams {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, (Stream, Task<()>)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps a stream, and returns its baton. An open transaction waits for `idle` at most.
    pub(super) fn park(self: &Arc<Self>, stream: Stream, idle: Duration) -> String {
        let wait = match &stream.transaction {
            Some(open) => idle.min(open.deadline.since(runtime::now())),
            None => IDLE,
        };
        let baton = random_text();
        let (streams, expired) = (Arc::downgrade(self), baton.clone());
        // The lock is taken first, so that the task cannot end before the stream is in the table.
        let mut parked = self.lock();
        let expiry = runtime::spawn(async move {
            runtime::sleep(wait).await;
            if let Some(streams) = streams.upgrade() {
                let stream = streams.lock().remove(&expired);
                drop(stream);
            }
        });
        parked.insert(baton.clone(), (stream, expiry));
        baton
    }

    /// Takes the stream of a baton, if it belongs to this database.
    pub(super) fn take(&self, baton: &str, database_id: u64) -> Result<Stream, SqlError> {
        let mut parked = self.lock();
        let found = parked.get(baton);
        let is_ours = found.is_some_and(|(stream, _)| stream.writer.database_id == database_id);
        let Some((stream, expiry)) = is_ours.then(|| parked.remove(baton)).flatten() else {
            return Err(SqlError::fatal(
                "STREAM_EXPIRED",
                "the stream has expired: it was idle or open for too long, or the leader has changed. An open transaction was rolled back",
            ));
        };
        expiry.abort();
        Ok(stream)
    }
}

/// 32 secret bytes in hexadecimal digits.
pub(super) fn random_text() -> String {
    let mut bytes = [0; 32];
    runtime::secret(&mut bytes);
    bytes.map(|byte| format!("{byte:02x}")).concat()
}
