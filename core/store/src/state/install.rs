//! Receiving a snapshot: the new state is built beside the old one and replaces it in one
//! transaction.
//!
//! The usual way is a new file and a rename. In WAL mode that is delicate: the `-wal` and `-shm`
//! files must match the database file at every moment, the directory must be synced between the
//! right two steps, and open connections keep reading the old file. So the received versions go
//! into a second set of tables in the same database, one transaction for each message. After the
//! last message, and if the checksum is right, one transaction under `synchronous=FULL` drops the
//! old tables, renames the new ones, and writes the cluster's tables and the counters. A crash
//! leaves the old state or the new one, and running reads finish on the old one.
//!
//! The price: during the transfer the file holds both states, and afterwards the pages of the old
//! one are free pages in the file. Dropping a table takes about a tenth of a second for 100 MB.

use std::sync::Arc;

use bytes::Bytes;
use crc32fast::Hasher;
use prost::Message as _;
use rusqlite::{Connection, params};

use super::alarms::Raised;
use super::auth::Auth;
use super::counters::{self, Applied, Counters};
use super::error::StateError;
use super::install_cache::InstallCache;
use super::keyspace::{KeyVersion, Keyspace, NewVersion};
use super::position::{HIGHEST_JUMP, Position};
use super::snapshot::STREAM_FORMAT;
use super::snapshot_view::Records;
use super::{State, alarms, cluster_tables, durable_point, schema, sql_space};
use crate::proto::store::snapshot_chunk::Content;
use crate::proto::store::{
    LogId, SnapshotChunk, SnapshotEnd, SnapshotHead, SnapshotRecords, SnapshotVersion,
};
use crate::storage::free_pages::bytes_in_trees;
use crate::storage::sqlite::{self, Synchronous};

/// The tables that are built beside the old ones.
const TABLES: [&str; 7] = [
    "keys",
    "history",
    "leases",
    "lease_keys",
    "sql_databases",
    "sql_pages",
    "sql_garbage",
];

/// Longest accepted value, however many messages it comes in.
pub const LONGEST_VALUE: usize = 32 << 20;

/// A snapshot that is being received. It lives in memory and in tables that the next start deletes,
/// so after a crash the transfer begins again.
pub(super) struct Staging {
    head: SnapshotHead,
    records: Records,
    next: u64,
    versions: u64,
    live: i64,
    /// Checksum of the messages so far.
    checksum: Hasher,
    newest: InstallCache,
    /// A version whose value is not complete yet.
    partial: Option<SnapshotVersion>,
    is_complete: bool,
    /// The bytes of the pages that the received tables take.
    pub(super) bytes: u64,
    /// The part of them that SQL takes.
    sql_bytes: u64,
}

/// The progress of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Staged {
    /// More messages are needed.
    Part,
    /// The snapshot is complete and can be installed.
    Whole,
}

impl State {
    /// The last entry of the snapshot that is being staged.
    #[must_use]
    pub fn staged_log_id(&self) -> Option<LogId> {
        self.staging.as_ref()?.head.applied
    }

    /// Takes the next message of a snapshot, a [`SnapshotChunk`]. The first message of a snapshot
    /// discards an earlier transfer. The state itself does not change before [`State::install`].
    pub fn stage(&mut self, message: &Bytes) -> Result<Staged, StateError> {
        self.commit_held()?;
        let chunk = SnapshotChunk::decode(message.clone())
            .map_err(|error| incomplete(&format!("no message of a snapshot: {error}")))?;
        let content = chunk
            .content
            .as_ref()
            .ok_or_else(|| incomplete("a message of a kind that this version does not know"))?;
        self.connection.check_writable()?;
        if let (0, Content::Head(head)) = (chunk.sequence, content) {
            self.staging = None;
            self.staging = Some(Staging::begin(&self.connection, head)?);
        }
        let staging = self
            .staging
            .as_mut()
            .ok_or_else(|| incomplete("it does not begin at its beginning"))?;
        if staging.next != chunk.sequence || staging.is_complete {
            return Err(incomplete(&format!(
                "message {} came where {} was expected",
                chunk.sequence, staging.next
            )));
        }
        staging.next += 1;
        let used_before = bytes_in_trees(&self.connection)?;
        match content {
            Content::Head(_) => {}
            Content::Records(records) => staging.add_records(&self.connection, records)?,
            Content::Versions(versions) => {
                staging.add_versions(&self.connection, &versions.versions)?;
            }
            Content::Sql(piece) => {
                let transaction = self.connection.unchecked_transaction()?;
                if !quorate_sql::load(&transaction, "staged_", piece)? {
                    return Err(incomplete("a piece of an SQL database that cannot be"));
                }
                transaction.commit()?;
            }
            Content::End(end) => staging.end(&self.connection, end)?,
        }
        staging.checksum.update(message);
        let added = bytes_in_trees(&self.connection)?.saturating_sub(used_before);
        staging.bytes += added;
        if matches!(content, Content::Sql(_)) {
            staging.sql_bytes += added;
        }
        Ok(if staging.is_complete {
            Staged::Whole
        } else {
            Staged::Part
        })
    }

    /// Replaces the state with the received one, durably.
    pub fn install(&mut self) -> Result<Applied, StateError> {
        self.commit_held()?;
        let staging = self
            .staging
            .take()
            .filter(|staging| staging.is_complete)
            .ok_or_else(|| incomplete("its end has not come"))?;
        let counters = staging.counters(&self.counters);
        let membership = staging.membership();
        self.connection.check_writable()?;
        self.auth = Arc::new(staging.records.auth.clone());
        // The new rights are published before anybody can read the new state.
        self.shared_auth.set(&self.auth);
        sqlite::set_synchronous(&self.connection, Synchronous::Full)?;
        let replaced = replace(&self.connection, &staging, &counters, membership.as_ref());
        sqlite::set_synchronous(&self.connection, Synchronous::Normal)?;
        replaced.inspect_err(|error| self.connection.forbid_writes(error))?;
        self.databases.sql().replaced();
        self.counters = counters;
        self.membership = membership;
        self.raised = Raised::read(&self.connection)?;
        self.durable = durable_point(&self.connection, &mut self.counters)?;
        self.feed.restart(
            self.revision(),
            crate::ids::Revision(self.counters.compacted),
        );
        Ok(self.applied())
    }

    /// Discards what was received so far.
    pub fn discard_staged(&mut self) -> Result<(), StateError> {
        self.commit_held()?;
        self.staging = None;
        drop_staged(&self.connection)
    }
}

impl Staging {
    fn begin(connection: &Connection, head: &SnapshotHead) -> Result<Self, StateError> {
        if head.format != STREAM_FORMAT {
            return Err(incomplete(&format!(
                "its format is {}, known is {STREAM_FORMAT}",
                head.format
            )));
        }
        check_head(head)?;
        drop_staged(connection)?;
        connection.execute_batch(&format!("BEGIN IMMEDIATE; {} COMMIT", schema::STAGED))?;
        let records = Records {
            cluster: None,
            members: vec![],
            tombstones: vec![],
            tokens: vec![],
            trusted: vec![],
            leases: vec![],
            auth: Auth::default(),
            alarms: vec![],
        };
        Ok(Self {
            head: head.clone(),
            records,
            next: 0,
            versions: 0,
            live: 0,
            checksum: Hasher::new(),
            newest: InstallCache::default(),
            partial: None,
            is_complete: false,
            bytes: 0,
            sql_bytes: 0,
        })
    }

    fn add_records(
        &mut self,
        connection: &Connection,
        records: &SnapshotRecords,
    ) -> Result<(), StateError> {
        self.records.cluster = records
            .cluster
            .first()
            .cloned()
            .or(self.records.cluster.take());
        self.records.members.extend_from_slice(&records.members);
        self.records
            .tombstones
            .extend_from_slice(&records.tombstones);
        self.records.tokens.extend_from_slice(&records.tokens);
        self.records.trusted.extend_from_slice(&records.trusted_cas);
        let auth = &mut self.records.auth;
        auth.add(&records.auth, &records.users, &records.user_roles);
        self.records.alarms.extend_from_slice(&records.alarms);
        let transaction = connection.unchecked_transaction()?;
        for lease in &records.leases {
            let remaining = Some(lease.remaining_seconds).filter(|seconds| *seconds > 0);
            transaction
                .prepare_cached(
                    "INSERT INTO staged_leases (id, ttl, remaining, granted_at) VALUES (?1, ?2, ?3, ?4)",
                )?
                .execute(params![lease.id, lease.ttl_seconds, remaining, lease.granted_at.cast_signed()])?;
        }
        transaction.commit()?;
        Ok(())
    }

    fn add_versions(
        &mut self,
        connection: &Connection,
        versions: &[SnapshotVersion],
    ) -> Result<(), StateError> {
        let transaction = connection.unchecked_transaction()?;
        let mut keyspace = Keyspace::staged(&transaction);
        for piece in versions {
            let joined = self
                .partial
                .take()
                .map(|begun| join(begun, piece))
                .transpose()?;
            let version = joined.as_ref().unwrap_or(piece);
            if version.continued {
                self.partial = Some(version.clone());
            } else {
                self.add_version(&mut keyspace, version)?;
            }
        }
        drop(keyspace);
        transaction.commit()?;
        Ok(())
    }

    /// Adds a version in the same way as when it was applied, so that pointers and leases come out
    /// right.
    fn add_version(
        &mut self,
        keyspace: &mut Keyspace<'_>,
        version: &SnapshotVersion,
    ) -> Result<(), StateError> {
        let before = self.newest.newest(keyspace, &version.key)?;
        self.check_version(version, before.as_ref())?;
        let existed = before.is_some_and(|before| before.exists());
        let new = NewVersion {
            position: Position(version.position),
            shift: version.shift,
            key: &version.key,
            value: &version.value,
            created: version.created,
            version: version.version,
            lease: version.lease,
        };
        let newest = keyspace.append(&new, before.as_ref())?;
        self.newest.set(keyspace, &version.key, newest)?;
        self.live += i64::from(version.version > 0) - i64::from(existed);
        self.versions += 1;
        Ok(())
    }

    /// Rejects impossible versions. The data come from another node, and a wrong version would stop
    /// this node when later changes build on it.
    fn check_version(
        &self,
        version: &SnapshotVersion,
        before: Option<&KeyVersion>,
    ) -> Result<(), StateError> {
        let position = Position(version.position);
        let possible = Position::after(0)..Position::after(self.head.revision - self.head.shift);
        let in_order = before.is_none_or(|before| before.head < position);
        let counted = 0..HIGHEST_JUMP + Position::LAST_STEP;
        if possible.contains(&position)
            && in_order
            && (0..=self.head.shift).contains(&version.shift)
            && counted.contains(&version.version)
            && counted.contains(&version.created)
            && !version.key.is_empty()
        {
            Ok(())
        } else {
            Err(incomplete("a version that could not have come about"))
        }
    }

    fn end(&mut self, connection: &Connection, end: &SnapshotEnd) -> Result<(), StateError> {
        if self.partial.is_some() || end.versions != self.versions {
            return Err(incomplete(&format!(
                "{} versions came of {}",
                self.versions, end.versions
            )));
        }
        if end.checksum != self.checksum.clone().finalize() {
            return Err(incomplete("its checksum is wrong"));
        }
        let transaction = connection.unchecked_transaction()?;
        self.newest.write(&mut Keyspace::staged(&transaction))?;
        transaction.commit()?;
        self.is_complete = true;
        Ok(())
    }

    /// The counters of the new state. Counters that are local to this node continue from the old
    /// state.
    fn counters(&self, old: &Counters) -> Counters {
        Counters {
            revision: self.head.revision,
            compacted: self.head.compacted,
            shift: self.head.shift,
            swept: Position(self.head.swept),
            live: self.live,
            clock: self.head.clock_ms,
            points: old.points,
            installs: old.installs + 1,
            log_id: self.head.applied,
        }
    }

    fn membership(&self) -> Option<(LogId, crate::proto::store::Membership)> {
        self.head.membership_id.zip(self.head.membership.clone())
    }
}

/// Appends the next piece of a value.
fn join(begun: SnapshotVersion, piece: &SnapshotVersion) -> Result<SnapshotVersion, StateError> {
    if begun.position != piece.position {
        return Err(incomplete("a value ends in the middle"));
    }
    if begun.value.len() + piece.value.len() > LONGEST_VALUE {
        return Err(incomplete("a value without an end"));
    }
    Ok(SnapshotVersion {
        value: [begun.value.as_ref(), piece.value.as_ref()].concat().into(),
        continued: piece.continued,
        ..begun
    })
}

/// Drops tables that a crash or an interrupted transfer has left.
pub(super) fn drop_staged(connection: &Connection) -> Result<(), StateError> {
    for table in TABLES {
        connection.execute_batch(&format!("DROP TABLE IF EXISTS staged_{table}"))?;
    }
    Ok(())
}

fn replace(
    connection: &Connection,
    Staging {
        records, sql_bytes, ..
    }: &Staging,
    counters: &Counters,
    membership: Option<&(LogId, crate::proto::store::Membership)>,
) -> Result<(), StateError> {
    let transaction = connection.unchecked_transaction()?;
    for table in TABLES {
        transaction.execute_batch(&format!(
            "DROP TABLE {table}; ALTER TABLE staged_{table} RENAME TO {table}"
        ))?;
    }
    sql_space::set_bytes(&transaction, *sql_bytes)?;
    cluster_tables::replace(&transaction, records)?;
    records
        .auth
        .write(&transaction, &Auth::read(&transaction)?)?;
    alarms::replace(&transaction, &records.alarms)?;
    transaction.execute("DELETE FROM membership", [])?;
    if let Some((log_id, membership)) = membership {
        counters::write_membership(&transaction, *log_id, membership)?;
    }
    counters.write(&transaction)?;
    transaction.commit()?;
    Ok(())
}

/// Rejects impossible counters, because the new state continues from them.
fn check_head(head: &SnapshotHead) -> Result<(), StateError> {
    let step = head.revision.saturating_sub(head.shift);
    let possible = (0..HIGHEST_JUMP).contains(&head.shift)
        && (1..Position::LAST_STEP).contains(&step)
        && (head.shift == 0 || head.compacted > head.shift)
        && (-1..=head.revision).contains(&head.compacted)
        && (0..=Position::after(step).0).contains(&head.swept);
    if possible {
        Ok(())
    } else {
        Err(incomplete("counters that could not have come about"))
    }
}

fn incomplete(why: &str) -> StateError {
    StateError::Snapshot(why.to_owned())
}
