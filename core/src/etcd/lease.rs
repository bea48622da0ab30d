//! `Lease`: a time to live that keys can share.
//!
//! Grants and revocations are commands in the log. The leader alone counts the time, so every node
//! asks the leader to renew a lease or to report the time that is left.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::stream::{self, Stream};
use tonic::Status;

use super::backend::Backend;
use super::convert::{fill, header, read_failed};
use super::kv::{misfit, propose};
use super::shares::Share;
use crate::etcd_error::EtcdError;
use crate::ids::LeaseId;
use crate::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, ResponseHeader,
};
use crate::proto::store::command::Body;
use crate::proto::store::{LeaseGrant, LeaseRevoke};
use crate::runtime;
use crate::state::Response;
use crate::transport::{Fragmented, Messages, Permit};

/// The longest time to live, in seconds, as in etcd.
const LONGEST_TTL: i64 = 9_000_000_000;

/// The shortest time to live, in seconds: as in etcd, longer than it takes to elect a leader.
const SHORTEST_TTL: i64 = 2;

/// The renewals that every stream may have in progress. Their responses fit the bytes that no
/// budget counts.
const SMALL_BATCH: usize = 56;

/// The renewals that a stream may have in progress while the pool of renewals has room.
const LARGE_BATCH: usize = 4_096;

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
        ..LeaseRevoke::default()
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
/// etcd's clients renew all their leases on one stream. So all renewals that have arrived share one
/// quorum round.
///
/// Unlike a watch, the stream does not end when the node hears no leader. A node whose disk stalls
/// hears no leader, but can still forward renewals.
pub(super) fn keep_alive<B: Backend>(
    backend: Arc<B>,
    requests: Messages<LeaseKeepAliveRequest>,
    share: Share,
) -> impl Stream<Item = Result<Fragmented<LeaseKeepAliveResponse>, Status>> + Send + 'static {
    let renewals = Renewals {
        backend,
        requests,
        end: None,
        share,
        room: None,
        ids: VecDeque::new(),
        ttls: VecDeque::new(),
        header: None,
    };
    stream::try_unfold(Box::new(renewals), async |mut renewals| {
        let responses = renewals.next().await?;
        Ok(responses.map(|responses| (responses, renewals)))
    })
}

/// A stream of renewals.
struct Renewals<B> {
    backend: Arc<B>,
    requests: Messages<LeaseKeepAliveRequest>,
    /// How the requests have ended. The renewals before the end get their responses first.
    end: Option<Result<(), Status>>,
    share: Share,
    /// Held during a large batch.
    room: Option<Permit>,
    /// The leases of the batch that have no response yet.
    ids: VecDeque<LeaseId>,
    /// The results for the first of them.
    ttls: VecDeque<Option<i64>>,
    header: Option<ResponseHeader>,
}

impl<B: Backend> Renewals<B> {
    async fn next(&mut self) -> Result<Option<Fragmented<LeaseKeepAliveResponse>>, Status> {
        if self.ids.is_empty() {
            self.receive().await;
        }
        if self.ids.is_empty() {
            return self.end.take().transpose().map(|_| None);
        }
        if self.ttls.is_empty() {
            self.header = header(self.backend.as_ref(), self.backend.revision());
            let ids = self.ids.make_contiguous();
            self.ttls = self.backend.renew_leases(ids).await?.into();
        }
        let count = self.ttls.len().min(SMALL_BATCH);
        let renewed = self.ids.drain(..count).zip(self.ttls.drain(..count));
        let response = |(id, ttl): (LeaseId, Option<i64>)| LeaseKeepAliveResponse {
            header: self.header,
            id: id.0,
            ttl: ttl.unwrap_or_default(),
        };
        let mut leading: Vec<_> = renewed.map(response).collect();
        Ok(leading.pop().map(|last| Fragmented { leading, last }))
    }

    /// Waits for a renewal, and takes those that have arrived with it.
    async fn receive(&mut self) {
        // An idle stream keeps nothing of its last batch.
        (self.ids, self.ttls, self.room) = (VecDeque::new(), VecDeque::new(), None);
        while self.end.is_none() && self.has_room() {
            let request = if self.ids.is_empty() {
                Some(self.requests.next().await)
            } else {
                self.requests.next().now_or_never()
            };
            match request {
                Some(Ok(Some(request))) => self.ids.push_back(LeaseId(request.id)),
                Some(end) => self.end = Some(end.map(drop)),
                None => return,
            }
        }
    }

    /// Whether the batch may grow.
    fn has_room(&mut self) -> bool {
        if self.ids.len() == SMALL_BATCH {
            let Share { pools, holder, .. } = &self.share;
            self.room = pools.renewals.take(holder, LARGE_BATCH).ok();
        }
        self.ids.len() < self.room.as_ref().map_or(SMALL_BATCH, |_| LARGE_BATCH)
    }
}

/// As in etcd, an unknown lease has a time to live of -1.
pub(super) async fn time_to_live<B: Backend>(
    backend: &B,
    request: LeaseTimeToLiveRequest,
) -> Result<LeaseTimeToLiveResponse, Status> {
    let id = LeaseId(request.id);
    // The keys are read first. Otherwise a lease that ends meanwhile would have time and no keys.
    let keys = if request.keys {
        backend.read_barrier().await.map_err(EtcdError::from)?;
        backend.lease_keys(id).await.map_err(read_failed)?
    } else {
        Vec::new()
    };
    let left = backend.lease_time_left(id).await?;
    Ok(LeaseTimeToLiveResponse {
        header: header(backend, backend.revision()),
        id: request.id,
        ttl: left.map_or(-1, |left| left.seconds),
        granted_ttl: left.map_or(0, |left| left.granted_seconds),
        keys: left.map(|_| keys).unwrap_or_default(),
    })
}

pub(super) async fn leases<B: Backend>(
    backend: &B,
    _: LeaseLeasesRequest,
) -> Result<LeaseLeasesResponse, Status> {
    backend.read_barrier().await.map_err(EtcdError::from)?;
    let leases = backend.leases().await.map_err(read_failed)?;
    let status = |id: LeaseId| LeaseStatus { id: id.0 };
    Ok(LeaseLeasesResponse {
        header: header(backend, backend.revision()),
        leases: leases.into_iter().map(status).collect(),
    })
}
