//! Facts about the machine that Kubernetes runs on.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::Path;

use crate::machine::own_address;

/// The bit of the capability that allows a process to lower its OOM score.
const CAP_SYS_RESOURCE: u64 = 1 << 24;

/// The `preferred` address if this machine has it, and otherwise that of its default route.
pub(super) fn address(preferred: Option<IpAddr>) -> Option<Ipv4Addr> {
    let is_here = |ip: &IpAddr| !ip.is_loopback() && UdpSocket::bind((*ip, 0)).is_ok();
    match preferred
        .filter(is_here)
        .or_else(|| own_address::find(&[]))?
    {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

/// The machine's memory in MiB, or 0 if it is unknown.
pub(super) fn memory_mib() -> u64 {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let kib = text
        .split_whitespace()
        .nth(1)
        .and_then(|it| it.parse().ok());
    kib.unwrap_or(0) / 1024
}

/// A message for each cgroup controller that the kubelet needs and the kernel does not offer.
pub(super) fn missing_controllers() -> Vec<String> {
    let offered = fs::read_to_string("/sys/fs/cgroup/cgroup.controllers").unwrap_or_else(|_| {
        // The last column of cgroup v1's table says whether a controller is enabled.
        let table = fs::read_to_string("/proc/cgroups").unwrap_or_default();
        Vec::from_iter(table.lines().filter(|line| line.ends_with('1'))).join(" ")
    });
    let needed = ["cpu", "cpuset", "memory", "pids"].into_iter();
    let missing = needed.filter(|name| !offered.split_whitespace().any(|it| it == *name));
    let message = |name| {
        format!(
            "pods need the cgroup controller {name}: take cgroup_disable={name} from the kernel's command line, or on a Raspberry Pi add cgroup_enable={name} to /boot/firmware/cmdline.txt, and reboot"
        )
    };
    missing.map(message).collect()
}

/// The clock ticks that a process has run for. 0 if it does not exist.
pub(super) fn cpu_time(process: u32) -> u64 {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    // The name may hold spaces. `utime` and `stime` are the 12th and 13th field after it.
    let fields = stat.rsplit(") ").next().unwrap_or_default().split(' ');
    fields.skip(11).take(2).flat_map(str::parse::<u64>).sum()
}

pub(super) fn has_systemd() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Whether this process may not lower OOM scores, as in most containers.
pub(super) fn is_confined() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let held = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let held = held.and_then(|digits| u64::from_str_radix(digits.trim(), 16).ok());
    held.is_some_and(|held| held & CAP_SYS_RESOURCE == 0)
}

/// A `resolv.conf` that names a server. Pods cannot reach the loopback address of
/// systemd-resolved, so its list of upstream servers comes first.
pub(super) fn resolver() -> Option<String> {
    let names_server = |file: &&str| {
        let text = fs::read_to_string(file).unwrap_or_default();
        text.lines().any(|line| line.starts_with("nameserver"))
    };
    let files = ["/run/systemd/resolve/resolv.conf", "/etc/resolv.conf"];
    files.into_iter().find(names_server).map(str::to_owned)
}
