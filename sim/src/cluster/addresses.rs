//! Changes of the machines' IP addresses. No operator helps the nodes to find one another.

use std::time::Duration;

use rand::RngExt as _;

use super::Cluster;
use crate::engine::Engine;
use crate::host::HostId;
use crate::seed::Seed;
use crate::trace::Place;
use crate::world::{Outcome, World as _};

/// How soon a node has noticed its new address and its dead connections.
pub(super) const NOTICED_WITHIN: Duration = Duration::from_secs(4);

const UNKNOWN: Outcome = Outcome::Skipped("a node is down, or does not know the present addresses");

impl<E: Engine> Cluster<'_, E> {
    pub(super) fn renumber(&mut self, host: HostId) -> Outcome {
        if !self.nodes.contains(&host) || !self.addresses_are_known() {
            return UNKNOWN;
        }
        self.world.network().dhcp().renumber(host);
        self.note_address(host, "renumbered");
        Outcome::Installed
    }

    /// Each machine trades with a drawn earlier one, so none keeps its address.
    pub(super) fn trade_addresses(&mut self, order: u32) -> Outcome {
        if !self.addresses_are_known() {
            return UNKNOWN;
        }
        let mut rng = Seed::new(order.into()).rng();
        for (place, host) in self.nodes.iter().enumerate().skip(1) {
            self.world
                .network()
                .dhcp()
                .trade(*host, self.nodes[rng.random_range(0..place)]);
        }
        for host in self.nodes.clone() {
            self.note_address(host, "addresses-traded");
        }
        Outcome::Installed
    }

    fn note_address(&mut self, host: HostId, count: &'static str) {
        for other in self.nodes_except(&[host]) {
            self.world.network().silence(host, other);
        }
        self.world
            .count(Place::Host(host), count, self.peer_ip(host));
    }

    /// The IP address at which the other members reach a machine.
    pub(super) fn peer_ip(&self, host: HostId) -> String {
        match self.options.dhcp {
            true => self.world.network().dhcp().address(host).to_string(),
            false => host.ip(),
        }
    }

    /// Whether each node's member view has the present address of each machine. Otherwise a further
    /// change could leave a node without any address that works.
    #[must_use]
    pub fn addresses_are_known(&self) -> bool {
        let knows = |host: HostId, other: HostId| {
            let view = self.inner(host)?.view().get();
            let row = view.members.get(&self.inner(other)?.identity().node)?;
            Some(row.peer_addresses.first()?.rsplit_once(':')?.0 == self.peer_ip(other))
        };
        let knows_all = |host: &HostId| {
            self.nodes
                .iter()
                .all(|other| knows(*host, *other) == Some(true))
        };
        self.options.dhcp
            && self.nodes.len() > 1
            && self.changes.is_empty()
            && self.nodes.iter().all(knows_all)
    }
}
