//! Names and encodings of what is read and written. Numbers are big-endian, so that keys are in the
//! order of the numbers.

use prost::Message;

/// The versions of all keys.
pub(super) const KEY: &[u8] = b"key";
/// The leases.
pub(super) const LEASE: &[u8] = b"lease";
/// Where log and compaction are.
pub(super) const META: &[u8] = b"meta";
/// Whether clients must log in.
pub(super) const AUTH: &[u8] = b"auth";
/// The users and their roles.
pub(super) const USERS: &[u8] = b"authUsers";
pub(super) const ROLES: &[u8] = b"authRoles";

/// The other buckets. A restored etcd writes to them and expects that they exist.
pub(super) const OTHERS: [&[u8]; 4] = [b"alarm", b"cluster", b"members", b"members_removed"];

/// In `auth`: one byte that is 1 when clients must log in.
pub(super) const AUTH_ENABLED: &[u8] = b"authEnabled";
/// In `auth`: the number of the last change of users and roles.
pub(super) const AUTH_REVISION: &[u8] = b"authRevision";
/// In `meta`: the last applied log entry, and its term.
pub(super) const CONSISTENT_INDEX: &[u8] = b"consistent_index";
pub(super) const TERM: &[u8] = b"term";
/// In `meta`: the revision of the last compaction when it began, and when it had ended.
pub(super) const COMPACTION_BEGUN: &[u8] = b"scheduledCompactRev";
pub(super) const COMPACTION_ENDED: &[u8] = b"finishedCompactRev";
/// In `meta`: the version of etcd that this format belongs to.
pub(super) const VERSION: &[u8] = b"storageVersion";

/// Marks the record of a deletion.
const DELETION: u8 = b't';

/// The name of a record in the bucket `key`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordName {
    pub(super) revision: i64,
    /// The number of the change within the revision.
    pub(super) change: i64,
    pub(super) is_deletion: bool,
}

impl RecordName {
    /// The name for a whole revision, as `meta` has it.
    pub(super) const fn of_revision(revision: i64) -> Self {
        Self {
            revision,
            change: 0,
            is_deletion: false,
        }
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let mut name = Vec::with_capacity(18);
        name.extend_from_slice(&self.revision.to_be_bytes());
        name.push(b'_');
        name.extend_from_slice(&self.change.to_be_bytes());
        if self.is_deletion {
            name.push(DELETION);
        }
        name
    }

    /// `None` when the bytes are no such name.
    pub(super) fn decode(name: &[u8]) -> Option<Self> {
        let (revision, rest) = name.split_first_chunk()?;
        let (b'_', rest) = rest.split_first()? else {
            return None;
        };
        let (change, rest) = rest.split_first_chunk()?;
        let read = Self {
            revision: i64::from_be_bytes(*revision),
            change: i64::from_be_bytes(*change),
            is_deletion: rest == [DELETION],
        };
        let is_possible = read.revision >= 0 && read.change >= 0;
        (is_possible && (rest.is_empty() || read.is_deletion)).then_some(read)
    }
}

/// A lease as etcd stores it.
#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredLease {
    #[prost(int64, tag = "1")]
    pub(super) id: i64,
    #[prost(int64, tag = "2")]
    pub(super) ttl_seconds: i64,
    /// The remaining time to live at the last checkpoint; 0 without a checkpoint.
    #[prost(int64, tag = "3")]
    pub(super) remaining_seconds: i64,
}
