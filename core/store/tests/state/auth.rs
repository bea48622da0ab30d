//! Users and roles: the commands that change them, and the rights by which commands are judged.

use proptest::prelude::*;
use quorate_base::etcd_error::EtcdError;
use quorate_base::proto::authpb::{Permission, permission::Type};
use quorate_base::proto::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest, AuthUserDeleteRequest, AuthUserGrantRoleRequest,
    AuthUserRevokeRoleRequest, PutRequest,
};
use quorate_base::proto::store::command::Body;
use quorate_base::proto::store::{
    AuthDisable, Caller, Command, LeaseRevoke, PasswordChange, UserAdd,
};
use quorate_store::state::{self, Durability, Rejection, Response, SystemResponse};

use super::driver::{Driver, compact, delete, grant, log_id, put};
use super::random::send;

const DONE: Response = Response::System(SystemResponse::Done);

fn rejected(error: EtcdError) -> Response {
    Response::Rejected(Rejection::Auth(error))
}

fn enable() -> Body {
    Body::AuthEnable(AuthEnableRequest {})
}

fn disable() -> Body {
    Body::AuthDisable(AuthDisable::default())
}

fn user(name: &str) -> Body {
    Body::UserAdd(UserAdd {
        name: name.to_owned(),
        password_hash: "hash".into(),
        no_password: false,
    })
}

fn forget_user(name: &str) -> Body {
    let name = name.to_owned();
    Body::UserDelete(AuthUserDeleteRequest { name })
}

fn password(name: &str) -> Body {
    Body::PasswordChange(PasswordChange {
        name: name.to_owned(),
        password_hash: "other".into(),
    })
}

fn give(user: &str, role: &str) -> Body {
    Body::UserGrantRole(AuthUserGrantRoleRequest {
        user: user.to_owned(),
        role: role.to_owned(),
    })
}

fn take(name: &str, role: &str) -> Body {
    Body::UserRevokeRole(AuthUserRevokeRoleRequest {
        name: name.to_owned(),
        role: role.to_owned(),
    })
}

fn role(name: &str) -> Body {
    let name = name.to_owned();
    Body::RoleAdd(AuthRoleAddRequest { name })
}

fn forget_role(role: &str) -> Body {
    let role = role.to_owned();
    Body::RoleDelete(AuthRoleDeleteRequest { role })
}

fn permit(role: &str, kind: Type, key: &'static str, end: &'static str) -> Body {
    Body::RoleGrantPermission(AuthRoleGrantPermissionRequest {
        name: role.to_owned(),
        perm: Some(Permission {
            perm_type: kind.into(),
            key: key.into(),
            range_end: end.into(),
        }),
    })
}

fn forbid(role: &str, key: &'static str, end: &'static str) -> Body {
    Body::RoleRevokePermission(AuthRoleRevokePermissionRequest {
        role: role.to_owned(),
        key: key.into(),
        range_end: end.into(),
    })
}

/// Applies a command of a user whose certificate names it, or of nobody.
fn ask(driver: &mut Driver, name: &str, body: Body) -> Response {
    let caller = (!name.is_empty()).then(|| Caller {
        user: name.to_owned(),
        revision: 0,
    });
    apply(driver, caller, body)
}

fn apply(driver: &mut Driver, caller: Option<Caller>, body: Body) -> Response {
    driver.index += 1;
    let command = Command {
        caller,
        ..state::command(body)
    };
    let mut batch = driver.state.begin().unwrap();
    let response = batch.apply(log_id(driver.index), Some(&command), None);
    batch.commit(Durability::Lazy).unwrap();
    response.unwrap()
}

/// Authentication is on. Ann may read and write the keys from `a` to `c`, and `x`.
fn with_ann() -> Driver {
    let mut driver = Driver::new();
    let setting = [
        user("root"),
        give("root", "root"),
        user("ann"),
        role("app"),
        role("extra"),
        permit("app", Type::Readwrite, "a", "b"),
        permit("extra", Type::Readwrite, "b", "c"),
        permit("extra", Type::Readwrite, "x", ""),
        give("ann", "extra"),
        give("ann", "app"),
        grant(1),
        enable(),
    ];
    for response in driver.apply_all(&setting) {
        assert!(!matches!(response, Response::Rejected(_)), "{response:?}");
    }
    driver
}

/// Every command about users with its response, in a state that earlier lines made.
#[test]
fn users_and_roles_change_as_in_etcd() {
    use EtcdError as E;
    let mut driver = Driver::new();
    let steps = [
        (enable(), Some(E::RootUserNotExist)),
        (user(""), Some(E::UserEmpty)),
        (user("root"), None),
        (user("root"), Some(E::UserAlreadyExists)),
        (enable(), Some(E::RootRoleNotExist)),
        (give("ann", "root"), Some(E::UserNotFound)),
        (give("root", "app"), Some(E::RoleNotFound)),
        // This role may be given although nobody has added it.
        (give("root", "root"), None),
        (give("root", "root"), None),
        (role(""), Some(E::RoleEmpty)),
        (role("app"), None),
        (role("app"), Some(E::RoleAlreadyExists)),
        (
            Body::RoleGrantPermission(AuthRoleGrantPermissionRequest::default()),
            Some(E::PermissionNotGiven),
        ),
        (permit("no", Type::Read, "a", ""), Some(E::RoleNotFound)),
        (
            permit("app", Type::Read, "", "b"),
            Some(E::InvalidAuthManagement),
        ),
        (
            permit("app", Type::Read, "b", "a"),
            Some(E::InvalidAuthManagement),
        ),
        (permit("app", Type::Read, "b", "\0"), None),
        (forbid("no", "b", "\0"), Some(E::RoleNotFound)),
        (forbid("app", "b", ""), Some(E::PermissionNotGranted)),
        (forbid("app", "b", "\0"), None),
        (user("ann"), None),
        (take("bob", "app"), Some(E::UserNotFound)),
        (take("ann", "app"), Some(E::RoleNotGranted)),
        (give("ann", "app"), None),
        (password("bob"), Some(E::UserNotFound)),
        (password("ann"), None),
        (forget_role("app"), None),
        (take("ann", "app"), Some(E::RoleNotGranted)),
        (forget_role("app"), Some(E::RoleNotFound)),
        (forget_user("ann"), None),
        (forget_user("ann"), Some(E::UserNotFound)),
        (enable(), None),
        (enable(), None),
        (forget_user("root"), Some(E::InvalidAuthManagement)),
        (forget_role("root"), Some(E::InvalidAuthManagement)),
        (take("root", "root"), Some(E::InvalidAuthManagement)),
        (disable(), None),
        (take("root", "root"), None),
        (forget_user("root"), None),
    ];
    for (step, (body, error)) in steps.into_iter().enumerate() {
        let response = ask(&mut driver, "root", body);
        assert_eq!(response, error.map_or(DONE, rejected), "step {step}");
    }
}

#[test]
fn a_command_needs_rights_when_it_is_applied() {
    let mut driver = with_ann();
    let denied = rejected(EtcdError::PermissionDenied);
    let passes = |response: Response| assert!(!matches!(response, Response::Rejected(_)));
    passes(ask(&mut driver, "ann", put("a1", "1")));
    passes(ask(&mut driver, "ann", put("x", "1")));
    passes(ask(&mut driver, "root", put("d", "1")));
    assert_eq!(ask(&mut driver, "ann", put("d", "1")), denied);
    assert_eq!(ask(&mut driver, "ann", delete("x1")), denied);
    assert_eq!(ask(&mut driver, "ann", compact(2)), denied);
    assert_eq!(ask(&mut driver, "ann", disable()), denied);
    assert_eq!(ask(&mut driver, "bob", put("a1", "1")), denied);
    let nobody = rejected(EtcdError::UserEmpty);
    assert_eq!(ask(&mut driver, "", put("a1", "1")), nobody);
    assert_eq!(ask(&mut driver, "", grant(2)), nobody);
    // The role is taken away after the client was admitted and before its command is applied.
    ask(&mut driver, "root", take("ann", "app"));
    assert_eq!(ask(&mut driver, "ann", put("a1", "1")), denied);
    passes(ask(&mut driver, "ann", put("b1", "1")));
}

#[test]
fn a_new_password_ends_what_was_allowed_by_the_old_one() {
    let mut driver = with_ann();
    let shared = state::SharedAuth::default();
    driver.state.show_auth(shared.clone());
    let login = |name: &str| Caller {
        user: name.to_owned(),
        revision: shared.get().revision(),
    };
    let (ann, root) = (login("ann"), login("root"));
    let old = rejected(EtcdError::AuthOldRevision);
    let write = |driver: &mut Driver, caller: &Caller| {
        apply(driver, Some(caller.clone()), put("a1", "1")) != old
    };
    assert!(write(&mut driver, &ann));
    ask(&mut driver, "root", password("ann"));
    assert!(!write(&mut driver, &ann) && write(&mut driver, &root));
    let ann = login("ann");
    assert!(write(&mut driver, &ann));
    // A user of the same name is another one.
    ask(&mut driver, "root", forget_user("ann"));
    assert!(!write(&mut driver, &ann));
    ask(&mut driver, "root", user("ann"));
    assert!(!write(&mut driver, &ann));
    ask(&mut driver, "root", disable());
    ask(&mut driver, "root", enable());
    assert!(!write(&mut driver, &root) && write(&mut driver, &login("root")));
}

#[test]
fn a_lease_takes_the_right_to_write_its_keys() {
    let mut driver = with_ann();
    let attach = |key: &'static str| {
        Body::Put(PutRequest {
            key: key.into(),
            lease: 1,
            ..PutRequest::default()
        })
    };
    let revoke = |expired_in_term| {
        Body::LeaseRevoke(LeaseRevoke {
            id: 1,
            expired_in_term,
            granted_at: 0,
        })
    };
    let denied = rejected(EtcdError::PermissionDenied);
    for key in ["a1", "a2", "b1", "x"] {
        let attached = ask(&mut driver, "ann", attach(key));
        assert!(matches!(attached, Response::Put(_)), "{attached:?}");
    }
    ask(&mut driver, "root", attach("x1"));
    assert_eq!(ask(&mut driver, "ann", attach("a3")), denied);
    assert_eq!(ask(&mut driver, "ann", revoke(0)), denied);
    // The leader needs no user to revoke an expired lease.
    assert!(matches!(
        ask(&mut driver, "", revoke(1)),
        Response::LeaseRevoke(_)
    ));
}

#[test]
fn an_operator_turns_authentication_off_without_a_user() {
    let mut driver = with_ann();
    let by = |by_operator| Body::AuthDisable(AuthDisable { by_operator });
    assert_eq!(
        ask(&mut driver, "", by(false)),
        rejected(EtcdError::UserEmpty)
    );
    assert_eq!(ask(&mut driver, "", by(true)), DONE);
    assert!(matches!(
        ask(&mut driver, "", put("d", "1")),
        Response::Put(_)
    ));
}

#[test]
fn users_survive_a_restart_and_travel_with_a_snapshot() {
    let mut driver = with_ann().reopen();
    let denied = rejected(EtcdError::PermissionDenied);
    assert_eq!(ask(&mut driver, "ann", put("d", "1")), denied);
    let mut receiver = Driver::new();
    receiver.apply(user("old"));
    send(&driver, &mut receiver);
    let digest = |driver: &Driver| driver.state.snapshots().digest().unwrap();
    assert_eq!(digest(&driver), digest(&receiver));
    assert_eq!(ask(&mut receiver, "ann", put("d", "1")), denied);
    assert!(matches!(
        ask(&mut receiver, "ann", put("a", "1")),
        Response::Put(_)
    ));
    let mut receiver = receiver.reopen();
    assert_eq!(
        ask(&mut receiver, "root", forget_user("old")),
        rejected(EtcdError::UserNotFound)
    );
}

#[test]
fn a_batch_that_is_dropped_takes_back_its_users() {
    let mut driver = with_ann();
    let shared = state::SharedAuth::default();
    driver.state.show_auth(shared.clone());
    let before = shared.get();
    let mut batch = driver.state.begin().unwrap();
    let off = state::command(Body::AuthDisable(AuthDisable { by_operator: true }));
    batch
        .apply(log_id(driver.index + 1), Some(&off), None)
        .unwrap();
    drop(batch);
    assert_eq!(shared.get(), before);
    assert_eq!(
        ask(&mut driver, "", put("a", "1")),
        rejected(EtcdError::UserEmpty)
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    /// The digest does not depend on how the state came about.
    #[test]
    fn replicas_with_the_same_users_are_equal(steps in prop::collection::vec((0..6_usize, 0..3_usize), 1..20)) {
        let names = ["root", "ann", "app"];
        let bodies = steps.into_iter().map(|(kind, name)| match kind {
            0 => user(names[name]),
            1 => role(names[name]),
            2 => give(names[name], "root"),
            3 => forget_user(names[name]),
            4 => permit(names[name], Type::Read, "a", "b"),
            _ => forget_role(names[name]),
        });
        let bodies: Vec<_> = bodies.collect();
        let (mut at_once, mut one_by_one) = (Driver::new(), Driver::new());
        let answers = at_once.apply_all(&bodies);
        for (body, answer) in bodies.into_iter().zip(answers) {
            prop_assert_eq!(one_by_one.apply(body), answer);
        }
        let one_by_one = one_by_one.reopen();
        let digest = |driver: &Driver| driver.state.snapshots().digest().unwrap();
        prop_assert_eq!(digest(&at_once), digest(&one_by_one));
    }
}
