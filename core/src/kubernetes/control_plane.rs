//! The half of a plan with the API server, the controllers and the scheduler.

use std::net::{Ipv4Addr, SocketAddrV4};

use serde_json::{Value, json};

use super::arguments::ENCRYPTION;
use super::context::api_server;
use super::decide::Fact;
use super::host::{API_ADDRESS_PORT, API_NAME, Program, Request};
use super::plan::{ADMIN_CONFIG, Draft, REMOTE_CONFIG};
use super::progress::api_epoch;
use super::purpose::{ADMINS, DNS, FRONT_PROXY, KUBELET_CALLER, Purpose, member_group};
use crate::ids::NodeId;
use crate::proto::store::Encryption;
use crate::tls::pem;

/// The loopback port with the health and the metrics of the controller-manager.
pub const CONTROLLERS_PORT: u16 = 10257;
/// The same of the scheduler.
pub const SCHEDULER_PORT: u16 = 10259;

/// Adds the three programs and the operator's files. `None` while a key is missing.
pub(super) fn add(draft: &mut Draft<'_>) -> Option<()> {
    let own = api_server(&draft.me.seat)?;
    add_api_server(draft, own)?;
    add_controllers(draft, own)?;
    let (arguments, liveness) = add_client(draft, Purpose::Scheduler, own, SCHEDULER_PORT)?;
    draft.launch(Program::Scheduler, arguments, &[Fact::OwnApi], liveness);

    let me = draft.me;
    let admin = draft.kubeconfig(Purpose::Admin, &[("local", draft.local.balancer())])?;
    draft.reloaded_file(ADMIN_CONFIG, admin);
    let servers = me.seats.iter().filter_map(|seat| {
        let row = me.view.members.get(&NodeId(seat.node))?;
        Some((row.name.as_str(), api_server(seat)?))
    });
    let mut servers: Vec<_> = servers.collect();
    servers.sort_by_key(|(name, _)| (*name != me.row.name, *name));
    let mut user = Purpose::Admin;
    if let Some(address) = me.ranges.api_address {
        // No member's name has a colon.
        servers.insert(
            0,
            ("quorate:api", SocketAddrV4::new(address, API_ADDRESS_PORT)),
        );
        user = Purpose::Operator;
    }
    let remote = draft.kubeconfig(user, &servers)?;
    draft.reloaded_file(REMOTE_CONFIG, remote);
    Some(())
}

/// The arguments that the controllers and the scheduler have in common, and their probe.
fn add_client(
    draft: &mut Draft<'_>,
    purpose: Purpose,
    own: SocketAddrV4,
    port: u16,
) -> Option<(Vec<String>, Option<Request>)> {
    let kubeconfig = draft.login(purpose, own)?;
    let mut arguments = vec![format!("--kubeconfig={kubeconfig}")];
    if !draft.local.has_health_ports {
        arguments.push("--secure-port=0".to_owned());
        return Some((arguments, None));
    }
    let serving = draft.credential(Purpose::Health)?;
    let serving = draft.file(
        "etc/health.pem",
        serving.certificate_pem() + &serving.key_pem(),
    );
    arguments.extend([
        "--bind-address=127.0.0.1".to_owned(),
        format!("--secure-port={port}"),
        format!("--tls-cert-file={serving}"),
        format!("--tls-private-key-file={serving}"),
        format!("--client-ca-file={}", draft.authority()),
        format!("--authentication-kubeconfig={kubeconfig}"),
        format!("--authorization-kubeconfig={kubeconfig}"),
        // The ConfigMap that it would look up also has the CAs from before a rotation.
        "--authentication-skip-lookup".to_owned(),
    ]);
    let trusted = Some(draft.me.keys.proxy_ca.clone());
    let probe = Request::get(
        SocketAddrV4::new(Ipv4Addr::LOCALHOST, port),
        trusted,
        "/healthz",
    );
    Some((arguments, Some(probe)))
}

/// Adds the key that signs the tokens of service accounts. Returns its path.
fn add_accounts_key(draft: &mut Draft<'_>) -> Option<String> {
    let secrets = draft.held.secrets.as_ref();
    let secrets = secrets.filter(|held| held.are(draft.me.keys))?;
    let key = pem::pkcs8_to_pem(&secrets.accounts.to_pkcs8());
    Some(draft.file("etc/accounts.key", key.as_str().to_owned()))
}

fn add_api_server(draft: &mut Draft<'_>, own: SocketAddrV4) -> Option<()> {
    let (me, signing_key) = (draft.me, add_accounts_key(draft)?);
    let public_key = pem::public_key_to_pem(&me.keys.accounts_key);
    let public_key = draft.file("etc/accounts.pub", public_key);
    let authority = draft.authority();
    let proxy_authority = pem::certificate_to_pem(&me.keys.proxy_ca[..].into());
    let proxy_authority = draft.file("etc/front-proxy-ca.crt", proxy_authority);
    // All API servers renew at about the same time, so a renewal must restart none of them.
    let serving = draft.reloaded_credential(Purpose::ApiServer)?;
    let caller = draft.reloaded_credential(Purpose::KubeletCaller)?;
    let proxy = draft.reloaded_credential(Purpose::FrontProxy)?;
    let policy = draft.file("etc/policy.jsonl", policy());
    let authorization = add_authorization(draft);
    let encryption = match &me.view.kubernetes.as_ref()?.encryption {
        Some(state) => Some(add_encryption(draft, state)?),
        None => None,
    };
    let mut arguments = vec![
        format!("--etcd-servers={}", draft.local.store),
        format!("--bind-address={}", own.ip()),
        format!("--advertise-address={}", own.ip()),
        format!("--secure-port={}", own.port()),
        format!("--tls-cert-file={serving}"),
        format!("--tls-private-key-file={serving}"),
        format!("--client-ca-file={authority}"),
        format!("--authorization-config={authorization}"),
        format!("--authorization-policy-file={policy}"),
        // A Service with the members' addresses as `externalIPs` would cut the links of Raft.
        "--enable-admission-plugins=NodeRestriction,DenyServiceExternalIPs".to_owned(),
        // Without it, open watches keep a server from ending.
        "--shutdown-watch-termination-grace-period=1s".to_owned(),
        "--allow-privileged".to_owned(),
        format!("--service-cluster-ip-range={}", me.ranges.services),
        format!("--service-account-issuer=https://{API_NAME}"),
        format!("--service-account-key-file={public_key}"),
        format!("--service-account-signing-key-file={signing_key}"),
        format!("--kubelet-certificate-authority={authority}"),
        format!("--kubelet-client-certificate={caller}"),
        format!("--kubelet-client-key={caller}"),
        "--kubelet-preferred-address-types=InternalIP".to_owned(),
        format!("--requestheader-client-ca-file={proxy_authority}"),
        format!("--requestheader-allowed-names={FRONT_PROXY}"),
        "--requestheader-username-headers=X-Remote-User".to_owned(),
        "--requestheader-group-headers=X-Remote-Group".to_owned(),
        "--requestheader-extra-headers-prefix=X-Remote-Extra-".to_owned(),
        format!("--proxy-client-cert-file={proxy}"),
        format!("--proxy-client-key-file={proxy}"),
    ];
    if draft.local.pods.is_none() {
        // Without kube-proxy, calls to webhooks and aggregated APIs must go straight to the pods.
        arguments.push("--enable-aggregator-routing".to_owned());
    }
    if own.ip().is_loopback() {
        // The Service `kubernetes` cannot have a loopback address.
        arguments.push("--endpoint-reconciler-type=none".to_owned());
    }
    if !me.settings.upstream_timers {
        arguments.push("--default-not-ready-toleration-seconds=10".to_owned());
        arguments.push("--default-unreachable-toleration-seconds=10".to_owned());
    }
    // The whole of `/livez` fails while the store has no quorum, and a restart would not help.
    let trusted = Some(me.keys.cluster_ca.clone());
    let liveness = Request::get(own, trusted, "/livez?exclude=etcd");
    let launch = draft.launch(
        Program::ApiServer,
        arguments,
        &[Fact::Store],
        Some(liveness),
    );
    // Not in the fingerprint, because the API servers take the key in turn.
    launch.arguments.extend(encryption);
    launch.epoch = api_epoch(me.view);
    Some(())
}

/// Returns the argument. An API server writes with the first provider, and reads with all.
fn add_encryption(draft: &mut Draft<'_>, state: &Encryption) -> Option<String> {
    let key = draft
        .held
        .secrets_key
        .as_ref()
        .filter(|it| it.name() == state.key_name)?;
    let keys = json!([{"name": key.name(), "secret": key.to_text()}]);
    let mut providers = [
        json!({"identity": {}}),
        json!({"secretbox": {"keys": keys}}),
    ];
    if state.in_use {
        providers.reverse();
    }
    let configuration = json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": providers}],
    });
    let file = draft.reloaded_file("etc/encryption.json", configuration.to_string());
    Some(format!("--{ENCRYPTION}={file}"))
}

/// The leases of the leader election keep their defaults. Shorter ones gain little, and a busy
/// machine loses them.
fn add_controllers(draft: &mut Draft<'_>, own: SocketAddrV4) -> Option<()> {
    let (me, signing_key) = (draft.me, add_accounts_key(draft)?);
    let (mut arguments, liveness) =
        add_client(draft, Purpose::ControllerManager, own, CONTROLLERS_PORT)?;
    arguments.extend([
        format!("--root-ca-file={}", draft.authority()),
        // Without the key, Secrets of the type `service-account-token` stay empty.
        format!("--service-account-private-key-file={signing_key}"),
        "--use-service-account-credentials".to_owned(),
        // It creates this directory, by default in `/usr`.
        format!("--flex-volume-plugin-dir={}", draft.path("flex-volumes")),
    ]);
    if me.settings.foreign_network {
        arguments.push("--allocate-node-cidrs".to_owned());
        arguments.push(format!("--cluster-cidr={}", me.ranges.pods));
    }
    if !me.settings.upstream_timers {
        arguments.push("--node-monitor-grace-period=16s".to_owned());
        arguments.push("--node-monitor-period=2s".to_owned());
    }
    draft.launch(
        Program::ControllerManager,
        arguments,
        &[Fact::OwnApi],
        liveness,
    );
    Some(())
}

/// Kubernetes cannot revoke a certificate. So the first authorizer is a webhook that matches only
/// removed members, has no server, and denies when it fails. The API server reloads this file.
fn add_authorization(draft: &mut Draft<'_>) -> String {
    let nowhere = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "nowhere",
        "clusters": [{"name": "nowhere", "cluster": {
            "server": "https://127.0.0.1:1",
            "certificate-authority": draft.path("etc/front-proxy-ca.crt"),
        }}],
        "users": [{"name": "nobody", "user": {}}],
        "contexts": [{"name": "nowhere", "context": {"cluster": "nowhere", "user": "nobody"}}],
    });
    let nowhere = draft.file("etc/nowhere.conf", nowhere.to_string());
    // The list has the present members, because the removed ones have no bound.
    let members = draft.me.view.members.keys();
    let members = Value::from_iter(members.map(|node| member_group(node.0)));
    let is_removed = format!(
        "has(request.groups) && request.groups.exists(g, g.startsWith('member:') && !(g in {members}))"
    );
    let configuration = json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "AuthorizationConfiguration",
        "authorizers": [
            {"type": "Webhook", "name": "removed", "webhook": {
                "timeout": "1s",
                "failurePolicy": "Deny",
                "subjectAccessReviewVersion": "v1",
                "matchConditionSubjectAccessReviewVersion": "v1",
                "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": nowhere},
                "matchConditions": [{"expression": is_removed}],
            }},
            {"type": "Node", "name": "node"},
            {"type": "RBAC", "name": "rbac"},
            {"type": "ABAC", "name": "abac"},
        ],
    });
    draft.reloaded_file("etc/authorization.json", format!("{configuration:#}\n"))
}

/// The rights of our own users. They are in a file, because only `system:masters` could create the
/// first role binding. No change of RBAC locks the operator out.
///
/// A rule of this file also allows all subresources. So DNS reads Services as kube-proxy does, by
/// RBAC: a rule for them would let every worker call `services/proxy`.
fn policy() -> String {
    let rules = [
        json!({"group": ADMINS, "namespace": "*", "apiGroup": "*", "resource": "*"}),
        json!({"group": ADMINS, "nonResourcePath": "*"}),
        json!({"user": KUBELET_CALLER, "namespace": "*", "apiGroup": "", "resource": "nodes"}),
        json!({"group": DNS, "readonly": true, "namespace": "*", "resource": "namespaces"}),
    ];
    let mut lines = String::new();
    for rule in rules {
        let version = "abac.authorization.kubernetes.io/v1beta1";
        lines += &json!({"apiVersion": version, "kind": "Policy", "spec": rule}).to_string();
        lines.push('\n');
    }
    lines
}
