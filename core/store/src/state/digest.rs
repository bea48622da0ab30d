//! A digest for comparing replicas: equal states have equal digests, whatever their files look
//! like.
//!
//! The digest covers everything that is replicated and readable: versions after the compacted
//! revision, the newest older version of each key that existed then, the cluster's tables, leases,
//! counters and membership. It leaves out what is local to a node: the progress of the sweep,
//! pointers between versions, pages.
//!
//! Each version is hashed, and the hashes are added up, so their order does not matter. A version
//! that compaction has made obsolete, and that the sweep has not deleted yet, is subtracted again
//! when its successor is read.
//!
//! Reads find a version through the table `keys`, so the digest [covers](super::key_index) that
//! table too.

use std::fmt;

use bytes::Bytes;
use prost::Message;
use sha2::{Digest as _, Sha256};

use super::error::{ReadError, Rejection, StateError};
use super::key_index;
use super::snapshot::Snapshots;
use super::snapshot_view::{Row, SnapshotView};
use crate::ids::Revision;
use crate::proto::store::LogId;
use crate::storage::sqlite::DatabaseError;

/// Names the way in which a digest is computed. Only digests of one format can be compared.
pub const DIGEST_FORMAT: u32 = 1;

/// Bytes of versions read in one transaction.
const PAGE_BYTES: usize = 1 << 20;

/// The digest of a state, with its place in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    /// The last applied entry. Only digests for the same entry can be compared.
    pub log_id: Option<LogId>,
    /// Its revision.
    pub revision: Revision,
    /// The digest.
    pub hash: [u8; 16],
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.hash
            .iter()
            .try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// The digest of the keyspace, for etcd's `HashKV`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyspaceHash {
    /// The digest.
    pub hash: u32,
    /// The digest covers versions up to this revision.
    pub revision: Revision,
    /// The compacted revision.
    pub compacted: Revision,
    /// The current revision, for the header of the response.
    pub current: Revision,
}

/// A digest in progress. Writes go on meanwhile, but the sweep waits until this is dropped.
pub struct Digester {
    view: SnapshotView,
    part: Part,
    hash: Sha256,
}

/// The table that a [`Digester`] reads next.
enum Part {
    /// History, with the sum so far.
    Versions(u128),
    /// The keys after this one.
    Keys(Bytes),
    /// The keys of leases after this lease and key.
    LeaseKeys((i64, Bytes)),
    Sql,
}

impl Digester {
    /// Reads about a megabyte at most, in one transaction. The last step returns the digest.
    ///
    /// # Errors
    /// When the state is damaged or cannot be read, or a snapshot has replaced it.
    pub fn step(&mut self) -> Result<Option<Digest>, StateError> {
        self.read_on().map_err(classify)
    }

    fn read_on(&mut self) -> Result<Option<Digest>, StateError> {
        let (view, hash) = (&mut self.view, &mut self.hash);
        self.part = match &self.part {
            Part::Versions(sum) => match sum_page(view)? {
                Some(page) => Part::Versions(sum.wrapping_add(page)),
                None => {
                    hash.update(sum.to_be_bytes());
                    Part::Keys(Bytes::new())
                }
            },
            Part::Keys(after) => {
                let end = view.counters.end_of(view.counters.revision);
                let add = |key: &[u8], numbers: [i64; 5]| {
                    frame(hash, [key, numbers.map(i64::to_be_bytes).as_flattened()]);
                };
                let last =
                    view.read(|connection| key_index::visit_keys(connection, after, end, add))?;
                last.map_or(Part::LeaseKeys((i64::MIN, Bytes::new())), Part::Keys)
            }
            Part::LeaseKeys(after) => {
                let last =
                    view.read(|connection| key_index::check_lease_keys(connection, after))?;
                last.map_or(Part::Sql, Part::LeaseKeys)
            }
            Part::Sql => {
                view.release_history();
                let Some(piece) = view.sql_piece(quorate_sql::Scope::Content)? else {
                    return Ok(Some(finish(view, hash.clone())));
                };
                frame(hash, [piece.encode_to_vec()]);
                Part::Sql
            }
        };
        Ok(None)
    }
}

impl Snapshots {
    /// Computes the digest of everything replicated, in many short reads.
    pub fn digest(&self) -> Result<Digest, StateError> {
        let mut digester = self.digester()?;
        loop {
            if let Some(digest) = digester.step()? {
                return Ok(digest);
            }
        }
    }

    /// Begins the digest of the last commit.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn digester(&self) -> Result<Digester, StateError> {
        Ok(Digester {
            view: self.freeze().map_err(classify)?,
            part: Part::Versions(0),
            hash: Sha256::new(),
        })
    }

    /// Computes the digest of the keyspace up to a revision; 0 means the current one.
    pub fn hash_kv(&self, revision: Revision) -> Result<KeyspaceHash, ReadError> {
        let view = self.freeze()?;
        let (current, compacted) = (
            Revision(view.counters.revision),
            Revision(view.counters.compacted),
        );
        let revision = match revision {
            Revision(0) => current,
            revision if revision > current => return Err(Rejection::FutureRevision.into()),
            revision if revision < compacted => return Err(Rejection::Compacted.into()),
            revision => revision,
        };
        let sum = sum_versions(&mut view.until(revision.0))?.to_be_bytes();
        // The sum of no versions is 0, which clients take for a missing hash.
        let hash = !u32::from_be_bytes([sum[0], sum[1], sum[2], sum[3]]);
        Ok(KeyspaceHash {
            hash,
            revision,
            compacted,
            current,
        })
    }
}

/// A column that has another type than the node writes there is damage.
fn classify(error: StateError) -> StateError {
    use rusqlite::Error::{FromSqlConversionFailure, InvalidColumnType, QueryReturnedNoRows};
    match error {
        StateError::Database(DatabaseError::Sqlite {
            source:
                source @ (FromSqlConversionFailure(..) | InvalidColumnType(..) | QueryReturnedNoRows),
            ..
        }) => StateError::Damaged(format!("a row is malformed or missing ({source})")),
        other => other,
    }
}

/// Adds everything that has no versions.
fn finish(view: &SnapshotView, mut hash: Sha256) -> Digest {
    let counters = &view.counters;
    for number in [
        counters.revision,
        counters.compacted,
        counters.live,
        counters.clock.cast_signed(),
    ] {
        hash.update(number.to_be_bytes());
    }
    let records = &view.records;
    frame(
        &mut hash,
        records.cluster.iter().map(Message::encode_to_vec),
    );
    frame(
        &mut hash,
        records.members.iter().map(Message::encode_to_vec),
    );
    frame(
        &mut hash,
        records.tombstones.iter().map(Message::encode_to_vec),
    );
    frame(&mut hash, records.tokens.iter().map(Message::encode_to_vec));
    frame(&mut hash, records.trusted.iter().map(|ca| ca.to_vec()));
    frame(
        &mut hash,
        records
            .leases
            .iter()
            .map(|lease| {
                [lease.id.0, lease.ttl_seconds]
                    .into_iter()
                    .chain(lease.remaining_seconds)
            })
            .map(|numbers| numbers.flat_map(i64::to_be_bytes).collect::<Vec<u8>>()),
    );
    frame(&mut hash, records.alarms.iter().map(Message::encode_to_vec));
    frame(
        &mut hash,
        view.applied
            .membership
            .iter()
            .map(|(_, membership)| membership.encode_to_vec()),
    );
    let auth = &records.auth;
    frame(&mut hash, [auth.settings.encode_to_vec()]);
    let (users, roles) = (auth.users.values(), auth.roles.values());
    frame(&mut hash, users.map(|user| user.encode_to_vec()));
    frame(&mut hash, roles.map(|role| role.role.encode_to_vec()));
    Digest {
        log_id: counters.log_id,
        revision: Revision(counters.revision),
        hash: first_half(hash),
    }
}

fn sum_versions(view: &mut SnapshotView) -> Result<u128, StateError> {
    let mut pages = std::iter::from_fn(|| sum_page(view).transpose());
    pages.try_fold(0_u128, |sum, page| Ok(sum.wrapping_add(page?)))
}

/// The sum of the next versions; `None` after the last.
fn sum_page(view: &mut SnapshotView) -> Result<Option<u128>, StateError> {
    let counters = view.counters;
    // The sweep keeps the versions of the compacted revision, also those that it has replaced.
    let swept = counters.swept.min(counters.start_of(counters.compacted));
    let bound = counters.end_of(counters.compacted);

    let page = view.page(
        crate::runtime::limit!("limit/snapshot.bytes", PAGE_BYTES),
        |connection, row| {
            let visible = row.position >= bound || row.version > 0;
            let mut part = if visible { hash_version(&row) } else { 0 };
            let supersedes = row.position >= swept && row.position < bound;
            // A deletion up to the compacted revision was never added.
            if supersedes
                && let Some(old) =
                    SnapshotView::version(connection, row.prev)?.filter(|old| old.version > 0)
            {
                part = part.wrapping_sub(hash_version(&old));
            }
            Ok(part)
        },
    )?;
    Ok(page.into_iter().reduce(u128::wrapping_add))
}

fn hash_version(row: &Row) -> u128 {
    let mut hash = Sha256::new();
    for number in [row.position.0, row.created, row.version, row.lease] {
        hash.update(number.to_be_bytes());
    }
    if row.shift != 0 {
        hash.update(row.shift.to_be_bytes());
    }
    frame(&mut hash, [&row.key, &row.value]);
    u128::from_be_bytes(first_half(hash))
}

/// Adds a list in an unambiguous encoding: each item with its length, then an end marker.
fn frame<T: AsRef<[u8]>>(hash: &mut Sha256, items: impl IntoIterator<Item = T>) {
    for item in items {
        let item = item.as_ref();
        hash.update([1]);
        hash.update(
            u64::try_from(item.len())
                .expect("a length fits")
                .to_be_bytes(),
        );
        hash.update(item);
    }
    hash.update([0]);
}

fn first_half(hash: Sha256) -> [u8; 16] {
    let whole: [u8; 32] = hash.finalize().into();
    *whole.first_chunk().expect("half of thirty-two")
}
