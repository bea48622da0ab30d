//! The loss of a whole failure domain: a rack, a room or a site.

use std::time::Duration;

use super::{LinkFault, ProcessFault, Shape};
use crate::disk::CrashMode;
use crate::host::HostId;
use crate::trace::Place;
use crate::world::{Outcome, World};

/// All machines of a failure domain are lost at once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DomainLoss {
    /// The machines lose their power and get it back.
    Dark(Vec<HostId>, CrashMode),
    /// The machines of the first list reach one another, and none of the second list.
    CutOff(Vec<HostId>, Vec<HostId>),
}

impl DomainLoss {
    pub(super) fn inject<W: World + ?Sized>(&self, world: &mut W, lasts: Duration) -> Outcome {
        let (lost, outcome) = match self {
            Self::Dark(hosts, mode) => {
                let crash = ProcessFault::Crash(hosts.clone(), *mode);
                (hosts, crash.inject(world, lasts))
            }
            Self::CutOff(hosts, others) => {
                let apart = Shape::Groups(vec![hosts.clone(), others.clone()]);
                (hosts, LinkFault::Cut(apart).inject(world, lasts))
            }
        };
        if outcome == Outcome::Installed {
            let names: Vec<String> = lost.iter().map(ToString::to_string).collect();
            world.count(Place::World, "domain-lost", names.join(" "));
        }
        outcome
    }
}

/// The number of a machine's failure domain, if machines are spread over `domains` of them. Without
/// domains each machine is one by itself.
#[must_use]
pub fn domain_of(host: HostId, domains: u16) -> u16 {
    match domains {
        0 => host.number(),
        domains => (host.number() - 1) % domains + 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machines_are_spread_over_the_domains() {
        let spread = |domains| {
            (1..=5)
                .map(|number| domain_of(HostId::new(number), domains))
                .collect::<Vec<_>>()
        };
        assert_eq!(spread(3), [1, 2, 3, 1, 2]);
        assert_eq!(spread(0), [1, 2, 3, 4, 5]);
    }
}
