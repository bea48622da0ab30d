//! The KV service: range, put, delete, transactions and compaction.
//!
//! Each call checks its request in etcd's order, so that a request with two mistakes gets etcd's
//! error. First come checks of the request itself, then of its size, then of the state. Writes are
//! proposed once. Reads are linearizable unless they are marked `serializable`.

use std::sync::Arc;

use prost::Message;
use tonic::Status;

use super::backend::Backend;
use super::convert::{fill, read_failed, rejected};
use super::range_stream::check_order;
use super::{long_range, read_txn};
use crate::etcd_error::EtcdError;
use crate::ids::Revision;
use crate::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RangeRequest, TxnRequest, TxnResponse,
};
use crate::proto::store::command::Body;
use crate::state::{ReadError, Response, Total, command, validate};
use crate::transport::grpc::Reply;

/// `admitted` is the node as the caller may use it, or the reason why the caller may not.
pub(super) async fn range<B: Backend>(
    admitted: Result<B, EtcdError>,
    request: RangeRequest,
) -> Result<Reply, Status> {
    validate::range(&request).map_err(|rejection| rejected(&rejection))?;
    let backend = admitted?;
    if request.serializable {
        backend.local_barrier(0).await.map_err(EtcdError::from)?;
    } else {
        backend.read_barrier().await.map_err(EtcdError::from)?;
    }
    match backend.range(request.clone(), Total::Counted).await {
        Ok(mut response) => {
            fill(&backend, &mut response.header);
            Ok(response.into())
        }
        Err(ReadError::TooLong) if check_order(&request).is_ok() => {
            // In a box, so that the future of a usual range stays small.
            Box::pin(long_range::reply(Arc::new(backend), request)).await
        }
        Err(error) => Err(read_failed(error)),
    }
}

pub(super) async fn put<B: Backend>(
    backend: &B,
    request: PutRequest,
) -> Result<PutResponse, Status> {
    validate::put(&request).map_err(|rejection| rejected(&rejection))?;
    check_size(backend, &request)?;
    match propose(backend, Body::Put(request)).await? {
        Response::Put(mut response) => {
            fill(backend, &mut response.header);
            Ok(response)
        }
        other => Err(misfit(&other)),
    }
}

pub(super) async fn delete_range<B: Backend>(
    backend: &B,
    request: DeleteRangeRequest,
) -> Result<DeleteRangeResponse, Status> {
    validate::delete_range(&request).map_err(|rejection| rejected(&rejection))?;
    check_size(backend, &request)?;
    match propose(backend, Body::DeleteRange(request)).await? {
        Response::DeleteRange(mut response) => {
            fill(backend, &mut response.header);
            Ok(response)
        }
        other => Err(misfit(&other)),
    }
}

/// Refuses a transaction with too many operations before it is decoded. An empty operation takes
/// two bytes on the wire, but about a hundred in memory.
pub(super) fn inspect_txn(encoded: &[u8], operations: usize) -> Result<(), Status> {
    validate::encoded_txn(encoded, operations).map_err(|rejection| rejected(&rejection))
}

pub(super) async fn txn<B: Backend>(
    backend: &B,
    request: TxnRequest,
) -> Result<TxnResponse, Status> {
    let operations = backend.settings().txn_operations;
    validate::txn_within(&request, operations).map_err(|rejection| rejected(&rejection))?;
    if let Some(consistency) = read_txn::consistency(&request) {
        return read_txn::serve(backend, request, consistency).await;
    }
    check_size(backend, &request)?;
    match propose(backend, Body::Txn(request)).await? {
        Response::Txn(mut response) => {
            fill(backend, &mut response.header);
            Ok(response)
        }
        other => Err(misfit(&other)),
    }
}

pub(super) async fn compact<B: Backend>(
    backend: &B,
    request: CompactionRequest,
) -> Result<CompactionResponse, Status> {
    let (revision, physical) = (Revision(request.revision), request.physical);
    match propose(backend, Body::Compact(request)).await? {
        Response::Compact(mut response) => {
            if physical {
                backend.swept(revision).await?;
            }
            fill(backend, &mut response.header);
            Ok(response)
        }
        other => Err(misfit(&other)),
    }
}

pub(super) async fn propose<B: Backend>(backend: &B, body: Body) -> Result<Response, Status> {
    let command = command(body);
    match backend.propose(command).await.map_err(EtcdError::from)? {
        Response::Rejected(rejection) => Err(rejected(&rejection)),
        response => Ok(response),
    }
}

fn check_size(backend: &impl Backend, request: &impl Message) -> Result<(), EtcdError> {
    if request.encoded_len() > backend.settings().request_bytes {
        return Err(EtcdError::RequestTooLarge);
    }
    Ok(())
}

/// The response has another kind than the command. This is a bug, and the client must not use the
/// response.
pub(super) fn misfit(_: &Response) -> Status {
    tracing::error!("a proposal was answered by another's response");
    Status::internal("the response does not belong to the request")
}
