//! The processes that outlive a node: its DNS server, and the shims of its pods.
//!
//! Pods need names while the node restarts. The next node starts a DNS server of its own, which
//! shares the port (`SO_REUSEPORT`), and ends the earlier one when the new one listens.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate::kubernetes::{DNS_ADDRESS, RUNTIME_SOCKET};
use rustix::process::{Pid, Signal, kill_process};

use super::account::DNS_USER;

/// Each process, with its directory in `/proc`.
pub(super) fn processes() -> impl Iterator<Item = (Pid, PathBuf)> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|it| {
        Some((
            Pid::from_raw(it.file_name().to_str()?.parse().ok()?)?,
            it.path(),
        ))
    })
}

/// Kills the chosen processes, except those of pods and of other machines in namespaces.
fn kill(is_chosen: impl Fn(Pid, &Path) -> bool) {
    let namespaces = |it: &Path| ["ns/net", "ns/pid"].map(|name| fs::read_link(it.join(name)).ok());
    let own = namespaces(Path::new("/proc/self"));
    for (pid, process) in processes() {
        if is_chosen(pid, &process) && namespaces(&process) == own {
            let _may_have_ended = kill_process(pid, Signal::KILL);
        }
    }
}

fn read(file: impl AsRef<Path>) -> String {
    fs::read_to_string(file).unwrap_or_default()
}

/// Kills the DNS servers of this machine, except the `kept` one.
pub(super) fn kill_dns(kept: Option<Pid>) {
    kill(|pid, process| {
        Some(pid) != kept
            && fs::metadata(process).is_ok_and(|it| it.uid() == DNS_USER)
            && read(process.join("comm")) == "coredns\n"
    });
}

/// Kills the shims of the node's containerd.
pub(super) fn kill_shims() {
    kill(|_, process| {
        read(process.join("comm")).starts_with("containerd-shim")
            && read(process.join("cmdline")).contains(RUNTIME_SOCKET)
    });
}

/// Whether this process has a UDP socket at the pods' DNS address.
pub(super) fn serves_dns(pid: u32) -> bool {
    let files = fs::read_dir(format!("/proc/{pid}/fd"))
        .into_iter()
        .flatten()
        .flatten();
    let files = Vec::from_iter(files.flat_map(|it| fs::read_link(it.path())));
    let address = format!(": {:08X}:0035 ", u32::from_ne_bytes(DNS_ADDRESS.octets()));
    let sockets = read("/proc/net/udp");
    let bound = sockets.lines().filter(|line| line.contains(&address));
    let mut inodes = bound.filter_map(|line| line.split_whitespace().nth(9));
    inodes.any(|inode| files.contains(&format!("socket:[{inode}]").into()))
}
