//! The responses and errors of the etcd API, in the judge's own types.

use serde::{Deserialize, Serialize};

use super::recording::Time;
use super::request::{Access, Keys};

/// A version of a key. A deletion has only the key and the revision `modified`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields of etcd's KeyValue")]
pub struct KeyValue {
    pub key: String,
    pub value: String,
    pub created: i64,
    pub modified: i64,
    pub version: i64,
    pub lease: i64,
}

/// A change of one key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Event {
    /// Whether the key was deleted.
    pub deleted: bool,
    /// The new version.
    pub kv: KeyValue,
    /// The version before it.
    pub previous: Option<KeyValue>,
}

/// The header of a response. Ids keep their 64 bits, so they may be negative.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields of etcd's ResponseHeader")]
pub struct Header {
    pub cluster: i64,
    pub member: i64,
    pub revision: i64,
    pub term: i64,
}

/// The keys that a read found, or that a write replaced.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Found {
    /// The versions.
    pub kvs: Vec<KeyValue>,
    /// The number of keys in the range, or of deleted keys.
    pub count: i64,
    /// Whether the limit has cut `kvs` short.
    pub more: bool,
}

/// The body of a response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Response {
    /// Nothing but the header.
    Done,
    /// Of a read.
    Get(Found),
    /// Of a put, with the previous version.
    Put(Option<KeyValue>),
    /// Of a deletion.
    Delete(Found),
    /// Whether the conditions held, and each response with the revision in its own header.
    Txn(bool, Vec<(i64, Response)>),
    /// The id and the seconds of a lease that was granted or renewed.
    Lease(i64, i64),
    /// The seconds that a lease has left, those that were granted, and its keys.
    TimeToLive(i64, i64, Vec<String>),
    /// The ids of leases or members.
    Ids(Vec<i64>),
    /// All messages of a stream of watchers, and its error unless the client closed it.
    Watch(Vec<(Time, Message)>, Option<Error>),
    /// The key of a place in a queue, and the revision of its creation if the response has it.
    Place(String, i64),
    /// The keys of the leaders of an election, one after the other.
    Leaders(Vec<KeyValue>),
    /// The leader that a node names, and the errors that it lists.
    Status(i64, Vec<String>),
    /// A hash, the revision that was hashed, and the compacted revision.
    Hash(u32, i64, i64),
    /// Whether authentication is on, a node is healthy, or a backup matches its checksum.
    Flag(bool),
    /// The names of users or roles.
    Names(Vec<String>),
    /// The permissions of a role.
    Permissions(Vec<(Keys, Access)>),
}

/// A watcher, as its client creates it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields of etcd's WatchCreateRequest")]
pub struct Watcher {
    pub id: i64,
    pub keys: Keys,
    pub start: i64,
    pub previous: bool,
    pub no_puts: bool,
    pub no_deletes: bool,
    pub fragments: bool,
    pub notify: bool,
}

/// A response on a stream of watchers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields of etcd's WatchResponse")]
pub struct Notice {
    pub header: Header,
    pub id: i64,
    pub created: bool,
    pub canceled: bool,
    pub compacted: i64,
    pub reason: String,
    pub fragment: bool,
    pub events: Vec<Event>,
}

/// A message on a stream of watchers, in either direction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Message {
    /// The client creates a watcher, whose id is above zero.
    Create(Watcher),
    /// The client cancels a watcher.
    Cancel(i64),
    /// The client asks for progress.
    AskProgress,
    /// The node responds.
    Notice(Notice),
}

/// The error of a call.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Error {
    /// The name of the gRPC code, such as `Unavailable`.
    pub code: String,
    /// The message.
    pub text: String,
    /// Whether not one byte of the request was sent.
    pub not_sent: bool,
}

/// An error that follows from the request and the state: its gRPC code and its text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refusal(pub &'static str, pub &'static str);

#[expect(missing_docs, reason = "the texts say it")]
impl Refusal {
    pub const COMPACTED: Self = Self("OutOfRange", "mvcc: required revision has been compacted");
    pub const FUTURE: Self = Self("OutOfRange", "mvcc: required revision is a future revision");
    pub const NO_KEY: Self = Self("InvalidArgument", "key not found");
    pub const NO_LEASE: Self = Self("NotFound", "requested lease not found");
    pub const NO_SPACE: Self = Self("ResourceExhausted", "mvcc: database space exceeded");
    pub const DENIED: Self = Self("PermissionDenied", "permission denied");
    pub const NO_USER: Self = Self("InvalidArgument", "user name is empty");
    pub const BAD_TOKEN: Self = Self("Unauthenticated", "invalid auth token");
    pub const OLD_TOKEN: Self = Self("InvalidArgument", "revision of auth store is old");
    pub const NO_LEADER: Self = Self("Unavailable", "no leader");
    pub const TOO_MANY: Self = Self("ResourceExhausted", "too many requests");

    pub(super) const fn invalid(text: &'static str) -> Self {
        Self("InvalidArgument", text)
    }

    pub(super) const fn precondition(text: &'static str) -> Self {
        Self("FailedPrecondition", text)
    }
}

/// An error of etcd's Raft while the leader changes. etcd passes it on with the code `Unknown`.
pub(super) const PROPOSAL_DROPPED: &str = "raft proposal dropped";

/// The beginnings of etcd's texts for a cluster that cannot serve at the moment.
const OUTAGES: [&str; 10] = [
    PROPOSAL_DROPPED,
    "no leader",
    "leader changed",
    "server stopped",
    "request timed out",
    "unhealthy cluster",
    "context deadline exceeded",
    "too many requests",
    "mvcc: database space exceeded",
    "corrupt cluster",
];

impl Error {
    /// The error of a call that its client has ended before a response was due.
    pub fn abandoned() -> Self {
        Self {
            code: "Cancelled".to_owned(),
            text: "the client has stopped waiting".to_owned(),
            not_sent: false,
        }
    }

    /// Whether this is that refusal. Locks and elections pass errors on with the code `Unknown`.
    pub fn is(&self, Refusal(code, text): Refusal) -> bool {
        self.text.strip_prefix("etcdserver: ") == Some(text)
            && (self.code == code || self.code == "Unknown")
    }

    /// Whether a fault can be the reason, whatever the request and the state are.
    pub fn is_outage(&self) -> bool {
        let text = self.text.strip_prefix("etcdserver: ").unwrap_or(&self.text);
        ["Unavailable", "DeadlineExceeded", "Cancelled"].contains(&self.code.as_str())
            || OUTAGES.iter().any(|outage| text.starts_with(outage))
    }

    /// Whether the client has to log in again.
    pub fn is_of_token(&self) -> bool {
        self.is(Refusal::BAD_TOKEN) || self.is(Refusal::OLD_TOKEN)
    }
}
