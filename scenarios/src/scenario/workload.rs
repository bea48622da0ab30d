//! The table `[workload]` of a scenario: the clients of the etcd API.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::time;

/// How many clients there are, and what they do. The seed draws what a scenario leaves open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Workload {
    /// How many clients draw requests at a time.
    pub clients: u32,
    /// The mean pause between two draws, over all clients.
    #[serde(with = "time")]
    pub pause: Duration,
    /// The most draws of a run. A draw is a few calls in a row.
    pub operations: Option<u64>,
    /// The kinds of requests. A kind that stands here twice is drawn twice as often.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<RequestKind>,
    /// Whether authentication is on.
    pub authentication: Option<bool>,
}

impl Default for Workload {
    fn default() -> Self {
        Self {
            clients: 8,
            pause: Duration::from_millis(50),
            operations: None,
            requests: Vec::new(),
            authentication: None,
        }
    }
}

/// A kind of requests. Most kinds make a few calls in a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RequestKind {
    /// Puts with all their options.
    Put,
    /// Reads of one key.
    Get,
    /// Ranges with limits, sorts and filters, at the newest revision and at old ones.
    List,
    /// A list in pages at one revision, and a list as a stream.
    Pages,
    /// A write, and then a serializable read or a watch at the same node.
    OwnWrite,
    /// Writes of one key without a pause, while another node reads it without a pause.
    Race,
    /// Deletions of keys and ranges.
    Delete,
    /// Transactions that compare ranges, nest, or only read.
    Txn,
    /// Create, update and delete by the revision of the last change, as Kubernetes does.
    Kubernetes,
    /// Many large values, which one request then deletes.
    Bulk,
    /// Requests that are wrong in themselves.
    Invalid,
    /// A compaction, and then reads and a watch at its edge.
    Compact,
    /// Streams of watchers with all their options.
    Watch,
    /// Single calls about leases, and keys that move between leases.
    Lease,
    /// Leases with keys, which are renewed steadily and then left to expire.
    Renewer,
    /// A lock, with writes that are fenced by its key.
    Lock,
    /// An election with a leader that proclaims and resigns, and a call of `Observe`.
    Election,
    /// Changes and lists of users, roles and permissions.
    Users,
    /// Requests of a user with few rights, and of a client without a user.
    Restricted,
    /// A stream of watchers that outlives its token.
    Token,
    /// Hashes, backups, defragmentation, alarms and members.
    Maintenance,
    /// Transfers of leadership, with a watcher and a lease that have to outlast them.
    MoveLeader,
    /// An alarm that is raised by hand or by a write beyond the quota.
    Alarm,
}
