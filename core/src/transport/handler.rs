//! The interface between connections and services.

use std::sync::{Arc, OnceLock};

use http::{HeaderMap, HeaderName};

use super::{Body, ClientMemory, Holder};
use crate::runtime::BoxFuture;
use crate::tls::handshake::Peer;

/// The body of a request as it arrives.
pub type RequestBody = tonic::body::Body;

/// A request as it arrives on a connection.
pub type Request = http::Request<RequestBody>;

/// The response to a [`Request`].
pub type Response = http::Response<Body>;

/// The header in which a member names the user whose request it forwards. Nobody else may set it.
pub const FORWARDED_USER: HeaderName = HeaderName::from_static("quorate-user");

/// The header with a log index on a forwarded call. In a request, the member must have applied the
/// index before it reads. In a response, nothing that the member has told is newer than the index.
pub const FORWARDED_INDEX: HeaderName = HeaderName::from_static("quorate-index");

/// The log index in [`FORWARDED_INDEX`], if the headers have one.
#[must_use]
pub fn forwarded_index(headers: &HeaderMap) -> Option<u64> {
    headers.get(FORWARDED_INDEX)?.to_str().ok()?.parse().ok()
}

/// Whose share of the listener a connection counts for. It is empty until the peer has shown that
/// it may be served.
pub(super) type Owner = Arc<OnceLock<Holder>>;

/// The connection that a request arrived on.
#[derive(Clone, Debug)]
pub struct Connection {
    /// The address of the other side.
    pub remote: String,
    /// The identity of the other side, from the handshake.
    pub peer: Peer,
    /// The machine at the other side.
    pub address: Holder,
    /// Whose share a call counts for if it names no user: the member's, or this connection's.
    pub holder: Holder,
    pub(super) owner: Owner,
    pub(super) memory: Arc<ClientMemory>,
}

impl Connection {
    /// Describes a new connection.
    #[must_use]
    pub fn new(remote: String, peer: Peer) -> Self {
        Self::numbered(0, remote, peer)
    }

    /// Describes the connection that has this number at its listener.
    pub(super) fn numbered(number: u64, remote: String, peer: Peer) -> Self {
        let member = peer.member().map(Holder::Member);
        Self {
            address: Holder::address(&remote),
            owner: Arc::new(member.clone().map(OnceLock::from).unwrap_or_default()),
            holder: member.unwrap_or(Holder::Connection(number)),
            remote,
            peer,
            memory: Arc::default(),
        }
    }

    /// Notes that the peer may be served as `owner`. When the listener is full, connections without
    /// an owner are cut first. The first owner stays.
    pub fn belongs_to(&self, owner: &Holder) {
        self.owner.get_or_init(|| owner.clone());
    }

    /// The user whom a client certificate proves for a request with these headers.
    ///
    /// A member that forwards a request names the user who has shown it a certificate. Its word is
    /// enough, because each member that may forward may also hold all data one day.
    #[must_use]
    pub fn user<'a>(&'a self, headers: &'a HeaderMap) -> Option<&'a str> {
        match &self.peer {
            Peer::Client { user } => user.as_deref(),
            Peer::Node { .. } => str::from_utf8(headers.get(FORWARDED_USER)?.as_bytes()).ok(),
            Peer::Stranger { .. } => None,
        }
    }
}

/// Serves requests.
pub trait Handler: Send + Sync + 'static {
    /// Serves one request. The future is dropped when the caller disconnects or its deadline
    /// passes.
    ///
    /// The listener bounds only the calls of [our own services](super::OWN_SERVICES). A handler
    /// bounds other calls itself, and passes their slots to
    /// [`hold_until_sent`](super::hold_until_sent).
    fn handle(
        self: Arc<Self>,
        connection: Arc<Connection>,
        request: Request,
    ) -> BoxFuture<'static, Response>;

    /// Whether a new connection waits at a full listener until another one has finished its
    /// requests. Otherwise one of them is cut at once, which suits calls that last for days.
    fn lets_newcomers_wait(&self) -> bool {
        false
    }

    /// Hears that the listener has cut or refused a connection for lack of room.
    fn note_listener_full(&self) {}

    /// Completes when a connection that begins now must be cut, with its open calls.
    fn access_withdrawn(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }
}
