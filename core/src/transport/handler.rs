//! The interface between connections and services.

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;

use http::{HeaderMap, HeaderName};
use tonic::codegen::BoxFuture;
use tonic::server::NamedService;

use super::grpc::unknown_method;
use super::message_budget::{BudgetedBody, MessageBudget};
use super::{Body, ClientMemory};
use crate::runtime;
use crate::tls::handshake::Peer;

/// The body of a request as it arrives.
pub type RequestBody = tonic::body::Body;

/// A request as it arrives on a connection.
pub type Request = http::Request<RequestBody>;

/// The response to a [`Request`].
pub type Response = http::Response<Body>;

/// The header in which a member names the user whose request it forwards. Nobody else may set it.
pub const FORWARDED_USER: HeaderName = HeaderName::from_static("quorate-user");

/// The connection that a request arrived on.
#[derive(Clone, Debug)]
pub struct Connection {
    /// The address of the other side.
    pub remote: String,
    /// The identity of the other side, from the handshake.
    pub peer: Peer,
    pub(super) memory: Arc<ClientMemory>,
}

impl Connection {
    /// Describes a new connection.
    #[must_use]
    pub fn new(remote: String, peer: Peer) -> Self {
        Self {
            remote,
            peer,
            memory: Arc::default(),
        }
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
            Peer::NodeAsClient(_) | Peer::Stranger { .. } => None,
        }
    }
}

/// Serves requests.
pub trait Handler: Send + Sync + 'static {
    /// Serves one request. The future is dropped when the caller disconnects or its deadline
    /// passes.
    fn handle(
        self: Arc<Self>,
        connection: Arc<Connection>,
        request: Request,
    ) -> runtime::BoxFuture<'static, Response>;
}

/// Several of tonic's generated servers on one port. Each finds the [`Connection`] in the
/// extensions of its request.
#[derive(Default)]
pub struct Services(Vec<(&'static str, Arc<dyn TonicService>)>);

impl Services {
    /// An empty set.
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Adds `service`.
    #[must_use]
    pub fn and<S>(mut self, service: S) -> Self
    where
        S: TonicServer + NamedService,
    {
        self.0.push((S::NAME, Arc::new(service)));
        self
    }

    /// Serves a request. Its unfinished messages count towards `budget`.
    pub async fn call(
        &self,
        connection: Arc<Connection>,
        request: Request,
        budget: Option<Arc<MessageBudget>>,
    ) -> http::Response<Body> {
        let Some(service) = self.find(request.uri().path()) else {
            return unknown_method(request.uri().path()).into_http();
        };
        let mut request = request.map(|body| BudgetedBody::new(body, budget));
        request.extensions_mut().insert(connection);
        let Ok(response) = service.call(request).await;
        response.map(Body::from)
    }

    fn find(&self, path: &str) -> Option<&Arc<dyn TonicService>> {
        let (service, _method) = path.strip_prefix('/')?.split_once('/')?;
        let found = self.0.iter().find(|(name, _)| *name == service);
        found.map(|(_, service)| service)
    }
}

impl fmt::Debug for Services {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_list()
            .entries(self.0.iter().map(|(name, _)| name))
            .finish()
    }
}

impl Handler for Services {
    fn handle(
        self: Arc<Self>,
        connection: Arc<Connection>,
        request: Request,
    ) -> runtime::BoxFuture<'static, Response> {
        Box::pin(async move { self.call(connection, request, None).await })
    }
}

/// The type that tonic generates for a service.
pub trait TonicServer:
    tower_service::Service<
        http::Request<BudgetedBody>,
        Response = http::Response<tonic::body::Body>,
        Error = Infallible,
        Future = BoxFuture<http::Response<tonic::body::Body>, Infallible>,
    > + Clone
    + Send
    + Sync
    + 'static
{
}

impl<S> TonicServer for S where
    S: tower_service::Service<
            http::Request<BudgetedBody>,
            Response = http::Response<tonic::body::Body>,
            Error = Infallible,
            Future = BoxFuture<http::Response<tonic::body::Body>, Infallible>,
        > + Clone
        + Send
        + Sync
        + 'static
{
}

/// [`TonicServer`] as a trait object. A generated server is a handle: cloning it for a call is
/// cheap, and it is always ready.
trait TonicService: Send + Sync {
    fn call(
        &self,
        request: http::Request<BudgetedBody>,
    ) -> BoxFuture<http::Response<tonic::body::Body>, Infallible>;
}

impl<S: TonicServer> TonicService for S {
    fn call(
        &self,
        request: http::Request<BudgetedBody>,
    ) -> BoxFuture<http::Response<tonic::body::Body>, Infallible> {
        tower_service::Service::call(&mut self.clone(), request)
    }
}
