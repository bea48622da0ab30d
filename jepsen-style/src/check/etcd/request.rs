//! The requests of the etcd API, in the judge's own types.

use serde::{Deserialize, Serialize};

use super::recording::Conditions;

/// One key, or a range of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Keys {
    /// The first key.
    pub key: String,
    /// Empty for one key, `\0` for no end, and otherwise the first key behind the range.
    pub end: String,
}

impl Keys {
    /// One key.
    pub fn one(key: impl Into<String>) -> Self {
        Self::between(key, "")
    }

    /// The keys from `key` up to `end`.
    pub fn between(key: impl Into<String>, end: impl Into<String>) -> Self {
        Self {
            key: key.into(),
            end: end.into(),
        }
    }

    /// Every key that begins with `folder` and a slash.
    pub fn below(folder: &str) -> Self {
        Self::between(format!("{folder}/"), format!("{folder}0"))
    }

    /// Every key.
    pub fn all() -> Self {
        Self::between("\0", "\0")
    }

    /// Whether `key` is one of these keys.
    pub fn contains(&self, key: &str) -> bool {
        match self.end.as_str() {
            "" => key == self.key,
            end => key >= self.key.as_str() && (end == "\0" || key < end),
        }
    }

    /// The first key behind these keys, if there is one.
    fn behind(&self) -> Option<String> {
        match self.end.as_str() {
            "" => Some(format!("{}\0", self.key)),
            "\0" => None,
            end => Some(end.to_owned()),
        }
    }

    /// Whether each of these keys is in one of the `ranges`.
    pub(super) fn are_within(&self, ranges: &[&Self]) -> bool {
        let (mut next, end) = (self.key.clone(), self.behind());
        while let Some(range) = ranges.iter().find(|range| range.contains(&next)) {
            match range.behind() {
                Some(behind) if end.as_ref().is_none_or(|end| behind < *end) => next = behind,
                _ => return true,
            }
        }
        false
    }
}

/// The field by which a range is sorted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the fields of a key-value")]
pub enum Field {
    Key,
    Version,
    Created,
    Modified,
    Value,
}

/// A read. Zero means that a number is not given.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields of etcd's RangeRequest")]
pub struct Range {
    pub keys: Keys,
    pub limit: i64,
    pub revision: i64,
    pub sort: Option<Field>,
    pub descending: bool,
    pub serializable: bool,
    pub keys_only: bool,
    pub count_only: bool,
    pub min_modified: i64,
    pub max_modified: i64,
    pub min_created: i64,
    pub max_created: i64,
}

impl Range {
    /// A linearizable read of the newest versions of `keys`.
    pub fn of(keys: Keys) -> Self {
        Self {
            keys,
            ..Self::default()
        }
    }
}

/// A write of one key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields of etcd's PutRequest")]
pub struct Put {
    pub key: String,
    pub value: String,
    pub lease: i64,
    pub previous: bool,
    pub keep_value: bool,
    pub keep_lease: bool,
}

impl Put {
    /// A plain write. Lease 0 is no lease.
    pub fn of(key: impl Into<String>, value: impl Into<String>, lease: i64) -> Self {
        Self {
            key: key.into(),
            value: value.into(),
            lease,
            ..Self::default()
        }
    }
}

/// A deletion of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Delete {
    /// The keys.
    pub keys: Keys,
    /// Whether the response has the deleted versions.
    pub previous: bool,
}

/// A field of a key, and the operand that it is compared with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the fields of a key-value")]
pub enum Target {
    Version(i64),
    Created(i64),
    Modified(i64),
    Lease(i64),
    Value(String),
}

/// How a field has to relate to an operand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the names say it")]
pub enum Relation {
    Equal,
    NotEqual,
    Less,
    Greater,
}

/// A condition that has to hold for each of the keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare(pub Keys, pub Relation, pub Target);

/// A transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Txn {
    /// The conditions.
    pub compares: Vec<Compare>,
    /// The operations if all conditions hold.
    pub then: Vec<Op>,
    /// The operations otherwise.
    pub otherwise: Vec<Op>,
}

/// An operation on keys, alone or inside of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "each names its type")]
pub enum Op {
    Get(Range),
    Put(Put),
    Delete(Delete),
    Txn(Txn),
}

impl Op {
    /// A deletion whose response has no previous versions.
    pub fn delete(keys: Keys) -> Self {
        Self::Delete(Delete {
            keys,
            previous: false,
        })
    }

    /// Performs `then` if the field of `key` equals its operand.
    pub fn provided(key: &str, target: Target, then: Self, otherwise: Option<Self>) -> Self {
        Self::Txn(Txn {
            compares: vec![Compare(Keys::one(key), Relation::Equal, target)],
            then: vec![then],
            otherwise: otherwise.into_iter().collect(),
        })
    }

    /// Whether the operation goes through the log. A nested transaction does, whatever it holds.
    pub(super) fn may_write(&self) -> bool {
        match self {
            Self::Get(_) => false,
            Self::Put(_) | Self::Delete(_) => true,
            Self::Txn(txn) => txn.both().any(|op| !matches!(op, Self::Get(_))),
        }
    }

    pub(super) fn is_serializable(&self) -> bool {
        let is_local = |op: &Self| matches!(op, Self::Get(range) if range.serializable);
        match self {
            Self::Txn(txn) => txn.both().next().is_some() && txn.both().all(is_local),
            other => is_local(other),
        }
    }
}

impl Txn {
    /// The operations of both branches.
    pub(super) fn both(&self) -> impl Iterator<Item = &Op> {
        self.then.iter().chain(&self.otherwise)
    }
}

/// A place in the queue of a lock or an election.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Place {
    /// The name of the lock or election.
    pub name: String,
    /// The lease of the client.
    pub lease: i64,
    /// The revision at which the place was taken, once the client knows it.
    pub created: i64,
    /// The value that a candidate publishes.
    pub value: String,
}

impl Place {
    /// The key that stands for the place.
    pub fn key(&self) -> String {
        format!("{}/{:x}", self.name, self.lease)
    }
}

/// What a role may do with keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the names say it")]
pub enum Access {
    Read,
    Write,
    Both,
}

/// A call about users and roles.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Admin {
    /// Turns authentication on.
    Enable,
    /// Turns authentication off.
    Disable,
    /// Asks whether authentication is on.
    IsEnabled,
    /// Exchanges a user's password for a token.
    Login(String, String),
    /// Adds a user with a password.
    AddUser(String, String),
    /// Gives a user another password.
    SetPassword(String, String),
    /// Deletes a user.
    DeleteUser(String),
    /// Asks for the roles of a user.
    GetUser(String),
    /// Asks for all users.
    ListUsers,
    /// Gives a user a role.
    GrantRole(String, String),
    /// Takes a role from a user.
    RevokeRole(String, String),
    /// Adds a role.
    AddRole(String),
    /// Deletes a role, and takes it from its users.
    DeleteRole(String),
    /// Asks for the permissions of a role.
    GetRole(String),
    /// Asks for all roles.
    ListRoles,
    /// Gives a role a permission.
    Permit(String, Keys, Access),
    /// Takes a permission from a role.
    Forbid(String, Keys),
}

/// A call without arguments that changes no key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Plain {
    /// Lists the members.
    Members,
    /// Lists the alarms.
    Alarms,
    /// Raises the alarm `NOSPACE` for a member that does not exist.
    Arm,
    /// Ends an alarm of a member that does not exist.
    Disarm,
    /// Makes the node's files smaller.
    Defragment,
    /// Hashes the node's state.
    Hash,
    /// Reads a backup to its end.
    Snapshot,
    /// Makes the health check of gRPC.
    Health,
    /// Adds a member whose address is no URL.
    AddBadMember,
    /// Removes a member that does not exist.
    RemoveNoMember,
    /// Updates a member that does not exist.
    UpdateNoMember,
    /// Promotes a member that does not exist.
    PromoteNoMember,
    /// Validates a downgrade to something that is no version.
    BadDowngrade,
}

/// A call of the etcd API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// `Range`, `Put`, `DeleteRange` or `Txn`.
    Kv(Op),
    /// `RangeStream`. The response is all pieces together.
    Stream(Range),
    /// Compacts up to a revision; physically if the flag is set.
    Compact(i64, bool),
    /// Grants the lease with this id for so many seconds. With id 0 the node chooses one.
    Grant(i64, i64),
    /// Revokes a lease.
    Revoke(i64),
    /// One renewal on a stream of renewals.
    Renew(i64),
    /// Asks for the time and the keys of a lease.
    TimeToLive(i64),
    /// Lists the leases.
    Leases,
    /// A stream of watchers. It requires a leader if the flag is set.
    Watch(bool),
    /// Waits for a lock.
    Lock(Place),
    /// Releases a lock.
    Unlock(Place),
    /// Waits to lead an election.
    Campaign(Place),
    /// Publishes another value as the leader.
    Proclaim(Place),
    /// Gives the lead up.
    Resign(Place),
    /// Asks for the leader of an election.
    Leader(String),
    /// Follows the leaders of an election for a while.
    Observe(String),
    /// Asks a node for its status.
    Status,
    /// Hashes the keys up to a revision.
    HashKeys(i64),
    /// Asks the leader to hand over to this member.
    MoveLeader(i64),
    /// Ends the alarm `NOSPACE` of this member.
    Disarm(i64),
    /// A call without arguments.
    Plain(Plain),
    /// A call about users and roles.
    Admin(Admin),
}

impl Request {
    /// Whether the revision of the response is at least every revision that was told before.
    pub fn is_linearizable(&self, conditions: &Conditions) -> bool {
        match self {
            // For etcd, all of no operations are serializable reads.
            Self::Kv(Op::Txn(txn)) if txn.both().next().is_none() => !conditions.is_etcd,
            Self::Kv(op) => !op.is_serializable(),
            Self::Stream(range) => !range.serializable,
            Self::Compact(..) | Self::Grant(..) | Self::Revoke(_) | Self::Leader(_) => true,
            Self::Lock(_) | Self::Unlock(_) => true,
            Self::Campaign(_) | Self::Proclaim(_) | Self::Resign(_) => true,
            _ => false,
        }
    }
}
