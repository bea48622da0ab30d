//! The configuration of a node. The caller has checked the values already.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use super::guards::compactor::Retention;
use super::jwt::Jwt;
use crate::etcd::ApiSettings;
use crate::membership::{Address, Policy};
use crate::raft::timing::config::Timing;
use crate::tls::client_port::ClientTls;

/// A node's configuration. There is no default: each value is a decision of whoever starts the
/// node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// Where everything is kept.
    pub data_dir: PathBuf,
    /// The node's name, unique in its cluster.
    pub name: String,
    /// Where clients are served: `host:port`, or `unix:PATH` for a socket of this machine.
    pub listen_client: String,
    /// Further ports that serve only the pages for probes and metrics.
    pub listen_metrics: Vec<MetricsAddress>,
    /// The port and the limits of the SQL databases.
    pub sql: SqlConfig,
    /// Where the other nodes are served, `host:port`.
    pub listen_peer: String,
    /// How the other nodes reach this one, the best first.
    pub advertise_peer: Vec<String>,
    /// Set if the operator has named no peer address. The node then also listens at an address of
    /// the network and advertises it, but only once it has a reason to.
    pub find_address: Option<FindAddress>,
    /// Addresses of other members that are tried beside those in the member table. They help when
    /// all members have moved.
    pub find_members: Vec<String>,
    /// The URLs by which clients reach this node. Empty when only local clients can.
    pub advertise_client: Vec<String>,
    /// Nodes of one domain fail together: a rack, a room, a site.
    pub failure_domain: String,
    /// The planner's settings when this node leads. They should be the same on every node.
    pub policy: Policy,
    /// Raft's shortest times, and when its log is cut.
    pub timing: Timing,
    /// How the node authenticates clients of the etcd API.
    pub client_access: ClientAccess,
    /// Whether the client port refuses all calls while the cluster has Kubernetes. That suits a
    /// port that asks for no credential: whoever writes below `/registry` is root on every machine.
    pub closes_under_kubernetes: bool,
    /// The keys of JSON Web Tokens. Without them users get tokens that the members sign.
    pub jwt: Option<Arc<Jwt>>,
    /// The most concurrent connections of clients.
    pub max_client_connections: u32,
    /// The cluster takes no writes once the database has reached this size, in bytes.
    pub quota_bytes: Option<u64>,
    /// The history that this node keeps when it leads. With `None` only clients compact.
    pub retention: Option<Retention>,
    /// The limits and intervals of the etcd API.
    pub api: ApiSettings,
    /// Below this much free space the node takes no writes.
    pub min_free_bytes: u64,
    /// Disk space that the node reserves, and releases when the disk is full so that writes in
    /// flight still fit.
    pub reserve_bytes: u64,
    /// How long a stopping node waits for requests in progress.
    pub drain: Duration,
}

/// Finds the address by which the nodes at these addresses reach this machine. With an empty list
/// it finds the address that an unknown machine most likely reaches.
pub type FindAddress = fn(&[Address]) -> Option<IpAddr>;

/// How the node authenticates clients of the etcd API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientAccess {
    /// No authentication, in plain text. This is safe only where no other machine can connect.
    Anyone,
    /// By the operating system: clients are served in plain text on a Unix socket.
    SameUser,
    /// Over TLS, with these settings.
    Tls(ClientTls),
}

/// The address of a port for the pages alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricsAddress {
    /// Where it listens, `host:port`.
    pub address: String,
    /// Whether it is protected like the client port. Otherwise it serves everybody in plain text.
    pub is_secure: bool,
}

/// The port and the limits of the SQL databases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SqlConfig {
    /// Without a port, only the admin socket and other members reach the databases here.
    pub listen: Option<SqlAddress>,
    /// The limits of the requests that this node serves.
    pub limits: crate::sql::Limits,
}

/// The address of the SQL port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlAddress {
    /// Where it listens, `host:port`.
    pub address: String,
    /// Whether it has TLS, with the certificate of the client port. That port must have TLS then.
    pub is_secure: bool,
}
