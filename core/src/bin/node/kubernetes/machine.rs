//! Facts about the machine that Kubernetes runs on.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::Path;

/// The bit of the capability that allows a process to lower its OOM score.
const CAP_SYS_RESOURCE: u64 = 1 << 24;

/// The address of the interface with the default route. No packet is sent.
pub(super) fn address() -> Option<Ipv4Addr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    // An address for documentation, which no network has a route of its own for.
    socket.connect((Ipv4Addr::new(203, 0, 113, 1), 9)).ok()?;
    match socket.local_addr().ok()?.ip() {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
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
