//! What a fault takes away from a cluster while it lasts.

use std::time::Duration;

use crate::faults::{
    ClockFault, DiskImpairment, DomainLoss, Fault, Intrusion, LinkFault, MemberChange,
    ProcessFault, Shape,
};
use crate::host::HostId;
use crate::net::{Effect, Hosts};

/// The machines and links on which a cluster cannot count. A process that is down is not listed,
/// because the world knows that by itself.
#[derive(Debug, Default)]
pub(super) struct Outage {
    /// The machines that are not able.
    pub(super) hosts: Vec<HostId>,
    /// Whether only the disks of these machines are full or fail, so that their nodes can forward.
    pub(super) can_forward: bool,
    /// The links that are impaired.
    pub(super) links: Vec<(HostId, HostId)>,
    /// Whether these links carry nothing.
    pub(super) cuts: bool,
    /// How much longer each round trip may take.
    pub(super) round_trip: Duration,
    /// Whether the fault is over at once.
    pub(super) is_momentary: bool,
}

impl Outage {
    /// The outage that a fault causes among these machines.
    pub(super) fn of(fault: &Fault, machines: &[HostId]) -> Self {
        match fault {
            Fault::Link(fault) => Self::of_links(fault, machines),
            Fault::Domain(DomainLoss::CutOff(lost, others)) => {
                Self::of_cut(&Shape::Groups(vec![lost.clone(), others.clone()]), machines)
            }
            Fault::Process(ProcessFault::Pause(host))
            | Fault::Clock(
                ClockFault::Bump(host, _)
                | ClockFault::Strobe(host, _)
                | ClockFault::BootInPast(host, ..),
            )
            | Fault::Member(MemberChange::Renumber(host))
            | Fault::Disk(DiskImpairment::Slow(host, _) | DiskImpairment::Stalled(host)) => {
                Self::of_host(*host)
            }
            Fault::Disk(DiskImpairment::Full(host, _) | DiskImpairment::Errors(host, _)) => Self {
                can_forward: true,
                ..Self::of_host(*host)
            },
            // Under an overload, all nodes share the limits of the leader.
            Fault::Intrusion(Intrusion::Overload(_))
            | Fault::Member(MemberChange::TradeAddresses(_)) => Self {
                hosts: machines.to_vec(),
                ..Self::default()
            },
            Fault::Slow(slow) => Self::of_host(slow.host),
            Fault::Member(MemberChange::Restart(host) | MemberChange::Move(host)) => Self {
                is_momentary: true,
                ..Self::of_host(*host)
            },
            // The world knows which disks are damaged. The other faults excuse nothing.
            Fault::Damage(_)
            | Fault::Process(_)
            | Fault::Domain(DomainLoss::Dark(..))
            | Fault::Clock(ClockFault::Drift(..) | ClockFault::Jump(..))
            | Fault::Member(_)
            | Fault::Intrusion(_) => Self::default(),
        }
    }

    fn of_host(host: HostId) -> Self {
        Self {
            hosts: vec![host],
            ..Self::default()
        }
    }

    fn of_links(fault: &LinkFault, machines: &[HostId]) -> Self {
        match fault {
            LinkFault::Cut(shape) => Self::of_cut(shape, machines),
            LinkFault::Everywhere(Effect::Delay { most, .. }) => Self {
                round_trip: *most * 2,
                ..Self::default()
            },
            LinkFault::Everywhere(_) => Self {
                hosts: machines.to_vec(),
                ..Self::default()
            },
            LinkFault::Between(one, other, effect) => Self {
                links: vec![(*one, *other)],
                cuts: matches!(effect, Effect::Block | Effect::Forget),
                ..Self::default()
            },
            LinkFault::Reset(one, other) | LinkFault::HalfOpen(one, other) => Self {
                links: vec![(*one, *other)],
                is_momentary: true,
                ..Self::default()
            },
        }
    }

    fn of_cut(shape: &Shape, machines: &[HostId]) -> Self {
        let listed = |hosts: Hosts| match hosts {
            Hosts::All => machines.to_vec(),
            Hosts::Only(hosts) => Vec::from_iter(hosts),
        };
        let mut links = Vec::new();
        for rule in shape.rules() {
            let receivers = listed(rule.to);
            for from in listed(rule.from) {
                links.extend(receivers.iter().map(|to| (from, *to)));
            }
        }
        Self {
            links,
            cuts: true,
            ..Self::default()
        }
    }
}
