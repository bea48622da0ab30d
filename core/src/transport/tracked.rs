//! The body of a response as hyper gets it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use http_body::{Frame, SizeHint};
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;

use super::idle::Use;
use super::{Body, Holding, UNCOUNTED_BYTES};

/// A body that keeps its request in progress until it is sent or dropped. A watch is one request
/// that may last for days.
#[derive(Debug)]
pub(super) struct Tracked {
    pub(super) body: Body,
    #[expect(dead_code, reason = "held for its drop")]
    pub(super) in_use: Use,
    pub(super) slot: Option<Arc<OwnedSemaphorePermit>>,
    pub(super) connection: Arc<Holding>,
}

/// Bytes that HTTP/2 may keep after their body is dropped. The request counts towards the limit
/// until they are sent.
pub(super) struct Unsent {
    bytes: Bytes,
    #[expect(dead_code, reason = "held for its drop")]
    slot: Option<Arc<OwnedSemaphorePermit>>,
    /// The connection, if the frame is large. Reading small responses frees nothing of the budget,
    /// so it must not save a client from being cut.
    reader: Option<Arc<Holding>>,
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
        if let Some(reader) = &self.reader {
            reader.read_bytes.add(count as u64);
        }
    }
}

impl http_body::Body for Tracked {
    type Data = Unsent;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Unsent>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context)?);
        let unsent = |bytes: Bytes| Unsent {
            slot: self.slot.clone(),
            reader: (bytes.len() > UNCOUNTED_BYTES).then(|| Arc::clone(&self.connection)),
            bytes,
        };
        Poll::Ready(frame.map(|frame| Ok(frame.map_data(unsent))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
