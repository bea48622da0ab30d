//! Changes the machine with `ip`, `nft` and `ctr`. Every function blocks.

use std::path::Path;

use quorate::kubernetes::Error::{self, NeedsOperator, Transient};
use quorate::kubernetes::RUNTIME_SOCKET;
use quorate::kubernetes::host::MachineChange;

use super::images::CTR_TARGET;
use super::programs::Programs;
use super::{api_address, host_ports, network};

pub(super) fn perform(programs: &Programs, change: &MachineChange) -> Result<(), Error> {
    let tools = Tools(programs);
    match change {
        MachineChange::SetNetwork(network) => network::set(&tools, network),
        MachineChange::SetRoutes(routes) => network::set_only_routes(&tools, routes),
        MachineChange::RemoveServiceRules => {
            tools.run("nft", &["delete table ip kube-proxy"]).map(drop)
        }
        MachineChange::RestoreHostPorts(plugins) => host_ports::restore(&tools, plugins),
        MachineChange::PrepareAddress(address, to) => api_address::prepare(&tools, *address, *to),
        MachineChange::HoldAddress(address) => api_address::hold(&tools, *address),
        MachineChange::AnnounceAddress(address) => api_address::announce(*address),
        MachineChange::ReleaseAddress(address) => api_address::release(&tools, *address),
        MachineChange::RemoveAddressRules => api_address::remove_rules(&tools),
        MachineChange::PrepareRuntime => tools.prepare_runtime(),
        MachineChange::FindImage { name, pulls } => tools.find_image(name, *pulls),
        MachineChange::RemovePods => tools.remove_pods(),
        MachineChange::RemoveNetwork => network::remove(&tools),
    }
}

/// Runs the tools of the machine.
pub(super) struct Tools<'p>(pub(super) &'p Programs);

impl Tools<'_> {
    /// Runs a program, and returns its output.
    pub(super) fn run(&self, name: &str, arguments: &[&str]) -> Result<String, Error> {
        let output = self
            .0
            .command(name)
            .and_then(|mut it| it.args(arguments).output());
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
    pub(super) fn ip(&self, line: &str) -> Result<String, Error> {
        self.run("ip", &Vec::from_iter(line.split(' ')))
    }

    fn ctr(&self, arguments: &[&str]) -> Result<String, Error> {
        let timeouts = ["--connect-timeout", "1s", "--timeout", "30s"];
        self.run("ctr", &[&timeouts[..], &CTR_TARGET[..], arguments].concat())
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

    fn find_image(&self, name: &str, pulls: bool) -> Result<(), Error> {
        // containerd adds the default registry to a name that has none.
        let is_it = |it: &str| it == name || it.ends_with(&format!("/{name}"));
        if self.ctr(&["images", "list", "--quiet"])?.lines().any(is_it) {
            return Ok(());
        }
        if !pulls {
            return Err(Transient(format!("{name} is missing")));
        }
        let pulled = self.ctr(&[
            "images",
            "pull",
            "--hosts-dir",
            "/etc/containerd/certs.d",
            name,
        ]);
        pulled.map(drop).map_err(|error| {
            error.reworded(|line| {
                let reason = line.rsplit(": ").next().unwrap_or_default();
                format!("no pod can start, because {name} is missing and its pull fails ({reason}): put its archive into the folder `images`, or name a mirror in /etc/containerd/certs.d")
            })
        })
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
}
