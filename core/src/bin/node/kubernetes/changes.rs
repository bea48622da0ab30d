//! Changes the machine with `ip`, `nft` and `ctr`. Every function blocks.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use quorate::kubernetes::Error::{self, NeedsOperator, Transient};
use quorate::kubernetes::host::{MachineChange, Network};
use quorate::kubernetes::{DNS_ADDRESS, RUNTIME_SOCKET};

use super::images::CTR_TARGET;
use super::programs::Programs;

/// Marks our routes, so that no other route is ever deleted.
const PROTOCOL: &str = "113";
const BRIDGE_FILTER: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";

pub(super) fn perform(programs: &Programs, change: &MachineChange) -> Result<(), Error> {
    let tools = Tools(programs);
    match change {
        MachineChange::SetNetwork(network) => tools.set_network(network),
        MachineChange::PrepareRuntime => tools.prepare_runtime(),
        MachineChange::RemovePods => tools.remove_pods(),
        MachineChange::RemoveNetwork => tools.remove_network(),
    }
}

struct Tools<'p>(&'p Programs);

impl Tools<'_> {
    /// Runs a program, and returns its output.
    fn run(&self, name: &str, arguments: &[&str]) -> Result<String, Error> {
        let file = self
            .0
            .search(name)
            .ok_or_else(|| NeedsOperator(format!("{name} is missing")))?;
        let output = Command::new(file)
            .args(arguments)
            .stdin(Stdio::null())
            .output();
        let output =
            output.map_err(|error| NeedsOperator(format!("{name} does not run: {error}")))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let (arguments, error) = (arguments.join(" "), String::from_utf8_lossy(&output.stderr));
        let line = format!("`{name} {arguments}`: {}", error.trim());
        Err(NeedsOperator(line))
    }

    /// Runs `ip` with the words of `line`.
    fn ip(&self, line: &str) -> Result<String, Error> {
        self.run("ip", &Vec::from_iter(line.split(' ')))
    }

    fn ctr(&self, arguments: &[&str]) -> Result<String, Error> {
        let timeouts = ["--connect-timeout", "1s", "--timeout", "30s"];
        self.run("ctr", &[&timeouts[..], &CTR_TARGET[..], arguments].concat())
    }

    /// Tries every step, and returns the first error.
    fn set_network(&self, network: &Network) -> Result<(), Error> {
        let address = self.ip(&format!("address replace {DNS_ADDRESS}/32 dev lo"));
        let mut steps = vec![address.map(drop), enable("/proc/sys/net/ipv4/ip_forward")];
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
                let _ = self.run("modprobe", &["br_netfilter"]);
            }
            // Without it a pod cannot reach a Service whose pod is on the same bridge.
            steps.push(enable(BRIDGE_FILTER));
            rules += &format!(
                "; add chain ip quorate outbound {{ type nat hook postrouting priority 100; }}; \
                 add rule ip quorate outbound ip saddr {own} ip daddr != {range} masquerade"
            );
        }
        steps.push(self.run("nft", &[&rules]).map(drop));
        let wanted = network.routes.iter().map(|(subnet, _)| subnet.to_string());
        steps.push(self.remove_routes(&wanted.collect::<Vec<_>>()));
        for (subnet, via) in &network.routes {
            let set = self.ip(&format!(
                "route replace {subnet} via {via} proto {PROTOCOL}"
            ));
            steps.push(set.map(drop).map_err(|error| {
                error.reworded(|line| format!("{line}. All machines must share a layer-2 network, unless the cluster has --pod-network none"))
            }));
        }
        steps.into_iter().collect()
    }

    fn remove_routes(&self, kept: &[String]) -> Result<(), Error> {
        let routes = self.ip(&format!("-4 route show proto {PROTOCOL}"))?;
        for subnet in routes.lines().filter_map(|line| line.split(' ').next()) {
            if !kept.iter().any(|kept| kept == subnet) {
                self.ip(&format!("route delete {subnet} proto {PROTOCOL}"))?;
            }
        }
        Ok(())
    }

    fn prepare_runtime(&self) -> Result<(), Error> {
        if !Path::new(RUNTIME_SOCKET).exists() {
            return Err(Transient("containerd does not listen yet".to_owned()));
        }
        // The socket may be that of an earlier containerd.
        let version = self.ctr(&["version"]);
        version.map_err(|error| Transient(error.to_string()))?;
        if let Some(archive) = self.0.pause_archive() {
            self.ctr(&["images", "import", &archive.to_string_lossy()])?;
            // The kubelet must not collect the image. The name may lack its registry, and newer
            // versions of containerd pin the image by themselves, so a failure is no error.
            let pinned = "io.cri-containerd.pinned=pinned";
            let _ = self.ctr(&["images", "label", &self.0.pause_image(), pinned]);
        }
        Ok(())
    }

    fn remove_pods(&self) -> Result<(), Error> {
        let mut outcome = Ok(());
        for task in self.ctr(&["tasks", "list", "--quiet"])?.lines() {
            let removed = self.ctr(&["tasks", "delete", "--force", task]);
            // containerd deletes the task of a killed container by itself, and may be faster.
            if !matches!(&removed, Err(error) if error.to_string().contains("not found")) {
                outcome = outcome.and(removed.map(drop));
            }
        }
        outcome
    }

    fn remove_network(&self) -> Result<(), Error> {
        // Each of these may not exist.
        let _ = self.ip(&format!("address delete {DNS_ADDRESS}/32 dev lo"));
        let _ = self.ip("link delete cni0");
        let _ = fs::remove_dir_all("/run/quorate-cni");
        for table in ["ip quorate", "ip kube-proxy", "ip6 kube-proxy"] {
            let _ = self.run("nft", &[&format!("delete table {table}")]);
        }
        self.remove_routes(&[])
    }
}

/// Sets a kernel setting of the network to 1.
fn enable(setting: &str) -> Result<(), Error> {
    if fs::read_to_string(setting).is_ok_and(|value| value.trim() == "1") {
        return Ok(());
    }
    fs::write(setting, "1").map_err(|error| NeedsOperator(format!("cannot set {setting}: {error}")))
}
