//! Restores the rules for `hostPort`s after a reload of the firewall. Every function blocks.
//!
//! The CNI plugin `portmap` writes these rules once, when a pod starts. containerd keeps the
//! arguments of that call in a cache, so the node can repeat the call.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate::kubernetes::Error;
use serde_json::{Value, json};

use super::changes::Tools;
use super::network::LEASES;

const CACHE: &str = "/var/lib/cni/results";
/// A pod that ends loses its rules first, and its address within this time.
const TEARDOWN: Duration = Duration::from_secs(1);

/// A pod with a `hostPort`.
struct Sandbox {
    id: String,
    lease: PathBuf,
    /// The input of `portmap`.
    configuration: Value,
}

impl Sandbox {
    /// The cache outlives a boot, so only a lease shows that a pod exists.
    fn of(lease: PathBuf) -> Option<Self> {
        let id = fs::read_to_string(&lease).ok()?.lines().next()?.to_owned();
        let cached = fs::read(format!("{CACHE}/pods-{id}-eth0")).ok()?;
        let cached: Value = serde_json::from_slice(&cached).ok()?;
        let ports = cached["capabilityArgs"]["portMappings"].as_array()?;
        let configuration = json!({
            "cniVersion": cached["result"]["cniVersion"],
            "name": "pods",
            "type": "portmap",
            "runtimeConfig": {"portMappings": ports},
            "prevResult": cached["result"],
        });
        (!ports.is_empty()).then_some(Self {
            id,
            lease,
            configuration,
        })
    }

    fn call(&self, tools: &Tools<'_>, plugins: &Path, command: &str) -> io::Result<()> {
        tools.0.check_helpers()?;
        let mut plugin = Command::new(plugins.join("portmap"))
            .envs([("CNI_COMMAND", command), ("CNI_CONTAINERID", &self.id)])
            // The plugin requires a namespace, but does not enter it.
            .envs([("CNI_IFNAME", "eth0"), ("CNI_NETNS", "/nonexistent")])
            .env("CNI_PATH", plugins)
            .env("PATH", tools.0.search_path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        if let Some(mut input) = plugin.stdin.take() {
            // A plugin without its input fails, and says so.
            let _ = input.write_all(self.configuration.to_string().as_bytes());
        }
        let output = plugin.wait_with_output()?;
        match output.status.success() {
            true => Ok(()),
            false => Err(io::Error::other(String::from_utf8_lossy(&output.stdout))),
        }
    }
}

/// Calls `portmap` again for each pod that has lost its rules.
pub(super) fn restore(tools: &Tools<'_>, plugins: &Path) -> Result<(), Error> {
    let leases = fs::read_dir(LEASES).into_iter().flatten().flatten();
    let mut lost = Vec::from_iter(leases.filter_map(|it| Sandbox::of(it.path())));
    // The plugin uses iptables or nftables. Both kinds of rule name the sandbox.
    for (tool, list, hook) in [
        (
            "iptables",
            &["-w", "2", "-t", "nat", "-S"][..],
            "LOCAL -j CNI-HOSTPORT-DNAT",
        ),
        ("nft", &["list table ip cni_hostport"], "jump"),
    ] {
        if !lost.is_empty() {
            let rules = tools.run(tool, list).unwrap_or_default();
            lost.retain(|it| !(rules.contains(hook) && rules.contains(&it.id)));
        }
    }
    if lost.is_empty() {
        return Ok(());
    }
    let outcomes = Vec::from_iter(lost.iter().map(|it| it.call(tools, plugins, "ADD")));
    tracing::info!(pods = lost.len(), "restoring the rules for hostPort");
    // The rules of a pod that has ended meanwhile would keep its port for ever.
    std::thread::sleep(TEARDOWN);
    let ended = lost.iter().filter(|it| !it.lease.exists());
    let removals = ended.map(|it| it.call(tools, plugins, "DEL"));
    removals
        .chain(outcomes)
        .collect::<io::Result<()>>()
        .map_err(|error| {
            Error::NeedsOperator(format!(
                "rules are lost: delete the pods with a hostPort ({error})"
            ))
        })
}
