//! All versions of the keyspace, for copies in another format.

use super::auth::Auth;
use super::error::StateError;
use super::position::{HIGHEST_JUMP, Position};
use super::reader::Lease;
use super::snapshot::Snapshots;
use super::snapshot_view::SnapshotView;
use crate::ids::Revision;
use crate::proto::mvccpb::KeyValue;
use crate::proto::store::{LogId, SnapshotVersion, SqlPiece};

/// Approximate size of a page, in bytes.
const PAGE_BYTES: usize = 256 << 10;

/// A version of a key, or its deletion.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Version {
    /// The revision that made the version.
    pub revision: Revision,
    /// The number of the change within that revision.
    pub change: i64,
    /// Whether the key was deleted.
    pub is_deletion: bool,
    /// The key as clients see it. A deletion has only the name.
    pub kv: KeyValue,
}

impl Version {
    /// The version as a part of a snapshot in which its revision is number `step` of those that
    /// have versions, from 1. `None` if it has no place in history.
    #[must_use]
    pub fn into_snapshot(self, step: i64) -> Option<SnapshotVersion> {
        let is_possible = (1..Position::LAST_STEP).contains(&step)
            && (step..HIGHEST_JUMP).contains(&self.revision.0)
            && (0..Position::CHANGES).contains(&self.change);
        is_possible.then(|| SnapshotVersion {
            position: Position::new(step, self.change).0,
            shift: self.revision.0 - step,
            created: self.kv.create_revision,
            version: self.kv.version,
            lease: self.kv.lease,
            key: self.kv.key,
            value: self.kv.value,
            continued: false,
        })
    }
}

/// The versions at one applied entry, from the oldest to the newest. The sweep deletes nothing
/// while this exists.
pub struct Versions {
    view: SnapshotView,
}

impl Snapshots {
    /// Begins to read the versions of the current state.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn versions(&self) -> Result<Versions, StateError> {
        Ok(Versions {
            view: self.freeze()?,
        })
    }
}

impl Versions {
    /// The last applied entry.
    #[must_use]
    pub fn applied(&self) -> Option<LogId> {
        self.view.applied.log_id
    }

    /// The compacted revision; -1 before the first compaction.
    #[must_use]
    pub fn compacted(&self) -> Revision {
        Revision(self.view.counters.compacted)
    }

    /// The leases.
    #[must_use]
    pub fn leases(&self) -> &[Lease] {
        &self.view.records.leases
    }

    /// Users and roles.
    #[must_use]
    pub fn auth(&self) -> &Auth {
        &self.view.records.auth
    }

    /// Begins again with the first version.
    pub fn rewind(&mut self) {
        self.view.rewind();
    }

    /// Reads the next piece of the SQL databases; `None` after the last.
    ///
    /// # Errors
    /// As [`Self::next_page`].
    pub fn next_sql_piece(&mut self) -> Result<Option<SqlPiece>, StateError> {
        self.view.sql_piece(quorate_sql::Scope::Content)
    }

    /// Reads the next versions; none after the last.
    ///
    /// # Errors
    /// When the state cannot be read, or was replaced by a received one.
    pub fn next_page(&mut self) -> Result<Vec<Version>, StateError> {
        self.view.page(
            crate::runtime::limit!("limit/page.bytes", PAGE_BYTES),
            |_, row| {
                let revision = row.position.revision(row.shift);
                let is_deletion = row.version == 0;
                let kv = KeyValue {
                    key: row.key,
                    create_revision: row.created,
                    mod_revision: if is_deletion { 0 } else { revision.0 },
                    version: row.version,
                    value: row.value,
                    lease: row.lease,
                };
                Ok(Version {
                    revision,
                    change: row.position.change(),
                    is_deletion,
                    kv,
                })
            },
        )
    }
}
