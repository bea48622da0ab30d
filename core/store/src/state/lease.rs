//! Leases: an id, a time to live, and the keys that are deleted with it. The leader decides when a
//! lease expires. This module grants and revokes leases as the log says, and stores the remaining
//! time that the leader has counted.

use rusqlite::{Connection, params};

use super::change::{Change, Failure};
use super::error::Rejection;
use crate::proto::etcdserverpb::{LeaseGrantResponse, LeaseRevokeResponse};
use crate::proto::store::{LeaseCheckpoint, LeaseGrant, LeaseRevoke, LogId};
use crate::runtime::planted;

impl Change<'_, '_> {
    pub(super) fn grant(
        &mut self,
        log_id: LogId,
        request: &LeaseGrant,
    ) -> Result<LeaseGrantResponse, Failure> {
        if request.id == 0 {
            return Err(Rejection::Malformed("a lease without an id").into());
        }
        if self.keyspace.lease_exists(request.id)? {
            return Err(Rejection::LeaseExists.into());
        }
        self.keyspace
            .connection()
            .prepare_cached("INSERT INTO leases (id, ttl, granted_at) VALUES (?1, ?2, ?3)")?
            .execute(params![
                request.id,
                request.ttl_seconds,
                log_id.index.cast_signed()
            ])?;
        Ok(LeaseGrantResponse {
            header: self.header(),
            id: request.id,
            ttl: request.ttl_seconds,
            error: String::new(),
        })
    }

    /// Removes the lease and deletes its keys in one revision.
    pub(super) fn revoke(
        &mut self,
        log_id: LogId,
        request: &LeaseRevoke,
    ) -> Result<LeaseRevokeResponse, Failure> {
        // The leader that saw the lease expire may have lost its leadership before this entry was
        // committed. The next leader has renewed all leases, and the client may know that.
        if request.expired_in_term != 0 && request.expired_in_term != log_id.term {
            return Err(Rejection::ExpiryOutdated.into());
        }
        if !is_granted(self.keyspace.connection(), request.id, request.granted_at)? {
            return Err(Rejection::LeaseNotFound.into());
        }
        self.check_lease_fits(request.id)?;
        if !planted!("bug/lease.keys-outlive-it") {
            self.delete_attached(request.id)?;
        }
        self.keyspace
            .connection()
            .prepare_cached("DELETE FROM leases WHERE id = ?1")?
            .execute([request.id])?;
        Ok(LeaseRevokeResponse {
            header: self.header(),
        })
    }
}

/// Whether the lease `id` exists by the grant at the log index `granted_at`, or by any grant if
/// that is 0. A client may revoke a lease and grant its id again while a command of the leader
/// about the old lease is in flight.
fn is_granted(connection: &Connection, id: i64, granted_at: u64) -> rusqlite::Result<bool> {
    let is_any = granted_at == 0;
    connection
        .prepare_cached("SELECT 1 FROM leases WHERE id = ?1 AND (?2 OR granted_at = ?3)")?
        .exists(params![id, is_any, granted_at.cast_signed()])
}

/// Notes how much time leases have left. A lease that is gone is left out.
pub(super) fn checkpoint(
    connection: &Connection,
    log_id: LogId,
    request: &LeaseCheckpoint,
) -> Result<(), Failure> {
    // The next leader may have renewed the lease, and told its client so.
    if request.counted_in_term != log_id.term {
        return Err(Rejection::ExpiryOutdated.into());
    }
    let mut statement =
        connection.prepare_cached("UPDATE leases SET remaining = ?2 WHERE id = ?1")?;
    for lease in &request.leases {
        if is_granted(connection, lease.id, lease.granted_at)? {
            let remaining = Some(lease.seconds).filter(|seconds| *seconds > 0);
            statement.execute(params![lease.id, remaining])?;
        }
    }
    Ok(())
}
