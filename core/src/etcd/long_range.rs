//! A `Range` whose response is too long to be in memory.
//!
//! gRPC states the length of a message before its content. So the range is read twice, in pieces
//! and at the same revision: first to measure it, then to send it. The call fails if compaction
//! removes that revision meanwhile. After a failure of the second read the message is cut short,
//! and most clients report that instead of the reason.

use std::pin::pin;
use std::sync::Arc;

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use prost::Message as _;
use tonic::{Code, Status};

use super::backend::Backend;
use super::convert::read_failed;
use super::range_stream::pieces;
use crate::proto::etcdserverpb::{RangeRequest, RangeResponse};
use crate::state::ReadError;
use crate::transport::Part;
use crate::transport::grpc::Reply;

pub(super) async fn reply<B: Backend>(
    backend: Arc<B>,
    mut request: RangeRequest,
) -> Result<Reply, Status> {
    let is_current = request.revision <= 0;
    let (length, summary) = match measure(Arc::clone(&backend), request.clone()).await {
        // The client has named no revision, so another attempt may succeed.
        Err(status) if is_current && status.code() == Code::OutOfRange => {
            return Err(Status::unavailable(
                "etcdserver: a compaction overtook the read",
            ));
        }
        measured => measured?,
    };
    if is_current {
        request.revision = summary.header.as_ref().map_or(0, |header| header.revision);
    }
    // The header of this second read may have another length, so the header of the first read is
    // sent.
    let keys = pieces(backend, request).map_ok(|piece| {
        Part::Fields(RangeResponse {
            kvs: piece.kvs,
            ..RangeResponse::default()
        })
    });
    let first = stream::iter([Ok(Part::Head(length)), Ok(Part::Fields(summary))]);
    Ok(Reply::stream(first.chain(keys)))
}

/// The encoded length of the response, and the response without its keys.
async fn measure<B: Backend>(
    backend: Arc<B>,
    request: RangeRequest,
) -> Result<(u32, RangeResponse), Status> {
    let (mut length, mut summary) = (0, RangeResponse::default());
    let mut pieces = pin!(pieces(backend, request));
    while let Some(piece) = pieces.try_next().await? {
        length += piece.encoded_len() as u64;
        summary = RangeResponse {
            kvs: Vec::new(),
            ..piece
        };
    }
    let length = u32::try_from(length).map_err(|_| read_failed(ReadError::TooLong))?;
    Ok((length, summary))
}
