//! Files and messages stay readable: the tests pin the bytes of each message and the tables of each
//! format.
//!
//! A differing line means that this version no longer understands older ones. New fields get new
//! numbers and are added at the end of a message here. Nothing else may change.

use std::fmt::Write;

use bytes::Bytes;
use prost::Message;
use quorate_base::proto::authpb::{Permission, permission::Type};
use quorate_base::proto::etcdserverpb::compare::TargetUnion;
use quorate_base::proto::etcdserverpb::request_op::Request;
use quorate_base::proto::etcdserverpb::{
    AlarmRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest,
    AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest, AuthUserDeleteRequest,
    AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest, CompactionRequest, CompactionResponse,
    Compare, DeleteRangeRequest, DeleteRangeResponse, LeaseGrantResponse, LeaseRevokeResponse,
    PutRequest, PutResponse, RangeRequest, RequestOp, ResponseHeader, TxnRequest, TxnResponse,
};
use quorate_base::proto::peer::{
    self, AppendRequest, AppendResponse, CommandResponse, DigestReport, DigestRequest, Memory,
    Nothing, PartialSuccess, ProposeOutcome, ProposeRequest, ProposeResponse, ReadIndexRequest,
    ReadIndexResponse, RecallRequest, RecallResponse, Rejected, ReportRequest, ReportResponse,
    Route, SnapshotRequest, SnapshotResponse, StateDigest, TransferRequest, TransferResponse,
    VoteRequest, VoteResponse, append_response, command_response, digest_report, propose_outcome,
    read_index_response, snapshot_request,
};
use quorate_base::proto::store::command::Body;
use quorate_base::proto::store::key_change::Change;
use quorate_base::proto::store::snapshot_chunk::Content;
use quorate_base::proto::store::{
    AuthDisable, AuthSettings, Authorities, AuthoritiesAdd, Caller, Cluster, ClusterInit, Command,
    Entry, IssuedCertificate, KeyChange, Keys, LeaseCheckpoint, LeaseGrant, LeaseRevoke,
    LeaseTimeLeft, LogId, Member, MemberAdmit, MemberRemove, MemberRole, MemberUpdate, Membership,
    NodeSet, PasswordChange, Recovery, Role, RoleChange, Rotation, RotationAdvance, RotationPhase,
    RotationRequest, SnapshotChunk, SnapshotEnd, SnapshotHead, SnapshotLease, SnapshotRecords,
    SnapshotVersion, SnapshotVersions, Token, TokenAdd, TokenRevoke, Tombstone, TrustSet, User,
    UserAdd, UserRole, Vote,
};
use quorate_store::state::{self, LAYOUT, State, StateError};
use quorate_store::storage::sqlite::{DatabaseError, OpenMode, Synchronous};

use super::driver::Driver;

/// The facts about the CAs, and the commands that change them.
fn keys() -> Vec<(&'static str, Vec<u8>)> {
    let cas = Authorities {
        generation: 1,
        members: bytes("m"),
        clients: bytes("c"),
    };
    let issued = IssuedCertificate {
        serial: bytes("s"),
        name: "n".into(),
        expires_at_ms: 2,
        generation: 1,
        revoked: true,
    };
    let keys = Keys {
        current: Some(cas.clone()),
        rotation: Some(Rotation {
            phase: RotationPhase::Clients.into(),
            other: Some(cas.clone()),
            cross_certificate: bytes("x"),
            grace_ms: 3,
            clients_from_ms: 4,
            repeat: true,
        }),
        holders: vec![5],
        issued: vec![issued.clone()],
    };
    let command = |change| {
        let change = Some(change);
        state::command(Body::KeyChange(KeyChange { at_ms: 6, change })).encode_to_vec()
    };
    let cluster = Cluster {
        keys: Some(keys),
        ..Cluster::default()
    };
    let request = RotationRequest {
        grace_ms: 3,
        keeps_grace: true,
    };
    let add = AuthoritiesAdd {
        next: Some(cas),
        cross_certificate: bytes("x"),
        holder: 5,
    };
    let advance = RotationAdvance {
        phase: RotationPhase::Trust.into(),
        generation: 1,
    };
    vec![
        ("Cluster.keys", cluster.encode_to_vec()),
        ("KeyChange.request", command(Change::Request(request))),
        ("KeyChange.add", command(Change::Add(add))),
        ("KeyChange.advance", command(Change::Advance(advance))),
        ("KeyChange.holder", command(Change::Holder(5))),
        ("KeyChange.issue", command(Change::Issue(issued))),
        ("KeyChange.revoke", command(Change::Revoke("n".into()))),
    ]
}

fn bytes(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

fn member() -> Member {
    Member {
        id: u64::MAX,
        name: "one".into(),
        role: Role::Standby.into(),
        peer_addresses: vec!["a:1".into(), "b:2".into()],
        client_addresses: vec!["c:3".into()],
        failure_domain: "rack".into(),
        admitted_index: 300,
        admitted_at_ms: 1_700_000_000_000,
        feature_level: 1,
        key_hash: bytes("hash"),
        spare_only: true,
        leaving: false,
    }
}

fn token() -> Token {
    Token {
        id: bytes("id"),
        public_key: bytes("key"),
        uses_left: 3,
        expires_at_ms: 9,
        spare_only: true,
        node_name: "one".into(),
        created_by: "me".into(),
    }
}

fn tombstone() -> Tombstone {
    Tombstone {
        id: 7,
        name: "gone".into(),
        removed_index: 8,
        keep_until_ms: u64::MAX,
    }
}

fn membership() -> Membership {
    Membership {
        voters: vec![
            NodeSet {
                nodes: vec![1, 300],
            },
            NodeSet { nodes: vec![2] },
        ],
        standbys: vec![4],
    }
}

fn txn() -> TxnRequest {
    let put = PutRequest {
        key: bytes("k"),
        value: bytes("v"),
        lease: -1,
        prev_kv: true,
        ignore_value: true,
        ignore_lease: true,
    };
    let delete = DeleteRangeRequest {
        key: bytes("k"),
        range_end: bytes("l"),
        prev_kv: true,
    };
    let range = RangeRequest {
        key: bytes("k"),
        limit: 5,
        revision: 6,
        ..RangeRequest::default()
    };
    let operation = |request| RequestOp {
        request: Some(request),
    };
    TxnRequest {
        compare: vec![Compare {
            result: 1,
            target: 3,
            key: bytes("k"),
            range_end: bytes("l"),
            target_union: Some(TargetUnion::Value(bytes("v"))),
        }],
        success: vec![
            operation(Request::RequestPut(put)),
            operation(Request::RequestDeleteRange(delete)),
        ],
        failure: vec![
            operation(Request::RequestRange(range)),
            operation(Request::RequestTxn(TxnRequest::default())),
        ],
    }
}

/// One line for each message: its name and its bytes.
fn encoded() -> String {
    let mut lines = String::new();
    let mut line = |name: &str, bytes: Vec<u8>| {
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        writeln!(lines, "{name} {hex}").unwrap();
    };
    let log_id = LogId {
        term: 3,
        index: 400,
    };
    line("LogId", log_id.encode_to_vec());
    line(
        "Vote",
        Vote {
            term: 3,
            node: u64::MAX,
            committed: true,
        }
        .encode_to_vec(),
    );
    line("Membership", membership().encode_to_vec());
    line(
        "Entry",
        Entry {
            id: Some(log_id),
            command: Some(bytes("c")),
            membership: Some(membership()),
        }
        .encode_to_vec(),
    );
    line(
        "Entry.blank",
        Entry {
            id: Some(log_id),
            command: None,
            membership: None,
        }
        .encode_to_vec(),
    );
    line("Member", member().encode_to_vec());
    let leaving = Member {
        leaving: true,
        ..member()
    };
    line("Member.leaving", leaving.encode_to_vec());
    line("Token", token().encode_to_vec());
    line("Tombstone", tombstone().encode_to_vec());
    line(
        "Cluster",
        Cluster {
            cluster_id: 9,
            epoch: 2,
            created_at_ms: 5,
            keys: None,
            kubernetes: None,
        }
        .encode_to_vec(),
    );
    let txn = txn();
    let bodies = [
        (
            "Put",
            Body::Put(PutRequest {
                key: bytes("k"),
                value: bytes("v"),
                ..PutRequest::default()
            }),
        ),
        (
            "DeleteRange",
            Body::DeleteRange(DeleteRangeRequest {
                key: bytes("k"),
                range_end: bytes("\0"),
                prev_kv: false,
            }),
        ),
        ("Txn", Body::Txn(txn)),
        (
            "Compact",
            Body::Compact(CompactionRequest {
                revision: 5,
                physical: true,
            }),
        ),
        (
            "LeaseGrant",
            Body::LeaseGrant(LeaseGrant {
                id: -2,
                ttl_seconds: 60,
            }),
        ),
        (
            "LeaseRevoke",
            Body::LeaseRevoke(LeaseRevoke {
                id: 1,
                expired_in_term: 3,
                granted_at: 0,
            }),
        ),
        (
            "LeaseCheckpoint",
            Body::LeaseCheckpoint(LeaseCheckpoint {
                leases: vec![LeaseTimeLeft {
                    id: -2,
                    seconds: 7,
                    granted_at: 0,
                }],
                counted_in_term: 3,
            }),
        ),
        (
            "Alarm",
            Body::Alarm(AlarmRequest {
                action: 1,
                member_id: 9,
                alarm: 1,
            }),
        ),
        (
            "ClusterInit",
            Body::ClusterInit(ClusterInit {
                cluster_id: 9,
                epoch: 1,
                first: Some(member()),
                trusted_cas: vec![bytes("ca")],
                at_ms: 5,
                client_ca: Bytes::new(),
            }),
        ),
        (
            "MemberAdmit",
            Body::MemberAdmit(MemberAdmit {
                member: Some(member()),
                token_id: bytes("id"),
                at_ms: 6,
            }),
        ),
        (
            "MemberUpdate",
            Body::MemberUpdate(MemberUpdate {
                member: Some(member()),
            }),
        ),
        (
            "MemberRemove",
            Body::MemberRemove(MemberRemove {
                id: 1,
                at_ms: 2,
                keep_until_ms: 3,
            }),
        ),
        (
            "RoleChange",
            Body::RoleChange(RoleChange {
                roles: vec![MemberRole {
                    id: 1,
                    role: Role::Voter.into(),
                }],
            }),
        ),
        (
            "TokenAdd",
            Body::TokenAdd(TokenAdd {
                token: Some(token()),
                at_ms: 4,
            }),
        ),
        (
            "TokenRevoke",
            Body::TokenRevoke(TokenRevoke { id: bytes("id") }),
        ),
        (
            "Recovery",
            Body::Recovery(Recovery {
                epoch: 2,
                revision_bump: 1000,
                lost_nodes: vec![1, 2],
                at_ms: 5,
            }),
        ),
        (
            "SkipRevisions",
            Body::SkipRevisions(quorate_base::proto::store::SkipRevisions { count: 3 }),
        ),
        (
            "TrustSet",
            Body::TrustSet(TrustSet {
                cas: vec![bytes("ca"), bytes("cb")],
                client_ca: Bytes::new(),
            }),
        ),
    ];
    for (name, body) in bodies.into_iter().chain(auth_commands()) {
        line(
            &format!("Command.{name}"),
            state::command(body).encode_to_vec(),
        );
    }
    let caller = Caller {
        user: "ann".into(),
        revision: 7,
    };
    let called = Command {
        caller: Some(caller),
        ..state::command(Body::AuthEnable(AuthEnableRequest {}))
    };
    line("Command.called", called.encode_to_vec());
    for (name, bytes) in keys() {
        line(name, bytes);
    }
    let version = SnapshotVersion {
        shift: 0,
        position: 1 << 23,
        created: 2,
        version: 1,
        lease: 5,
        key: bytes("k"),
        value: bytes("v"),
        continued: true,
    };
    let records = SnapshotRecords {
        cluster: vec![Cluster {
            cluster_id: 9,
            epoch: 2,
            created_at_ms: 5,
            keys: None,
            kubernetes: None,
        }],
        members: vec![member()],
        tombstones: vec![tombstone()],
        tokens: vec![token()],
        trusted_cas: vec![bytes("ca")],
        leases: vec![SnapshotLease {
            id: 5,
            ttl_seconds: 60,
            remaining_seconds: 0,
            granted_at: 0,
        }],
        ..SnapshotRecords::default()
    };
    let users = SnapshotRecords {
        auth: vec![AuthSettings {
            enabled: true,
            revision: 9,
            tokens_from: 8,
        }],
        users: vec![User {
            name: "ann".into(),
            password_hash: bytes("hash"),
            no_password: true,
            roles: vec!["app".into()],
            tokens_from: 3,
        }],
        user_roles: vec![UserRole {
            name: "app".into(),
            permissions: vec![permission()],
        }],
        ..SnapshotRecords::default()
    };
    let head = SnapshotHead {
        shift: 0,
        format: 1,
        applied: Some(log_id),
        membership: Some(membership()),
        membership_id: Some(log_id),
        revision: 5,
        compacted: -1,
        swept: 0,
        clock_ms: 9,
    };
    let contents = [
        ("Head", Content::Head(head)),
        ("Records", Content::Records(records)),
        ("Records.users", Content::Records(users)),
        (
            "Versions",
            Content::Versions(SnapshotVersions {
                versions: vec![version],
            }),
        ),
        (
            "End",
            Content::End(SnapshotEnd {
                versions: 3,
                checksum: 77,
            }),
        ),
    ];
    for (name, content) in contents {
        line(
            &format!("SnapshotChunk.{name}"),
            SnapshotChunk {
                sequence: 1,
                content: Some(content),
            }
            .encode_to_vec(),
        );
    }
    for (name, bytes) in elections_and_log(log_id)
        .into_iter()
        .chain(proposals(log_id))
    {
        line(&format!("peer.{name}"), bytes);
    }
    for (name, bytes) in super::sql::messages() {
        line(&format!("Sql.{name}"), bytes);
    }
    lines
}

fn permission() -> Permission {
    Permission {
        perm_type: Type::Readwrite.into(),
        key: bytes("k"),
        range_end: bytes("l"),
    }
}

/// Commands about users and roles.
fn auth_commands() -> Vec<(&'static str, Body)> {
    let (ann, app) = (|| "ann".to_owned(), || "app".to_owned());
    vec![
        ("AuthEnable", Body::AuthEnable(AuthEnableRequest {})),
        (
            "AuthDisable",
            Body::AuthDisable(AuthDisable { by_operator: true }),
        ),
        (
            "UserAdd",
            Body::UserAdd(UserAdd {
                name: ann(),
                password_hash: bytes("hash"),
                no_password: true,
            }),
        ),
        (
            "UserDelete",
            Body::UserDelete(AuthUserDeleteRequest { name: ann() }),
        ),
        (
            "PasswordChange",
            Body::PasswordChange(PasswordChange {
                name: ann(),
                password_hash: bytes("hash"),
            }),
        ),
        (
            "UserGrantRole",
            Body::UserGrantRole(AuthUserGrantRoleRequest {
                user: ann(),
                role: app(),
            }),
        ),
        (
            "UserRevokeRole",
            Body::UserRevokeRole(AuthUserRevokeRoleRequest {
                name: ann(),
                role: app(),
            }),
        ),
        ("RoleAdd", Body::RoleAdd(AuthRoleAddRequest { name: app() })),
        (
            "RoleDelete",
            Body::RoleDelete(AuthRoleDeleteRequest { role: app() }),
        ),
        (
            "RoleGrantPermission",
            Body::RoleGrantPermission(AuthRoleGrantPermissionRequest {
                name: app(),
                perm: Some(permission()),
            }),
        ),
        (
            "RoleRevokePermission",
            Body::RoleRevokePermission(AuthRoleRevokePermissionRequest {
                role: app(),
                key: bytes("k"),
                range_end: bytes("l"),
            }),
        ),
    ]
}

fn route() -> Option<Route> {
    Some(Route {
        cluster: 9,
        epoch: 2,
        from: u64::MAX,
        to: 1,
        incarnation: 0,
    })
}

/// Messages between members about votes, the log and snapshots. A pre-vote has the message of a
/// vote in another call.
fn elections_and_log(log_id: LogId) -> Vec<(&'static str, Vec<u8>)> {
    let (route, last) = (route(), Some(log_id));
    let higher = Vote {
        term: 3,
        node: u64::MAX,
        committed: true,
    };
    let vote = Some(higher);
    let append = AppendRequest {
        quorum_missed_micros: 0,
        acknowledged: None,
        route,
        vote,
        previous: Some(LogId {
            term: 2,
            index: 399,
        }),
        entries: vec![Entry {
            id: last,
            command: Some(bytes("c")),
            membership: None,
        }],
        committed: Some(LogId { term: 2, index: 7 }),
        durable: Some(LogId { term: 2, index: 8 }),
        digest: None,
        heartbeat_micros: 0,
    };
    let appended = |outcome| {
        AppendResponse {
            outcome: Some(outcome),
            ..AppendResponse::default()
        }
        .encode_to_vec()
    };
    let voting = VoteRequest {
        route,
        vote,
        last,
        leadership_transfer: true,
    };
    let voted = VoteResponse {
        vote,
        granted: true,
        last,
    };
    let head = peer::SnapshotHead {
        route,
        vote,
        last,
        membership_id: Some(LogId { term: 1, index: 6 }),
        membership: Some(membership()),
    };
    let part = |part| SnapshotRequest { part: Some(part) }.encode_to_vec();
    let transfer = TransferRequest {
        route,
        from_leader: vote,
        to: 4,
        last,
        heartbeat_micros: 0,
    };
    let transferred = TransferResponse {
        accepted: true,
        vote,
    };
    let recall = |memory| RecallRequest { route, memory }.encode_to_vec();
    let memory = Memory {
        term: 3,
        last,
        own_term: 4,
        own_last: Some(LogId {
            term: 4,
            index: 401,
        }),
    };
    let recalled = RecallResponse {
        leads: false,
        term: 3,
        last,
        acknowledged: Some(LogId { term: 2, index: 9 }),
        own_term: 4,
        own_last: Some(LogId {
            term: 4,
            index: 401,
        }),
        leader: 9,
        sync_micros: 0,
    };
    vec![
        ("Append", append.encode_to_vec()),
        (
            "Appended.Success",
            appended(append_response::Outcome::Success(Nothing {})),
        ),
        (
            "Appended.Partial",
            appended(append_response::Outcome::Partial(PartialSuccess { last })),
        ),
        (
            "Appended.Conflict",
            appended(append_response::Outcome::Conflict(Nothing {})),
        ),
        (
            "Appended.HigherVote",
            appended(append_response::Outcome::HigherVote(higher)),
        ),
        ("Vote", voting.encode_to_vec()),
        ("Voted", voted.encode_to_vec()),
        ("Snapshot.Head", part(snapshot_request::Part::Head(head))),
        (
            "Snapshot.Chunk",
            part(snapshot_request::Part::Chunk(bytes("c"))),
        ),
        ("Snapshot.Done", SnapshotResponse { vote }.encode_to_vec()),
        ("Transfer", transfer.encode_to_vec()),
        ("Transferred", transferred.encode_to_vec()),
        ("Recall", recall(None)),
        ("Recall.Memory", recall(Some(memory))),
        ("Recalled", recalled.encode_to_vec()),
    ]
}

/// Messages between members about commands and reads.
fn proposals(log_id: LogId) -> Vec<(&'static str, Vec<u8>)> {
    use propose_outcome::Outcome;

    let route = route();
    let propose = ProposeRequest {
        route,
        commands: vec![bytes("one"), bytes("two")],
    };
    let header = Some(ResponseHeader {
        revision: 5,
        ..ResponseHeader::default()
    });
    let rejected = Rejected {
        reason: 23,
        detail: "why".into(),
    };
    let answers = [
        command_response::Kind::Blank(Nothing {}),
        command_response::Kind::Put(PutResponse {
            header,
            prev_kv: None,
        }),
        command_response::Kind::DeleteRange(DeleteRangeResponse::default()),
        command_response::Kind::Txn(TxnResponse::default()),
        command_response::Kind::Compact(CompactionResponse::default()),
        command_response::Kind::LeaseGrant(LeaseGrantResponse::default()),
        command_response::Kind::LeaseRevoke(LeaseRevokeResponse::default()),
        command_response::Kind::Done(Nothing {}),
        command_response::Kind::Admitted(member()),
        command_response::Kind::Rejected(rejected),
    ];
    let answers = answers.map(|answer| Outcome::Applied(CommandResponse { kind: Some(answer) }));
    let others = [
        Outcome::NotLeader(7),
        Outcome::Overloaded(Nothing {}),
        Outcome::Unknown(Nothing {}),
        Outcome::NoSpace(Nothing {}),
        Outcome::Refused("why".into()),
    ];
    let outcomes = answers.into_iter().chain(others);
    let proposed = ProposeResponse {
        outcomes: outcomes
            .map(|outcome| ProposeOutcome {
                outcome: Some(outcome),
            })
            .collect(),
        index: 7,
    };
    let index = |outcome| {
        ReadIndexResponse {
            outcome: Some(outcome),
        }
        .encode_to_vec()
    };
    let report = ReportResponse {
        repair: None,
        node: 1,
        version: "v".into(),
        term: 3,
        leader: 2,
        last: Some(log_id),
        applied: Some(log_id),
        revision: 5,
        compacted: 6,
        problem: "t".into(),
        database_bytes: 7,
        database_bytes_in_use: 8,
        digest: "d".into(),
        wall_ms: 9,
        last_sync_micros: 10,
        holds_signer: true,
        certificate_expires_ms: 11,
        view_index: 12,
        aims: "a".into(),
        disk_full: true,
        holds_log: true,
        compares_memory: true,
        dropped_batch: false,
        cert_file_expires_ms: 0,
        clock_floor_ms: 0,
        sql: None,
        keys: None,
    };
    vec![
        ("Propose", propose.encode_to_vec()),
        ("Proposed", proposed.encode_to_vec()),
        ("ReadIndex", ReadIndexRequest { route }.encode_to_vec()),
        (
            "ReadIndex.Index",
            index(read_index_response::Outcome::Index(300)),
        ),
        (
            "ReadIndex.NotLeader",
            index(read_index_response::Outcome::NotLeader(7)),
        ),
        (
            "ReadIndex.NoQuorum",
            index(read_index_response::Outcome::NoQuorum(Nothing {})),
        ),
        (
            "Report",
            ReportRequest {
                route,
                heartbeat_micros: 0,
            }
            .encode_to_vec(),
        ),
        ("Reported", report.encode_to_vec()),
        (
            "DigestRequest",
            DigestRequest {
                round: 1,
                index: 2,
                agreed: Some(StateDigest { format: 3, hash: 4 }),
            }
            .encode_to_vec(),
        ),
        (
            "DigestReport",
            DigestReport {
                is_copy: false,
                round: 1,
                outcome: Some(digest_report::Outcome::Digest(StateDigest::default())),
            }
            .encode_to_vec(),
        ),
    ]
}

#[test]
fn messages_are_encoded_as_they_always_were() {
    assert_eq!(encoded(), include_str!("../golden/messages.txt"));
}

#[test]
fn the_tables_of_a_format_never_change() {
    let pinned = include_str!("../golden/state-format-1.sql");
    assert_eq!(LAYOUT.tables.trim(), pinned.trim());
}

#[test]
fn a_state_written_by_a_newer_version_is_left_alone() {
    let driver = Driver::new();
    let place = driver.place();
    let newer = place.writer(&LAYOUT, Synchronous::Full, OpenMode::MustExist);
    let newer = newer.unwrap();
    newer.pragma_update(None, "user_version", 2).unwrap();
    drop((newer, driver.state, driver.reader));
    let refused = State::open(&place, OpenMode::MustExist).err().unwrap();
    assert!(
        matches!(
            refused,
            StateError::Database(DatabaseError::OtherFormat { .. })
        ),
        "{refused}"
    );
    let untouched = rusqlite::Connection::open(place.path(LAYOUT.file)).unwrap();
    let version: usize = untouched
        .pragma_query_value(None, "user_version", |row| row.get(0))
        .unwrap();
    assert_eq!(version, 2);
}
