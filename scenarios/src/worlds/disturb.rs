//! Injects the drawn and the listed faults of a scenario, in the order of their times.
//!
//! This code sees a cluster as a [`ClusterUnderTest`], and so knows no engine.

use std::time::Duration;

use quorate_sim::cluster::Cluster;
use quorate_sim::engine::Engine;
use quorate_sim::faults::{Fault, Kind, Schedule, Targets};
use quorate_sim::host::HostId;
use quorate_sim::world::{Outcome, SimulatedTime, World};

use crate::scenario::{Expect, Listed, Setup, Target};

/// A cluster to which faults can be done.
pub trait ClusterUnderTest {
    /// How long the world has run.
    fn now(&mut self) -> Duration;

    /// Lets the cluster run until this moment.
    fn wait_until(&mut self, moment: Duration);

    /// The machines of the present members.
    fn nodes(&self) -> Vec<HostId>;

    /// The machine of the leader, if there is one.
    fn leader(&self) -> Option<HostId>;

    /// Injects a fault that ends after `lasts`, unless it destroys more than the cluster survives.
    fn inject(&mut self, fault: &Fault, lasts: Duration) -> Outcome;

    /// The machines and links, to which any damage can be done.
    fn world(&mut self) -> &mut dyn World;

    /// Whether one of these counts is above zero.
    fn has_struck(&mut self, marks: &[&str]) -> bool;

    /// Whether a count is known to be below `least`.
    fn lacks(&mut self, _count: &str, _least: u64) -> bool {
        false
    }
}

/// Lets the faults of a scenario strike for their time, and does not heal the cluster.
///
/// Returns the faults with all details, also those that found no target. A scenario that lists them
/// and draws none has the same run.
pub fn disturb(cluster: &mut dyn ClusterUnderTest, setup: &Setup<'_>) -> Vec<Listed> {
    let (scenario, options) = (setup.scenario, &setup.options);
    let machines = Vec::from_iter((1..=options.nodes + options.reserve).map(HostId::new));
    let mut round = Vec::from_iter(scenario.listed.iter().flat_map(Listed::repetitions));
    round.sort_by_key(|fault| fault.at);
    let mut listed = round.iter().peekable();
    let mut disturbance = Disturbance {
        begun: cluster.now(),
        cluster,
        plan: Schedule::new(options, &machines, setup.seed),
        expect: scenario.expect,
        injected: Vec::new(),
    };
    let (marks, length) = (setup.marks(), scenario.time.faults);
    let mut now = Duration::ZERO;
    loop {
        let has_struck = disturbance.cluster.has_struck(&marks);
        let drawn = disturbance.plan.next_due(now, length, has_struck);
        now = drawn.as_ref().map_or(Duration::MAX, |(due, _)| *due);
        while let Some(fault) = listed.next_if(|fault| fault.at <= now) {
            disturbance.strike(fault);
        }
        let Some((_, drawn)) = drawn else { break };
        let mut fault = Listed::once(now, drawn.kind, &drawn.on, drawn.lasts, drawn.variant);
        if may_aim_at_leader(drawn.kind) && drawn.variant % 3 == 0 {
            fault.on = vec![Target::Leader];
        }
        disturbance.strike(&fault);
    }
    disturbance.cluster.wait_until(disturbance.begun + length);
    for passed in (1..scenario.faults.rounds).map(|rounds| length * rounds) {
        let mut needs = scenario.needs.iter();
        if !needs.any(|(count, least)| disturbance.cluster.lacks(count, *least)) {
            break;
        }
        for fault in &round {
            disturbance.strike(&Listed {
                at: passed + fault.at,
                ..fault.clone()
            });
        }
        let end = disturbance.begun + passed + length;
        disturbance.cluster.wait_until(end);
    }
    disturbance.injected
}

/// Whether a drawn fault may take the leader as its target. A third of these do, because most
/// bugs need a fault at the leader. The plan alone knows where damage is allowed.
fn may_aim_at_leader(kind: Kind) -> bool {
    matches!(Targets::of(kind), Targets::One | Targets::Side)
        && !Kind::DAMAGING.contains(&kind)
        && kind != Kind::Lead
}

struct Disturbance<'a> {
    cluster: &'a mut dyn ClusterUnderTest,
    begun: Duration,
    plan: Schedule,
    expect: Expect,
    injected: Vec<Listed>,
}

impl Disturbance<'_> {
    /// Waits for the time of a fault, settles its open details, and injects it.
    fn strike(&mut self, listed: &Listed) {
        let Listed {
            at, kind, lasts, ..
        } = *listed;
        self.cluster.wait_until(self.begun + at);
        let on = match listed.on.is_empty() {
            true => self.plan.targets(kind).unwrap_or_default(),
            false => resolve(&listed.on, &self.cluster.nodes(), self.cluster.leader()),
        };
        let variant = listed.variant.unwrap_or_else(|| self.plan.variant());
        let each: Vec<&[HostId]> = match Targets::of(kind) {
            Targets::None => vec![&[]],
            Targets::One => on.chunks(1).collect(),
            _ if on.is_empty() => Vec::new(),
            _ => vec![&on],
        };
        for on in each {
            let fault = self.plan.fault(kind, on, variant);
            let _ = match (self.expect, &fault) {
                (Expect::Refusal, Fault::Damage(_)) => fault.inject(self.cluster.world(), lasts),
                _ => self.cluster.inject(&fault, lasts),
            };
            self.injected
                .push(Listed::once(at, kind, on, lasts, variant));
        }
    }
}

/// The machines that targets stand for.
fn resolve(targets: &[Target], nodes: &[HostId], leader: Option<HostId>) -> Vec<HostId> {
    let leader = leader.or(nodes.first().copied());
    let mut hosts = Vec::new();
    for target in targets {
        match target {
            Target::Machine(host) => hosts.push(*host),
            Target::Leader => hosts.extend(leader),
            Target::All => hosts.extend(nodes),
            Target::Follower => {
                let is_free = |host: &HostId| Some(*host) != leader && !hosts.contains(host);
                let follower = nodes.iter().copied().find(is_free);
                hosts.extend(follower);
            }
        }
    }
    hosts
}

impl<E: Engine> ClusterUnderTest for Cluster<'_, E> {
    fn now(&mut self) -> Duration {
        Cluster::world(self).now()
    }

    fn wait_until(&mut self, moment: Duration) {
        Cluster::wait_until(self, moment);
    }

    fn nodes(&self) -> Vec<HostId> {
        self.status().iter().map(|node| node.host).collect()
    }

    fn leader(&self) -> Option<HostId> {
        Cluster::leader(self).map(HostId::new)
    }

    fn inject(&mut self, fault: &Fault, lasts: Duration) -> Outcome {
        Cluster::inject(self, fault, lasts)
    }

    fn world(&mut self) -> &mut dyn World {
        Cluster::world(self)
    }

    fn has_struck(&mut self, marks: &[&str]) -> bool {
        let fired = Cluster::world(self).fired();
        marks.iter().any(|mark| fired.contains_key(mark))
    }

    fn lacks(&mut self, count: &str, least: u64) -> bool {
        let world = Cluster::world(self);
        let (fired, told) = (world.fired(), world.observer().told());
        fired.get(count).or(told.get(count)).copied().unwrap_or(0) < least
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followers_are_distinct_and_never_the_leader() {
        let [one, two, three] = [1, 2, 3].map(HostId::new);
        let targets = [Target::Follower, Target::Leader, Target::Follower];
        let nodes = [one, two, three];
        assert_eq!(resolve(&targets, &nodes, Some(two)), [one, two, three]);
        assert_eq!(resolve(&targets, &nodes, None), [two, one, three]);
    }
}
