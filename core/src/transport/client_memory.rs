//! The share of the memory budgets that one client uses.
//!
//! A client is a connection, or a connection at a spare. A spare forwards the calls of many clients
//! on one connection, and one client that does not read must not cost the others their calls. hyper
//! keeps a frame until the receiver has read it, and offers no way to reset its stream meanwhile.
//! So hyper gets only small copies of a forwarded response. The response stays here, where it can
//! be dropped alone.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, Weak};

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, HeaderName};
use http_body::{Body as _, Frame};
use http_body_util::BodyExt as _;
use tokio::sync::{Notify, Semaphore};
use tonic::Status;

use super::grpc::error_trailers;
use super::response_budget::Pool;
use super::{Body, Connection, Handler, Request, Response, UNCOUNTED_BYTES, lock};
use crate::runtime;

/// The header in which a spare tells its clients apart, by a number for each connection. A spare
/// that lies gains no more than a client with many connections.
const FORWARDED_CLIENT: HeaderName = HeaderName::from_static("quorate-client");

/// The memory that the messages of one client use. The first large message creates a share, so
/// most clients never have one.
#[derive(Debug, Default)]
pub(super) struct ClientMemory {
    /// The share for requests. All clients of a spare's connection have the same one.
    pub(super) requests: Arc<OnceLock<Semaphore>>,
    /// The share for responses.
    pub(super) responses: Arc<OnceLock<Arc<Pool>>>,
    /// On a spare's connection: the share for responses of each of the spare's clients.
    forwarded: Mutex<BTreeMap<u64, Weak<OnceLock<Arc<Pool>>>>>,
    /// On a spare: the number by which it names this client. All clients of a Unix socket have the
    /// same address.
    number: OnceLock<u64>,
    /// Tells the connection to end.
    pub(super) cut: Notify,
    /// For a forwarded call: its response, which ends instead of the connection.
    response: Weak<Mutex<Unsent>>,
}

/// A forwarded response.
#[derive(Debug, Default)]
struct Unsent {
    /// While the client has to read: the rest of the current frame, and the body.
    rest: Option<(Bytes, Body)>,
    is_revoked: bool,
}

impl ClientMemory {
    /// Frees the memory of unread responses: drops a forwarded response, or ends the connection.
    pub(super) fn revoke(&self) {
        let Some(response) = self.response.upgrade() else {
            return self.cut.notify_one();
        };
        let mut unsent = lock(&response);
        (unsent.rest, unsent.is_revoked) = (None, true);
    }

    /// The share for responses of one of the clients behind this connection.
    fn share_of(&self, client: u64) -> Arc<OnceLock<Arc<Pool>>> {
        let mut clients = lock(&self.forwarded);
        let known = clients.get(&client).and_then(Weak::upgrade);
        known.unwrap_or_else(|| {
            clients.retain(|_, share| share.strong_count() > 0);
            let share = Arc::default();
            clients.insert(client, Arc::downgrade(&share));
            share
        })
    }
}

/// Names the client of a request that a spare forwards.
pub fn name_client(headers: &mut HeaderMap, connection: &Connection) {
    let number = connection.memory.number.get_or_init(runtime::random);
    headers.insert(FORWARDED_CLIENT, (*number).into());
}

fn named_client(headers: &HeaderMap) -> Option<u64> {
    headers.get(FORWARDED_CLIENT)?.to_str().ok()?.parse().ok()
}

/// Serves a request on a connection that many clients share.
pub async fn handle_forwarded(
    handler: Arc<dyn Handler>,
    connection: &Connection,
    request: Request,
) -> Response {
    let unsent = Arc::default();
    let client = named_client(request.headers()).unwrap_or_default();
    let memory = Arc::new(ClientMemory {
        requests: Arc::clone(&connection.memory.requests),
        responses: connection.memory.share_of(client),
        response: Arc::downgrade(&unsent),
        ..ClientMemory::default()
    });
    let call = Connection {
        memory,
        ..connection.clone()
    };
    let response = handler.handle(Arc::new(call), request).await;
    // Errors and pages take nothing of the budget, and hyper has to see their length.
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    response.map(|body| in_small_copies(body, unsent))
}

fn in_small_copies(body: Body, unsent: Arc<Mutex<Unsent>>) -> Body {
    lock(&unsent).rest = Some((Bytes::new(), body));
    Body::stream(stream::unfold(Some(unsent), async |unsent| {
        let unsent = unsent?;
        let Some((mut rest, mut body)) = lock(&unsent).rest.take() else {
            let why = "etcdserver: the response was not read, and others needed the memory";
            return Some((error_trailers(&Status::unavailable(why)), None));
        };
        if rest.is_empty() {
            rest = match body.frame().await?.map(Frame::into_data) {
                Ok(Ok(data)) => data,
                Ok(Err(trailers)) => return Some((Ok(trailers), None)),
                Err(status) => return Some((Err(status), None)),
            };
        }
        let copy = Bytes::copy_from_slice(&rest.split_to(rest.len().min(UNCOUNTED_BYTES)));
        // The response may have been revoked while this future had it.
        let mut kept = lock(&unsent);
        kept.rest = (!kept.is_revoked).then_some((rest, body));
        drop(kept);
        Some((Ok(Frame::data(copy)), Some(unsent)))
    }))
}
