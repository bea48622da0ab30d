//! A node that wants TLS, a client certificate and a user.

use quorate_base::proto::authpb::Permission;
use quorate_base::proto::authpb::permission::Type;
use quorate_base::proto::etcdserverpb::auth_client::AuthClient;
use quorate_base::proto::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserGrantRoleRequest,
};
use quorate_cli::client::{Channel, Endpoint};
use quorate_cli::exit::Failure;

use crate::loads::LOADS;
use crate::node::Node;
use crate::running::quorate;

/// No user has the name of this certificate, so the certificate alone gives no right.
const TLS: &str = "--cacert ca.crt --cert app.crt --key app.key";

/// Adds `root`, and `ann` who may use only the prefixes of the loads. Turns authentication on.
async fn add_users(port: u16) -> Result<(), Failure> {
    let channel = Channel::connect(&Endpoint::local(port)).await?;
    let mut auth = AuthClient::with_origin(channel.clone(), channel.origin());
    for name in ["root", "ann"] {
        let add = AuthUserAddRequest {
            name: name.into(),
            password: "word".into(),
            ..AuthUserAddRequest::default()
        };
        auth.user_add(add).await?;
        auth.role_add(AuthRoleAddRequest { name: name.into() })
            .await?;
        let (user, role) = (name.into(), name.into());
        auth.user_grant_role(AuthUserGrantRoleRequest { user, role })
            .await?;
    }
    for prefix in ["load", "create", "update"] {
        let perm = Some(Permission {
            perm_type: Type::Readwrite.into(),
            key: format!("/{prefix}/").into(),
            range_end: format!("/{prefix}0").into(),
        });
        let name = "ann".into();
        auth.role_grant_permission(AuthRoleGrantPermissionRequest { name, perm })
            .await?;
    }
    auth.auth_enable(AuthEnableRequest {}).await?;
    Ok(())
}

fn secured(tokens: &str) -> Node {
    let node = Node::new();
    quorate_cli::block_on(add_users(node.port)).unwrap();
    let node = node.restart(&["--client-cert-auth", "--auth-token", tokens]);
    for name in ["app", "ann"] {
        let output = node.run(quorate(&["client-cert", name]));
        assert!(output.status.success(), "{output:?}");
    }
    node
}

#[test]
fn each_load_measures_a_node_with_tls_and_users_and_a_refusal_says_why() {
    let node = secured("simple");
    for load in LOADS.into_iter().chain(["put --total 150 --leader"]) {
        node.measures(&format!("{load} {TLS} --user ann:word"), 150);
    }
    node.measures(
        "put --total 9 --cacert ca.crt --cert ann.crt --key ann.key",
        9,
    );

    for (line, reason) in [
        (format!("put {TLS}"), "permission denied"),
        (
            format!("put {TLS} --user ann --password wrong"),
            "authentication failed",
        ),
        (
            format!("put {TLS} --user ann:word --prefix /other/"),
            "permission denied",
        ),
        (
            format!("watch {TLS} --user ann:word --prefix /other/"),
            "permission denied",
        ),
        (
            "put --cacert app.crt".to_owned(),
            "invalid peer certificate",
        ),
        ("put --cacert app.key".to_owned(), "app.key: no certificate"),
    ] {
        let output = node.bench(&format!("{line} --total 1"));
        assert!(!output.status.success(), "{line}");
        let output = format!("{output:?}");
        assert!(output.contains(reason), "{line}: {output}");
    }
}

/// A token ends within two seconds, and the pauses of the load take three.
#[test]
fn a_token_that_expires_during_a_load_fails_no_request() {
    let node = secured("jwt,sign-method=HS256,priv-key=secret,ttl=1s");
    let load = "put --clients 4 --every-ms 100 --total 124";
    node.measures(&format!("{load} {TLS} --user ann:word"), 124);
}
