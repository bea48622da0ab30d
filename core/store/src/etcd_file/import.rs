//! Reads the file as a snapshot of our state.
//!
//! The whole file is checked before anything is written: its hash, then every record. The new state
//! begins at a higher revision than the old one, and everything older counts as compacted. A
//! client that saw later revisions than the file has then notices it: its watches end, and it lists
//! the keys again. With the old revisions it would wait for changes that it believes to be seen.

use std::io::{self, Read, Seek, SeekFrom};

use bytes::Bytes;
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use super::record::{
    AUTH, AUTH_ENABLED, AUTH_REVISION, COMPACTION_BEGUN, COMPACTION_ENDED, KEY, LEASE, META, ROLES,
    RecordName, StoredLease, USERS,
};
use super::users::{decode_role, decode_user};
use super::{HASH_BYTES, SQL};
use crate::bbolt::{Entry, FileError, Reader};
use crate::ids::Revision;
use crate::proto::mvccpb::KeyValue;
use crate::proto::store::snapshot_chunk::Content;
use crate::proto::store::{
    AuthSettings, LogId, SnapshotHead, SnapshotLease, SnapshotRecords, SnapshotVersion,
    SnapshotVersions, SqlPiece,
};
use crate::state::{LONGEST_VALUE, STREAM_FORMAT, SnapshotEncoder, StateError, Version};

/// The part of a file that a hash covers is a whole number of these.
const SECTOR_BYTES: u64 = 512;
/// Approximate size of a message with versions.
const CHUNK_BYTES: usize = 240 << 10;
/// Leases in one message.
const CHUNK_LEASES: usize = 4096;

/// Kubernetes keeps the revision of its last compaction under this name.
pub const COMPACT_REV_KEY: &[u8] = b"compact_rev_key";
/// Under this prefix Kubernetes keeps its objects.
const REGISTRY: &[u8] = b"/registry/";

/// Whether a file must have a hash at its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sealing {
    /// Snapshots have one.
    Hashed,
    /// The database of a stopped etcd has none.
    MayLackHash,
}

/// Why a file cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The file is damaged, cut off, or not etcd's.
    #[error(transparent)]
    File(#[from] FileError),
    /// The hash at the end belongs to other bytes.
    #[error("its SHA-256 does not match its content: it was damaged after it was made")]
    WrongHash,
    /// There is no hash at the end.
    #[error("it has no SHA-256 at its end")]
    NoHash,
    /// The file has no keyspace.
    #[error("it is no database of etcd 3: it has no bucket for keys")]
    NoKeys,
    /// A record is none of etcd's.
    #[error("it is damaged: the bucket {bucket} has {detail}")]
    Record {
        /// The bucket.
        bucket: &'static str,
        /// The damage.
        detail: &'static str,
    },
    /// A sound file has a value that is longer than a node takes.
    #[error(
        "the key {key:?} has a value of {bytes} bytes at revision {revision}, and the limit is {LONGEST_VALUE}"
    )]
    LongValue {
        /// The key, as text.
        key: String,
        /// The revision that wrote the value.
        revision: i64,
        /// The length of the value.
        bytes: usize,
    },
    /// The state did not take it.
    #[error(transparent)]
    State(#[from] StateError),
}

impl From<io::Error> for ImportError {
    fn from(error: io::Error) -> Self {
        Self::File(error.into())
    }
}

const fn unusable(bucket: &'static str, detail: &'static str) -> ImportError {
    ImportError::Record { bucket, detail }
}

/// A summary of a file's contents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The revision of the file.
    pub revision: Revision,
    /// Number of versions and deletions.
    pub records: u64,
    /// Number of leases.
    pub leases: u64,
    /// Whether the API server of a Kubernetes cluster wrote it.
    pub is_kubernetes: bool,
    /// Number of users.
    pub users: u64,
    /// Whether clients have to log in.
    pub requires_login: bool,
    /// Number of revisions that have versions.
    steps: i64,
    /// The number of the last change of users and roles.
    auth_revision: u64,
}

/// An open file.
pub struct Import<S> {
    file: Reader<S>,
    summary: Summary,
}

impl<S: Read + Seek> Import<S> {
    /// Opens a file and checks all of it.
    ///
    /// # Errors
    /// When it cannot be read or is not sound.
    pub fn open(mut source: S, sealing: Sealing) -> Result<Self, ImportError> {
        let length = source.seek(SeekFrom::End(0))?;
        let hash = HASH_BYTES as u64;
        let database = if length % SECTOR_BYTES == hash {
            length - hash
        } else {
            length
        };
        // This says more about a foreign or cut-off file than the hash.
        Reader::open(&mut source, database)?;
        if database == length {
            if sealing == Sealing::Hashed {
                return Err(ImportError::NoHash);
            }
        } else {
            check_hash(&mut source, database)?;
        }
        let mut file = Reader::open(source, database)?;
        let summary = survey(&mut file)?;
        Ok(Self { file, summary })
    }

    /// A summary of the file's contents.
    #[must_use]
    pub const fn summary(&self) -> &Summary {
        &self.summary
    }

    /// Passes the file to `take` as the messages of a snapshot. It has the keyspace only: the state
    /// after entry `applied` of a new cluster's log, before the commands about the cluster. The
    /// state has `revision`, which must be above that of the file.
    ///
    /// # Errors
    /// When the file cannot be read, or `take` fails.
    pub fn send(
        &mut self,
        applied: LogId,
        Revision(revision): Revision,
        mut take: impl FnMut(&Bytes) -> Result<(), StateError>,
    ) -> Result<(), ImportError> {
        let mut encoder = SnapshotEncoder::default();
        let head = SnapshotHead {
            format: STREAM_FORMAT,
            applied: Some(applied),
            revision,
            compacted: revision,
            shift: revision - self.summary.steps - 1,
            // Old versions come along, and the sweep deletes them.
            swept: 0,
            ..SnapshotHead::default()
        };
        take(&encoder.message(Content::Head(head)))?;
        let mut leases = Vec::new();
        each(&mut self.file, LEASE, |entry| {
            leases.push(lease(&entry)?);
            Ok(())
        })?;
        for leases in leases.chunks(CHUNK_LEASES) {
            let records = SnapshotRecords {
                leases: leases.to_vec(),
                ..SnapshotRecords::default()
            };
            take(&encoder.message(Content::Records(records)))?;
        }
        for records in self.users()? {
            take(&encoder.message(Content::Records(records)))?;
        }
        let (mut versions, mut bytes) = (Vec::new(), 0);
        let mut steps = Steps::default();
        each(&mut self.file, KEY, |entry| {
            let version = version(&entry)?;
            if version.kv.key.is_empty() {
                return Ok(());
            }
            bytes += entry.key.len() + entry.value.len() + 64;
            versions.extend(steps.place(version));
            if bytes > CHUNK_BYTES {
                let versions = std::mem::take(&mut versions);
                take(&encoder.message(Content::Versions(SnapshotVersions { versions })))?;
                bytes = 0;
            }
            Ok(())
        })?;
        if !versions.is_empty() {
            take(&encoder.message(Content::Versions(SnapshotVersions { versions })))?;
        }
        each(&mut self.file, SQL, |entry| {
            Ok(take(&encoder.message(Content::Sql(sql_piece(entry)?)))?)
        })?;
        take(&encoder.end())?;
        Ok(())
    }

    /// Users and roles, each in a message of its own.
    fn users(&mut self) -> Result<Vec<SnapshotRecords>, ImportError> {
        let revision = self.summary.auth_revision;
        let mut records = vec![SnapshotRecords {
            auth: vec![AuthSettings {
                enabled: self.summary.requires_login,
                revision,
                tokens_from: revision,
            }],
            ..SnapshotRecords::default()
        }];
        each(&mut self.file, USERS, |entry| {
            let user = decode_user(entry.value, revision);
            records.push(SnapshotRecords {
                users: vec![user.ok_or(unusable("authUsers", "something else than users"))?],
                ..SnapshotRecords::default()
            });
            Ok(())
        })?;
        each(&mut self.file, ROLES, |entry| {
            let role = decode_role(entry.value);
            records.push(SnapshotRecords {
                user_roles: vec![role.ok_or(unusable("authRoles", "something else than roles"))?],
                ..SnapshotRecords::default()
            });
            Ok(())
        })?;
        Ok(records)
    }
}

/// Numbers the revisions that have versions, so that positions leave the others out.
#[derive(Default)]
struct Steps {
    count: i64,
    last: Revision,
}

impl Steps {
    /// Gives the next version its position. `None` if it has no place in history.
    fn place(&mut self, version: Version) -> Option<SnapshotVersion> {
        self.count += i64::from(version.revision != self.last);
        self.last = version.revision;
        version.into_snapshot(self.count)
    }
}

/// Compares the hash behind the first `length` bytes with these.
fn check_hash(source: &mut (impl Read + Seek), length: u64) -> Result<(), ImportError> {
    source.seek(SeekFrom::Start(0))?;
    let mut hash = Sha256::new();
    let mut left = length;
    let mut buffer = vec![0; 1 << 20];
    while left > 0 {
        let part = buffer
            .len()
            .min(usize::try_from(left).unwrap_or(usize::MAX));
        source.read_exact(&mut buffer[..part])?;
        hash.update(&buffer[..part]);
        left -= part as u64;
    }
    let mut stated = [0; HASH_BYTES];
    source.read_exact(&mut stated)?;
    if hash.finalize().as_slice() == stated {
        Ok(())
    } else {
        Err(ImportError::WrongHash)
    }
}

/// Reads everything once, so that a damaged file is refused before anything is written.
fn survey<S: Read + Seek>(file: &mut Reader<S>) -> Result<Summary, ImportError> {
    let mut summary = Summary::default();
    let (mut last, mut steps) = ((0, 0), Steps::default());
    let known = each(file, KEY, |entry| {
        let version = version(&entry)?;
        let place = (version.revision.0, version.change);
        if place <= last {
            return Err(unusable("key", "two records with one revision"));
        }
        last = place;
        if version.kv.key.is_empty() {
            return Ok(());
        }
        let key = &version.kv.key;
        summary.is_kubernetes |= key.starts_with(REGISTRY) || key == COMPACT_REV_KEY;
        summary.records += 1;
        if steps.place(version).is_none() {
            return Err(unusable("key", "a revision that is too high"));
        }
        Ok(())
    })?;
    if !known {
        return Err(ImportError::NoKeys);
    }
    let mut revision = last.0.max(1);
    each(file, META, |entry| {
        // The last changes may have been deletions, which compaction removes.
        if [COMPACTION_BEGUN, COMPACTION_ENDED].contains(&&*entry.key) {
            let name = RecordName::decode(&entry.value);
            let name = name.ok_or(unusable("meta", "a compaction without a revision"))?;
            revision = revision.max(name.revision);
        }
        Ok(())
    })?;
    each(file, LEASE, |entry| {
        summary.leases += 1;
        lease(&entry).map(drop)
    })?;
    each(file, AUTH, |entry| {
        summary.requires_login |= entry.key == AUTH_ENABLED && *entry.value == [1];
        if entry.key == AUTH_REVISION {
            let number = entry
                .value
                .first_chunk()
                .map(|number| u64::from_be_bytes(*number));
            let number = number.filter(|number| *number < u64::from(u32::MAX));
            summary.auth_revision =
                number.ok_or(unusable("auth", "a revision that is too high"))?;
        }
        Ok(())
    })?;
    summary.auth_revision = summary.auth_revision.max(1);
    each(file, USERS, |_| {
        summary.users += 1;
        Ok(())
    })?;
    each(file, SQL, |entry| sql_piece(entry).map(drop))?;
    summary.revision = Revision(revision);
    summary.steps = steps.count;
    Ok(summary)
}

/// Calls `read` with each entry of a bucket. Returns whether there is such a bucket.
fn each<S: Read + Seek>(
    file: &mut Reader<S>,
    bucket: &[u8],
    mut read: impl FnMut(Entry) -> Result<(), ImportError>,
) -> Result<bool, ImportError> {
    let Some(mut entries) = file.bucket(bucket)? else {
        return Ok(false);
    };
    while let Some(entry) = entries.next_entry()? {
        read(entry)?;
    }
    Ok(true)
}

fn sql_piece(entry: Entry) -> Result<SqlPiece, ImportError> {
    SqlPiece::decode(entry.value).map_err(|_| unusable("quorateSql", "something else than pages"))
}

fn lease(entry: &Entry) -> Result<SnapshotLease, ImportError> {
    let stored = StoredLease::decode(entry.value.clone()).ok();
    let is_possible = |lease: &StoredLease| {
        lease.id != 0 && lease.id.to_be_bytes() == *entry.key && lease.ttl_seconds > 0
    };
    let stored = stored.filter(is_possible);
    let stored = stored.ok_or(unusable("lease", "something else than leases"))?;
    Ok(SnapshotLease {
        id: stored.id,
        ttl_seconds: stored.ttl_seconds,
        remaining_seconds: stored.remaining_seconds.clamp(0, stored.ttl_seconds),
        // The file names no grant. No log has a grant at this index: it begins with the members.
        granted_at: 1,
    })
}

/// A record of the bucket `key`. One without a key only raises the revision: a restore by etcd's
/// own tool leaves it behind.
fn version(entry: &Entry) -> Result<Version, ImportError> {
    let name = RecordName::decode(&entry.key);
    let name = name.ok_or(unusable("key", "a record without a revision"))?;
    let kv = KeyValue::decode(entry.value.clone());
    let kv = kv.map_err(|_| unusable("key", "a record that is no key"))?;
    if kv.value.len() > LONGEST_VALUE {
        return Err(ImportError::LongValue {
            key: String::from_utf8_lossy(&kv.key).into_owned(),
            revision: name.revision,
            bytes: kv.value.len(),
        });
    }
    let kv = if name.is_deletion || kv.key.is_empty() {
        KeyValue {
            key: kv.key,
            ..KeyValue::default()
        }
    } else if kv.version > 0 && kv.create_revision > 0 && kv.create_revision <= name.revision {
        kv
    } else {
        return Err(unusable("key", "a version that could not have come about"));
    };
    Ok(Version {
        revision: Revision(name.revision),
        change: name.change,
        is_deletion: name.is_deletion,
        kv,
    })
}
