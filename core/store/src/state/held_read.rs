//! Short reads inside the writer's open transaction.
//!
//! A [`Reader`](super::Reader) sees held batches only after their commit. Kubernetes reads between
//! any two writes, so each write would be committed alone, and each commit would empty the readers'
//! page caches. The writer's own connection sees everything and keeps its cache. But nothing is
//! applied while that connection reads, so the writer gives up on a read that turns out to be long.

use rusqlite::Connection;

use super::error::{ReadError, StateError};
use super::range::{self, Total, View};
use super::scan::Slices;
use super::validate;
use crate::proto::etcdserverpb::{RangeRequest, RangeResponse};

/// The most keys that a short read looks at, deleted ones included.
const MOST_KEYS: usize = 2048;

/// Bytes of values after which a read is long.
const MOST_BYTES: usize = 1 << 20;

/// Serves a range request from the open transaction of `connection`. `None` for a long read.
pub(super) fn range(
    connection: &Connection,
    view: View,
    request: &RangeRequest,
    total: Total,
) -> Result<Option<RangeResponse>, ReadError> {
    validate::range(request)?;
    if let Some(mut response) = range::point(connection, request)? {
        // The stored counters are those of the last commit.
        response.header.get_or_insert_default().revision = view.revision;
        return Ok(Some(response));
    }
    if request.revision > 0 && request.revision < view.revision {
        // The walk back through the versions of a key has no bound.
        return Ok(None);
    }
    let mut is_long = false;
    let give_up = &mut |_| {
        is_long = true;
        Err(StateError::Closed.into())
    };
    let mut slices = Slices::first_only(
        crate::runtime::limit!("limit/page.keys", MOST_KEYS),
        MOST_BYTES,
        give_up,
    );
    let response = range::range(connection, view, request, total, &mut slices);
    if is_long {
        Ok(None)
    } else {
        response.map(Some)
    }
}
