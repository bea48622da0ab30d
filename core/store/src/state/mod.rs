//! The state machine: what the replicated log means.
//!
//! The code here is pure and synchronous. The same entries lead every replica to the same state and
//! the same responses, whatever the node, the time, or the way in which entries are batched. So
//! nothing here reads a clock or draws a random number, and no response depends on the order of
//! rows in a table. The state is one SQLite database. [`State`] is its only writer, and any number
//! of [`Reader`]s see the last commit.
//!
//! | file | what it holds |
//! |---|---|
//! | `schema` | the tables, and why history has no index by key |
//! | `position` | a version's position in history, as one number |
//! | `keyspace` | finding a key, adding a version, walking back to an older one |
//! | `checksum` | the checksum behind each value |
//! | `counters` | the counters: revision, compaction, the last applied entry |
//! | `batch`, `statement` | entries applied in one transaction, and its prepared statements |
//! | `command` | the envelope of a command, and what happens to an unknown one |
//! | `change`, `txn`, `compare`, `lease`, `compact`, `cluster_tables` | the commands |
//! | `auth`, `auth_tables`, `key_set` | users, roles and their rights; who may give a command; sets of keys |
//! | `kubernetes`, `cidr` | the settings, keys and seats of Kubernetes; ranges of addresses |
//! | `kubernetes_secrets` | which keys encrypt the Secrets in the keyspace |
//! | `keys` | the CAs, their rotation, and the certificates of clients |
//! | `cluster_time` | the time by which tokens expire |
//! | `alarms` | what keeps the cluster from taking writes |
//! | `validate` | checks of a request that need no data |
//! | `space` | commands that free disk space, and the space in use |
//! | `range`, `scan`, `reader`, `reader_pool`, `held_read` | reads |
//! | `collected` | the bound on the memory of a read |
//! | `snapshot_view`, `digest`, `key_index` | the state at one entry, read in pieces; comparing replicas |
//! | `snapshot`, `install`, `install_cache` | sending and receiving the state |
//! | `versions` | all versions of the keyspace, for copies in another format |
//! | `audit` | compares memory with the database, for simulators |
//! | `sql_view`, `sql_space` | one version of an SQL database; the pages of the file that SQL takes |
//! | `feed`, `lease_clock` | the newest changes, in memory; when leases expire |
//! | `response`, `error` | responses, rejections, and failures of this node |
//!
//! # Durability
//!
//! A commit survives the death of the process, but not a power failure. After a power failure the
//! node replays the missing entries from the Raft log, which is synced before anything is
//! acknowledged. To know how much of the log it still needs for that, the node makes *durable
//! points*: commits under `synchronous=FULL`. Their fsync of the write-ahead log covers all earlier
//! commits, whatever readers are doing. A checkpoint does not promise that, even when it succeeds.
//! The applied id, read again after such a commit, is [`State::durable_applied`], and the log may
//! be purged up to it.
//!
//! A batch can also be *held*: it is applied, and its transaction stays open. The death of the
//! process undoes a held batch, and the node replays it from the log.

mod alarms;
mod audit;
mod auth;
mod auth_tables;
mod batch;
mod change;
mod checksum;
mod cidr;
mod cluster_tables;
mod cluster_time;
mod collected;
mod command;
mod compact;
pub mod compare;
mod counters;
mod digest;
mod error;
mod feed;
mod held_read;
mod install;
mod install_cache;
mod key_index;
mod key_set;
mod keys;
mod keyspace;
pub mod kubernetes;
pub mod kubernetes_secrets;
mod lease;
mod lease_clock;
mod position;
mod range;
mod reader;
pub mod reader_pool;
mod response;
mod scan;
mod schema;
mod snapshot;
mod snapshot_view;
mod space;
mod sql_space;
mod sql_view;
mod statement;
mod txn;
pub mod validate;
mod versions;

pub use alarms::alarms;
pub use auth::{Auth, ROOT, Rights, SharedAuth};
use batch::HeldTransaction;
pub use batch::{Batch, Durability, RevisionEvents};
pub use change::{LONGEST_RESPONSE, Listening};
pub use cidr::Cidr;
pub use cluster_tables::{cluster, member, members, token, tokens, tombstones, trusted};
pub use cluster_time::cluster_time;
pub use command::{FEATURE_LEVEL, FORMAT, check, command, decode, is_brief};
pub use compact::Sweep;
pub use counters::Applied;
pub use digest::{DIGEST_FORMAT, Digest, Digester, KeyspaceHash};
pub use error::{ReadError, Rejection, StateError};
pub use feed::{Changes, Feed, LeaseChange, Subscription, event_weight};
pub use install::{LONGEST_VALUE, Staged};
pub use lease_clock::{LeaseClock, Renewal, TimeLeft};
pub use position::HIGHEST_JUMP;
pub use range::Total;
pub use reader::{Interest, Lease, Reader, Revisions, Roster};
pub use response::{Response, SystemResponse};
pub use schema::LAYOUT;
pub use snapshot::{STREAM_FORMAT, SnapshotEncoder, SnapshotReader, Snapshots};
pub use space::{Usage, adds_data};
pub use sql_view::SqlView;
pub use versions::{Version, Versions};

use std::sync::Arc;

use crate::ids::Revision;
use crate::metrics::Histogram;
use crate::proto::etcdserverpb::{RangeRequest, RangeResponse};
use crate::proto::store::{LogId, Member, Membership, Tombstone};
use crate::storage::free_pages::{self, Shrink};
use crate::storage::sqlite::{self, DatabaseConnection, Databases, OpenMode, Synchronous};
use counters::Counters;

/// The state of one node, and the only connection that writes to it.
pub struct State {
    connection: DatabaseConnection,
    counters: Counters,
    membership: Option<(LogId, Membership)>,
    auth: Arc<Auth>,
    /// Where the rest of the node sees `auth`.
    shared_auth: SharedAuth,
    raised: alarms::Raised,
    /// The last entry that no crash can undo.
    durable: Option<LogId>,
    listening: Listening,
    feed: feed::FeedWriter,
    /// Batches that are applied and not committed.
    held: Option<HeldTransaction>,
    /// Whether held batches were rolled back. The state is then older than what clients were told.
    /// The state has to be opened again, and the log replayed.
    lost: bool,
    databases: Databases,
    pins: snapshot_view::Pins,
    /// A snapshot that is being received.
    staging: Option<install::Staging>,
    /// The rows of SQL that sweeps have deleted since their last checkpoint.
    swept_sql_rows: usize,
}

impl State {
    /// Opens the state database, and creates an empty one if `mode` allows that.
    pub fn open(databases: &Databases, mode: OpenMode) -> Result<Self, StateError> {
        let connection = databases.writer(&LAYOUT, Synchronous::Normal, mode)?;
        let counters = Counters::read(&connection)?;
        if let Some(file) = databases.file_alone(&LAYOUT) {
            counters.check_not_behind(&file)?;
        }
        install::drop_staged(&connection)?;
        databases.sql().reset();
        // The keys of a file with damaged pages of SQL can still be read.
        if let Err(error) = sql_space::check_count(&connection).map_err(StateError::from)
            && !error.is_damage()
        {
            return Err(error);
        }
        let membership = counters::read_membership(&connection)?;
        let auth = Arc::new(Auth::read(&connection)?);
        let shared_auth = SharedAuth::default();
        shared_auth.set(&auth);
        let raised = alarms::Raised::read(&connection)?;
        Ok(Self {
            connection,
            raised,
            counters,
            membership,
            auth,
            shared_auth,
            durable: None,
            listening: Listening::Nothing,
            feed: feed::FeedWriter::new(Revision(counters.revision), Revision(counters.compacted)),
            held: None,
            lost: false,
            databases: databases.clone(),
            pins: snapshot_view::Pins::default(),
            staging: None,
            swept_sql_rows: 0,
        })
    }

    /// The last applied entry and membership, durable or not.
    #[must_use]
    pub fn applied(&self) -> Applied {
        Applied {
            log_id: self.counters.log_id,
            membership: self.membership.clone(),
        }
    }

    /// The last entry that was applied at a durable point of this run. The commits of an earlier
    /// run may be in the operating system's memory only, so they count only after
    /// [`State::make_durable`].
    #[must_use]
    pub fn durable_applied(&self) -> Option<LogId> {
        self.durable
    }

    /// The current revision.
    #[must_use]
    pub fn revision(&self) -> Revision {
        Revision(self.counters.revision)
    }

    /// The newest changes, for watchers and for the expiry of leases. It ends with this state.
    #[must_use]
    pub fn feed(&self) -> Feed {
        self.feed.feed()
    }

    /// Frees the unchanged pages of SQLite's cache, and most changes of the feed up to `old`.
    pub fn release_memory(&self, old: Revision) {
        self.feed.release(old);
        // SQLite never fails at this.
        let _ = self.connection.release_memory();
    }

    /// Shows the users and their rights in `shared`, now and after each change.
    pub fn show_auth(&mut self, shared: SharedAuth) {
        shared.set(&self.auth);
        self.shared_auth = shared;
    }

    /// Chooses what later batches report about their changes.
    pub fn listen(&mut self, listening: Listening) {
        self.listening = listening;
    }

    /// The members, and the tombstones of removed ones.
    ///
    /// # Errors
    /// When they cannot be read.
    pub fn members_and_removed(&self) -> Result<(Vec<Member>, Vec<Tombstone>), StateError> {
        Ok((members(&self.connection)?, tombstones(&self.connection)?))
    }

    /// Begins a transaction for some entries.
    pub fn begin(&mut self) -> Result<Batch<'_>, StateError> {
        Batch::begin(self)
    }

    /// Whether batches are held, so that readers do not see them yet.
    #[must_use]
    pub fn is_holding(&self) -> bool {
        self.held.is_some()
    }

    /// Whether held batches were lost: see [`State::commit_held`].
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.lost
    }

    /// The sum of the weights that were given to [`Batch::hold`].
    #[must_use]
    pub fn held_weight(&self) -> usize {
        self.held.map_or(0, |held| held.weight)
    }

    /// Commits the held batches, so that readers see them.
    ///
    /// # Errors
    /// When the commit fails, now or at an earlier time. The batches are rolled back, and the state
    /// refuses everything until it is opened again and the log is applied to it.
    pub fn commit_held(&mut self) -> Result<(), StateError> {
        self.check_not_lost()?;
        let Some(held) = self.held.take() else {
            return Ok(());
        };
        let sound = self.connection.check_writable().map_err(StateError::from);
        let committed = sound.and_then(|()| {
            self.counters.write(&self.connection)?;
            self.connection.prepare_cached("COMMIT")?.execute([])?;
            self.databases.sql().committed();
            Ok(())
        });
        if committed.is_err() {
            self.lose(held);
        }
        committed
    }

    /// Serves a short range request from the held batches, without a commit. `None` if nothing is
    /// held or the read is long. A [`Reader`] has to serve the request then.
    ///
    /// # Errors
    /// The errors of [`Reader::range`]. SQLite may roll a transaction back when a read fails. So
    /// after an error of the database the batches are lost, as after a failed
    /// [`State::commit_held`].
    pub fn range_held(
        &mut self,
        request: &RangeRequest,
        total: Total,
    ) -> Result<Option<RangeResponse>, ReadError> {
        self.check_not_lost()?;
        let Some(held) = self.held else {
            return Ok(None);
        };
        // A read may make SQLite write changed pages, to get room in its cache.
        self.connection.check_writable()?;
        let view = range::View::of(&self.counters);
        let response = held_read::range(&self.connection, view, request, total);
        if matches!(response, Err(ReadError::State(StateError::Database(_)))) {
            self.lose(held);
        }
        response
    }

    /// Rolls the held batches back. The log still has their entries.
    fn lose(&mut self, held: HeldTransaction) {
        self.held = None;
        self.lost = true;
        self.counters = held.counters_before;
        // If this fails too, the connection is broken, and nothing uses it any more.
        let _ = self.connection.execute_batch("ROLLBACK");
    }

    fn check_not_lost(&self) -> Result<(), StateError> {
        if self.lost {
            return Err(StateError::Lost);
        }
        Ok(())
    }

    /// Makes everything applied durable. Call this before Raft starts, because Raft purges its log
    /// up to the applied entry, and before reporting a snapshot to Raft.
    pub fn make_durable(&mut self) -> Result<Option<LogId>, StateError> {
        self.commit_held()?;
        self.durable = durable_point(&self.connection, &mut self.counters)?;
        Ok(self.durable)
    }

    /// Deletes some of the compacted history: a short transaction that looks at no more than
    /// `limit` versions. Held batches stay held if there is nothing to delete.
    pub fn compact_step(&mut self, limit: u32) -> Result<Sweep, StateError> {
        self.check_not_lost()?;
        if self.counters.swept >= compact::end(&self.counters) {
            return Ok(Sweep::Done);
        }
        self.commit_held()?;
        let pins = self.pins.lock();
        if *pins > 0 {
            return Ok(Sweep::Pinned);
        }
        let mut counters = self.counters;
        self.connection.check_writable()?;
        let transaction = rusqlite::Transaction::new_unchecked(
            &self.connection,
            rusqlite::TransactionBehavior::Immediate,
        )?;
        let sweep = compact::sweep(&transaction, &mut counters, limit)?;
        counters.write(&transaction)?;
        transaction.commit()?;
        self.counters = counters;
        Ok(sweep)
    }

    /// Gives some free pages of the file back to the file system.
    ///
    /// # Errors
    /// When SQLite cannot write.
    pub fn give_back(&mut self) -> Result<Shrink, StateError> {
        self.commit_held()?;
        Ok(free_pages::give_back(&self.connection)?)
    }

    /// How long commits of this state take. The caller of [`State::commit_held`] notes it.
    #[must_use]
    pub fn commit_times(&self) -> Arc<Histogram> {
        self.databases.commit_times(LAYOUT.file)
    }

    /// Makes views of the state at one entry, for sending it and for digests.
    #[must_use]
    pub fn snapshots(&self) -> Snapshots {
        Snapshots::new(self.databases.clone(), self.pins.clone())
    }

    /// Reads the whole database file and reports damage. Takes seconds for a large one.
    pub fn quick_check(&self) -> Result<(), StateError> {
        Ok(sqlite::quick_check(&self.connection, LAYOUT.file)?)
    }
}

/// Commits under `synchronous=FULL` and reads back what is durable now. The transaction changes a
/// counter, because SQLite neither writes nor syncs a transaction that changes nothing. An error
/// forbids all further writes: earlier commits may be lost, even if a later fsync succeeds.
fn durable_point(
    connection: &DatabaseConnection,
    counters: &mut Counters,
) -> Result<Option<LogId>, StateError> {
    connection.check_writable()?;
    sqlite::set_synchronous(connection, Synchronous::Full)?;
    let counted = Counters {
        points: counters.points + 1,
        ..*counters
    };
    let committed = counted.write(connection);
    let committed = committed.inspect_err(|error| connection.forbid_writes(error));
    sqlite::set_synchronous(connection, Synchronous::Normal)?;
    committed?;
    connection.check_writable()?;
    *counters = counted;
    let durable = Counters::read(connection)?;
    if durable != *counters {
        return Err(StateError::Damaged(
            "the counters that are read are not those that were written".to_owned(),
        ));
    }
    Ok(durable.log_id)
}

impl Drop for State {
    fn drop(&mut self) {
        // A failure is harmless: the log has the entries of held batches.
        let _ = self.commit_held();
    }
}
