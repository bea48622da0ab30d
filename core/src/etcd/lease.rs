//! `Lease`: a time to live that keys can share.
//!
//! Grants and revocations are commands in the log. The leader alone counts the time, so every node
//! asks the leader to renew a lease or to report the time that is left.

use std::sync::Arc;

use futures_util::stream::{self, Stream};
use tonic::Status;

use super::backend::Backend;
use super::convert::{fill, header, read_failed};
use super::kv::{misfit, propose};
use crate::etcd_error::EtcdError;
use crate::ids::LeaseId;
use crate::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use crate::proto::store::{LeaseGrant, LeaseRevoke, command::Body};
use crate::runtime;
use crate::state::Response;
use crate::transport::Messages;

/// The longest time to live, in seconds, as in etcd.
const LONGEST_TTL: i64 = 9_000_000_000;

/// The shortest time to live, in seconds: as in etcd, longer than it takes to elect a leader.
const SHORTEST_TTL: i64 = 2;

pub(super) async fn grant<B: Backend>(
    backend: &B,
    request: LeaseGrantRequest,
) -> Result<LeaseGrantResponse, Status> {
    if request.ttl > LONGEST_TTL {
        return Err(EtcdError::LeaseTtlTooLarge.into());
    }
    let grant = LeaseGrant {
        id: if request.id == 0 {
            free_id()
        } else {
            request.id
        },
        ttl_seconds: request.ttl.max(SHORTEST_TTL),
    };
    match propose(backend, Body::LeaseGrant(grant)).await? {
        Response::LeaseGrant(mut response) => {
            fill(backend, &mut response.header);
            Ok(response)
        }
        other => Err(misfit(&other)),
    }
}

/// A random lease id, which almost certainly is unused. It is positive, like etcd's ids.
pub(super) fn free_id() -> i64 {
    i64::try_from(runtime::random() >> 1).map_or(1, |id| id.max(1))
}

pub(super) async fn revoke<B: Backend>(
    backend: &B,
    request: LeaseRevokeRequest,
) -> Result<LeaseRevokeResponse, Status> {
    let revoke = LeaseRevoke {
        id: request.id,
        expired_in_term: 0,
    };
    match propose(backend, Body::LeaseRevoke(revoke)).await? {
        Response::LeaseRevoke(mut response) => {
            fill(backend, &mut response.header);
            Ok(response)
        }
        other => Err(misfit(&other)),
    }
}

/// Each request renews one lease. An unknown lease has a time to live of 0 in the response.
///
/// Unlike a watch, the stream does not end when the node hears no leader. A node whose disk stalls
/// hears no leader, but can still forward renewals.
pub(super) fn keep_alive<B: Backend>(
    backend: Arc<B>,
    requests: Messages<LeaseKeepAliveRequest>,
) -> impl Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send + 'static {
    stream::try_unfold((backend, requests), async |(backend, mut requests)| {
        let Some(request) = requests.next().await? else {
            return Ok(None);
        };
        let head = header(backend.as_ref(), backend.revision());
        let ttl = backend.renew_lease(LeaseId(request.id)).await?;
        let response = LeaseKeepAliveResponse {
            header: head,
            id: request.id,
            ttl: ttl.unwrap_or_default(),
        };
        Ok(Some((response, (backend, requests))))
    })
}

/// As in etcd, an unknown lease has a time to live of -1.
pub(super) async fn time_to_live<B: Backend>(
    backend: &B,
    request: LeaseTimeToLiveRequest,
) -> Result<LeaseTimeToLiveResponse, Status> {
    let id = LeaseId(request.id);
    let left = backend.lease_time_left(id).await?;
    let keys = match left {
        Some(_) if request.keys => {
            backend.read_barrier().await.map_err(EtcdError::from)?;
            backend.lease_keys(id).await.map_err(read_failed)?
        }
        _ => Vec::new(),
    };
    Ok(LeaseTimeToLiveResponse {
        header: header(backend, backend.revision()),
        id: request.id,
        ttl: left.map_or(-1, |left| left.seconds),
        granted_ttl: left.map_or(0, |left| left.granted_seconds),
        keys,
    })
}

pub(super) async fn leases<B: Backend>(
    backend: &B,
    _: LeaseLeasesRequest,
) -> Result<LeaseLeasesResponse, Status> {
    backend.read_barrier().await.map_err(EtcdError::from)?;
    let leases = backend.leases().await.map_err(read_failed)?;
    let status = |lease: crate::state::Lease| LeaseStatus { id: lease.id.0 };
    Ok(LeaseLeasesResponse {
        header: header(backend, backend.revision()),
        leases: leases.into_iter().map(status).collect(),
    })
}
