//! The queue under `Lock` and `Election`.
//!
//! Each waiting client has a key below the name, attached to a lease. The oldest key belongs to the
//! owner. When the owner deletes its key, or its lease expires, the next key becomes the oldest.
//! Clients of etcd build the same queue by themselves, so both kinds of clients can wait in the
//! same queue.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tonic::Status;

use super::backend::Backend;
use super::convert::{read_failed, uncoded};
use super::kv::{propose, txn};
use crate::etcd_error::EtcdError;
use crate::ids::Revision;
use crate::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::response_op;
use crate::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader, ResponseOp,
    TxnRequest,
};
use crate::proto::mvccpb::event::EventType;
use crate::proto::mvccpb::{Event, KeyValue};
use crate::proto::store::LeaseGrant;
use crate::proto::store::command::Body;
use crate::runtime::{self, planted};
use crate::state::{Subscription, Total};
use crate::transport::UNCOUNTED_BYTES;

/// The time to live of a lease that is granted for a caller without one, in seconds, as in etcd.
const OWN_LEASE: i64 = 60;

/// The number of attempts to give up a place, and the backoff between them. The cluster may have no
/// leader at first.
const ATTEMPTS: u32 = 10;
const PAUSE: Duration = Duration::from_secs(1);

/// How many bytes of changes are read from the feed at a time.
const PAGE_BYTES: usize = 1 << 20;

/// A place in the queue. If it is dropped before [`Place::keep`], the place is given up, because
/// its client no longer waits.
pub(super) struct Place<B: Backend> {
    backend: Arc<B>,
    name: Bytes,
    /// The caller's key.
    pub(super) key: Bytes,
    /// The revision at which the key was created.
    pub(super) revision: i64,
    /// The revision at which the caller last wrote the key.
    modified: i64,
    /// The lease that the key is attached to.
    pub(super) lease: i64,
    /// The header of the response to the transaction that took the place.
    pub(super) header: Option<ResponseHeader>,
    /// Whether the queue was empty when the caller took the place.
    is_first: bool,
    is_kept: bool,
}

/// Rejects large requests. A call may wait long for its turn, and would hold memory that other
/// requests need.
pub(super) fn check_brief(bytes: &[u8]) -> Result<(), Status> {
    if bytes.len() > UNCOUNTED_BYTES {
        return Err(uncoded(EtcdError::RequestTooLarge.into()));
    }
    Ok(())
}

/// The keys of a queue: everything below `name/`.
fn keys(name: &Bytes) -> RangeRequest {
    RangeRequest {
        key: [name, &b"/"[..]].concat().into(),
        // The first key after the prefix.
        range_end: [name, &b"0"[..]].concat().into(),
        ..RangeRequest::default()
    }
}

/// Whether `key` exists since `revision`; 0 asks whether it does not exist.
pub(super) fn created_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Compare::default()
    }
}

pub(super) fn operation(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

/// Asks for the oldest key of a queue, which belongs to the owner.
fn oldest(name: &Bytes) -> RangeRequest {
    RangeRequest {
        limit: 1,
        sort_target: SortTarget::Create.into(),
        sort_order: SortOrder::Ascend.into(),
        ..keys(name)
    }
}

/// The owner of a queue, now or `at` a revision, and the revision that was read.
pub(super) async fn owner<B: Backend>(
    backend: &B,
    name: &Bytes,
    at: Option<Revision>,
) -> Result<(Option<KeyValue>, Revision), Status> {
    let request = RangeRequest {
        revision: at.map_or(0, |at| at.0),
        ..oldest(name)
    };
    let (owner, current) = read(backend, request).await?;
    Ok((owner, at.unwrap_or(current)))
}

/// Whether an event changes the queue of this name.
pub(super) fn is_changed(name: &Bytes, event: &Event) -> bool {
    let rest = event
        .kv
        .as_ref()
        .and_then(|kv| kv.key.strip_prefix(&name[..]));
    rest.is_some_and(|rest| rest.starts_with(b"/"))
}

/// The first key of a range, and the revision that was read.
async fn read<B: Backend>(
    backend: &B,
    request: RangeRequest,
) -> Result<(Option<KeyValue>, Revision), Status> {
    backend.read_barrier().await.map_err(EtcdError::from)?;
    let response = backend
        .range(request, Total::Unknown)
        .await
        .map_err(read_failed)?;
    let revision = response.header.map_or(0, |header| header.revision);
    Ok((response.kvs.into_iter().next(), Revision(revision)))
}

/// The key that a range of one key has found.
fn found(response: ResponseOp) -> Option<KeyValue> {
    match response.response? {
        response_op::Response::ResponseRange(found) => found.kvs.into_iter().next(),
        _ => None,
    }
}

/// Waits for the first revision after `seen` that has an awaited event. `None` if the feed has a
/// hole, in which such an event may have been.
pub(super) async fn next_event<B: Backend>(
    backend: &B,
    subscription: &mut Subscription,
    seen: Revision,
    is_awaited: impl Fn(&Event) -> bool,
) -> Result<Option<Revision>, Status> {
    let mut next = Revision(seen.0 + 1);
    while let Some(changes) = subscription.since(next, PAGE_BYTES) {
        for change in changes.revisions {
            if change.1.iter().any(&is_awaited) {
                return Ok(Some(change.0));
            }
        }
        next = next.max(Revision(changes.upto.0 + 1));
        if next > subscription.head() {
            tokio::select! {
                biased;
                changed = subscription.feed().wakeups().changed() => changed.map_err(|_closed| EtcdError::Stopped)?,
                () = backend.leader_lost() => return Err(EtcdError::NoLeader.into()),
            }
        }
    }
    Ok(None)
}

impl<B: Backend> Place<B> {
    /// Takes a place below `name`, or returns to the one that this lease has already. Returns the
    /// place and the value of its key.
    pub(super) async fn take(
        backend: &Arc<B>,
        name: Bytes,
        lease: i64,
        value: Bytes,
    ) -> Result<(Self, Bytes), Status> {
        let lease = match lease {
            0 => own_lease(backend.as_ref()).await?,
            lease => lease,
        };
        let key: Bytes = [&name[..], format!("/{lease:x}").as_bytes()]
            .concat()
            .into();
        let put = PutRequest {
            key: key.clone(),
            value: value.clone(),
            lease,
            ..PutRequest::default()
        };
        let get = RangeRequest {
            key: key.clone(),
            ..RangeRequest::default()
        };
        // Written again, so that an earlier call of the same client cannot give the place up.
        let touch = PutRequest {
            key: key.clone(),
            lease,
            ignore_value: true,
            ..PutRequest::default()
        };
        let owner = operation(Request::RequestRange(oldest(&name)));
        let request = TxnRequest {
            compare: vec![created_at(&key, 0)],
            success: vec![operation(Request::RequestPut(put)), owner.clone()],
            failure: vec![
                operation(Request::RequestRange(get)),
                operation(Request::RequestPut(touch)),
                owner,
            ],
        };
        let response = txn(backend.as_ref(), request).await?;
        let mut found = response.responses.into_iter().filter_map(found);
        let existing = if response.succeeded {
            None
        } else {
            found.next()
        };
        let is_first = found.next().is_some_and(|owner| owner.key == key);
        let modified = response.header.map_or(0, |header| header.revision);
        let (revision, value) = match existing {
            Some(existing) => (existing.create_revision, existing.value),
            None => (modified, value),
        };
        let place = Self {
            backend: Arc::clone(backend),
            name,
            key,
            revision,
            modified,
            lease,
            header: response.header,
            is_first,
            is_kept: false,
        };
        Ok((place, value))
    }

    /// Waits until all earlier clients have left the queue. Returns the header of the response.
    pub(super) async fn wait(&mut self) -> Result<Option<ResponseHeader>, Status> {
        if self.is_first {
            return Ok(self.header);
        }
        let backend = Arc::clone(&self.backend);
        let feed = backend.feed().ok_or(EtcdError::Stopped)?;
        let mut subscription = feed.subscribe();
        loop {
            let before = RangeRequest {
                limit: 1,
                max_create_revision: self.revision - 1,
                sort_target: SortTarget::Create.into(),
                sort_order: SortOrder::Descend.into(),
                ..keys(&self.name)
            };
            let (before, seen) = read(backend.as_ref(), before).await?;
            let Some(before) = before else {
                break;
            };
            let has_left = |event: &Event| {
                event.r#type() == EventType::Delete
                    && event.kv.as_ref().is_some_and(|kv| kv.key == before.key)
            };
            next_event(backend.as_ref(), &mut subscription, seen, has_left).await?;
            if planted!("bug/lock.waits-for-one-only") {
                break;
            }
        }
        let own = RangeRequest {
            key: self.key.clone(),
            ..RangeRequest::default()
        };
        let (own, seen) = read(backend.as_ref(), own).await?;
        if own.is_none_or(|own| own.create_revision != self.revision) {
            return Err(Status::unknown("mutex: session is expired"));
        }
        Ok(super::convert::header(backend.as_ref(), seen))
    }

    /// Notes that the caller has written the key again.
    pub(super) fn has_written(&mut self, header: Option<&ResponseHeader>) {
        self.modified = header.map_or(self.modified, |header| header.revision);
    }

    /// The place belongs to the caller from now on, until its key is deleted.
    pub(super) fn keep(mut self) -> Self {
        self.is_kept = true;
        self
    }
}

impl<B: Backend> Drop for Place<B> {
    fn drop(&mut self) {
        if self.is_kept {
            return;
        }
        let backend = Arc::clone(&self.backend);
        let compare = Compare {
            target: CompareTarget::Mod.into(),
            target_union: Some(TargetUnion::ModRevision(self.modified)),
            ..created_at(&self.key, 0)
        };
        let delete = DeleteRangeRequest {
            key: self.key.clone(),
            ..DeleteRangeRequest::default()
        };
        let request = TxnRequest {
            compare: vec![compare],
            success: vec![operation(Request::RequestDeleteRange(delete))],
            failure: Vec::new(),
        };
        drop(runtime::spawn(async move {
            // After the last attempt the place is left to expire with its lease.
            for _ in 0..ATTEMPTS {
                if txn(backend.as_ref(), request.clone()).await.is_ok() {
                    return;
                }
                runtime::sleep(PAUSE).await;
            }
        }));
    }
}

async fn own_lease<B: Backend>(backend: &B) -> Result<i64, Status> {
    let id = super::lease::free_id();
    let grant = LeaseGrant {
        id,
        ttl_seconds: OWN_LEASE,
    };
    propose(backend, Body::LeaseGrant(grant)).await?;
    Ok(id)
}
