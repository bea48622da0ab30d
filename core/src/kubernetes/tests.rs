//! Tests of the pure parts over one cluster: the control plane `m1` and the worker `m2`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use super::context::{Held, Seated};
use super::credential::Credential;
use super::host::Program;
use super::plan::Plan;
use super::purpose::{Purpose, member_group};
use super::secrets::Secrets;
use super::{Error, Local, Pods, status};
use crate::ids::{ClusterId, Epoch, NodeId};
use crate::membership::MemberView;
use crate::proto::join::ProgramsReply;
use crate::proto::store::{Kubernetes, KubernetesSettings, Member, Seat, Tombstone};
use crate::runtime::WallTime;
use crate::tls::ApiKey;

pub(super) const NOW: WallTime = WallTime::from_millis(1_764_000_000_000);
pub(super) const CONTROL_PLANE: NodeId = NodeId(1);
pub(super) const WORKER: NodeId = NodeId(2);

fn local() -> Local {
    Local {
        directory: "/data/kubernetes".into(),
        store: "unix:///data/kubernetes/store.socket".to_owned(),
        enable: None,
        options: super::Options::default(),
        node_ip: None,
        machine_ip: Some(Ipv4Addr::new(192, 0, 2, 77)),
        api_port: 6443,
        has_health_ports: true,
        api_minor: 34,
        version: "1.34.3".to_owned(),
        pods: Some(Pods {
            minor: 34,
            ..Pods::default()
        }),
    }
}

pub(super) fn cluster() -> (MemberView, Arc<Secrets>) {
    let secrets = Secrets::create(1, NOW).unwrap();
    let mut view = MemberView::empty(ClusterId(1), Epoch(1), Vec::new());
    let mut seats = Vec::new();
    for (subnet, node) in (0..).zip([CONTROL_PLANE, WORKER]) {
        let row = Member {
            id: node.0,
            name: format!("m{}", node.0),
            peer_addresses: vec![format!("192.0.2.{}:2380", node.0)],
            spare_only: node == WORKER,
            ..Member::default()
        };
        seats.push(Seat {
            subnet,
            ..local().seat(&row)
        });
        view.members.insert(node, row);
    }
    view.kubernetes = Some(Kubernetes {
        settings: Some(KubernetesSettings {
            pod_range: "10.244.0.0/16".to_owned(),
            service_range: "10.96.0.0/16".to_owned(),
            ..KubernetesSettings::default()
        }),
        keys: Some(secrets.public.clone()),
        seats,
        ..Kubernetes::default()
    });
    (view, Arc::new(secrets))
}

/// Every credential that the signer grants to a member that asks for all.
pub(super) fn ask_for_all(view: &MemberView, node: NodeId, secrets: &Arc<Secrets>) -> Held {
    let member = Seated::of(view, node).unwrap();
    let credentials = Purpose::ALL.into_iter().filter_map(|purpose| {
        let key = ApiKey::generate().unwrap();
        let issued = secrets.certify(&member, purpose, &key.spki(), NOW).ok()?;
        let credential = Credential::new(key, issued, purpose.authority(member.keys));
        Some((purpose, credential.unwrap()))
    });
    Held {
        secrets: Some(Arc::clone(secrets)).filter(|_| node != WORKER),
        credentials: credentials.collect(),
        secrets_key: None,
    }
}

pub(super) fn plan(view: &MemberView, node: NodeId, held: &Held) -> Plan {
    Plan::of(&local(), Seated::of(view, node).unwrap(), held).unwrap()
}

/// The programs that a change from one plan to the other restarts.
fn restarted(before: &Plan, after: &Plan) -> Vec<Program> {
    let differs = |it: &Program| before.launches[it].fingerprint != after.launches[it].fingerprint;
    before.launches.keys().copied().filter(differs).collect()
}

#[test]
fn worker_gets_only_the_certificates_of_its_own_node() {
    let (mut view, secrets) = cluster();
    // Not even a wrong seat gives it more.
    view.kubernetes.as_mut().unwrap().seats[1].api_minor = 34;
    let held = ask_for_all(&view, WORKER, &secrets);
    let granted: Vec<_> = held.credentials.keys().map(|it| it.name()).collect();
    assert_eq!(granted, ["kubelet", "kubelet-server", "proxy", "dns"]);
    let server = &held.credentials[&Purpose::KubeletServer].subject;
    assert_eq!(Vec::from_iter(&server.hosts), ["192.0.2.2"]);
    assert_eq!(
        held.credentials[&Purpose::Kubelet].subject.name,
        "system:node:m2"
    );
}

#[test]
fn removal_denies_every_client_certificate_of_the_member_and_ends_its_watches() {
    let (mut view, secrets) = cluster();
    let held = ask_for_all(&view, CONTROL_PLANE, &secrets);
    assert_eq!(held.credentials.len(), Purpose::ALL.len() - 1);
    for Credential { subject, .. } in held.credentials.values() {
        assert!(subject.groups.contains(&member_group(1)) || !subject.hosts.is_empty());
        assert!(!subject.groups.iter().any(|it| it == "system:masters"));
    }
    let before = plan(&view, CONTROL_PLANE, &held);
    view.members.remove(&WORKER);
    let tombstone = Tombstone {
        removed_index: 9,
        ..Tombstone::default()
    };
    view.tombstones.insert(WORKER, tombstone);
    view.kubernetes.as_mut().unwrap().seats.pop();
    let after = plan(&view, CONTROL_PLANE, &held);
    let denies = |plan: &Plan| !plan.files["etc/authorization.json"].contains(&member_group(2));
    assert!(!denies(&before) && denies(&after));
    assert_eq!(restarted(&before, &after), []);
    let outdated = after.launches.iter().filter(|(_, it)| it.epoch > 9);
    assert!(outdated.map(|(it, _)| *it).eq([Program::ApiServer]));
    assert_eq!(after.network.unwrap().routes, []);
}

#[test]
fn kubeconfig_names_the_api_address_and_its_user_belongs_to_no_member() {
    let (mut view, secrets) = cluster();
    let settings = view.kubernetes.as_mut().unwrap().settings.as_mut();
    settings.unwrap().api_address = "192.0.2.100".to_owned();
    let held = ask_for_all(&view, CONTROL_PLANE, &secrets);
    let subject = |purpose| &held.credentials[&purpose].subject;
    assert_eq!(subject(Purpose::Operator).groups, ["quorate:admins"]);
    assert!(subject(Purpose::ApiServer).hosts.contains("192.0.2.100"));
    let config = &plan(&view, CONTROL_PLANE, &held).files[super::REMOTE_CONFIG];
    assert!(config.contains("https://192.0.2.100:6443"));
    let of_worker = ask_for_all(&view, WORKER, &secrets).credentials;
    assert!(!of_worker.contains_key(&Purpose::Operator));
}

#[test]
fn renewal_comes_before_expiry_and_restarts_no_api_server() {
    let (view, secrets) = cluster();
    let [old, new] = [(); 2].map(|()| ask_for_all(&view, CONTROL_PLANE, &secrets));
    let [before, after] = [&old, &new].map(|held| plan(&view, CONTROL_PLANE, held));
    let restarted = restarted(&before, &after).into_iter().map(Program::name);
    assert_eq!(
        restarted.collect::<Vec<_>>().join(" "),
        "kube-controller-manager kube-scheduler kubelet kube-proxy coredns"
    );
    let kubelet = &old.credentials[&Purpose::Kubelet];
    let is_current = |days: u64| {
        let now = NOW + Duration::from_secs(days * 24 * 3600);
        kubelet.is_current(&kubelet.subject, &secrets.public.cluster_ca, now)
    };
    assert!(is_current(200) && !is_current(230));
}

#[test]
fn controllers_sign_tokens_with_the_key_of_the_api_server() {
    let (view, secrets) = cluster();
    let held = ask_for_all(&view, CONTROL_PLANE, &secrets);
    let plan = plan(&view, CONTROL_PLANE, &held);
    let value = |program, flag| {
        let mut arguments = plan.launches[&program].arguments.iter();
        arguments.find_map(|it| it.strip_prefix(flag)).expect(flag)
    };
    assert_eq!(
        value(
            Program::ControllerManager,
            "--service-account-private-key-file="
        ),
        value(Program::ApiServer, "--service-account-signing-key-file=")
    );
}

#[test]
fn worker_runs_no_control_plane_and_routes_to_the_others() {
    let (view, secrets) = cluster();
    let plan = plan(&view, WORKER, &ask_for_all(&view, WORKER, &secrets));
    let programs: Vec<_> = plan.launches.keys().map(|it| it.name()).collect();
    assert_eq!(programs, ["containerd", "kubelet", "kube-proxy", "coredns"]);
    assert!(plan.files["net.d/10-pods.conflist"].contains("10.244.1.0/24"));
    let route = (
        "10.244.0.0/24".parse().unwrap(),
        Ipv4Addr::new(192, 0, 2, 1),
    );
    assert_eq!(plan.network.unwrap().routes, [route]);
    toml::from_str::<toml::Table>(&plan.files["etc/containerd.toml"]).unwrap();
}

#[test]
fn no_program_goes_on_with_replaced_keys() {
    let (view, secrets) = cluster();
    let plan = plan(&view, WORKER, &ask_for_all(&view, WORKER, &secrets));
    let plan = Plan {
        rollout_step: 7,
        ..plan
    };
    assert_eq!([1, 2].map(|it| plan.fallback(it).rollout_step), [7, 0]);
    assert_eq!(plan.fallback(1).launches.len(), 4);
    assert!(plan.fallback(2).launches.keys().eq([&Program::Containerd]));
}

#[test]
fn no_rule_of_the_policy_file_gives_a_worker_more_than_namespaces() {
    let (view, secrets) = cluster();
    let held = ask_for_all(&view, CONTROL_PLANE, &secrets);
    let policy = &plan(&view, CONTROL_PLANE, &held).files["etc/policy.jsonl"];
    for Credential { subject, .. } in ask_for_all(&view, WORKER, &secrets).credentials.values() {
        for name in subject.groups.iter().chain([&subject.name]) {
            let mut rules = policy.lines().filter(|rule| rule.contains(name.as_str()));
            assert!(rules.all(|rule| rule.contains(r#""resource":"namespaces""#)));
        }
    }
}

#[test]
fn secrets_with_a_foreign_key_are_refused() {
    let [own, other] = [(); 2].map(|()| Secrets::create(1, NOW).unwrap());
    let mut message = own.to_message();
    assert!(Secrets::open(message.clone()).unwrap().are(&own.public));
    assert!(!other.are(&own.public));
    message.accounts_key = other.to_message().accounts_key;
    assert!(Secrets::open(message).is_none());
}

#[test]
fn node_without_pods_stays_on_loopback_with_its_peer_port() {
    let address = |local: &Local, peer: &str| local.address(&[peer.to_owned()]).to_string();
    let mut local = local();
    assert_eq!(address(&local, "127.0.0.1:2380"), "192.0.2.77");
    local.pods = None;
    assert_eq!(address(&local, "127.0.0.1:2380"), "127.0.0.1");
    assert_eq!(address(&local, "m1.lan:2380"), "192.0.2.77");
}

#[test]
fn worker_cannot_count_as_an_api_server_or_control_the_terminal() {
    let (view, _) = cluster();
    let lie = ProgramsReply {
        version: "1.34.3".to_owned(),
        api_ready: true,
        node_ready: true,
        troubles: vec!["a\u{1b}\nb".to_owned()],
        ..ProgramsReply::default()
    };
    let replies = BTreeMap::from([
        (CONTROL_PLANE, Err(Error::transient("gone"))),
        (WORKER, Ok(lie)),
    ]);
    let summary = status::summarize(
        &view,
        WORKER,
        &replies,
        &super::addons::health::Survey::default(),
    );
    assert!(!summary.ready);
    assert_eq!(
        summary.text,
        "kubernetes: 1.34.3, 0 of 1 API servers ready, 1 of 2 nodes ready\n  m1: no report: gone\n  m2: ab\n  m2: network: its version probes no paths\n  secrets: Quorate does not encrypt them; to begin, run `quorate kubernetes secrets-key --create > FILE`"
    );
}

#[test]
fn workers_that_have_traded_addresses_both_get_their_seats() {
    let (mut view, _) = cluster();
    let mut kubernetes = view.kubernetes.take().unwrap();
    let one = view.members[&WORKER].clone();
    let other = Member {
        id: 3,
        peer_addresses: vec!["192.0.2.3:2380".to_owned()],
        ..one.clone()
    };
    kubernetes.seats.push(Seat {
        subnet: 2,
        ..local().seat(&other)
    });
    let before = kubernetes.seats.clone();
    for (place, row) in [(1, &one), (2, &other), (1, &one)] {
        let wanted = Seat {
            address: before[3 - place].address,
            ..before[place]
        };
        let asked = super::provision::next_seat(&kubernetes, row, wanted).unwrap();
        kubernetes.seats[place] = crate::state::kubernetes::grant(&kubernetes, row, asked).unwrap();
    }
    assert_eq!(
        [1, 2].map(|at| kubernetes.seats[at].address),
        [2, 1].map(|at| before[at].address)
    );
}
