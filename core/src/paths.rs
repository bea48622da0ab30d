//! Every path of both ports, and who may call it.
//!
//! | reader of [`PATHS`] | what it takes from the table |
//! |---|---|
//! | `etcd/endpoint.rs` | the paths that the client port serves and that a spare forwards |
//! | `etcd/router.rs` | the right that a call of the etcd API requires |
//! | `etcd/gateway/mod.rs` | the gRPC method behind a JSON path |
//! | `node/services/access.rs` | the nodes that may call a path at the peers' port |
//! | `core/tests/members/forwarding.rs` | the paths that it calls at every role |
//!
//! A path without a row is refused at both ports. So a new method needs a row here, and a test
//! fails until it has one. The order of the rows does not matter.

use self::Callers::{Api, Metrics, Nodes, Page, Strangers};
use self::Rank::{Holder, Leader, Member, MemberOrLeader, Newcomer, Trusted};
use self::Right::{Anyone, Root, User, Watcher};

/// The callers of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Callers {
    /// Clients with this right. The list has the method's JSON paths below `/v3/`. At the peers'
    /// port, [`Rank::Trusted`] members forward these calls.
    Api(Right, &'static [&'static str]),
    /// Every client. At the peers' port, [`Rank::Trusted`] members forward these requests.
    Page,
    /// Every client. Each node has its own metrics and status page, so no node forwards the
    /// request.
    Metrics,
    /// Machines without a certificate, at the peers' port.
    Strangers,
    /// Nodes of this rank, at the peers' port, and never on a connection for forwarding.
    Nodes(Rank),
}

/// The right that a call of the etcd API requires while authentication is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// Everybody.
    Anyone,
    /// Everybody. A client without permission is refused in the response to each watcher, as in
    /// etcd. The client library then gets a new token.
    Watcher,
    /// Every user. The guard and the state machine check the keys.
    User,
    /// Users with the role `root`.
    Root,
}

/// The nodes that may make a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rank {
    /// Every member, also a spare-only one. Such a call changes at most the caller's own row of the
    /// member table.
    Member,
    /// Every member, and a leader that the receiver does not know yet.
    MemberOrLeader,
    /// Every member that is not spare-only. The cluster may give it all data at any time, so its
    /// key counts as `root`.
    Trusted,
    /// A [`Self::Trusted`] member, and a node whose admission the receiver has not applied yet.
    Newcomer,
    /// A voter or a standby.
    Holder,
    /// A node that may lead. Such a call changes the receiver's log, member view or role.
    Leader,
}

/// Each path and its callers. A path that ends with `/` stands for all paths below it, but the
/// root stands only for itself.
#[rustfmt::skip]
pub const PATHS: &[(&str, Callers)] = &[
    ("/etcdserverpb.KV/Range", Api(User, &["kv/range"])),
    ("/etcdserverpb.KV/Put", Api(User, &["kv/put"])),
    ("/etcdserverpb.KV/Txn", Api(User, &["kv/txn"])),
    ("/etcdserverpb.KV/DeleteRange", Api(User, &["kv/deleterange"])),
    ("/etcdserverpb.KV/Compact", Api(Root, &["kv/compaction"])),
    ("/etcdserverpb.KV/RangeStream", Api(User, &[])),
    ("/etcdserverpb.Watch/Watch", Api(Watcher, &["watch"])),
    ("/etcdserverpb.Lease/LeaseGrant", Api(User, &["lease/grant"])),
    ("/etcdserverpb.Lease/LeaseRevoke", Api(User, &["lease/revoke", "kv/lease/revoke"])),
    ("/etcdserverpb.Lease/LeaseKeepAlive", Api(User, &["lease/keepalive"])),
    ("/etcdserverpb.Lease/LeaseTimeToLive", Api(User, &["lease/timetolive", "kv/lease/timetolive"])),
    ("/etcdserverpb.Lease/LeaseLeases", Api(User, &["lease/leases", "kv/lease/leases"])),
    ("/v3lockpb.Lock/Lock", Api(User, &["lock/lock"])),
    ("/v3lockpb.Lock/Unlock", Api(User, &["lock/unlock"])),
    ("/v3electionpb.Election/Campaign", Api(User, &["election/campaign"])),
    ("/v3electionpb.Election/Proclaim", Api(User, &["election/proclaim"])),
    ("/v3electionpb.Election/Leader", Api(User, &["election/leader"])),
    ("/v3electionpb.Election/Observe", Api(User, &["election/observe"])),
    ("/v3electionpb.Election/Resign", Api(User, &["election/resign"])),
    ("/grpc.health.v1.Health/Check", Api(Anyone, &[])),
    ("/grpc.health.v1.Health/Watch", Api(Anyone, &[])),
    ("/etcdserverpb.Maintenance/Status", Api(User, &["maintenance/status"])),
    ("/etcdserverpb.Maintenance/Alarm", Api(User, &["maintenance/alarm"])),
    ("/etcdserverpb.Maintenance/Defragment", Api(Root, &["maintenance/defragment"])),
    ("/etcdserverpb.Maintenance/MoveLeader", Api(Root, &["maintenance/transfer-leadership"])),
    ("/etcdserverpb.Maintenance/HashKV", Api(Root, &["maintenance/hashkv"])),
    ("/etcdserverpb.Maintenance/Hash", Api(Root, &["maintenance/hash"])),
    ("/etcdserverpb.Maintenance/Downgrade", Api(Root, &["maintenance/downgrade"])),
    ("/etcdserverpb.Maintenance/Snapshot", Api(Root, &["maintenance/snapshot"])),
    ("/etcdserverpb.Cluster/MemberList", Api(User, &["cluster/member/list"])),
    ("/etcdserverpb.Cluster/MemberAdd", Api(Root, &["cluster/member/add"])),
    ("/etcdserverpb.Cluster/MemberRemove", Api(Root, &["cluster/member/remove"])),
    ("/etcdserverpb.Cluster/MemberUpdate", Api(Root, &["cluster/member/update"])),
    ("/etcdserverpb.Cluster/MemberPromote", Api(Root, &["cluster/member/promote"])),
    ("/etcdserverpb.Auth/AuthStatus", Api(Anyone, &["auth/status"])),
    ("/etcdserverpb.Auth/Authenticate", Api(Anyone, &["auth/authenticate"])),
    ("/etcdserverpb.Auth/AuthEnable", Api(Root, &["auth/enable"])),
    ("/etcdserverpb.Auth/AuthDisable", Api(Root, &["auth/disable"])),
    ("/etcdserverpb.Auth/UserAdd", Api(Root, &["auth/user/add"])),
    ("/etcdserverpb.Auth/UserGet", Api(User, &["auth/user/get"])),
    ("/etcdserverpb.Auth/UserList", Api(Root, &["auth/user/list"])),
    ("/etcdserverpb.Auth/UserDelete", Api(Root, &["auth/user/delete"])),
    ("/etcdserverpb.Auth/UserChangePassword", Api(Root, &["auth/user/changepw"])),
    ("/etcdserverpb.Auth/UserGrantRole", Api(Root, &["auth/user/grant"])),
    ("/etcdserverpb.Auth/UserRevokeRole", Api(Root, &["auth/user/revoke"])),
    ("/etcdserverpb.Auth/RoleAdd", Api(Root, &["auth/role/add"])),
    ("/etcdserverpb.Auth/RoleGet", Api(User, &["auth/role/get"])),
    ("/etcdserverpb.Auth/RoleList", Api(Root, &["auth/role/list"])),
    ("/etcdserverpb.Auth/RoleDelete", Api(Root, &["auth/role/delete"])),
    ("/etcdserverpb.Auth/RoleGrantPermission", Api(Root, &["auth/role/grant"])),
    ("/etcdserverpb.Auth/RoleRevokePermission", Api(Root, &["auth/role/revoke"])),

    ("/version", Page),
    ("/health", Page),
    ("/livez", Page),
    ("/livez/", Page),
    ("/readyz", Page),
    ("/readyz/", Page),
    ("/metrics", Metrics),
    ("/", Metrics),
    ("/status.json", Metrics),

    ("/quorate.join.v1.Join/Hello", Strangers),
    ("/quorate.join.v1.Join/Submit", Strangers),

    ("/quorate.peer.v1.Peer/Append", Nodes(Leader)),
    ("/quorate.peer.v1.Peer/Vote", Nodes(Leader)),
    ("/quorate.peer.v1.Peer/PreVote", Nodes(Leader)),
    ("/quorate.peer.v1.Peer/InstallSnapshot", Nodes(Leader)),
    ("/quorate.peer.v1.Peer/TransferLeader", Nodes(Leader)),
    ("/quorate.peer.v1.Peer/Propose", Nodes(Holder)),
    ("/quorate.peer.v1.Peer/ReadIndex", Nodes(Holder)),
    ("/quorate.peer.v1.Peer/Recall", Nodes(Newcomer)),
    ("/quorate.peer.v1.Peer/Identify", Nodes(MemberOrLeader)),
    ("/quorate.peer.v1.Peer/Report", Nodes(MemberOrLeader)),

    ("/quorate.join.v1.Membership/Show", Nodes(Leader)),
    ("/quorate.join.v1.Membership/HandOverSigner", Nodes(Leader)),
    ("/quorate.join.v1.Membership/Remove", Nodes(Holder)),
    ("/quorate.join.v1.Membership/IssueClientCertificate", Nodes(Holder)),
    ("/quorate.join.v1.Membership/Fence", Nodes(Trusted)),
    ("/quorate.join.v1.Membership/Relay", Nodes(Trusted)),
    ("/quorate.join.v1.Membership/Sql", Nodes(Trusted)),
    ("/quorate.join.v1.Membership/Renew", Nodes(Member)),
    ("/quorate.join.v1.Membership/Status", Nodes(Member)),
    ("/quorate.join.v1.Membership/Describe", Nodes(Member)),
    ("/quorate.join.v1.Membership/Probe", Nodes(Member)),
    ("/quorate.join.v1.Membership/Progress", Nodes(Trusted)),
    ("/quorate.join.v1.Membership/ShareSecrets", Nodes(Trusted)),
    ("/quorate.join.v1.Membership/ClaimAddress", Nodes(Trusted)),
    ("/quorate.join.v1.Membership/Enroll", Nodes(Member)),
    ("/quorate.join.v1.Membership/Certify", Nodes(Member)),
    ("/quorate.join.v1.Membership/Programs", Nodes(Member)),
];

/// The prefixes of the JSON paths.
pub const JSON_PREFIXES: [&str; 2] = ["/v3/", "/v3beta/"];

/// The callers of a gRPC method or a page. `None` if the table has no such row.
#[must_use]
pub fn callers(path: &str) -> Option<Callers> {
    let covers =
        |row: &str| row == path || row != "/" && row.ends_with('/') && path.starts_with(row);
    let row = PATHS.iter().find(|(row, _)| covers(row));
    row.map(|(_, callers)| *callers)
}

/// The path of the gRPC method behind a JSON path. `None` if the table has no such JSON path.
#[must_use]
pub fn behind_json(path: &str) -> Option<&'static str> {
    let mut prefixes = JSON_PREFIXES.iter();
    let rest = prefixes.find_map(|prefix| path.strip_prefix(prefix))?;
    let has_it = |callers: &Callers| matches!(callers, Api(_, json) if json.contains(&rest));
    let row = PATHS.iter().find(|(_, callers)| has_it(callers));
    row.map(|(method, _)| *method)
}

/// The name of the method behind a gRPC or JSON path, such as `Put`. It is empty if there is none.
#[must_use]
pub fn method(path: &str) -> &'static str {
    let row = PATHS.iter().map(|(row, _)| *row).find(|row| *row == path);
    let row = row.or_else(|| behind_json(path)).unwrap_or_default();
    row.rsplit('/').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::schema::{METHODS, Method};

    #[test]
    fn every_method_of_etcd_has_a_row_and_a_json_path() {
        // gRPC's own services have no JSON path, and neither has `RangeStream`.
        let has_none = |path: &str| path.starts_with("/grpc.") || path.ends_with("/RangeStream");
        for Method { path, .. } in METHODS.iter() {
            let Some(Api(_, json)) = callers(path) else {
                panic!("{path} has no row");
            };
            assert_eq!(json.is_empty(), has_none(path), "{path}");
        }
    }

    #[test]
    fn no_row_hides_another() {
        for (path, row) in PATHS {
            assert_eq!(callers(path), Some(*row), "{path}");
            if let Api(_, json) = row {
                assert!(Method::find(path).is_some(), "{path}");
                for name in *json {
                    assert_eq!(behind_json(&format!("/v3/{name}")), Some(*path));
                }
            }
        }
        assert_eq!(behind_json("/v3beta/kv/put"), Some("/etcdserverpb.KV/Put"));
        assert_eq!(behind_json("/v3/kv"), None);
        assert_eq!(callers("/readyz/watch_feed"), Some(Page));
        assert_eq!(callers("/metrics/more"), None);
    }
}
