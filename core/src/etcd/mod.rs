//! The etcd v3 API.
//!
//! Every node serves every request. The services are plain functions over a [`Backend`], and
//! [`ClientApi`] finds the function for a path. An unknown path gets `Unimplemented`, by which
//! clients detect what is offered.
//!
//! | file | what it holds |
//! |---|---|
//! | `backend.rs` | [`Backend`]: what the services need of a node |
//! | `endpoint.rs` | [`Endpoint`]: the paths that clients may use; checks that keep web pages out |
//! | `guard.rs` | who may make a call, and what each client may do with the node |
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
//! | `downgrade.rs` | etcd's answers to downgrades, which there are none of |
//! | `snapshot.rs` | the keyspace as a file of etcd |
//! | `pages.rs` | `/health`, `/livez`, `/readyz`, `/version` |
//! | `metrics_page.rs`, `call_metrics.rs`, `watch_metrics.rs` | `/metrics`, and what is counted for it |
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
mod snapshot;
mod watch;
mod watch_metrics;
mod watchers;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

pub use backend::{Backend, BarrierError, History, Identity, NodeStatus, ProposeError};
use convert::{rejected, uncoded};
pub use endpoint::{AllowedHosts, Endpoint, not_found};
use gateway::Gateway;
use guard::{Claim, Right, admit};
pub use kv::MAX_REQUEST_BYTES;
use metrics_page::ServiceMetrics;
use require_leader::Leader;
use watchers::{WatchBudget, Watchers};

use crate::etcd_error::EtcdError;
use crate::etcd_file::STORAGE_VERSION;
use crate::proto::etcdserverpb::SnapshotRequest;
use crate::proto::health::HealthCheckRequest;
use crate::state::validate;
use crate::transport::{
    Body, Bounds, CLIENT_MESSAGE_BYTES, Connection, Handler, Limits, ProvenUser, Request,
    UNCOUNTED_BYTES, bidirectional, grpc, unknown,
};

/// The version of etcd that this API belongs to. Clients use it to decide what is supported:
/// Kubernetes trusts progress notifications from 3.5.13 on.
pub const ETCD_VERSION: &str = "3.6.6";
/// The cluster version of such servers.
pub const ETCD_CLUSTER_VERSION: &str = "3.6.0";
/// The version of etcd's storage format that goes with it. The actual format is our own, but
/// snapshots for clients have etcd's.
pub const ETCD_STORAGE_VERSION: &str = STORAGE_VERSION;

/// Memory limits for clients' messages.
const BOUNDS: Bounds = Bounds {
    message: CLIENT_MESSAGE_BYTES,
    // Less than the proposer allows in flight, so that large writes wait for one another and are
    // not rejected.
    requests: 8 * 1024 * 1024,
    // Half of the above, so that one connection never blocks the others.
    connection: 4 * 1024 * 1024,
    receive: Duration::from_secs(30),
    answers: 64 * 1024 * 1024,
    timeout: Duration::from_secs(3),
    stalled: Duration::from_secs(1),
    unread: Duration::from_secs(10),
};

/// Requests in progress on one connection. The client queues further ones, and seldom has more than
/// a few hundred. Small requests are not counted by size; this many of them take no more memory
/// than the large ones of a connection may.
pub(crate) const MAX_STREAMS: u32 = 1_000;
const _: () = assert!(MAX_STREAMS as usize * UNCOUNTED_BYTES <= BOUNDS.connection);

/// Requests in progress on all connections together. This many small ones take some hundred
/// megabytes, with their tasks, headers and responses.
pub(crate) const MAX_REQUESTS: u32 = 16_384;

/// Snapshots that are sent at the same time. Each keeps a view of the database open.
const SNAPSHOTS: usize = 4;

/// The services for clients, over one node.
pub struct ClientApi<B> {
    backend: Arc<B>,
    limits: Arc<Limits>,
    snapshots: Arc<Semaphore>,
    watch_budget: WatchBudget,
    metrics: ServiceMetrics,
    gateway: Gateway,
}

impl<B: Backend> ClientApi<B> {
    /// Creates the services over `backend`.
    pub fn new(backend: Arc<B>) -> Self {
        Self {
            backend,
            limits: Arc::new(Limits::new(BOUNDS)),
            snapshots: Arc::new(Semaphore::new(SNAPSHOTS)),
            watch_budget: WatchBudget::new(),
            metrics: ServiceMetrics::new(),
            gateway: Gateway::new(),
        }
    }

    /// Answers a gRPC call and counts it.
    async fn counted<P: ProvenUser>(
        &self,
        connection: &Connection<P>,
        request: Request,
    ) -> http::Response<Body> {
        let call = self.metrics.calls.begin(request.uri().path());
        let response = self.call(connection, request).await;
        match call {
            Some(call) => call.respond(response),
            None => response,
        }
    }

    /// Answers a JSON request, which becomes a gRPC call.
    async fn call_by_json<P: ProvenUser>(
        &self,
        connection: &Connection<P>,
        request: Request,
    ) -> http::Response<Body> {
        match self.gateway.request(request) {
            Ok((request, method)) => {
                let response = self.counted(connection, request).await;
                gateway::respond(response, method).await
            }
            Err(status) => gateway::refuse(&status),
        }
    }

    /// Answers a gRPC call. Each one names the right that it takes.
    async fn call<P: ProvenUser>(
        &self,
        connection: &Connection<P>,
        request: Request,
    ) -> http::Response<Body> {
        let leader = Leader::of(&request);
        if leader == Leader::Required && self.backend.leader().is_none() {
            return tonic::Status::from(EtcdError::NoLeader).into_http();
        }
        let (limits, holding) = (&self.limits, &connection.holding);
        let claim = Claim::new(&connection.peer, request.headers());
        // The node as the caller may use it.
        macro_rules! admitted {
            ($right:ident) => {
                match admit(&self.backend, &claim, Right::$right).await {
                    Ok(backend) => backend,
                    Err(error) => return tonic::Status::from(error).into_http(),
                }
            };
        }
        macro_rules! unary {
            ($right:ident, $call:expr) => {{
                let backend = admitted!($right);
                let call = |message| $call(&backend, message);
                grpc::unary(request, limits, holding, call).await
            }};
        }
        // As in etcd, a request that is wrong in itself is refused as such, whoever sends it.
        macro_rules! checked {
            ($check:path, $call:expr) => {
                checked!($check, $call, |_| Ok(()))
            };
            ($check:path, $call:expr, $inspect:expr) => {
                match admit(&self.backend, &claim, Right::User).await {
                    Ok(backend) => {
                        let call = |message| $call(&backend, message);
                        grpc::inspected(request, limits, holding, $inspect, call).await
                    }
                    Err(error) => {
                        let refuse = async |message| {
                            $check(&message).map_err(|rejection| rejected(&rejection))?;
                            Err::<(), _>(error.into())
                        };
                        grpc::inspected(request, limits, holding, $inspect, refuse).await
                    }
                }
            };
        }
        // In etcd, Lock and Election are clients of the store, and their errors have no code.
        macro_rules! recipe {
            ($call:expr) => {
                recipe!($call, |_| Ok(()))
            };
            ($call:expr, $inspect:expr) => {
                match admit(&self.backend, &claim, Right::User).await {
                    Ok(backend) => {
                        let backend = Arc::new(backend);
                        let call = async |message| $call(backend, message).await.map_err(uncoded);
                        grpc::inspected(request, limits, holding, $inspect, call).await
                    }
                    Err(error) => uncoded(error.into()).into_http(),
                }
            };
        }
        match request.uri().path() {
            "/etcdserverpb.KV/Range" => {
                let admitted = admit(&self.backend, &claim, Right::User).await;
                let call = |message| kv::range(admitted, message);
                grpc::long_unary(request, limits, holding, call).await
            }
            "/etcdserverpb.KV/Put" => checked!(validate::put, kv::put),
            "/etcdserverpb.KV/Txn" => checked!(validate::txn, kv::txn, kv::inspect_txn),
            "/etcdserverpb.KV/DeleteRange" => checked!(validate::delete_range, kv::delete_range),
            "/etcdserverpb.KV/Compact" => unary!(Root, kv::compact),
            "/etcdserverpb.KV/RangeStream" => {
                let backend = Arc::new(admitted!(User));
                let call = |message| range_stream::range_stream(backend, message);
                grpc::server_streaming(request, limits, holding, call).await
            }
            "/etcdserverpb.Watch/Watch" => {
                let backend = Arc::new(admitted!(Watcher));
                let watchers = Watchers::new(self.watch_budget.clone());
                let metrics = self.metrics.watches.stream();
                bidirectional(request, limits, holding, |requests| {
                    watch::watch(backend, requests, leader, watchers, metrics)
                })
            }
            "/etcdserverpb.Lease/LeaseGrant" => unary!(User, lease::grant),
            "/etcdserverpb.Lease/LeaseRevoke" => unary!(User, lease::revoke),
            "/etcdserverpb.Lease/LeaseKeepAlive" => {
                let backend = Arc::new(admitted!(User));
                bidirectional(request, limits, holding, |requests| {
                    lease::keep_alive(backend, requests)
                })
            }
            "/etcdserverpb.Lease/LeaseTimeToLive" => unary!(User, lease::time_to_live),
            "/etcdserverpb.Lease/LeaseLeases" => unary!(User, lease::leases),
            "/v3lockpb.Lock/Lock" => recipe!(lock::lock, queue::check_brief),
            "/v3lockpb.Lock/Unlock" => recipe!(lock::unlock),
            "/v3electionpb.Election/Campaign" => {
                recipe!(election::campaign, queue::check_brief)
            }
            "/v3electionpb.Election/Proclaim" => recipe!(election::proclaim),
            "/v3electionpb.Election/Leader" => recipe!(election::leader),
            "/v3electionpb.Election/Observe" => {
                let backend = Arc::new(admitted!(User));
                let call = async move |message| election::observe(backend, &message);
                grpc::server_streaming(request, limits, holding, call).await
            }
            "/v3electionpb.Election/Resign" => recipe!(election::resign),
            "/grpc.health.v1.Health/Check" => unary!(Anyone, health::check),
            "/grpc.health.v1.Health/Watch" => {
                let backend = Arc::new(admitted!(Anyone));
                let call = async move |message: HealthCheckRequest| {
                    Ok(health::watch(backend, &message.service))
                };
                grpc::server_streaming(request, limits, holding, call).await
            }
            "/etcdserverpb.Maintenance/Status" => unary!(User, maintenance::status),
            "/etcdserverpb.Maintenance/Alarm" => unary!(User, maintenance::alarm),
            "/etcdserverpb.Maintenance/Defragment" => unary!(Root, maintenance::defragment),
            "/etcdserverpb.Maintenance/MoveLeader" => unary!(Root, maintenance::move_leader),
            "/etcdserverpb.Maintenance/HashKV" => unary!(Root, maintenance::hash_kv),
            "/etcdserverpb.Maintenance/Hash" => unary!(Root, maintenance::hash),
            "/etcdserverpb.Maintenance/Downgrade" => unary!(Root, downgrade::downgrade),
            "/etcdserverpb.Maintenance/Snapshot" => {
                let backend = Arc::new(admitted!(Root));
                let slot = Arc::clone(&self.snapshots).try_acquire_owned();
                let Ok(slot) = slot else {
                    return tonic::Status::from(EtcdError::TooManyRequests).into_http();
                };
                let call = async move |_: SnapshotRequest| snapshot::snapshot(backend, slot).await;
                grpc::server_streaming(request, limits, holding, call).await
            }
            "/etcdserverpb.Cluster/MemberList" => unary!(User, cluster::member_list),
            "/etcdserverpb.Cluster/MemberAdd" => unary!(Root, cluster::member_add),
            "/etcdserverpb.Cluster/MemberRemove" => unary!(Root, cluster::member_remove),
            "/etcdserverpb.Cluster/MemberUpdate" => unary!(Root, cluster::member_update),
            "/etcdserverpb.Cluster/MemberPromote" => unary!(Root, cluster::member_promote),
            "/etcdserverpb.Auth/AuthStatus" => unary!(Anyone, auth::status),
            "/etcdserverpb.Auth/Authenticate" => unary!(Anyone, auth::authenticate),
            "/etcdserverpb.Auth/AuthEnable" => unary!(Root, auth::enable),
            "/etcdserverpb.Auth/AuthDisable" => unary!(Root, auth::disable),
            "/etcdserverpb.Auth/UserAdd" => unary!(Root, auth::user_add),
            "/etcdserverpb.Auth/UserGet" => unary!(User, auth::user_get),
            "/etcdserverpb.Auth/UserList" => unary!(Root, auth::user_list),
            "/etcdserverpb.Auth/UserDelete" => unary!(Root, auth::user_delete),
            "/etcdserverpb.Auth/UserChangePassword" => {
                unary!(Root, auth::user_change_password)
            }
            "/etcdserverpb.Auth/UserGrantRole" => unary!(Root, auth::user_grant_role),
            "/etcdserverpb.Auth/UserRevokeRole" => unary!(Root, auth::user_revoke_role),
            "/etcdserverpb.Auth/RoleAdd" => unary!(Root, auth::role_add),
            "/etcdserverpb.Auth/RoleGet" => unary!(User, auth::role_get),
            "/etcdserverpb.Auth/RoleList" => unary!(Root, auth::role_list),
            "/etcdserverpb.Auth/RoleDelete" => unary!(Root, auth::role_delete),
            "/etcdserverpb.Auth/RoleGrantPermission" => unary!(Root, auth::role_grant_permission),
            "/etcdserverpb.Auth/RoleRevokePermission" => {
                unary!(Root, auth::role_revoke_permission)
            }
            path => unknown(path),
        }
    }
}

impl<B: Backend, P: ProvenUser> Handler<P> for ClientApi<B> {
    async fn handle(
        self: Arc<Self>,
        connection: Arc<Connection<P>>,
        request: Request,
    ) -> http::Response<Body> {
        match Endpoint::of(&request) {
            Some(Endpoint::Grpc) => self.counted(&connection, request).await,
            // In a box, so that the future of each gRPC call stays small.
            Some(Endpoint::Json) => Box::pin(self.call_by_json(&connection, request)).await,
            Some(Endpoint::Page) => {
                let (head, _body) = request.into_parts();
                let (path, query) = (head.uri.path(), head.uri.query().unwrap_or_default());
                pages::serve::<B>(&self.backend, &head.method, path, query).await
            }
            Some(Endpoint::Metrics) => {
                let (head, _body) = request.into_parts();
                let page = self.metrics.page(&*self.backend, &self.limits).await;
                pages::metrics(&head.method, page)
            }
            None => not_found(&request),
        }
    }
}
