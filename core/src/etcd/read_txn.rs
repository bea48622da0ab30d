//! Read-only transactions. They are served like a range and bypass the log.
//!
//! The whole transaction is read at one revision, the node's revision at the start. If compaction
//! removes that revision meanwhile, the transaction starts again. A range that asks for an old
//! revision itself gets the error, as everywhere.

use prost::Message as _;
use tonic::Status;

use super::backend::Backend;
use super::convert::{header, read_failed};
use super::range_stream;
use crate::etcd_error::EtcdError;
use crate::ids::Revision;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::response_op::Response;
use crate::proto::etcdserverpb::{
    Compare, RangeRequest, RangeResponse, RequestOp, ResponseHeader, ResponseOp, TxnRequest,
    TxnResponse,
};
use crate::runtime::fault_point;
use crate::state::compare;
use crate::state::{LONGEST_RESPONSE, ReadError, Rejection, Total};

/// The consistency of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Consistency {
    /// Sees everything that was acknowledged before.
    Linearizable,
    /// Sees a state of this node with every write that this node has acknowledged.
    Serializable,
}

/// The consistency that a transaction needs. None if it may write. Nested transactions go through
/// the log, as in etcd.
pub(super) fn consistency(request: &TxnRequest) -> Option<Consistency> {
    let mut operations = request.success.iter().chain(&request.failure);
    let ranges = operations
        .by_ref()
        .map(|operation| match &operation.request {
            Some(Request::RequestRange(range)) => Some(range.serializable),
            _ => None,
        })
        .collect::<Option<Vec<_>>>()?;
    // A transaction may consist of compares only. Nothing in them allows a stale read.
    if !ranges.is_empty() && ranges.iter().all(|serializable| *serializable) {
        Some(Consistency::Serializable)
    } else {
        Some(Consistency::Linearizable)
    }
}

/// The error for a response longer than [`LONGEST_RESPONSE`].
const TOO_LONG: &str = "etcdserver: the response to the transaction is too long";

/// How often a transaction starts again because compaction removed its revision.
const ATTEMPTS: usize = 8;

pub(super) async fn serve<B: Backend>(
    backend: &B,
    request: TxnRequest,
    consistency: Consistency,
) -> Result<TxnResponse, Status> {
    match consistency {
        Consistency::Linearizable => backend.read_barrier().await.map_err(EtcdError::from)?,
        Consistency::Serializable => backend.local_barrier(0).await.map_err(EtcdError::from)?,
    }
    backend.permits(|rights| rights.read_only(&request))?;
    for _ in 0..ATTEMPTS {
        let revision = backend.current_revision().await.map_err(read_failed)?;
        match at(backend, &request, revision).await {
            Err(ReadError::Rejected(Rejection::Compacted)) if !asks_for_old(&request) => {}
            Ok(None) => return Err(Status::resource_exhausted(TOO_LONG)),
            Ok(Some(response)) => return Ok(response),
            Err(error) => return Err(read_failed(error)),
        }
    }
    Err(EtcdError::Compacted.into())
}

fn asks_for_old(request: &TxnRequest) -> bool {
    let operations = request.success.iter().chain(&request.failure);
    operations
        .filter_map(|operation| operation.request.as_ref())
        .any(|operation| matches!(operation, Request::RequestRange(range) if range.revision > 0))
}

/// The response at a revision. None when it is longer than [`LONGEST_RESPONSE`].
async fn at<B: Backend>(
    backend: &B,
    request: &TxnRequest,
    revision: Revision,
) -> Result<Option<TxnResponse>, ReadError> {
    let mut succeeded = true;
    for compare in &request.compare {
        if !holds(backend, compare, revision).await? {
            succeeded = false;
            break;
        }
    }
    let branch = if succeeded {
        &request.success
    } else {
        &request.failure
    };
    let (mut responses, mut bytes) = (Vec::with_capacity(branch.len()), 0);
    for range_request in branch.iter().filter_map(as_range) {
        if bytes > LONGEST_RESPONSE {
            return Ok(None);
        }
        fault_point!("buggify/txn.between-reads");
        let request = range_request.clone();
        let response = range(backend, request, revision).await?;
        bytes += response.encoded_len();
        responses.push(ResponseOp {
            response: Some(Response::ResponseRange(response)),
        });
    }
    Ok(Some(TxnResponse {
        header: header(backend, revision),
        succeeded,
        responses,
    }))
}

fn as_range(operation: &RequestOp) -> Option<&RangeRequest> {
    match &operation.request {
        Some(Request::RequestRange(range)) => Some(range),
        _ => None,
    }
}

/// A range at the transaction's revision, unless it names its own.
async fn range<B: Backend>(
    backend: &B,
    mut request: RangeRequest,
    revision: Revision,
) -> Result<RangeResponse, ReadError> {
    if request.revision > revision.0 {
        return Err(Rejection::FutureRevision.into());
    }
    if request.revision <= 0 {
        request.revision = revision.0;
    }
    let mut response = backend.range(request, Total::Counted).await?;
    // All responses of a transaction have its revision, not the node's present one.
    response.header = Some(ResponseHeader {
        revision: revision.0,
        ..ResponseHeader::default()
    });
    Ok(response)
}

fn compared(compare: &Compare, revision: Revision) -> RangeRequest {
    RangeRequest {
        key: compare.key.clone(),
        range_end: compare.range_end.clone(),
        revision: revision.0,
        keys_only: !compare::reads_value(compare),
        // A read of one key needs no pieces, and is fastest without a limit.
        limit: if compare.range_end.is_empty() {
            0
        } else {
            range_stream::FIRST_PIECE
        },
        ..RangeRequest::default()
    }
}

/// Whether a compare holds for every key of its range. The range is read in pieces, so that a
/// large one needs little memory.
async fn holds<B: Backend>(
    backend: &B,
    compare: &Compare,
    revision: Revision,
) -> Result<bool, ReadError> {
    let mut request = compared(compare, revision);
    let mut is_empty = true;
    loop {
        let response = range_stream::read_piece(backend, request.clone(), Total::Unknown).await?;
        if !response.kvs.iter().all(|kv| compare::holds(compare, kv)) {
            return Ok(false);
        }
        is_empty &= response.kvs.is_empty();
        match range_stream::behind(&response) {
            Some(key) if response.more => request.key = key,
            _ if is_empty => return Ok(compare::holds_for_nothing(compare)),
            _ => return Ok(true),
        }
        request.limit = range_stream::next_piece(&response);
    }
}
