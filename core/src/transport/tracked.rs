//! The body of a response as hyper gets it.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use http_body::{Frame, SizeHint};
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;

use super::Body;

/// A body that keeps its request in progress until the body is sent or dropped. A watch is one
/// request that may last for days.
pub(super) struct Tracked {
    pub(super) body: Body,
    /// Keeps the connection from counting as idle.
    pub(super) _activity: Arc<AtomicU64>,
    /// Counts the request towards the listener's limit.
    pub(super) slot: Option<Arc<OwnedSemaphorePermit>>,
}

/// Bytes that HTTP/2 may keep after their body is dropped. The request counts towards the limit
/// until they are sent.
pub(super) struct Unsent {
    bytes: Bytes,
    _slot: Option<Arc<OwnedSemaphorePermit>>,
}

impl Buf for Unsent {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
    }
}

impl http_body::Body for Tracked {
    type Data = Unsent;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Unsent>, Status>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        let _slot = self.slot.clone();
        frame.map_ok(|frame| frame.map_data(|bytes| Unsent { bytes, _slot }))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
