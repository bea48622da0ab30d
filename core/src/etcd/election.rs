//! `Election`: one leader at a time, and a value that the leader publishes.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, Stream};
use tonic::Status;

use super::backend::Backend;
use super::convert::header;
use super::kv::txn;
use super::queue::{Place, check_brief, created_at, is_changed, next_event, operation, owner};
use crate::etcd_error::EtcdError;
use crate::ids::Revision;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{DeleteRangeRequest, PutRequest, ResponseHeader, TxnRequest};
use crate::proto::mvccpb::{Event, KeyValue};
use crate::proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use crate::state::Subscription;

/// The texts of etcd's errors, which have no code of their own.
const NOT_LEADER: &str = "election: not leader";
const NO_LEADER: &str = "election: no leader";

pub(super) async fn campaign<B: Backend>(
    backend: Arc<B>,
    request: CampaignRequest,
) -> Result<CampaignResponse, Status> {
    let CampaignRequest { name, lease, value } = request;
    let taking = Place::<B>::take(&backend, name.clone(), lease, value.clone());
    let (mut place, said) = taking.await?;
    let leader = LeaderKey {
        name,
        key: place.key.clone(),
        rev: place.revision,
        lease: place.lease,
    };
    if said != value {
        // The caller has campaigned again with another value.
        let header = say(backend.as_ref(), &leader, value).await?;
        place.has_written(header.as_ref());
    }
    place.wait().await?;
    Ok(CampaignResponse {
        // As in etcd, the revision is that of the candidacy.
        header: place.keep().header,
        leader: Some(leader),
    })
}

/// Changes the value that a candidate publishes.
async fn say<B: Backend>(
    backend: &B,
    leader: &LeaderKey,
    value: Bytes,
) -> Result<Option<ResponseHeader>, Status> {
    let put = PutRequest {
        key: leader.key.clone(),
        value,
        lease: leader.lease,
        ..PutRequest::default()
    };
    let request = TxnRequest {
        compare: vec![created_at(&leader.key, leader.rev)],
        success: vec![operation(Request::RequestPut(put))],
        failure: Vec::new(),
    };
    let response = txn(backend, request).await?;
    if !response.succeeded {
        return Err(Status::unknown(NOT_LEADER));
    }
    Ok(response.header)
}

pub(super) async fn proclaim<B: Backend>(
    backend: Arc<B>,
    request: ProclaimRequest,
) -> Result<ProclaimResponse, Status> {
    let leader = request.leader.ok_or_else(no_leader_key)?;
    let header = say(backend.as_ref(), &leader, request.value).await?;
    Ok(ProclaimResponse { header })
}

pub(super) async fn leader<B: Backend>(
    backend: Arc<B>,
    request: LeaderRequest,
) -> Result<LeaderResponse, Status> {
    let (owner, seen) = owner(backend.as_ref(), &request.name, None).await?;
    let owner = owner.ok_or_else(|| Status::unknown(NO_LEADER))?;
    Ok(LeaderResponse {
        header: header(backend.as_ref(), seen),
        kv: Some(owner),
    })
}

pub(super) async fn resign<B: Backend>(
    backend: Arc<B>,
    request: ResignRequest,
) -> Result<ResignResponse, Status> {
    let leader = request.leader.ok_or_else(no_leader_key)?;
    let delete = DeleteRangeRequest {
        key: leader.key.clone(),
        ..DeleteRangeRequest::default()
    };
    let request = TxnRequest {
        compare: vec![created_at(&leader.key, leader.rev)],
        success: vec![operation(Request::RequestDeleteRange(delete))],
        failure: Vec::new(),
    };
    // The compare fails when the caller is no longer the leader. Then there is nothing to resign.
    let header = txn(backend.as_ref(), request).await?.header;
    Ok(ResignResponse { header })
}

fn no_leader_key() -> Status {
    Status::unknown("\"leader\" field must be provided")
}

/// Streams each new leader, and each change of the leader's value.
pub(super) fn observe<B: Backend>(
    backend: Arc<B>,
    request: &LeaderRequest,
) -> Result<impl Stream<Item = Result<LeaderResponse, Status>> + Send + use<B>, Status> {
    check_brief(&request.name)?;
    let feed = backend.feed().ok_or(EtcdError::Stopped)?;
    let observer = Observer {
        backend,
        // A slice would keep the whole request in memory.
        name: Bytes::copy_from_slice(&request.name),
        seen: None,
        leader: None,
        subscription: feed.subscribe(),
        told: Revision(0),
    };
    Ok(stream::try_unfold(observer, async |mut observer| {
        let leader = observer.next().await?;
        Ok(Some((leader, observer)))
    }))
}

struct Observer<B> {
    backend: Arc<B>,
    name: Bytes,
    subscription: Subscription,
    /// The revision at which the leader was read last.
    seen: Option<Revision>,
    /// The key of the leader at that revision.
    leader: Option<Bytes>,
    /// The revision of the last response.
    told: Revision,
}

impl<B: Backend> Observer<B> {
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        loop {
            let (owner, seen) = self.after_next_change().await?;
            self.seen = Some(seen);
            self.leader = owner.as_ref().map(|owner| owner.key.clone());
            if let Some(owner) = owner.filter(|owner| owner.mod_revision != self.told.0) {
                self.told = Revision(owner.mod_revision);
                return Ok(LeaderResponse {
                    header: header(self.backend.as_ref(), seen),
                    kv: Some(owner),
                });
            }
        }
    }

    /// The leader after the next change of the queue, and the revision of that change. An observer
    /// that is new, or further behind than the feed or history reach, gets the present leader.
    async fn after_next_change(&mut self) -> Result<(Option<KeyValue>, Revision), Status> {
        let (backend, name) = (self.backend.as_ref(), &self.name);
        let is_awaited = |event: &Event| match &self.leader {
            // Candidates that come and go in the queue behind the leader change nothing.
            Some(leader) => event.kv.as_ref().is_some_and(|kv| kv.key == *leader),
            None => is_changed(name, event),
        };
        if let Some(seen) = self.seen
            && let Some(at) = next_event(backend, &mut self.subscription, seen, is_awaited).await?
            && let Ok(then) = owner(backend, name, Some(at)).await
        {
            return Ok(then);
        }
        owner(backend, name, None).await
    }
}
