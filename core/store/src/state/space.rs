//! Commands that free disk space, and the space that the state uses.
//!
//! A node with a nearly full disk refuses the commands that add data. A deletion frees
//! space only after compaction, and first takes some: each deleted key gets one more version.

use quorate_sql::Sweep;
use quorate_sql::store::{databases, stored_bytes};
use rusqlite::Connection;

use super::error::StateError;
use super::reader::Reader;
use super::scan::Bounds;
use super::{State, alarms, sql_space};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{AlarmMember, RequestOp, TxnRequest};
use crate::proto::peer::SqlSpace;
use crate::proto::store::sql_command::Action;
use crate::proto::store::{Command, SqlCommand, command::Body};
use crate::storage::free_pages;

/// Bytes that the deletion of one key of a range writes, besides copies of the key.
const BYTES_PER_KEY: u64 = 256;
/// Copies of a key that its deletion writes: in the history, in the index, and beside each other in
/// the pages that are split.
const COPIES_OF_KEY: u64 = 4;
/// Bytes that the deletion of one key of a lease writes. Such keys are not neighbours, so that each
/// may change pages of its own.
const BYTES_PER_LEASE_KEY: u64 = 16 << 10;
/// A checkpoint follows when sweeps of SQL have deleted so many rows.
const CHECKPOINT_ROWS: usize = 2048;

/// Whether a command adds data of clients. Only such commands are refused for lack of space.
///
/// Every command about members, keys and rights passes: an operator needs them most when the
/// cluster is in trouble. The match has no wildcard, so that each new command gets a decision.
#[must_use]
pub fn adds_data(command: &Command) -> bool {
    command.body.as_ref().is_none_or(adds)
}

pub(super) fn adds(body: &Body) -> bool {
    match body {
        Body::Put(_) | Body::LeaseGrant(_) => true,
        Body::Txn(txn) => !operations(txn).all(only_deletes),
        Body::Sql(sql) => match sql.action {
            Some(Action::Create(_)) | None => true,
            // A change may delete. Its proposer has refused it if the database would grow.
            Some(Action::Change(_)) => false,
            Some(
                Action::Remove(_) | Action::Sweep(_) | Action::TokenHash(_) | Action::Token(_),
            ) => false,
        },
        Body::Compact(_)
        | Body::DeleteRange(_)
        | Body::LeaseRevoke(_)
        | Body::LeaseCheckpoint(_)
        | Body::Alarm(_)
        | Body::ClusterInit(_)
        | Body::MemberAdmit(_)
        | Body::MemberUpdate(_)
        | Body::MemberRemove(_)
        | Body::RoleChange(_)
        | Body::TokenAdd(_)
        | Body::TokenRevoke(_)
        | Body::Recovery(_)
        | Body::TrustSet(_)
        | Body::SkipRevisions(_)
        | Body::KeyChange(_)
        | Body::KubernetesChange(_)
        | Body::AuthEnable(_)
        | Body::AuthDisable(_)
        | Body::UserAdd(_)
        | Body::UserDelete(_)
        | Body::PasswordChange(_)
        | Body::UserGrantRole(_)
        | Body::UserRevokeRole(_)
        | Body::RoleAdd(_)
        | Body::RoleDelete(_)
        | Body::RoleGrantPermission(_)
        | Body::RoleRevokePermission(_) => false,
    }
}

fn operations(txn: &TxnRequest) -> impl Iterator<Item = &RequestOp> {
    txn.success.iter().chain(&txn.failure)
}

fn only_deletes(operation: &RequestOp) -> bool {
    match &operation.request {
        Some(Request::RequestRange(_) | Request::RequestDeleteRange(_)) | None => true,
        Some(Request::RequestTxn(txn)) => operations(txn).all(only_deletes),
        Some(Request::RequestPut(_)) => false,
    }
}

/// The space that a state uses, with everything that it has applied.
#[derive(Clone, Debug, PartialEq)]
pub struct Usage {
    /// The bytes of the pages that hold keys, and the cluster's own tables.
    pub bytes: u64,
    /// The bytes of SQL in the state. The figures about the disk are zero.
    pub sql: SqlSpace,
    /// The bytes of all pages, free ones included.
    pub file_bytes: u64,
    /// The value of [`Feed::written`](super::Feed::written) at that moment.
    pub written: u64,
    /// The alarms that are raised.
    pub alarms: Vec<AlarmMember>,
}

impl Usage {
    fn read(connection: &Connection) -> Result<Self, StateError> {
        let (stored, file_bytes) = (
            sql_space::bytes(connection)?,
            free_pages::bytes_in_all(connection)?,
        );
        Ok(Self {
            bytes: free_pages::bytes_in_trees(connection)?.saturating_sub(stored),
            sql: SqlSpace {
                stored,
                live: databases(connection)?
                    .iter()
                    .map(|it| stored_bytes(it.pages))
                    .sum(),
                reusable: file_bytes - free_pages::bytes_in_use(connection)?,
                ..SqlSpace::default()
            },
            file_bytes,
            written: 0,
            alarms: alarms(connection)?,
        })
    }
}

impl State {
    /// Takes a step of a sweep of old SQL pages. Returns whether more steps follow. Held batches
    /// stay held, unless the sweep deletes much.
    ///
    /// # Errors
    /// When the database cannot be written. Held batches are lost then.
    pub fn sweep_sql(&mut self, sweep: &mut Sweep) -> Result<bool, StateError> {
        self.check_not_lost()?;
        self.connection.check_writable()?;
        let (connection, mvcc) = (&self.connection, self.databases.sql());
        let mut step = || {
            let own = self
                .held
                .is_none()
                .then(|| connection.unchecked_transaction())
                .transpose()?;
            let deleted = sql_space::counted(connection, || sweep.step(connection, mvcc))?;
            own.map_or(Ok(()), rusqlite::Transaction::commit)
                .map(|()| deleted)
        };
        let deleted = step().inspect_err(|_| mvcc.replaced());
        if let (Err(_), Some(held)) = (&deleted, self.held) {
            self.lose(held);
        }
        let deleted = deleted?;
        self.swept_sql_rows += deleted.unwrap_or(0);
        if self.swept_sql_rows >= CHECKPOINT_ROWS {
            self.swept_sql_rows = 0;
            self.commit_held()?;
            free_pages::cut_files(&self.connection)?;
        }
        Ok(deleted.is_some())
    }

    /// Measures the space in use, without a commit. A snapshot that is being received does not
    /// count for the keys.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn usage(&mut self) -> Result<Usage, StateError> {
        self.check_not_lost()?;
        let staged = self.staging.as_ref().map_or(0, |staging| staging.bytes);
        let usage = Usage::read(&self.connection).map(|usage| Usage {
            bytes: usage.bytes.saturating_sub(staged),
            written: self.feed().written(),
            ..usage
        });
        // SQLite may roll a transaction back when a read fails.
        if let (Err(_), Some(held)) = (&usage, self.held) {
            self.lose(held);
        }
        usage
    }
}

impl Reader {
    /// The space in use at the last commit. A snapshot that is being received counts for the keys.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn usage(&self) -> Result<Usage, StateError> {
        self.at_one_state(Usage::read)
    }

    /// An upper bound of the disk space that a command needs if it [adds no data](adds_data),
    /// in bytes.
    ///
    /// # Errors
    /// When the keys cannot be counted.
    pub fn bytes_to_free(&self, command: &Command) -> Result<u64, StateError> {
        let connection = self.connection();
        match &command.body {
            Some(Body::DeleteRange(request)) => {
                bytes_of_range(connection, &request.key, &request.range_end)
            }
            Some(Body::LeaseRevoke(request)) => bytes_of_lease(connection, request.id),
            Some(Body::Txn(txn)) => bytes_of_operations(connection, txn),
            Some(Body::Sql(SqlCommand {
                action: Some(Action::Change(part)),
                ..
            })) => Ok(4 * stored_bytes(part.patches.len() as u32)),
            // A compaction changes one number, and the sweep deletes in small steps.
            _ => Ok(0),
        }
    }
}

fn bytes_of_operations(connection: &Connection, txn: &TxnRequest) -> Result<u64, StateError> {
    operations(txn).try_fold(0, |sum: u64, operation| {
        let bytes = match &operation.request {
            Some(Request::RequestDeleteRange(request)) => {
                bytes_of_range(connection, &request.key, &request.range_end)?
            }
            Some(Request::RequestTxn(txn)) => bytes_of_operations(connection, txn)?,
            _ => 0,
        };
        Ok(sum.saturating_add(bytes))
    })
}

fn bytes_of_range(connection: &Connection, key: &[u8], end: &[u8]) -> Result<u64, StateError> {
    let (condition, ends) = Bounds::new(key, end).condition(None);
    let mut statement = connection.prepare_cached(&format!(
        "SELECT count(*), total(length(key)) FROM keys WHERE {condition} AND version > 0"
    ))?;
    let (keys, bytes): (u64, f64) =
        statement.query_row(ends, |row| Ok((row.get(0)?, row.get(1)?)))?;
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "SQLite adds up lengths as a float, and no sum of them is negative"
    )]
    let bytes = bytes as u64;
    Ok(keys * BYTES_PER_KEY + bytes * COPIES_OF_KEY)
}

fn bytes_of_lease(connection: &Connection, lease: i64) -> Result<u64, StateError> {
    let mut statement =
        connection.prepare_cached("SELECT count(*) FROM lease_keys WHERE lease = ?1")?;
    let keys: u64 = statement.query_row([lease], |row| row.get(0))?;
    Ok(keys * BYTES_PER_LEASE_KEY)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::etcdserverpb::{
        CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest,
    };
    use crate::proto::store::{LeaseRevoke, LogId};
    use crate::state::{Durability, State, command};
    use crate::storage::sqlite::{Databases, OpenMode};

    fn put(key: String, lease: i64) -> PutRequest {
        PutRequest {
            key: key.into(),
            value: vec![1; 100].into(),
            lease,
            ..PutRequest::default()
        }
    }

    fn everything() -> DeleteRangeRequest {
        DeleteRangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            ..DeleteRangeRequest::default()
        }
    }

    fn txn(requests: Vec<Request>) -> TxnRequest {
        let operation = |request| RequestOp {
            request: Some(request),
        };
        TxnRequest {
            failure: requests.into_iter().map(operation).collect(),
            ..TxnRequest::default()
        }
    }

    #[test]
    fn commands_that_write_a_value_free_no_space() {
        let frees = |body| !adds_data(&command(body));
        let delete = || Request::RequestDeleteRange(everything());
        let read = Request::RequestRange(RangeRequest::default());
        let write = || Request::RequestPut(put("key".to_owned(), 0));
        assert!(frees(Body::Compact(CompactionRequest::default())));
        assert!(frees(Body::DeleteRange(everything())));
        assert!(frees(Body::LeaseRevoke(LeaseRevoke::default())));
        assert!(frees(Body::Txn(txn(vec![delete(), read]))));
        assert!(!frees(Body::Put(put("key".to_owned(), 0))));
        assert!(!frees(Body::Txn(txn(vec![delete(), write()]))));
        let nested = Request::RequestTxn(txn(vec![write()]));
        assert!(!frees(Body::Txn(txn(vec![delete(), nested]))));
    }

    #[expect(clippy::disallowed_methods, reason = "the test looks at a real file")]
    fn wal_bytes(directory: &tempfile::TempDir) -> u64 {
        let file = directory.path().join("state.db-wal");
        std::fs::metadata(file).unwrap().len()
    }

    /// Applies commands in one transaction and returns how many bytes that has written.
    fn apply(directory: &tempfile::TempDir, state: &mut State, bodies: Vec<Body>) -> u64 {
        let before = wal_bytes(directory);
        let applied = state.applied().log_id.map_or(0, |id| id.index);
        let mut batch = state.begin().unwrap();
        for (index, body) in (applied + 1..).zip(bodies) {
            let log_id = LogId { term: 1, index };
            batch.apply(log_id, Some(&command(body)), None).unwrap();
        }
        batch.commit(Durability::Lazy).unwrap();
        wal_bytes(directory) - before
    }

    #[test]
    fn deletion_writes_no_more_than_was_foretold() {
        for (name_length, lease) in [(1, 0), (200, 0), (20, 7)] {
            let directory = tempfile::tempdir().unwrap();
            let databases = Databases::new(directory.path(), None);
            let mut state = State::open(&databases, OpenMode::CreateIfMissing).unwrap();
            let grant = crate::proto::store::LeaseGrant {
                id: 7,
                ttl_seconds: 60,
            };
            apply(&directory, &mut state, vec![Body::LeaseGrant(grant)]);
            // Neighbours were written at different times, as in a store that is used.
            let name = |number: u64| format!("{:0name_length$}/{}", 0, number * 7919 % 10_000);
            let puts = (0..10_000).map(|number| Body::Put(put(name(number), lease)));
            apply(&directory, &mut state, puts.collect());
            let body = if lease == 0 {
                Body::DeleteRange(everything())
            } else {
                Body::LeaseRevoke(LeaseRevoke {
                    id: lease,
                    ..LeaseRevoke::default()
                })
            };
            let reader = Reader::open(&databases).unwrap();
            let foretold = reader.bytes_to_free(&command(body.clone())).unwrap();
            let written = apply(&directory, &mut state, vec![body]);
            assert_eq!(state.revision().0, 10_002);
            assert!(written > 100_000, "{written}");
            assert!(written <= foretold, "{written} of {foretold}");
        }
    }
}
