//! Authentication: who gets in, and what each user may do.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::FutureExt as _;
use quorate::etcd_error::EtcdError;
use quorate::proto::authpb::permission::Type;
use quorate::proto::authpb::{Permission, UserAddOptions};
use quorate::proto::etcdserverpb::alarm_request::AlarmAction;
use quorate::proto::etcdserverpb::auth_client::AuthClient;
use quorate::proto::etcdserverpb::cluster_client::ClusterClient;
use quorate::proto::etcdserverpb::lease_client::LeaseClient;
use quorate::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate::proto::etcdserverpb::{
    AlarmRequest, AlarmType, AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest,
    AuthRoleGetRequest, AuthRoleGrantPermissionRequest, AuthRoleListRequest, AuthStatusRequest,
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserGetRequest,
    AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest, AuthenticateRequest,
    CompactionRequest, Compare, DefragmentRequest, HashKvRequest, LeaseGrantRequest,
    LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, MemberListRequest,
    SnapshotRequest, StatusRequest, WatchCreateRequest,
};
use quorate::proto::health::HealthCheckRequest;
use quorate::proto::health::health_client::HealthClient;
use quorate::proto::v3lockpb::LockRequest;
use quorate::proto::v3lockpb::lock_client::LockClient;
use tokio_stream::StreamExt as _;
use tonic::{Code, Request, Status};

use super::watch::Watching;
use super::*;

/// Tokens of the node without Raft, which name an auth revision beyond all others.
pub(super) const ROOT: &str = "999 root";
pub(super) const ANN: &str = "999 ann";

/// A request with a token, or without one if it is empty.
pub(super) fn with<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if !token.is_empty() {
        let token = token.parse().unwrap();
        request.metadata_mut().insert("token", token);
    }
    request
}

fn auth(served: &Served) -> AuthClient<Channel> {
    AuthClient::new(served.channel())
}

/// Checks that a call was refused with this error.
#[track_caller]
fn refused<T>(answer: Result<T, Status>, error: EtcdError) {
    let status = answer.err().expect("the call is refused");
    assert_eq!(
        (status.code(), status.message()),
        (error.code(), error.text())
    );
}

async fn add_user(auth: &mut AuthClient<Channel>, name: &str, roles: &[&str]) {
    let user = AuthUserAddRequest {
        name: name.to_owned(),
        options: Some(UserAddOptions { no_password: true }),
        ..AuthUserAddRequest::default()
    };
    auth.user_add(user).await.unwrap();
    for role in roles {
        let grant = AuthUserGrantRoleRequest {
            user: name.to_owned(),
            role: (*role).to_owned(),
        };
        auth.user_grant_role(grant).await.unwrap();
    }
}

async fn add_role(auth: &mut AuthClient<Channel>, name: &str, kind: Type, key: &str, end: &str) {
    let name = name.to_owned();
    let role = AuthRoleAddRequest { name: name.clone() };
    auth.role_add(role).await.unwrap();
    let permission = Permission {
        perm_type: kind.into(),
        key: key.to_owned().into(),
        range_end: end.to_owned().into(),
    };
    let grant = AuthRoleGrantPermissionRequest {
        name,
        perm: Some(permission),
    };
    auth.role_grant_permission(grant).await.unwrap();
}

/// Authentication is on. Ann may read and write everything below `app/`, and write `log`.
pub(super) async fn guarded() -> Served {
    let served = Served::start().await;
    let mut auth = auth(&served);
    add_role(&mut auth, "app", Type::Readwrite, "app/", "app0").await;
    add_role(&mut auth, "log", Type::Write, "log", "").await;
    add_user(&mut auth, "root", &["root"]).await;
    add_user(&mut auth, "ann", &["app", "log"]).await;
    let mut kv = kv(&served);
    kv.put(put("secret", "1")).await.unwrap();
    kv.put(put("app/a", "1")).await.unwrap();
    auth.auth_enable(AuthEnableRequest {}).await.unwrap();
    served
}

fn range(key: &'static str, end: &'static str) -> RangeRequest {
    RangeRequest {
        range_end: end.into(),
        ..get(key)
    }
}

#[tokio::test]
async fn a_password_is_exchanged_for_a_token() {
    let served = Served::start().await;
    let mut auth = auth(&served);
    let login = |password: &str| AuthenticateRequest {
        name: "root".to_owned(),
        password: password.to_owned(),
    };
    let off = auth.authenticate(login("right")).await;
    refused(off, EtcdError::AuthNotEnabled);
    let none = auth.auth_enable(AuthEnableRequest {}).await;
    refused(none, EtcdError::RootUserNotExist);
    let user = AuthUserAddRequest {
        name: "root".to_owned(),
        password: "right".to_owned(),
        ..AuthUserAddRequest::default()
    };
    auth.user_add(user).await.unwrap();
    let powerless = auth.auth_enable(AuthEnableRequest {}).await;
    refused(powerless, EtcdError::RootRoleNotExist);
    let grant = AuthUserGrantRoleRequest {
        user: "root".to_owned(),
        role: "root".to_owned(),
    };
    auth.user_grant_role(grant).await.unwrap();
    auth.auth_enable(AuthEnableRequest {}).await.unwrap();

    refused(
        auth.authenticate(login("wrong")).await,
        EtcdError::AuthFailed,
    );
    let unknown = AuthenticateRequest {
        name: "bob".to_owned(),
        ..login("right")
    };
    refused(auth.authenticate(unknown).await, EtcdError::AuthFailed);
    let answer = auth.authenticate(login("right")).await.unwrap();
    let token = answer.into_inner().token;
    let mut kv = kv(&served);
    kv.put(with(&token, put("a", "1"))).await.unwrap();

    let change = |password: &str| AuthUserChangePasswordRequest {
        name: "root".to_owned(),
        password: password.to_owned(),
        ..AuthUserChangePasswordRequest::default()
    };
    let same = auth.user_change_password(with(&token, change("right")));
    same.await.unwrap();
    kv.put(with(&token, put("a", "1"))).await.unwrap();
    auth.user_change_password(with(&token, change("new")))
        .await
        .unwrap();
    let ended = kv.put(with(&token, put("a", "1"))).await;
    refused(ended, EtcdError::InvalidAuthToken);
    let mut watching = Watching::with_headers(&served, |request| {
        let token = token.parse().unwrap();
        request.metadata_mut().insert("token", token);
    })
    .await;
    watching.create(watch::all_keys());
    assert_eq!(
        watching.next().await.cancel_reason,
        "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
    );
    refused(
        auth.authenticate(login("right")).await,
        EtcdError::AuthFailed,
    );
    auth.authenticate(login("new")).await.unwrap();
    let long = AuthUserAddRequest {
        name: "ann".to_owned(),
        password: "x".repeat(73),
        ..AuthUserAddRequest::default()
    };
    let long = auth.user_add(with(ROOT, long)).await.unwrap_err();
    assert_eq!(long.message(), "bcrypt: password length exceeds 72 bytes");
}

#[tokio::test]
async fn a_user_reads_and_writes_only_its_keys() {
    let served = guarded().await;
    let mut kv = kv(&served);
    let denied = EtcdError::PermissionDenied;
    refused(kv.range(get("app/a")).await, EtcdError::UserEmpty);
    refused(kv.put(put("app/a", "2")).await, EtcdError::UserEmpty);
    // A request that is wrong in itself is refused as such.
    refused(kv.put(put("", "2")).await, EtcdError::EmptyKey);
    let wrong = with("nonsense", get("app/a"));
    refused(kv.range(wrong).await, EtcdError::InvalidAuthToken);
    for request in [get("app/a"), range("app/", "app0"), range("app/b", "app/a")] {
        kv.range(with(ANN, request)).await.unwrap();
    }
    for request in [
        get("secret"),
        get("log"),
        range("app/", "app1"),
        range("app/", "\0"),
    ] {
        refused(kv.range(with(ANN, request.clone())).await, denied);
        refused(kv.range_stream(with(ANN, request)).await, denied);
    }
    kv.put(with(ANN, put("log", "1"))).await.unwrap();
    let shown = PutRequest {
        prev_kv: true,
        ..put("log", "1")
    };
    refused(kv.put(with(ANN, shown.clone())).await, denied);
    refused(kv.put(with(ANN, put("secret", "1"))).await, denied);
    let seen = DeleteRangeRequest {
        prev_kv: true,
        ..delete("log")
    };
    refused(kv.delete_range(with(ANN, seen.clone())).await, denied);
    let compact = CompactionRequest {
        revision: 2,
        physical: false,
    };
    refused(kv.compact(with(ANN, compact)).await, denied);

    // In a transaction every part counts, taken or not.
    let secret = || Compare {
        key: "secret".into(),
        ..Compare::default()
    };
    let read = |key| operation(request_op::Request::RequestRange(get(key)));
    let write = |request: PutRequest| operation(request_op::Request::RequestPut(request));
    let nested = |request: TxnRequest| operation(request_op::Request::RequestTxn(request));
    let allowed = txn(
        vec![],
        vec![read("app/a"), write(put("app/a", "3"))],
        vec![],
    );
    kv.txn(with(ANN, allowed)).await.unwrap();
    let table = [
        txn(vec![secret()], vec![], vec![]),
        txn(vec![], vec![read("app/a")], vec![read("secret")]),
        txn(vec![], vec![write(shown)], vec![]),
        txn(vec![], vec![], vec![write(put("secret", "1"))]),
        txn(
            vec![],
            vec![operation(request_op::Request::RequestDeleteRange(seen))],
            vec![],
        ),
        txn(
            vec![],
            vec![nested(txn(vec![secret()], vec![], vec![]))],
            vec![],
        ),
        txn(
            vec![],
            vec![nested(txn(vec![], vec![], vec![read("secret")]))],
            vec![],
        ),
    ];
    for request in table {
        let answer = kv.txn(with(ANN, request.clone())).await;
        assert_eq!(answer.unwrap_err().message(), denied.text(), "{request:?}");
        kv.txn(with(ROOT, request)).await.unwrap();
    }
}

#[tokio::test]
async fn calls_for_root_are_refused_to_others() {
    let served = guarded().await;
    let denied = EtcdError::PermissionDenied;
    let mut maintenance = MaintenanceClient::new(served.channel());
    let mut cluster = ClusterClient::new(served.channel());
    let mut auth = auth(&served);
    // Everybody may ask these.
    let status = auth.auth_status(AuthStatusRequest {}).await.unwrap();
    assert!(status.into_inner().enabled);
    let mut health = HealthClient::new(served.channel());
    health.check(HealthCheckRequest::default()).await.unwrap();
    // Users may ask these.
    let status = maintenance.status(StatusRequest {}).await;
    refused(status, EtcdError::UserEmpty);
    maintenance
        .status(with(ANN, StatusRequest {}))
        .await
        .unwrap();
    let members = cluster.member_list(MemberListRequest::default()).await;
    refused(members, EtcdError::UserEmpty);
    let own = AuthUserGetRequest {
        name: "ann".to_owned(),
    };
    let roles = auth.user_get(with(ANN, own)).await.unwrap().into_inner();
    assert_eq!(roles.roles, ["app", "log"]);
    let role = |role: &str| AuthRoleGetRequest {
        role: role.to_owned(),
    };
    let granted = auth.role_get(with(ANN, role("log"))).await.unwrap();
    assert_eq!(granted.into_inner().perm.len(), 1);
    // Only root may ask these.
    let other = AuthUserGetRequest {
        name: "root".to_owned(),
    };
    refused(auth.user_get(with(ANN, other)).await, denied);
    refused(auth.role_get(with(ANN, role("root"))).await, denied);
    refused(
        auth.user_list(with(ANN, AuthUserListRequest {})).await,
        denied,
    );
    refused(
        auth.role_list(with(ANN, AuthRoleListRequest {})).await,
        denied,
    );
    refused(
        auth.auth_disable(with(ANN, AuthDisableRequest {})).await,
        denied,
    );
    refused(
        maintenance
            .defragment(with(ANN, DefragmentRequest {}))
            .await,
        denied,
    );
    refused(
        maintenance
            .hash_kv(with(ANN, HashKvRequest::default()))
            .await,
        denied,
    );
    refused(
        maintenance.snapshot(with(ANN, SnapshotRequest {})).await,
        denied,
    );
    let mut alarm = AlarmRequest::default();
    maintenance.alarm(with(ANN, alarm)).await.unwrap();
    alarm.set_alarm(AlarmType::Nospace);
    for action in [AlarmAction::Activate, AlarmAction::Deactivate] {
        alarm.set_action(action);
        refused(maintenance.alarm(with(ANN, alarm)).await, denied);
        maintenance.alarm(with(ROOT, alarm)).await.unwrap();
    }
    let users = auth.user_list(with(ROOT, AuthUserListRequest {})).await;
    assert_eq!(users.unwrap().into_inner().users, ["ann", "root"]);
    maintenance
        .defragment(with(ROOT, DefragmentRequest {}))
        .await
        .unwrap();
    auth.auth_disable(with(ROOT, AuthDisableRequest {}))
        .await
        .unwrap();
    maintenance.defragment(DefragmentRequest {}).await.unwrap();
}

#[tokio::test]
async fn the_keys_of_a_lease_decide_who_may_use_it() {
    let served = guarded().await;
    let mut leases = LeaseClient::new(served.channel());
    let mut kv = kv(&served);
    let grant = |id| LeaseGrantRequest { id, ttl: 60 };
    refused(leases.lease_grant(grant(1)).await, EtcdError::UserEmpty);
    leases.lease_grant(with(ANN, grant(1))).await.unwrap();
    let attached = |key, lease| PutRequest {
        lease,
        ..put(key, "1")
    };
    kv.put(with(ANN, attached("app/a", 1))).await.unwrap();
    let keys = |id| LeaseTimeToLiveRequest { id, keys: true };
    leases.lease_time_to_live(with(ANN, keys(1))).await.unwrap();
    leases
        .lease_leases(with(ANN, LeaseLeasesRequest {}))
        .await
        .unwrap();

    kv.put(with(ROOT, attached("secret", 1))).await.unwrap();
    let denied = EtcdError::PermissionDenied;
    refused(leases.lease_time_to_live(with(ANN, keys(1))).await, denied);
    let listed = leases.lease_leases(with(ANN, LeaseLeasesRequest {})).await;
    refused(listed, denied);
    refused(kv.put(with(ANN, attached("app/b", 1))).await, denied);
    let revoke = LeaseRevokeRequest { id: 1 };
    refused(leases.lease_revoke(with(ANN, revoke)).await, denied);
    let renewals =
        futures_util::stream::iter([quorate::proto::etcdserverpb::LeaseKeepAliveRequest { id: 1 }]);
    let renewed = leases.lease_keep_alive(with(ANN, renewals)).await.unwrap();
    refused(renewed.into_inner().next().await.unwrap(), denied);
    leases.lease_revoke(with(ROOT, revoke)).await.unwrap();
}

#[tokio::test]
async fn a_watch_ends_when_its_right_does() {
    let served = guarded().await;
    let as_ann = |request: &mut Request<()>| {
        request.metadata_mut().insert("token", ANN.parse().unwrap());
    };
    let create = |key: &'static str, end: &'static str| WatchCreateRequest {
        key: key.into(),
        range_end: end.into(),
        ..WatchCreateRequest::default()
    };
    let mut nobody = Watching::start(&served).await;
    nobody.create(create("app/a", ""));
    let answer = nobody.next().await;
    assert!(answer.created && answer.canceled && answer.watch_id == -1);
    assert_eq!(
        answer.cancel_reason,
        "rpc error: code = InvalidArgument desc = etcdserver: user name is empty"
    );
    let mut watching = Watching::with_headers(&served, as_ann).await;
    for (key, end) in [("secret", ""), ("app/", "\0"), ("", "\0"), ("app/", "app1")] {
        watching.create(create(key, end));
        let answer = watching.next().await;
        let reason = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
        assert_eq!((answer.canceled, &answer.cancel_reason[..]), (true, reason));
    }
    watching.create(create("app/", "app0"));
    assert!(watching.next().await.created);
    let mut kv = kv(&served);
    kv.put(with(ROOT, put("app/a", "2"))).await.unwrap();
    assert_eq!(watching.next().await.events.len(), 1);
    assert!(watching.next().now_or_never().is_none());

    let revoke = AuthUserRevokeRoleRequest {
        name: "ann".to_owned(),
        role: "app".to_owned(),
    };
    auth(&served)
        .user_revoke_role(with(ROOT, revoke))
        .await
        .unwrap();
    kv.put(with(ROOT, put("app/a", "hidden"))).await.unwrap();
    let last = watching.next().await;
    assert!(last.canceled && last.events.is_empty(), "{last:?}");
}

#[tokio::test]
async fn a_lock_takes_rights_on_its_name() {
    let served = guarded().await;
    let mut locks = LockClient::new(served.channel());
    let lock = |name: &'static str| LockRequest {
        name: name.into(),
        lease: 0,
    };
    locks.lock(with(ANN, lock("app/lock"))).await.unwrap();
    let denied = locks.lock(with(ANN, lock("secret"))).await.unwrap_err();
    // As in etcd, these errors have no code of their own.
    let denied = (denied.code(), denied.message());
    assert_eq!(denied, (Code::Unknown, EtcdError::PermissionDenied.text()));
    let nobody = locks.lock(lock("app/lock")).await.unwrap_err();
    assert_eq!(nobody.message(), EtcdError::UserEmpty.text());
}

#[tokio::test]
async fn a_password_can_be_changed_by_its_hash() {
    let served = guarded().await;
    let (mut auth, name) = (auth(&served), || "bob".to_owned());
    let user = AuthUserAddRequest {
        name: name(),
        ..AuthUserAddRequest::default()
    };
    auth.user_add(with(ROOT, user)).await.unwrap();
    let hash = bcrypt::hash_with_salt("his", 4, [1; 16]).unwrap();
    let change = AuthUserChangePasswordRequest {
        name: name(),
        password: String::new(),
        hashed_password: STANDARD.encode(hash.to_string()),
    };
    auth.user_change_password(with(ROOT, change)).await.unwrap();
    let login = AuthenticateRequest {
        name: name(),
        password: "his".to_owned(),
    };
    auth.authenticate(login).await.unwrap();
}
