//! The network of a machine with fake programs: its firewall, its rules, and the API address.
//!
//! One invariant holds at all times: no two machines keep renewing the API address.

use std::io::{self, ErrorKind};
use std::net::Ipv4Addr;

use quorate::kubernetes::KUBELET_PORT;
use quorate::kubernetes::host::{Origin, PROBE_PORT, Probe, Program};

use super::fake::{Fakes, Run};
use crate::host::HostId;

/// The `--api-address` of every simulated cluster.
pub(super) const API_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 100);
/// After a late grant two machines may renew the address in turns, but not this often.
const MOST_TURNS: u32 = 6;

impl Fakes {
    /// Notes a renewal of the API address.
    pub(super) fn hold_address(&mut self, host: HostId) {
        let is_contested = self.last_holder.replace(host) != Some(host);
        let turns = &mut self.host(host).address_turns;
        *turns = Some(turns.filter(|_| is_contested).map_or(0, |turns| turns + 1));
        assert!(
            *turns < Some(MOST_TURNS),
            "two machines hold the API address"
        );
    }

    fn is_well(&self, host: HostId, program: Program) -> bool {
        self.runs.get(&(host, program)).is_some_and(Run::is_well)
    }

    /// The outcome of a probe that `from` makes.
    pub(super) fn probe(&self, from: HostId, probe: Probe) -> io::Result<()> {
        let require = |holds: bool, otherwise: ErrorKind| holds.then_some(()).ok_or(otherwise);
        let has_rules = self.hosts[&from].has_service_rules;
        let (Probe::Connect(origin, server) | Probe::Resolve(origin, server)) = probe else {
            return Ok(require(has_rules, ErrorKind::NotFound)?);
        };
        let ip = *server.ip();
        let mut hosts = self.hosts.iter().filter(|(host, state)| {
            let network = state.network.as_ref();
            match server.port() {
                53 | 443 => **host == from,
                PROBE_PORT => network
                    .and_then(|it| it.own)
                    .is_some_and(|it| it.last() == ip),
                _ if ip == API_ADDRESS => self.last_holder == Some(**host),
                _ => network.is_some_and(|it| it.address == ip),
            }
        });
        let is_up = |host: HostId| self.runs.keys().any(|(at, _)| *at == host);
        let (&to, state) = hosts.find(|it| is_up(*it.0)).ok_or(ErrorKind::TimedOut)?;
        let is_local = to == from && origin == Origin::Machine;
        require(is_local || !state.has_firewall, ErrorKind::TimedOut)?;
        let listens = match server.port() {
            53 => self.is_well(to, Program::Dns),
            443 => has_rules,
            PROBE_PORT => true,
            KUBELET_PORT => self.is_well(to, Program::Kubelet),
            _ => self.is_well(to, Program::ApiServer),
        };
        Ok(require(listens, ErrorKind::ConnectionRefused)?)
    }
}
