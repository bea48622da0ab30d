//! The bytes of an HTTP/2 request that have arrived and that its handler has not read yet.
//!
//! h2 keeps each unread frame separately, at a cost of some hundred bytes, and ends a connection
//! with too many small ones. A flow-control window admits thousands of them: etcd's clients send a
//! frame for each renewal of a lease. So the connection moves every frame into one buffer at once.
//! The window opens only when the handler reads the buffer, and thus bounds the memory exactly.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use h2::RecvStream;
use http_body::Frame;
use parking_lot::Mutex;
use tonic::Status;

/// The most bytes that a handler gets at a time. No budget counts them yet.
const CHUNK_BYTES: usize = 16 << 10;

/// The body of a request.
pub(super) struct Inbox(Arc<Mutex<Shared>>);

/// Fills an [`Inbox`]. It completes when the request has ended or nobody reads it.
pub(super) struct Filling(Arc<Mutex<Shared>>);

struct Shared {
    /// `None` when the inbox is dropped.
    stream: Option<RecvStream>,
    arrived: BytesMut,
    /// How the request has ended.
    end: Option<Result<(), Status>>,
    reader: Option<Waker>,
    filler: Option<Waker>,
}

impl Inbox {
    /// Takes the frames that have arrived. Returns a [`Filling`] too, unless that was all of them.
    pub(super) fn new(stream: RecvStream) -> (Self, Option<Filling>) {
        let mut shared = Shared {
            stream: Some(stream),
            arrived: BytesMut::new(),
            end: None,
            reader: None,
            filler: None,
        };
        let filled = shared.poll_fill(&mut Context::from_waker(Waker::noop()));
        let shared = Arc::new(Mutex::new(shared));
        let filling = filled.is_pending().then(|| Filling(Arc::clone(&shared)));
        (Self(shared), filling)
    }
}

impl Shared {
    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while let (Some(stream), None) = (&mut self.stream, &self.end) {
            match std::task::ready!(stream.poll_data(context)) {
                Some(Ok(data)) => self.arrived.extend_from_slice(&data),
                Some(Err(error)) => self.end = Some(Err(Status::cancelled(error.to_string()))),
                None => self.end = Some(Ok(())),
            }
            wake(&mut self.reader);
        }
        Poll::Ready(())
    }

    /// Opens the flow-control window by `bytes`.
    fn release(&mut self, bytes: usize) {
        if let Some(stream) = &mut self.stream {
            // This fails only for a stream that has ended.
            let _ = stream.flow_control().release_capacity(bytes);
        }
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

impl Future for Filling {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let mut shared = self.0.lock();
        shared.filler = Some(context.waker().clone());
        shared.poll_fill(context)
    }
}

impl Drop for Filling {
    fn drop(&mut self) {
        let mut shared = self.0.lock();
        let lost = || Err(Status::cancelled("the connection has ended"));
        shared.end.get_or_insert_with(lost);
        shared.filler = None;
        wake(&mut shared.reader);
    }
}

impl http_body::Body for Inbox {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut shared = self.0.lock();
        let chunk = match (shared.arrived.len(), &shared.end) {
            (0, Some(end)) => return Poll::Ready(end.clone().err().map(Err)),
            (0, None) => {
                shared.reader = Some(context.waker().clone());
                return Poll::Pending;
            }
            // An idle stream keeps no buffer.
            (..=CHUNK_BYTES, _) => std::mem::take(&mut shared.arrived),
            _ => shared.arrived.split_to(CHUNK_BYTES),
        };
        shared.release(chunk.len());
        Poll::Ready(Some(Ok(Frame::data(chunk.freeze()))))
    }

    fn is_end_stream(&self) -> bool {
        let shared = self.0.lock();
        shared.arrived.is_empty() && matches!(shared.end, Some(Ok(())))
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        let mut shared = self.0.lock();
        let unread = std::mem::take(&mut shared.arrived).len();
        shared.release(unread);
        (shared.stream, shared.reader) = (None, None);
        wake(&mut shared.filler);
    }
}
