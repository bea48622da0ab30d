//! The body of a response, or of a request that this node sends.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::StreamBody;
use tonic::Status;

/// A body to send. Its first two frames need no allocation, and most bodies have no more.
#[derive(Debug, Default)]
pub struct Body {
    first: Option<Bytes>,
    second: Option<Frame<Bytes>>,
    rest: tonic::body::Body,
    /// A page states its length. gRPC does not.
    is_page: bool,
}

impl Body {
    /// One framed gRPC message and its trailers.
    pub(super) fn message(message: Bytes, trailers: HeaderMap) -> Self {
        Self {
            first: Some(message),
            second: Some(Frame::trailers(trailers)),
            ..Self::default()
        }
    }

    /// A page with a known length.
    pub fn page(content: impl Into<Bytes>) -> Self {
        Self {
            first: Some(content.into()).filter(|content| !content.is_empty()),
            is_page: true,
            ..Self::default()
        }
    }

    /// A body whose frames are produced when hyper asks for them.
    pub fn stream(
        frames: impl futures_util::Stream<Item = Result<Frame<Bytes>, Status>> + Send + 'static,
    ) -> Self {
        tonic::body::Body::new(StreamBody::new(frames)).into()
    }

    /// The body of a request from one of tonic's clients. tonic yields a message first and the end
    /// of the body later, which would take two HTTP/2 frames and two packets. This looks ahead, so
    /// that one frame carries both.
    pub(super) fn request(mut rest: tonic::body::Body) -> Result<Self, Status> {
        // This waker never wakes. hyper polls the body again with its own.
        let mut context = Context::from_waker(Waker::noop());
        let mut poll = || Pin::new(&mut rest).poll_frame(&mut context);
        let message = match poll() {
            Poll::Pending => return Ok(rest.into()),
            Poll::Ready(None) => return Ok(Self::default()),
            Poll::Ready(Some(frame)) => frame?.into_data(),
        };
        let message = message.map_err(|_trailers| Status::internal("a request has no trailers"))?;
        let (second, rest) = match poll() {
            Poll::Pending => (None, rest),
            Poll::Ready(None) => (None, tonic::body::Body::empty()),
            Poll::Ready(Some(frame)) => (Some(frame?), rest),
        };
        Ok(Self {
            first: Some(message),
            second,
            ..rest.into()
        })
    }
}

impl From<tonic::body::Body> for Body {
    fn from(rest: tonic::body::Body) -> Self {
        Self {
            rest,
            ..Self::default()
        }
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let first = self.first.take().map(Frame::data);
        match first.or_else(|| self.second.take()) {
            Some(frame) => Poll::Ready(Some(Ok(frame))),
            None => Pin::new(&mut self.rest).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.second.is_none() && self.rest.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        match (&self.first, &self.second) {
            (Some(page), _) if self.is_page => SizeHint::with_exact(page.len() as u64),
            (None, None) => self.rest.size_hint(),
            _ => SizeHint::default(),
        }
    }
}
