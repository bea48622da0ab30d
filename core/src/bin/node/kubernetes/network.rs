//! The routes and the nftables rules of the pod network. Every function blocks.

use std::net::Ipv4Addr;
use std::path::Path;
use std::{fs, io};

use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;
use parking_lot::Mutex;
use quorate::kubernetes::DNS_ADDRESS;
use quorate::kubernetes::Error::{self, NeedsOperator};
use quorate::kubernetes::host::Network;
use quorate::state::Cidr;

use super::changes::Tools;
use super::{api_address, firewall, probe_pod};

/// The folder with a file for the address of each pod. The file names the pod's sandbox.
pub(super) const LEASES: &str = "/run/quorate-cni/pods";
/// Marks our routes, so that no other route is ever deleted.
const PROTOCOL: &str = "113";
const BRIDGE_FILTER: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";

/// A blocking job outlives its task. The removal must wait for the last job that sets the network.
static CHANGING: Mutex<()> = Mutex::new(());

/// An IPv4 address of this machine.
pub(super) struct Assigned {
    pub(super) interface: String,
    pub(super) address: Ipv4Addr,
    pub(super) mask: Ipv4Addr,
}

/// All IPv4 addresses of this machine.
pub(super) fn addresses() -> impl Iterator<Item = Assigned> {
    let ip = |it: Option<SockaddrStorage>| Some(it?.as_sockaddr_in()?.ip());
    getifaddrs().into_iter().flatten().filter_map(move |it| {
        Some(Assigned {
            // An address may have a label, as in `eth0:1`.
            interface: it.interface_name.split(':').next()?.to_owned(),
            address: ip(it.address)?,
            mask: ip(it.netmask)?,
        })
    })
}

/// Tries every step, and returns the first error.
pub(super) fn set(tools: &Tools<'_>, network: &Network) -> Result<(), Error> {
    let _alone = CHANGING.lock();
    let mut steps = vec![enable("/proc/sys/net/ipv4/ip_forward")];
    if addresses().all(|it| it.address != DNS_ADDRESS) {
        steps.push(
            tools
                .ip(&format!("address replace {DNS_ADDRESS}/32 dev lo"))
                .map(drop),
        );
    }
    let range = network.pod_range;
    // A `hostPort` makes the kernel accept packets for 127.0.0.1 from pods (CVE-2020-8558).
    let mut rules = format!(
        "add table ip quorate; flush table ip quorate; \
         add chain ip quorate inbound {{ type filter hook input priority 0; }}; \
         add rule ip quorate inbound iif lo accept; \
         add rule ip quorate inbound ct state established,related accept; \
         add rule ip quorate inbound ip daddr 127.0.0.0/8 ct status & dnat == 0 drop; \
         add rule ip quorate inbound ip daddr {DNS_ADDRESS} ip saddr != {range} drop"
    );
    if let Some(own) = network.own {
        if !Path::new(BRIDGE_FILTER).exists() {
            // The next step reports that the module is missing.
            let _ = tools.run("modprobe", &["br_netfilter"]);
        }
        // Without it a pod cannot reach a Service whose pod is on the same bridge.
        steps.push(enable(BRIDGE_FILTER));
        steps.push(firewall::accept_pods(tools, range));
        steps.push(probe_pod::create(tools, own));
        rules += &format!(
            "; add chain ip quorate outbound {{ type nat hook postrouting priority 100; }}; \
             add rule ip quorate outbound ip saddr {own} ip daddr != {range} masquerade"
        );
    }
    steps.push(tools.run("nft", &[&rules]).map(drop));
    let mut routes = pod_routes(&network.routes);
    // The kernel needs a route before kube-proxy's rules replace the address of a Service.
    if let Some(Assigned {
        interface, address, ..
    }) = addresses().find(|it| it.address == network.address)
    {
        routes.push(format!(
            "{} dev {interface} scope link src {address}",
            network.service_range
        ));
    }
    steps.push(set_routes(tools, &routes));
    steps.into_iter().collect()
}

/// Without root the operator sets the routes. `status` names them if the probes fail.
pub(super) fn set_only_routes(tools: &Tools<'_>, routes: &[(Cidr, Ipv4Addr)]) -> Result<(), Error> {
    let _alone = CHANGING.lock();
    match rustix::process::geteuid().is_root() {
        true => set_routes(tools, &pod_routes(routes)),
        false => Ok(()),
    }
}

fn pod_routes(routes: &[(Cidr, Ipv4Addr)]) -> Vec<String> {
    Vec::from_iter(
        routes
            .iter()
            .map(|(subnet, via)| format!("{subnet} via {via}")),
    )
}

/// Sets exactly these routes. Each is the beginning of the line that `ip route` prints for it.
fn set_routes(tools: &Tools<'_>, wanted: &[String]) -> Result<(), Error> {
    let present = tools.ip(&format!("-4 route show proto {PROTOCOL}"))?;
    let begins =
        |line: &str, words: &str| line.split(' ').zip(words.split(' ')).all(|(a, b)| a == b);
    let mut steps = Vec::new();
    for subnet in present.lines().filter_map(|line| line.split(' ').next()) {
        if !wanted.iter().any(|route| begins(route, subnet)) {
            steps.push(tools.ip(&format!("route delete {subnet} proto {PROTOCOL}")));
        }
    }
    for route in wanted {
        if !present.lines().any(|line| begins(line, route)) {
            let set = tools.ip(&format!("route replace {route} proto {PROTOCOL}"));
            steps.push(set.map_err(|error| {
                error.reworded(|line| format!("{line}. All machines must share a layer-2 network, unless the cluster has --pod-network none"))
            }));
        }
    }
    steps.into_iter().try_for_each(|step| step.map(drop))
}

/// Fails with `NotFound` if the table of kube-proxy was deleted or flushed.
pub(super) fn find_service_rules(tools: &Tools<'_>) -> io::Result<()> {
    match tools.run("nft", &["--terse", "list chain ip kube-proxy services"]) {
        Ok(chain) if chain.contains("vmap") => Ok(()),
        Err(error) if !error.to_string().contains("No such file") => Err(io::Error::other(error)),
        _ => Err(io::ErrorKind::NotFound.into()),
    }
}

/// Removes all links, addresses, rules and routes that a node sets.
pub(super) fn remove(tools: &Tools<'_>) -> Result<(), Error> {
    let _alone = CHANGING.lock();
    probe_pod::remove(tools);
    // Each of these may not exist.
    let _ = tools.ip(&format!("address delete {DNS_ADDRESS}/32 dev lo"));
    let _ = tools.ip("link delete cni0");
    let _ = fs::remove_dir_all("/run/quorate-cni");
    for table in [
        "ip quorate",
        api_address::TABLE,
        "ip kube-proxy",
        "ip6 kube-proxy",
    ] {
        let _ = tools.run("nft", &[&format!("delete table {table}")]);
    }
    set_routes(tools, &[]).and(firewall::remove(tools))
}

/// Sets a kernel setting of the network to 1.
fn enable(setting: &str) -> Result<(), Error> {
    if fs::read_to_string(setting).is_ok_and(|value| value.trim() == "1") {
        return Ok(());
    }
    fs::write(setting, "1").map_err(|error| NeedsOperator(format!("cannot set {setting}: {error}")))
}
