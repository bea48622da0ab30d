//! Reads the tables `keys` and `lease_keys` for a digest, in short transactions.
//!
//! Their rows change in place, so later writes show in them. The row of a key leads back to the
//! version that the key had earlier. `lease_keys` has no past, so it is checked against `keys`.

use bytes::Bytes;
use rusqlite::{Connection, params};

use super::error::StateError;
use super::keyspace::{KeyVersion, version_before};
use super::position::Position;
use super::scan::blob;
use super::snapshot_view::SnapshotView;

/// The rows of one transaction.
fn page_rows() -> usize {
    crate::runtime::limit!("limit/digest.keys", 4096)
}

/// Visits some of the keys behind `after` that existed just before the position `end`, each with
/// the attributes of that version. Returns the key behind which more may follow.
pub(super) fn visit_keys(
    connection: &Connection,
    after: &[u8],
    end: Position,
    mut visit: impl FnMut(&[u8], [i64; 5]),
) -> Result<Option<Bytes>, StateError> {
    let mut is_attached =
        connection.prepare_cached("SELECT 1 FROM lease_keys WHERE lease = ?1 AND key = ?2")?;
    let mut keys = connection.prepare_cached(
        "SELECT key, head, created, version, lease, jump, steps, shift FROM keys
         WHERE key > ?1 ORDER BY key",
    )?;
    let (mut rows, mut last) = (keys.query([after])?, None);
    for _ in 0..page_rows() {
        let Some(row) = rows.next()? else {
            return Ok(None);
        };
        let (key, now) = (blob(row, 0)?, KeyVersion::from_row(row, 1)?);
        if now.lease != 0 && !is_attached.exists(params![now.lease, &key[..]])? {
            return Err(mismatch(now.lease));
        }
        let then = if now.head < end {
            Some([now.version, now.head.0, now.created, now.lease, now.shift])
        } else {
            let old = SnapshotView::version(connection, version_before(connection, &now, end)?)?;
            old.map(|old| {
                [
                    old.version,
                    old.position.0,
                    old.created,
                    old.lease,
                    old.shift,
                ]
            })
        };
        // Each node sweeps the rows of deleted keys at a time of its own.
        if let Some(attributes) = then.filter(|[version, ..]| *version > 0) {
            visit(&key, attributes);
        }
        last = Some(key);
    }
    Ok(last)
}

/// Checks for some rows of `lease_keys` behind `after` that the key has that lease. Returns the row
/// behind which more may follow.
pub(super) fn check_lease_keys(
    connection: &Connection,
    after: &(i64, Bytes),
) -> Result<Option<(i64, Bytes)>, StateError> {
    let mut has_lease =
        connection.prepare_cached("SELECT 1 FROM keys WHERE lease = ?1 AND key = ?2")?;
    let mut attached = connection.prepare_cached(
        "SELECT lease, key FROM lease_keys WHERE (lease, key) > (?1, ?2) ORDER BY lease, key",
    )?;
    let (mut rows, mut last) = (attached.query(params![after.0, &after.1[..]])?, None);
    for _ in 0..page_rows() {
        let Some(row) = rows.next()? else {
            return Ok(None);
        };
        let (lease, key) = (row.get(0)?, blob(row, 1)?);
        if !has_lease.exists(params![lease, &key[..]])? {
            return Err(mismatch(lease));
        }
        last = Some((lease, key));
    }
    Ok(last)
}

fn mismatch(lease: i64) -> StateError {
    StateError::Damaged(format!(
        "two tables disagree about the keys of lease {lease:x}"
    ))
}
