//! The share of the memory budgets that one client uses.
//!
//! A client is a user while authentication is on. Otherwise it is a connection, here or at a spare.
//!
//! A spare forwards the calls of many clients on one connection, and one client that does not read
//! must not cost the others their calls. HTTP/2 keeps a frame until the receiver has read it. So
//! HTTP/2 gets only small copies of a forwarded response. The response stays here, where it can be
//! dropped alone.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, HeaderName};
use http_body::{Body as _, Frame};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tonic::Status;

use super::grpc::error_trailers;
use super::response_budget::Allowance;
use super::{Body, Connection, Handler, Holder, Request, Response, UNCOUNTED_BYTES};
use crate::runtime;

/// The header in which a spare tells its clients apart, by a number for each connection. A spare
/// that lies gains no more than a client with many connections.
const FORWARDED_CLIENT: HeaderName = HeaderName::from_static("quorate-client");

/// The memory that the messages of one client use. The first large message creates a share, so
/// most clients never have one.
#[derive(Debug, Default)]
pub(super) struct ClientMemory {
    pub(super) share: Arc<Share>,
    /// On a spare's connection: the shares of the spare's clients.
    forwarded: Shares,
    /// On a spare: the number by which it names this client. All clients of a Unix socket have the
    /// same address.
    number: OnceLock<u64>,
    /// Tells the connection to end.
    pub(super) cut: Notify,
    /// For a forwarded call: its response, which ends instead of the connection.
    response: Weak<Mutex<Unsent>>,
    /// For a call of a user: the connection or the forwarded call that carries it.
    carrier: Option<Arc<Self>>,
}

/// What one client may take of the budgets for requests and responses.
#[derive(Debug, Default)]
pub(super) struct Share {
    pub(super) requests: OnceLock<Semaphore>,
    pub(super) responses: OnceLock<Arc<Allowance>>,
}

#[derive(Debug, Default)]
struct Shares(Mutex<BTreeMap<Holder, Weak<Share>>>);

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
        if let Some(carrier) = &self.carrier {
            return carrier.revoke();
        }
        let Some(response) = self.response.upgrade() else {
            return self.cut.notify_one();
        };
        let mut unsent = response.lock();
        (unsent.rest, unsent.is_revoked) = (None, true);
    }
}

impl Shares {
    /// The share of `holder`. An unused share equals a new one, so none is kept.
    fn of(&self, holder: &Holder) -> Arc<Share> {
        let mut shares = self.0.lock();
        let known = shares.get(holder).and_then(Weak::upgrade);
        known.unwrap_or_else(|| {
            // Amortized, because a spare may have thousands of clients.
            if shares.len().is_power_of_two() {
                shares.retain(|_, share| share.strong_count() > 0);
            }
            let share = Arc::default();
            shares.insert(holder.clone(), Arc::downgrade(&share));
            share
        })
    }
}

/// The shares of users. All connections of a user have the same one.
#[derive(Debug, Default)]
pub struct UserMemory(Shares);

impl UserMemory {
    /// `connection` for one call, whose messages count for `user`.
    #[must_use]
    pub fn charge(&self, user: &Holder, connection: &Connection) -> Connection {
        let memory = ClientMemory {
            share: self.0.of(user),
            carrier: Some(Arc::clone(&connection.memory)),
            ..ClientMemory::default()
        };
        Connection {
            memory: Arc::new(memory),
            ..connection.clone()
        }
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
    let holder = named_client(request.headers()).map(Holder::Connection);
    let holder = holder.unwrap_or_else(|| connection.holder.clone());
    let memory = Arc::new(ClientMemory {
        share: connection.memory.forwarded.of(&holder),
        response: Arc::downgrade(&unsent),
        ..ClientMemory::default()
    });
    let call = Connection {
        holder,
        memory,
        ..connection.clone()
    };
    let response = handler.handle(Arc::new(call), request).await;
    // Errors and pages take nothing of the budget, and HTTP/2 has to see their length.
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    response.map(|body| in_small_copies(body, unsent))
}

fn in_small_copies(body: Body, unsent: Arc<Mutex<Unsent>>) -> Body {
    unsent.lock().rest = Some((Bytes::new(), body));
    Body::stream(stream::unfold(Some(unsent), async |unsent| {
        let unsent = unsent?;
        let Some((mut rest, mut body)) = unsent.lock().rest.take() else {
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
        let mut kept = unsent.lock();
        kept.rest = (!kept.is_revoked).then_some((rest, body));
        drop(kept);
        Some((Ok(Frame::data(copy)), Some(unsent)))
    }))
}
