//! Finds the address by which other machines reach this one, without sending a packet.
//!
//! Connecting a UDP socket makes the kernel choose a route and its source address.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};

use quorate::membership::Address;

/// Addresses that are reserved for documentation. Only a default route leads there.
const NOWHERE: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(203, 0, 113, 1)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
];
/// The names of bridges for local containers and virtual machines begin with one of these.
const LOCAL_BRIDGES: [&str; 5] = ["cni", "docker", "br-", "virbr", "podman"];

/// The address from which this machine reaches the first of `others` that it has a route to.
/// Without `others` it is the address of the default route, or else of the machine's only network.
pub(crate) fn find(others: &[Address]) -> Option<IpAddr> {
    if others.is_empty() {
        return NOWHERE.into_iter().find_map(source).or_else(only_network);
    }
    others.iter().flat_map(resolve).find_map(source)
}

/// Whether the address is one of this machine.
pub(crate) fn is_here(address: &Address) -> bool {
    // For a destination of its own, the kernel chooses that destination as the source.
    address.is_loopback() || resolve(address).any(|ip| ip.is_loopback() || source(ip) == Some(ip))
}

fn resolve(address: &Address) -> impl Iterator<Item = IpAddr> + use<> {
    let resolved = address.as_str().to_socket_addrs().into_iter().flatten();
    resolved.map(|resolved| resolved.ip())
}

/// The source address of packets to `destination`, if another machine can dial it.
fn source(destination: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = match destination {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).ok()?;
    socket.connect(SocketAddr::new(destination, 9)).ok()?;
    let ip = socket.local_addr().ok()?.ip();
    // A link-local IPv6 address needs an interface, whose name differs between machines.
    let needs_interface = matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
    (!ip.is_loopback() && !ip.is_unspecified() && !needs_interface).then_some(ip)
}

/// The address of a machine without a default route, if it has exactly one.
fn only_network() -> Option<IpAddr> {
    let table = fs::read_to_string("/proc/net/route").ok()?;
    let mut sources = destinations(&table).filter_map(source);
    let first = sources.next()?;
    sources.all(|other| other == first).then_some(first)
}

/// One address in each network of the kernel's IPv4 routing table that leads off this machine.
fn destinations(table: &str) -> impl Iterator<Item = IpAddr> {
    table.lines().filter_map(|line| {
        let mut columns = line.split_whitespace();
        let (interface, network) = (columns.next()?, columns.next()?);
        // The kernel prints the address as a number in the machine's byte order.
        let network = Ipv4Addr::from(u32::from_str_radix(network, 16).ok()?.to_ne_bytes());
        let is_bridge = LOCAL_BRIDGES.iter().any(|name| interface.starts_with(name));
        let host = Ipv4Addr::from_bits(network.to_bits() | 1);
        (!is_bridge && !network.is_link_local()).then_some(IpAddr::V4(host))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bridges_of_containers_and_link_local_networks_are_left_out() {
        let routes = [
            ("eth0", [10, 9, 0, 0]),
            ("docker0", [172, 17, 0, 0]),
            ("eth0", [169, 254, 0, 0]),
        ];
        let routes = routes.map(|(interface, network)| {
            format!(
                "{interface}\t{:08X}\t00000000\n",
                u32::from_ne_bytes(network)
            )
        });
        let table = format!("Iface\tDestination\tGateway\n{}", routes.concat());
        let found: Vec<_> = destinations(&table).collect();
        assert_eq!(found, [IpAddr::from([10, 9, 0, 1])]);
    }

    #[test]
    fn members_on_loopback_lead_to_no_address() {
        let member = Address::parse("127.0.0.1:2380").unwrap();
        assert!(is_here(&member));
        assert_eq!(find(&[member]), None);
        assert!(!is_here(&Address::parse("203.0.113.77:2380").unwrap()));
    }
}
