//! The API address on an interface of this machine. Every function blocks.
//!
//! The API server listens only at the node's address. A rule directs the API address there, so the
//! server sees the address of each client, and the firewall needs no further rule.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsRawFd as _;

use nix::errno::Errno;
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, sendto, socket};
use quorate::kubernetes::Error::{self, NeedsOperator};
use quorate::kubernetes::host::{ADDRESS_LIFETIME, API_ADDRESS_PORT};

use super::changes::Tools;
use super::network::addresses;

/// The nftables table with the rules.
pub(super) const TABLE: &str = "ip quorate-api";
/// The type of an ARP frame, and the header of a request for IPv4 over Ethernet (RFC 826).
const ARP_REQUEST: [u8; 10] = [8, 6, 0, 1, 8, 0, 6, 4, 0, 1];

/// The interface in whose network the address is. The API address itself has the prefix /32.
fn interface(address: Ipv4Addr) -> Result<String, Error> {
    let near = addresses()
        .filter(|it| !it.mask.is_broadcast() && it.address & it.mask == address & it.mask);
    let mut found = None;
    for it in near {
        if [it.address, it.address & it.mask, it.address | !it.mask].contains(&address) {
            return Err(NeedsOperator(format!("it is not free on {}", it.interface)));
        }
        found = found.or(Some(it.interface));
    }
    found.ok_or_else(|| NeedsOperator("it is in no network of this machine".to_owned()))
}

/// Sets the rules. They match only while this machine has the address.
pub(super) fn prepare(tools: &Tools<'_>, address: Ipv4Addr, to: SocketAddrV4) -> Result<(), Error> {
    if !rustix::process::geteuid().is_root() || to.ip().is_loopback() {
        return Err(NeedsOperator(
            "its holder needs root, and a --node-ip on the network".to_owned(),
        ));
    }
    interface(address)?;
    if !tools
        .ip(&format!("-4 route show via {address}"))?
        .is_empty()
    {
        return Err(NeedsOperator("it belongs to a router".to_owned()));
    }
    let chains = ["prerouting", "output"].map(|hook| {
        format!(
            "add chain {TABLE} {hook} {{ type nat hook {hook} priority -100; }}; \
             add rule {TABLE} {hook} ip daddr {address} tcp dport {API_ADDRESS_PORT} \
             fib daddr type local dnat to {to}"
        )
    });
    let rules = format!(
        "add table {TABLE}; flush table {TABLE}; {}",
        chains.join("; ")
    );
    tools.run("nft", &[&rules]).map(drop)
}

/// Removes the rules if they exist.
pub(super) fn remove_rules(tools: &Tools<'_>) -> Result<(), Error> {
    tools
        .run(
            "nft",
            &[&format!("add table {TABLE}; delete table {TABLE}")],
        )
        .map(drop)
}

/// Adds the address, or renews its lifetime.
pub(super) fn hold(tools: &Tools<'_>, address: Ipv4Addr) -> Result<(), Error> {
    let (interface, seconds) = (interface(address)?, ADDRESS_LIFETIME.as_secs());
    let lifetime = format!("valid_lft {seconds} preferred_lft {seconds}");
    tools
        .ip(&format!(
            "address replace {address}/32 dev {interface} {lifetime}"
        ))
        .map(drop)
}

pub(super) fn release(tools: &Tools<'_>, address: Ipv4Addr) -> Result<(), Error> {
    let interface = interface(address)?;
    tools
        .ip(&format!("address delete {address}/32 dev {interface}"))
        .map(drop)
}

/// Broadcasts an ARP announcement (RFC 5227, section 2.3).
pub(super) fn announce(address: Ipv4Addr) -> Result<(), Error> {
    let interface = interface(address)?;
    let send = || {
        let mut entries = getifaddrs()?.filter(|it| it.interface_name == interface);
        let link = entries.find_map(|it| it.address?.as_link_addr().copied());
        let link = link.ok_or(Errno::ENODEV)?;
        let (own, ip) = (link.addr().ok_or(Errno::ENODEV)?, address.octets());
        let frame = [&[0xff; 6][..], &own, &ARP_REQUEST, &own, &ip, &[0; 6], &ip].concat();
        let socket = socket(
            AddressFamily::Packet,
            SockType::Raw,
            SockFlag::SOCK_CLOEXEC,
            None,
        )?;
        sendto(socket.as_raw_fd(), &frame, &link, MsgFlags::MSG_DONTWAIT).map(drop)
    };
    send().map_err(|error| NeedsOperator(format!("cannot send ARP on {interface}: {error}")))
}
