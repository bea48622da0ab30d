//! The half of a plan with containerd, the kubelet, kube-proxy, DNS and the pod network.

use std::net::{Ipv4Addr, SocketAddrV4};

use serde_json::{Value, json};

use super::decide::Fact;
use super::host::{Network, Program, Request};
use super::local::{Options, Pods};
use super::network::routes;
use super::nodes::MEMBER_LABEL;
use super::plan::Draft;
use super::purpose::Purpose;

/// The address of the DNS server on every machine. So no name depends on another machine.
pub const DNS_ADDRESS: Ipv4Addr = Ipv4Addr::new(169, 254, 20, 10);
/// The socket of the node's own containerd.
pub const RUNTIME_SOCKET: &str = "/run/quorate-containerd/containerd.sock";
/// The port at which a kubelet serves the API servers.
pub const KUBELET_PORT: u16 = 10250;
/// The loopback port of a kubelet's health page.
pub const HEALTH_PORT: u16 = 10248;

/// Adds the four programs and the network. `None` while a certificate is missing.
pub(super) fn add(draft: &mut Draft<'_>, machine: &Pods) -> Option<()> {
    add_network(draft);
    add_containerd(draft, machine);
    add_kubelet(draft, machine)?;
    let (me, balancer) = (draft.me, draft.local.balancer());
    let mut arguments = vec![
        format!("--kubeconfig={}", draft.login(Purpose::Proxy, balancer)?),
        format!("--hostname-override={}", me.row.name),
        format!("--cluster-cidr={}", me.ranges.pods),
        "--proxy-mode=nftables".to_owned(),
        // The size of the table is a setting of the whole machine, and stays the operator's.
        "--conntrack-max-per-core=0".to_owned(),
    ];
    if machine.is_confined {
        arguments.push("--oom-score-adj=0".to_owned());
    }
    draft.launch(Program::Proxy, arguments, &[Fact::Registered], None);
    add_dns(draft, machine)
}

fn add_network(draft: &mut Draft<'_>) {
    let me = draft.me;
    let (pod_range, is_ours) = (me.ranges.pods, !me.settings.foreign_network);
    let own = pod_range.subnet(me.seat.subnet).filter(|_| is_ours);
    draft.plan.network = Some(Network {
        pod_range,
        service_range: me.ranges.services,
        address: me.seat.address.into(),
        own,
        routes: routes(&me),
    });
    if let Some(own) = own {
        // The leases are in `/run`, because no pod survives a reboot.
        let ipam = json!({
            "type": "host-local",
            "subnet": own.to_string(),
            // The probe pod has the last address.
            "rangeEnd": Ipv4Addr::from(own.last().to_bits() - 1).to_string(),
            "dataDir": "/run/quorate-cni",
        });
        let list = json!({"cniVersion": "1.0.0", "name": "pods", "plugins": [
            {
                "type": "bridge",
                "bridge": "cni0",
                "isDefaultGateway": true,
                "hairpinMode": true,
                "ipam": ipam,
            },
            {"type": "portmap", "capabilities": {"portMappings": true}},
        ]});
        draft.reloaded_file("net.d/10-pods.conflist", format!("{list:#}\n"));
    }
}

fn add_containerd(draft: &mut Draft<'_>, machine: &Pods) {
    // JSON and TOML quote strings alike.
    let (plugins, lists) = match draft.me.settings.foreign_network {
        true => (json!("/opt/cni/bin"), json!("/etc/cni/net.d")),
        false => (
            Value::from(machine.plugins.display().to_string()),
            Value::from(draft.path("net.d")),
        ),
    };
    let root = Value::from(draft.path("containerd"));
    let pause = Value::from(machine.pause_image.as_str());
    let (confined, systemd) = (machine.is_confined, machine.has_systemd);
    let configuration = format!(
        r#"version = 2
# Otherwise containerd runs on without a plugin that has refused its settings.
required_plugins = ["io.containerd.grpc.v1.cri"]
root = {root}
state = "/run/quorate-containerd/state"
# At its start containerd kills each container whose shim is silent, by default for 5 s.
[timeouts]
"io.containerd.timeout.shim.load" = "60s"
"io.containerd.timeout.shim.cleanup" = "30s"
[grpc]
address = "{RUNTIME_SOCKET}"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = {pause}
restrict_oom_score_adj = {confined}
disable_apparmor = {confined}
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = {plugins}
conf_dir = {lists}
[plugins."io.containerd.grpc.v1.cri".registry]
config_path = "/etc/containerd/certs.d"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
SystemdCgroup = {systemd}
"#
    );
    let configuration = machine.drop_ins.containerd(configuration);
    let file = draft.file("etc/containerd.toml", configuration);
    draft.launch(
        Program::Containerd,
        vec![format!("--config={file}")],
        &[],
        None,
    );
}

/// What pods leave to the store and the programs. A kubelet ends if it is to reserve more memory
/// than the machine has.
fn reserved(machine: &Pods, is_worker: bool) -> Value {
    let (cpu, memory_mib, disk) = match is_worker {
        true => ("100m", 256, "256Mi"),
        false => ("250m", 1024, "2Gi"),
    };
    let memory = format!("{}Mi", (machine.memory_mib / 2).min(memory_mib));
    json!({"cpu": cpu, "memory": memory, "ephemeral-storage": disk, "pid": "1000"})
}

fn add_kubelet(draft: &mut Draft<'_>, machine: &Pods) -> Option<()> {
    let (me, balancer) = (draft.me, draft.local.balancer());
    // The kubelet shows a reloaded certificate only to clients that send a name. The API server
    // sends none, so a renewal restarts the kubelet. Pods keep running.
    let serving = draft.credential(Purpose::KubeletServer)?;
    let serving = serving.certificate_pem() + &serving.key_pem();
    let serving = draft.file("etc/kubelet-server.pem", serving);
    let authority = draft.authority();
    let driver = if machine.has_systemd {
        "systemd"
    } else {
        "cgroupfs"
    };
    let mut configuration = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "containerRuntimeEndpoint": format!("unix://{RUNTIME_SOCKET}"),
        "cgroupDriver": driver,
        "failCgroupV1": false,
        "failSwapOn": false,
        "kubeReserved": reserved(machine, me.row.spare_only),
        "podPidsLimit": 16_384,
        "makeIPTablesUtilChains": false,
        "tlsCertFile": serving,
        "tlsPrivateKeyFile": serving,
        "authentication": {"x509": {"clientCAFile": authority}},
        "clusterDNS": [DNS_ADDRESS.to_string()],
        "clusterDomain": "cluster.local",
        "resolvConf": machine.resolver.as_deref().unwrap_or_default(),
    });
    if machine.is_confined {
        configuration["oomScoreAdj"] = json!(0);
    }
    if !me.settings.upstream_timers {
        configuration["nodeLeaseDurationSeconds"] = json!(16);
        configuration["nodeStatusUpdateFrequency"] = json!("4s");
        configuration["nodeStatusReportFrequency"] = json!("5m");
    }
    let configuration = draft.file("etc/kubelet.json", format!("{configuration:#}\n"));
    let mut arguments = vec![
        format!("--config={configuration}"),
        format!("--kubeconfig={}", draft.login(Purpose::Kubelet, balancer)?),
        format!("--hostname-override={}", me.row.name),
        format!("--node-ip={}", Ipv4Addr::from(me.seat.address)),
        format!("--node-labels={MEMBER_LABEL}={:016x}", me.row.id),
    ];
    for (name, text) in &machine.drop_ins.kubelet {
        draft.file(&format!("etc-kubelet/{name}.conf"), text.clone());
    }
    if !machine.drop_ins.kubelet.is_empty() {
        arguments.push(format!("--config-dir={}", draft.path("etc-kubelet")));
    }
    let Options { labels, taints, .. } = &draft.local.options;
    arguments.extend(labels.iter().map(|label| format!("--node-labels={label}")));
    if !taints.is_empty() {
        arguments.push(format!("--register-with-taints={}", taints.join(",")));
    }
    let health = SocketAddrV4::new(Ipv4Addr::LOCALHOST, HEALTH_PORT);
    let liveness = Request::get(health, None, "/healthz");
    let needs = &[Fact::Runtime, Fact::AnyApi];
    draft.launch(Program::Kubelet, arguments, needs, Some(liveness));
    Some(())
}

fn add_dns(draft: &mut Draft<'_>, machine: &Pods) -> Option<()> {
    let balancer = draft.local.balancer();
    let kubeconfig = draft.login(Purpose::Dns, balancer)?;
    let mut defaults = vec![("errors", String::new()), ("cache", "30".to_owned())];
    let forward = |file| {
        (
            "forward .",
            format!("{file} {{\n        max_concurrent 1000\n    }}"),
        )
    };
    defaults.extend(machine.resolver.as_ref().map(forward));
    let directives = machine.drop_ins.dns_directives(&defaults);
    let servers = machine.drop_ins.dns_servers();
    let configuration = format!(
        r#". {{
    bind {DNS_ADDRESS}
    kubernetes cluster.local in-addr.arpa {{
        kubeconfig "{kubeconfig}" local
        pods insecure
        fallthrough in-addr.arpa
    }}
{directives}}}
# Many charts name this Service as their resolver. No Service can lead to a link-local address.
kube-dns.kube-system.svc.cluster.local {{
    bind {DNS_ADDRESS}
    hosts /dev/null {{
        {DNS_ADDRESS} kube-dns.kube-system.svc.cluster.local
        reload 0
    }}
}}
{servers}"#
    );
    let file = draft.file("etc/Corefile", configuration);
    let needs = &[Fact::Network, Fact::AnyApi];
    draft.launch(Program::Dns, vec![format!("-conf={file}")], needs, None);
    Some(())
}
