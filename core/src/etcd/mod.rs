//! The etcd v3 API.
//!
//! Every node serves every request. The services are plain functions over a [`Backend`], and
//! [`ClientApi`] finds the function for a path. An unknown path gets `Unimplemented`, by which
//! clients detect what is offered.
//!
//! | file | what it holds |
//! |---|---|
//! | `backend.rs` | [`Backend`]: what the services need of a node |
//! | `settings.rs` | [`ApiSettings`]: the limits and intervals that an operator can change |
//! | `endpoint.rs` | [`Endpoint`]: the paths that clients may use; checks that keep web pages out |
//! | `router.rs` | the function for each gRPC method |
//! | `guard.rs` | who may make a call, and what each client may do with the node |
//! | `shares.rs` | the pools of calls and memory, and whose share a call counts for |
//! | `require_leader.rs` | calls that end when the node has no leader |
//! | `kv.rs` | range, put, delete, transactions, compaction |
//! | `read_txn.rs` | read-only transactions |
//! | `range_stream.rs` | a range in pieces |
//! | `long_range.rs` | a range that is read in pieces and sent as one response |
//! | `watch.rs`, `watchers.rs` | changes as they happen and from history; what each watcher still has to get |
//! | `lock.rs`, `election.rs`, `queue.rs` | one owner at a time, and the queue under both |
//! | `health.rs` | gRPC's health protocol |
//! | `lease.rs` | times to live |
//! | `auth.rs`, `password.rs` | users and roles; hashes of passwords |
//! | `cluster.rs`, `maintenance.rs` | the members; this node's state |
//! | `downgrade.rs` | etcd's responses to downgrades, which are not supported |
//! | `snapshot.rs` | the keyspace as a file of etcd |
//! | `pages.rs` | `/health`, `/livez`, `/readyz`, `/version` |
//! | `metrics_page.rs`, `call_metrics.rs`, `watch_metrics.rs` | `/metrics`, and what is counted for it |
//! | `status_page/` | `/`: the cluster at a glance, for a browser |
//! | `gateway/` | the same API as JSON, under `/v3/` |
//! | `convert.rs` | conversion of headers and errors |

mod auth;
mod backend;
mod call_metrics;
mod cluster;
mod convert;
mod downgrade;
mod election;
mod endpoint;
mod gateway;
mod guard;
mod health;
mod kv;
mod lease;
mod lock;
mod long_range;
mod maintenance;
mod metrics_page;
mod pages;
mod password;
mod queue;
mod range_stream;
mod read_txn;
mod require_leader;
mod router;
mod settings;
mod shares;
mod snapshot;
mod status_page;
mod watch;
mod watch_metrics;
mod watchers;

use std::sync::Arc;
use std::time::Duration;

pub use backend::{Backend, BarrierError, History, Identity, NodeStatus, WriteError};
pub use endpoint::{AllowedHosts, Endpoint, not_found};
use gateway::Gateway;
use guard::Claim;
use metrics_page::ServiceMetrics;
use require_leader::RequiresLeader;
pub use settings::{ApiSettings, MAX_REQUEST_BYTES};
use shares::{ANONYMOUS_LIFE, Pools};
pub(crate) use shares::{CallSlots, Length, MAX_STREAMS};

use crate::etcd_error::EtcdError;
use crate::etcd_file::STORAGE_VERSION;
use crate::runtime::{self, BoxFuture};
use crate::transport::deadline::within;
use crate::transport::grpc::end_at;
use crate::transport::{
    Bounds, Connection, Handler, Holder, Limits, Request, Response, UserMemory, hold_until_sent,
};

/// The version of etcd that this API belongs to. Clients use it to decide what is supported:
/// Kubernetes trusts progress notifications from 3.5.13 on.
pub const ETCD_VERSION: &str = "3.6.6";
/// The cluster version of such servers.
pub const ETCD_CLUSTER_VERSION: &str = "3.6.0";
/// The version of etcd's storage format that goes with it. The actual format is our own, but
/// snapshots for clients have etcd's.
pub const ETCD_STORAGE_VERSION: &str = STORAGE_VERSION;

/// Memory limits for clients' messages. They grow with a larger limit of requests.
const BOUNDS: Bounds = Bounds {
    message: 2 * 1024 * 1024,
    // Less than the proposer allows in flight, so that large writes wait for one another and are
    // not rejected.
    requests: 8 * 1024 * 1024,
    // Half of the above, so that one client never blocks the others.
    connection: 4 * 1024 * 1024,
    first_byte: None,
    receive: Duration::from_secs(30),
    timeout: Duration::from_secs(3),
    // One client gets half, which holds the longest range that is read at once.
    responses: 128 * 1024 * 1024,
    write_deadline: Duration::from_secs(5),
};

/// The largest headers of a request, in bytes, as in etcd's HTTP server.
pub(crate) const MAX_HEADER_BYTES: u32 = 1 << 20;

/// The services for clients, over one node.
pub struct ClientApi<B> {
    backend: Arc<B>,
    limits: Arc<Limits>,
    /// For callers without a valid user, so that their slow messages block no user.
    anonymous_limits: Arc<Limits>,
    users: UserMemory,
    pools: Arc<Pools>,
    metrics: ServiceMetrics,
    gateway: Gateway,
}

impl<B: Backend> ClientApi<B> {
    /// Creates the services over `backend`.
    pub fn new(backend: Arc<B>) -> Self {
        let message = backend.settings().message_bytes();
        let bounds = Bounds {
            message,
            requests: BOUNDS.requests.max(2 * message),
            connection: BOUNDS.connection.max(message),
            ..BOUNDS
        };
        let gateway = Gateway::new(message);
        Self {
            pools: Arc::new(Pools::new(backend.shortages(), gateway.object_bytes)),
            backend,
            limits: Arc::new(Limits::new(bounds)),
            anonymous_limits: Arc::new(Limits::new(bounds)),
            users: UserMemory::default(),
            metrics: ServiceMetrics::new(),
            gateway,
        }
    }

    /// How many calls clients have begun, those that a spare has forwarded included.
    #[must_use]
    pub fn calls_begun(&self) -> u64 {
        self.metrics.calls.begun()
    }

    async fn claim(&self, connection: &Connection, headers: &http::HeaderMap) -> Claim {
        Claim::new(&*self.backend, &self.pools, connection, headers).await
    }

    /// Serves a gRPC call and counts it.
    async fn grpc(&self, connection: &Connection, claim: &Claim, request: Request) -> Response {
        let call = self.metrics.calls.begin(request.uri().path());
        let required = RequiresLeader::of(&request);
        let mut slot = None;
        let serving = async {
            slot = Some(claim.share.call(&request)?);
            self.within_share(connection, claim, request).await
        };
        let mut routed = tokio::select! {
            biased;
            routed = serving => routed,
            error = RequiresLeader::missed(required, &*self.backend) => Err(error.into()),
        };
        if let Some(required) = required {
            routed = routed.map(|response| required.guard(response, &self.backend));
        }
        let mut response = routed.unwrap_or_else(tonic::Status::into_http);
        // An error keeps the slot too, because in JSON it has a text.
        if let Some(slot) = slot {
            hold_until_sent(&mut response, slot);
        }
        match call {
            Some(call) => call.respond(response),
            None => response,
        }
    }

    /// Lets another member serve a request. The call is counted here too, and a JSON stream gets
    /// its lines back together.
    pub async fn relay<F>(&self, request: Request, forward: impl FnOnce(Request) -> F) -> Response
    where
        F: Future<Output = Response>,
    {
        let (path, version) = (request.uri().path(), request.version());
        let json = gateway::method(path);
        let call = self
            .metrics
            .calls
            .begin(json.map_or(path, |json| json.path));
        let mut response = forward(request).await;
        if let Some(method) = json {
            response = self.gateway.in_whole_lines(response, method, version);
        }
        match call {
            Some(call) => call.respond(response),
            None => response,
        }
    }

    /// Serves a gRPC call with the memory and the time that its caller may use.
    async fn within_share(
        &self,
        connection: &Connection,
        claim: &Claim,
        request: Request,
    ) -> Result<Response, tonic::Status> {
        let share = &claim.share;
        let is_user = matches!(share.holder, Holder::User(_));
        let charged = is_user.then(|| self.users.charge(&share.holder, connection));
        let connection = charged.as_ref().unwrap_or(connection);
        let life = share.is_anonymous.then_some(ANONYMOUS_LIFE);
        let end = life.map(|life| runtime::now() + life);
        // After this error etcd's clients reopen a stream, and take a write's outcome as unknown.
        let late = || tonic::Status::from(EtcdError::Timeout);
        let routed = within(life, router::route(self, connection, claim, request)).await;
        let mut response = routed.map_err(|_elapsed| late())??;
        if let Some(end) = end {
            response = response.map(|body| end_at(body, end, late()));
        }
        Ok(response)
    }

    /// Serves a JSON request, which becomes a gRPC call.
    async fn json(&self, connection: &Connection, request: Request) -> Response {
        let version = request.version();
        let (request, method) = match gateway::request(request) {
            Ok(converted) => converted,
            Err(status) => return gateway::refuse(&status),
        };
        let claim = self.claim(connection, request.headers()).await;
        let request = request.map(|body| self.gateway.messages(body, method, claim.share.json()));
        let mut response = self.grpc(connection, &claim, request).await;
        // They hold the slot of the call.
        let extensions = std::mem::take(response.extensions_mut());
        let mut response = gateway::respond(response, method).await;
        *response.extensions_mut() = extensions;
        self.gateway.in_whole_lines(response, method, version)
    }

    /// Serves a health page, the status page or the metrics. They need no user.
    async fn page(&self, connection: &Connection, request: Request) -> Response {
        let slot = match self
            .pools
            .anonymous_calls
            .take(&connection.holder, &request)
        {
            Ok(slot) => slot,
            Err(error) => return gateway::refuse(&error.into()),
        };
        let (head, _body) = request.into_parts();
        let (path, query) = (head.uri.path(), head.uri.query().unwrap_or_default());
        let mut response = if path == "/metrics" {
            let page = self.metrics.page(&*self.backend, &self.limits).await;
            pages::metrics(&head.method, page)
        } else if status_page::serves(path) {
            status_page::serve::<B>(&self.backend, &head.method, path).await
        } else {
            let page = pages::serve::<B>(&self.backend, &head.method, path, query).await;
            self.metrics.count_page(path, page.status());
            page
        };
        hold_until_sent(&mut response, slot);
        response
    }
}

impl<B: Backend> Handler for ClientApi<B> {
    fn note_listener_full(&self) {
        self.backend.shortages().note_listener_full();
    }

    /// Each endpoint has a future of its own, so that the future of a gRPC call stays small.
    fn handle(
        self: Arc<Self>,
        connection: Arc<Connection>,
        request: Request,
    ) -> BoxFuture<'static, Response> {
        match Endpoint::of(&request) {
            Some(Endpoint::Grpc) => Box::pin(async move {
                let claim = self.claim(&connection, request.headers()).await;
                self.grpc(&connection, &claim, request).await
            }),
            Some(Endpoint::Json) => Box::pin(async move { self.json(&connection, request).await }),
            Some(Endpoint::Page | Endpoint::Metrics) => {
                Box::pin(async move { self.page(&connection, request).await })
            }
            None => Box::pin(std::future::ready(not_found(&request))),
        }
    }
}
