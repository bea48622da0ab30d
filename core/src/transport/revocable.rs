//! A response whose memory can be taken back without cutting its connection.
//!
//! A spare forwards the calls of many clients on one connection. One that does not read must not
//! cost the others their calls. hyper keeps a frame until the client has read it, and offers no way
//! to reset its stream meanwhile. So hyper gets only small copies, and the response stays here.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{HeaderMap, HeaderName};
use http_body::{Frame, SizeHint};
use tonic::Status;

use super::grpc::ended;
use super::{Body, Connection, Handler, Holding, Request, UNCOUNTED_BYTES};

/// The header in which a spare tells its clients apart, by a number for each connection. A spare
/// that lies gains no more than a client with many connections.
const FORWARDED_CLIENT: HeaderName = HeaderName::from_static("quorate-client");

/// Names the client of a request that a spare passes on.
pub fn name_client<P>(headers: &mut HeaderMap, connection: &Connection<P>) {
    let number = crc32fast::hash(connection.remote.as_bytes());
    headers.insert(FORWARDED_CLIENT, number.into());
}

fn named_client(headers: &HeaderMap) -> Option<u32> {
    headers.get(FORWARDED_CLIENT)?.to_str().ok()?.parse().ok()
}

/// Answers a request on a connection that many clients share.
pub async fn handle_forwarded<P: Clone, H: Handler<P>>(
    handler: Arc<H>,
    connection: &Connection<P>,
    request: Request,
) -> http::Response<Body> {
    let unsent = Arc::default();
    let revoker = Revoker(Arc::downgrade(&unsent));
    let client = named_client(request.headers()).unwrap_or_default();
    let holding = Arc::new(connection.holding.for_call(client, revoker));
    let call = Connection {
        holding: Arc::clone(&holding),
        ..connection.clone()
    };
    let revocable = Revocable { unsent, holding };
    let response = handler.handle(Arc::new(call), request).await;
    response.map(|body| {
        revocable.unsent().body = body;
        Body::from(tonic::body::Body::new(revocable))
    })
}

/// The body that hyper polls.
struct Revocable {
    unsent: Arc<Mutex<Unsent>>,
    holding: Arc<Holding>,
}

/// Ends one response.
#[derive(Debug)]
pub(super) struct Revoker(Weak<Mutex<Unsent>>);

#[derive(Debug, Default)]
struct Unsent {
    /// The rest of the last frame of `body`.
    rest: Bytes,
    body: Body,
    turn: Turn,
}

/// Who has to act next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Turn {
    /// The service has to produce a frame.
    #[default]
    Service,
    /// The client has to read. Then hyper polls again.
    Client,
    /// The response was revoked, and the next frame says so.
    Revoked,
}

impl Revoker {
    /// Drops the response if it waits for its client. When that reads again, trailers say why.
    pub(super) fn revoke(&self) {
        // A response that is locked is being read, perhaps by this very task.
        if let Some(unsent) = self.0.upgrade()
            && let Ok(mut unsent) = unsent.try_lock()
            && unsent.turn == Turn::Client
        {
            *unsent = Unsent {
                turn: Turn::Revoked,
                ..Unsent::default()
            };
        }
    }
}

impl Revocable {
    fn unsent(&self) -> MutexGuard<'_, Unsent> {
        self.unsent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl http_body::Body for Revocable {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut unsent = self.unsent();
        if std::mem::replace(&mut unsent.turn, Turn::Service) == Turn::Revoked {
            let why = "etcdserver: the response was not read, and others needed the memory";
            return Poll::Ready(Some(ended(&Status::unavailable(why))));
        }
        let mut rest = std::mem::take(&mut unsent.rest);
        if rest.is_empty() {
            let frame = ready!(Pin::new(&mut unsent.body).poll_frame(context)?);
            match frame.map(Frame::into_data) {
                Some(Ok(data)) => rest = data,
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None => return Poll::Ready(None),
            }
        }
        let length = rest.len().min(UNCOUNTED_BYTES);
        if length < rest.len() {
            unsent.rest = rest.slice(length..);
        }
        unsent.turn = Turn::Client;
        self.holding.read_bytes.add(length as u64);
        Poll::Ready(Some(Ok(Frame::data(Bytes::copy_from_slice(
            &rest[..length],
        )))))
    }

    fn is_end_stream(&self) -> bool {
        let unsent = self.unsent();
        unsent.turn != Turn::Revoked && unsent.rest.is_empty() && unsent.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let unsent = self.unsent();
        match unsent.turn {
            Turn::Service => unsent.body.size_hint(),
            Turn::Client | Turn::Revoked => SizeHint::default(),
        }
    }
}
