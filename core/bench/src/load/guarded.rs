//! The transactions that Kubernetes sends: change a key if it is still at the last known revision,
//! otherwise read it.

use crate::connection::Connection;
use bytes::Bytes;
use quorate_base::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_base::proto::etcdserverpb::kv_client::KvClient;
use quorate_base::proto::etcdserverpb::request_op::Request;
use quorate_base::proto::etcdserverpb::response_op::Response;
use quorate_base::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use tonic::Status;

/// Put `key` if its modification revision is `seen` (0: if it does not exist), else get it.
pub(super) fn put(key: Bytes, value: Bytes, seen: i64) -> TxnRequest {
    let change = Request::RequestPut(PutRequest {
        key: key.clone(),
        value,
        ..PutRequest::default()
    });
    guarded(key, seen, change)
}

/// Delete `key` if its modification revision is `seen`, else get it.
pub(super) fn delete(key: Bytes, seen: i64) -> TxnRequest {
    let change = Request::RequestDeleteRange(DeleteRangeRequest {
        key: key.clone(),
        ..DeleteRangeRequest::default()
    });
    guarded(key, seen, change)
}

/// Sends a guarded transaction. Returns whether its compare failed, and the modification revision
/// of the key afterwards; 0 if the key does not exist.
pub(super) async fn send(
    kv: &mut KvClient<Connection>,
    request: TxnRequest,
) -> Result<(bool, i64), Status> {
    let txn = kv.txn(request).await?.into_inner();
    let seen = match txn.responses.first().and_then(|op| op.response.as_ref()) {
        Some(Response::ResponsePut(_)) => txn.header.map(|header| header.revision),
        Some(Response::ResponseRange(range)) => range.kvs.first().map(|kv| kv.mod_revision),
        _ => None,
    };
    Ok((!txn.succeeded, seen.unwrap_or(0)))
}

fn guarded(key: Bytes, seen: i64, change: Request) -> TxnRequest {
    let unchanged = Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::ModRevision(seen)),
        ..Compare::default()
    };
    let read = Request::RequestRange(RangeRequest {
        key,
        ..RangeRequest::default()
    });
    let op = |request| RequestOp {
        request: Some(request),
    };
    TxnRequest {
        compare: vec![unchanged],
        success: vec![op(change)],
        failure: vec![op(read)],
    }
}
