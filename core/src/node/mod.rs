//! A node: its directory, its identity, its replica, the services, and the tasks beside them.
//!
//! This file has [`Node`]: the order in which all parts start and stop. A part imports only from
//! the parts above it in this table, and never from this file.
//!
//! | part | what it holds |
//! |---|---|
//! | `error.rs` | why a node does not start |
//! | `listen.rs` | opens a port |
//! | `lasting_failure.rs` | a task that retries logs its failure once |
//! | `jwt.rs` | user tokens in the form of JWT |
//! | `guards/` | tasks that keep a node safe when its disk fills |
//! | `config.rs` | a node's configuration |
//! | `directory/` | the ways in which a data directory gets its content: first start, join, recovery and restore |
//! | `discovery/` | who the members are, where they are, and which of them leads |
//! | `context.rs` | what the parts of a running node share |
//! | `members/` | how members are admitted, given roles and removed |
//! | `sql/` | the SQL databases and their port |
//! | `clients/` | what a node does for the clients of the etcd API |
//! | `handle.rs` | [`NodeHandle`]: the parts of a running node |
//! | `services/` | what members and operators call |
//! | `background/` | the tasks that run beside the services |

mod background;
mod clients;
pub mod config;
mod context;
mod directory;
mod discovery;
mod error;
mod guards;
mod handle;
pub mod jwt;
mod lasting_failure;
mod listen;
mod members;
mod services;
mod sql;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

pub use clients::etcd_backend::CLIENT_SCANS;
pub use directory::join::{Wipe, join};
pub use directory::{recover, restore};
pub use error::{JumpError, NodeError};
pub use handle::NodeHandle;
pub use members::admission::{Invitation, InviteError};
pub use members::member_clocks::UnknownTime;
pub use services::{access, admin_service};

use crate::etcd::{AllowedHosts, ClientApi, MAX_HEADER_BYTES, MAX_STREAMS};
use crate::event::Event;
use crate::ids::Identity;
use crate::join::clock_skew::check_clock;
use crate::join::service::JoinService;
use crate::membership::address::addresses;
use crate::membership::{AddressBook, SharedView};
use crate::raft::replica::Replica;
use crate::raft::rpc::peers::Peers;
use crate::raft::rpc::server::{MakeReport, PeerService};
use crate::raft::stores::{StartError, Stores};
use crate::raft::timing::config::LONGEST_ROUND_TRIP;
use crate::raft::timing::pacer::Pacer;
use crate::runtime::BoxFuture;
use crate::runtime::{self, Listener, Lock, Task};
use crate::storage::data_dir::{Beginning, Directory};
use crate::tls::ClientPort;
use crate::tls::handshake::NodeTls;
use crate::transport::{
    Handler, Http1, Secure, ServerOptions, Strangers, Throttled, Windows, serve,
};
use background::raft_keeper::RaftKeeper;
use clients::client_gateway::ClientGateway;
use clients::etcd_backend::EtcdBackend;
use clients::forwarding_slots::ForwardingSlots;
use clients::node_metrics::NodeMetrics;
use clients::overview::Overview;
use clients::pages_only::PagesOnly;
use config::{ClientAccess, MetricsAddress, NodeConfig};
use directory::first_start;
use directory::identity::{self, StartingNode};
use directory::rebuild::rebuild_state;
use discovery::peer_port::PeerPort;
use guards::quota_guard::QuotaGuard;
use listen::listen;
use services::access::{AccessControl, Services};
use services::membership_service::MembershipService;
use sql::SqlListener;

/// Connections at the peers' port at a time: a cluster of a hundred nodes has a few hundred.
pub const MAX_PEER_CONNECTIONS: u32 = 1024;

/// Connections of one member at the peers' port. A member opens one, and a spare up to four more.
/// It opens them again when the network broke or its certificate is new.
const MAX_CONNECTIONS_PER_MEMBER: u32 = 16;

/// Connections at a metrics port at a time.
const MAX_METRICS_CONNECTIONS: u32 = 32;

/// The pool for the members' own calls. Each member gets a quarter of this number whatever the
/// others hold. An honest member relays the calls of all [`STRANGERS`], and makes a dozen more.
const MEMBER_CALLS: u32 = 1024;

/// The pool for responses at the client port that only state an error, until they are read.
const UNREAD_ERRORS: u32 = 64;

/// Limits for strangers that want to join. A joiner makes two calls, each within ten seconds
/// (`join/driver.rs`).
const STRANGERS: Strangers = Strangers {
    max_connections: 32,
    max_concurrent_streams: 4,
    life: Duration::from_secs(20),
};

/// A running node.
pub struct Node {
    handle: Arc<NodeHandle>,
    /// One service for its own clients and for those that spares forward, with one budget.
    api: Arc<ClientApi<EtcdBackend>>,
    client_address: String,
    peer_address: String,
    stops: Vec<oneshot::Sender<()>>,
    servers: Vec<Task<()>>,
    background: Vec<Task<()>>,
    /// Runs the [`RaftKeeper`], and ends with the reason why Raft cannot run.
    keeper: Option<Task<StartError>>,
    _lock: Lock,
}

impl Node {
    /// Starts a node and returns when it listens and its stores are open; a leader may take a
    /// moment longer.
    ///
    /// # Errors
    /// When the directory, an address or a store does not allow it. The same call may begin anew.
    pub fn start(
        config: NodeConfig,
        beginning: Beginning,
    ) -> BoxFuture<'static, Result<Self, NodeError>> {
        // The crate that polls an `async fn` compiles it. With a box, only this crate compiles a
        // node. The other entry points return boxes for the same reason.
        Box::pin(Self::open(config, beginning))
    }

    async fn open(config: NodeConfig, beginning: Beginning) -> Result<Self, NodeError> {
        let directory = Directory::new(runtime::disk(), config.data_dir.clone());
        let found = identity::find_owner(&directory, beginning)?;
        match (check_clock(runtime::wall()), &found) {
            (Err(why), None) => return Err(NodeError::Clock(why)),
            // The node takes part in Raft, and signs nothing by this clock.
            (Err(why), Some(_)) => tracing::warn!("{why}"),
            (Ok(()), _) => {}
        }
        let peer_listener = listen(&config.listen_peer).await?;
        let client_listener = listen(&config.listen_client).await?;
        let mut metrics_listeners = Vec::new();
        for metrics in &config.listen_metrics {
            metrics_listeners.push((metrics.clone(), listen(&metrics.address).await?));
        }
        let sql_listener = match &config.sql.listen {
            Some(sql) => Some((sql.is_secure, listen(&sql.address).await?)),
            None => None,
        };
        let client_port = match &config.client_access {
            ClientAccess::Tls(settings) => Some(Arc::new(ClientPort::new(settings.clone())?)),
            ClientAccess::Anyone | ClientAccess::SameUser => None,
        };
        let is_new = found.is_none();
        let (lock, record) = match found {
            Some(record) => (directory.enter()?, record),
            None => first_start::create_cluster(&directory, beginning, &config)?,
        };
        let origin = StartingNode::load(&directory, record, &config)?;
        let identity = origin.record.identity;
        let (peer_port, network_listener) = PeerPort::new(&config);
        peer_port.reopen(&origin.view, identity.node).await?;
        let addresses = AddressBook::new(&config.find_members);
        let view = SharedView::with_addresses(origin.view, addresses);
        let tls = NodeTls::new(origin.credentials, view.clone())?;
        let peers = Arc::new(Peers::new(identity, view, tls, config.timing));
        let replica = Replica::new(directory.databases(), peers);
        let elects_from = origin.record.elects_from;
        replica.rollback_check().set_elects_from(elects_from);
        // Opening the stores may take the last free space, so the disk is checked before that.
        if directory
            .free_bytes()
            .is_ok_and(|free| free < config.min_free_bytes)
        {
            tracing::error!("the disk is nearly full: no writes are taken until there is room");
            // There is no reserve if the disk was already full in the last run.
            let _ = directory.release_reserve();
            replica.problem().set_full(true);
        }
        let mut opened = Ok(());
        if is_new {
            replica.start(Stores::New).await?;
            replica.elect().await?;
        } else if origin.record.holds_log && origin.record.unfit.is_none() {
            if replica.peers().view().voters() == [identity.node].into() {
                rebuild_state(&directory)?;
            }
            opened = replica.start(Stores::Existing).await;
        }
        let handle = NodeHandle::new(
            config,
            directory,
            replica,
            origin.record,
            origin.signers,
            client_port,
            Arc::new(peer_port),
        );
        let mut keeper = RaftKeeper {
            failed_start: None.into(),
            replica: Arc::clone(handle.replica()),
            record: Arc::clone(&handle.context.record),
            role: Arc::clone(&handle.role),
            peer_port: Arc::clone(&handle.context.peer_port),
        };
        if let Some(flaw) = keeper.record.flaw() {
            keeper.role.suspend(flaw).await;
        } else if let Err(error) = &opened
            && keeper.waits_for_room(error)
        {
            keeper.failed_start = Some(error.to_string()).into();
        } else if let Err(error) = opened
            && let Err(error) = keeper.survive(error).await
        {
            handle.directory().require_log()?;
            return Err(error.into());
        }
        let (replica, members) = (handle.replica(), &handle.context.members);
        members.observe_removed(None);
        members.learn();
        let quota = handle.config().quota_bytes;
        let quota = quota.map(|bytes| Arc::new(QuotaGuard::new(Arc::clone(replica), bytes)));
        let overview = Overview::new(Arc::clone(&handle.context), Arc::clone(&handle.status));
        let overview = Arc::new(overview);
        let backend = EtcdBackend::new(
            Arc::clone(replica),
            Arc::clone(&handle.leases),
            Arc::clone(&handle.changes),
            handle.has_leader.clone(),
            handle.config().jwt.clone(),
            NodeMetrics {
                node: Arc::clone(&handle.context),
                status: Arc::clone(&handle.status),
                admission: Arc::clone(&handle.admission),
                overview: Arc::clone(&overview),
                sql: Arc::clone(&handle.sql),
            },
            quota.clone(),
        );
        let mut node = Self {
            client_address: client_listener.local_address(),
            peer_address: peer_listener.local_address(),
            api: Arc::new(ClientApi::new(Arc::new(backend))),
            handle: Arc::new(handle),
            stops: Vec::new(),
            servers: Vec::new(),
            background: Vec::new(),
            keeper: None,
            _lock: lock,
        };
        node.serve_peers([peer_listener].into_iter().chain(network_listener));
        // The other voters usually respond at once, so the node is ready when this returns.
        let replica = node.handle.replica();
        let deadline = runtime::now() + replica.rollback_check().timeout();
        // The waits of the check follow the links, so these are measured meanwhile.
        let pacer = Pacer::new(Arc::clone(replica), node.handle.has_leader.clone());
        let mut pacing = Box::pin(pacer.run());
        let compared = tokio::select! {
            biased;
            compared = replica.rollback_check().run(deadline) => compared,
            () = &mut pacing => Ok(()),
        };
        if let Err(error) = compared {
            keeper.survive(error).await?;
        }
        if replica.raft().is_some() && !replica.rollback_check().passed() {
            tracing::warn!(
                "too few of the other voters answer, or not the leader: this node votes when they have said what they remember of it"
            );
        }
        node.serve_clients(client_listener, metrics_listeners, sql_listener);
        node.background = background::start(&node.handle, quota);
        node.background.push(runtime::spawn(pacing));
        // No browser looks at a simulated node.
        if !runtime::is_simulated() {
            let api = Arc::clone(&node.api);
            let recording = overview.record(move || api.calls_begun());
            node.background.push(runtime::spawn(recording));
        }
        node.keeper = Some(runtime::spawn(keeper.run()));
        Ok(node)
    }

    /// Where clients are served.
    #[must_use]
    pub fn client_address(&self) -> &str {
        &self.client_address
    }

    /// The configured listener for the other nodes. See also [`NodeHandle::peer_addresses`].
    #[must_use]
    pub fn peer_address(&self) -> &str {
        &self.peer_address
    }

    /// The node's part in Raft.
    #[must_use]
    pub fn replica(&self) -> &Arc<Replica> {
        self.handle.replica()
    }

    /// The ids of this node and its cluster.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.handle.context.identity()
    }

    /// The parts of the node.
    #[must_use]
    pub fn handle(&self) -> Arc<NodeHandle> {
        Arc::clone(&self.handle)
    }

    /// Waits until the node cannot go on, and says why: it is a second copy of a member, or an
    /// entry is unknown to this version. The next start of this version would fail too.
    pub async fn failed(&mut self) -> NodeError {
        match &mut self.keeper {
            Some(keeper) => match keeper.await {
                Ok(error) => error.into(),
                // Only a world that ends aborts it.
                Err(_) => std::future::pending().await,
            },
            None => std::future::pending().await,
        }
    }

    /// Hands leadership over, says goodbye to clients and peers, and closes the stores.
    pub fn stop(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let replica = Arc::clone(self.handle.replica());
            if let Some(heir) = replica
                .leadership()
                .transfer(replica.timing().election().1)
                .await
            {
                let heir = replica.peers().name(heir);
                tracing::info!(heir, "leadership transferred");
            }
            for task in &self.background {
                task.abort();
            }
            if let Some(keeper) = &self.keeper {
                keeper.abort();
            }
            for stop in self.stops.drain(..) {
                // A server that ended by itself does not listen any more.
                let _ = stop.send(());
            }
            for server in self.servers.drain(..) {
                let _ = server.await;
            }
            replica.stop().await;
        })
    }

    fn serve_peers(&mut self, listeners: impl Iterator<Item = Box<dyn Listener>>) {
        let replica = self.handle.replica();
        let tls = replica.peers().tls().clone();
        let status = Arc::clone(&self.handle.status);
        let make_report: MakeReport = Arc::new(move || {
            let status = Arc::clone(&status);
            Box::pin(async move { status.report().await })
        });
        let services = Services {
            raft: Box::new(PeerService::new(Arc::clone(replica), make_report)),
            membership: Box::new(MembershipService::new(self.handle())),
            join: Box::new(JoinService::new(Arc::clone(&self.handle.admission))),
        };
        let access = AccessControl::new(
            replica.peers().shared_view().clone(),
            services,
            self.api.clone(),
            |node, path| {
                runtime::observe(|| Event::CallAccepted {
                    node: node.0,
                    method: crate::paths::method(path),
                });
            },
        );
        let told_by = Arc::clone(replica);
        let access = Arc::new(access.with_index(Arc::new(move || told_by.highest_index())));
        // A listener keeps its timeouts for good, so they allow for the longest link.
        let timing = self.handle.config().timing;
        let options = ServerOptions {
            name: "peer",
            max_connections: MAX_PEER_CONNECTIONS,
            max_connections_per_member: MAX_CONNECTIONS_PER_MEMBER,
            max_handshakes: 256,
            strangers: STRANGERS,
            max_concurrent_streams: MAX_STREAMS,
            max_requests: MEMBER_CALLS,
            windows: Windows::PEER,
            // A spare adds a few headers to those of its client.
            max_header_bytes: MAX_HEADER_BYTES + 4096,
            handshake_timeout: (timing.election().1 * 4).max(LONGEST_ROUND_TRIP),
            idle_timeout: Duration::from_secs(60),
            keepalive_interval: timing.election().1 * 4,
            keepalive_timeout: timing.election().1 * 4,
            drain_timeout: timing.election().1,
            http1: Http1::Refused,
        };
        for listener in listeners {
            let secure = Secure::Peers(tls.clone());
            self.spawn_server(listener, secure, access.clone(), options.clone());
        }
    }

    fn serve_clients(
        &mut self,
        listener: Box<dyn Listener>,
        metrics_listeners: Vec<(MetricsAddress, Box<dyn Listener>)>,
        sql_listener: Option<(bool, Box<dyn Listener>)>,
    ) {
        let context = Arc::clone(&self.handle.context);
        let gateway = Arc::new(ClientGateway {
            node: Arc::clone(&context),
            api: Arc::clone(&self.api),
            slots: ForwardingSlots::new(&self.handle.status.shortages),
            hosts: allowed_hosts(&context.config),
        });
        let config = &context.config;
        let options = ServerOptions {
            name: "client",
            max_connections: config.max_client_connections,
            max_connections_per_member: config.max_client_connections,
            max_handshakes: config.max_client_connections,
            strangers: Strangers::NONE,
            max_concurrent_streams: MAX_STREAMS,
            max_requests: UNREAD_ERRORS,
            windows: Windows::CLIENT,
            max_header_bytes: MAX_HEADER_BYTES,
            handshake_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(3600),
            keepalive_interval: Duration::from_secs(30),
            keepalive_timeout: Duration::from_secs(20),
            drain_timeout: config.drain,
            http1: Http1::Served,
        };
        let secure = match self.handle.certificates.client_port() {
            Some(port) => Secure::Clients(port),
            None if config.client_access == ClientAccess::SameUser => Secure::PlainLocal,
            None => Secure::Plain,
        };
        for (metrics, listener) in metrics_listeners {
            // Anybody may connect here, so connections are few and idle ones end soon.
            let options = ServerOptions {
                name: "metrics",
                max_connections: MAX_METRICS_CONNECTIONS,
                max_handshakes: MAX_METRICS_CONNECTIONS,
                max_concurrent_streams: 8,
                max_header_bytes: 16 << 10,
                idle_timeout: Duration::from_secs(10),
                ..options.clone()
            };
            let secure = if metrics.is_secure {
                secure.clone()
            } else {
                Secure::Plain
            };
            let pages = PagesOnly::new(gateway.clone(), metrics.address);
            self.spawn_server(Throttled::wrap(listener), secure, Arc::new(pages), options);
        }
        if let Some((is_secure, listener)) = sql_listener {
            if config.client_access == ClientAccess::Anyone && !context.replica.auth().is_enabled()
            {
                tracing::warn!(
                    "the client port asks for no credential, and a snapshot from it has all SQL databases: enable etcd's authentication, or give --listen-client a Unix socket"
                );
            }
            let options = ServerOptions {
                name: "sql",
                max_concurrent_streams: 64,
                // Bodies that wait for memory must not fill the window of their connection.
                windows: Windows {
                    connection: 4 << 20,
                    ..Windows::CLIENT
                },
                max_header_bytes: 16 << 10,
                idle_timeout: Duration::from_secs(120),
                ..options.clone()
            };
            let (secure, hosts) = if is_secure {
                let port = self.handle.certificates.client_port();
                let port = port.expect("the caller has checked that the client port has TLS");
                (Secure::Tokens(port), AllowedHosts::Any)
            } else {
                (Secure::Plain, advertised_hosts(config))
            };
            let sql = SqlListener::new(Arc::clone(&self.handle.sql), hosts);
            self.spawn_server(Throttled::wrap(listener), secure, Arc::new(sql), options);
        }
        self.spawn_server(listener, secure, gateway, options);
    }

    fn spawn_server(
        &mut self,
        listener: Box<dyn Listener>,
        secure: Secure,
        handler: Arc<dyn Handler>,
        options: ServerOptions,
    ) {
        let (stop, stopped) = oneshot::channel();
        let stopped = Box::pin(async { drop(stopped.await) });
        let server = serve(listener, secure, handler, options, stopped);
        self.stops.push(stop);
        self.servers.push(runtime::spawn(server));
    }
}

/// The names under which clients may ask this node.
fn allowed_hosts(config: &NodeConfig) -> AllowedHosts {
    match config.client_access {
        ClientAccess::SameUser | ClientAccess::Tls(_) => AllowedHosts::Any,
        ClientAccess::Anyone => advertised_hosts(config),
    }
}

/// The names that a port without TLS accepts.
fn advertised_hosts(config: &NodeConfig) -> AllowedHosts {
    let advertised = addresses(&config.advertise_client);
    let names = advertised.iter().map(|address| address.host().to_owned());
    AllowedHosts::Only(names.collect())
}
