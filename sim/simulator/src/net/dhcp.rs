//! A second address of each machine, which may change and pass to another machine.
//!
//! The address of [`HostId::ip`] is fixed, so that a harness always reaches its machines.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use crate::host::HostId;

/// The network of these addresses. A machine begins with the address of its number.
const NETWORK: u32 = Ipv4Addr::new(10, 1, 0, 0).to_bits();
/// Addresses above this one belong to no machine at first.
const POOL: u32 = NETWORK + 0x8000;
/// The first of the engine's ports that stand for a port at such an address.
const FIRST_PORT: u16 = 20_000;

/// Which machine has which address.
#[derive(Debug, Default)]
pub struct Dhcp {
    addresses: BTreeMap<HostId, Ipv4Addr>,
    taken_from_pool: u32,
    ports: BTreeMap<SocketAddrV4, u16>,
}

impl Dhcp {
    /// Parses an address of this network.
    pub(crate) fn parse(address: &str) -> Option<SocketAddrV4> {
        let address: SocketAddrV4 = address.parse().ok()?;
        (address.ip().to_bits() >> 16 == NETWORK >> 16).then_some(address)
    }

    /// The present address of a machine.
    pub fn address(&mut self, host: HostId) -> Ipv4Addr {
        *self
            .addresses
            .entry(host)
            .or_insert((NETWORK + u32::from(host.number())).into())
    }

    /// Gives a machine an address that nobody has had.
    pub fn renumber(&mut self, host: HostId) {
        self.taken_from_pool += 1;
        self.addresses
            .insert(host, (POOL + self.taken_from_pool).into());
    }

    /// Lets two machines trade their addresses.
    pub fn trade(&mut self, one: HostId, other: HostId) {
        let traded = [(one, self.address(other)), (other, self.address(one))];
        self.addresses.extend(traded);
    }

    /// The machine that has this address, and the engine's port for it. An engine knows one address
    /// for each machine, so the port keeps a listener at an old address from being reached.
    pub(crate) fn resolve(&mut self, address: SocketAddrV4) -> Option<(HostId, u16)> {
        let (host, _) = self.addresses.iter().find(|(_, ip)| *ip == address.ip())?;
        let next = FIRST_PORT + self.ports.len() as u16;
        Some((
            *host,
            match address.port() {
                0 => 0,
                _ => *self.ports.entry(address).or_insert(next),
            },
        ))
    }
}
