//! `Lock`: one owner at a time.
//!
//! A lock ends with its lease. A write under a lock should compare the lock's key in the same
//! transaction, because the lease may have expired since.

use std::sync::Arc;

use bytes::Bytes;
use tonic::Status;

use super::backend::Backend;
use super::kv::delete_range;
use super::queue::Place;
use crate::proto::etcdserverpb::DeleteRangeRequest;
use crate::proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

pub(super) async fn lock<B: Backend>(
    backend: Arc<B>,
    request: LockRequest,
) -> Result<LockResponse, Status> {
    let taking = Place::<B>::take(&backend, request.name, request.lease, Bytes::new());
    let (mut place, _) = taking.await?;
    let header = place.wait().await?;
    let key = place.keep().key.clone();
    Ok(LockResponse { header, key })
}

pub(super) async fn unlock<B: Backend>(
    backend: Arc<B>,
    request: UnlockRequest,
) -> Result<UnlockResponse, Status> {
    let request = DeleteRangeRequest {
        key: request.key,
        ..DeleteRangeRequest::default()
    };
    let header = delete_range(backend.as_ref(), request).await?.header;
    Ok(UnlockResponse { header })
}
