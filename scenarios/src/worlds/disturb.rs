//! Injects the drawn and the listed faults of a scenario, at their times or at their events.
//!
//! This code sees a cluster as a [`ClusterUnderTest`], and so knows no engine.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_sim::cluster::Cluster;
use quorate_sim::engine::Engine;
use quorate_sim::faults::{Fault, Kind, Planned, Schedule, Targets};
use quorate_sim::host::HostId;
use quorate_sim::moments::{Moments, Trigger, TriggerId};
use quorate_sim::seed::Seed;
use quorate_sim::trace::Place;
use quorate_sim::world::{Outcome, SimulatedTime, World};

use super::aim::Aim;
use crate::scenario::names::{BRANCHED, TRIGGERED};
use crate::scenario::{Branch, Expect, Listed, Setup, Target};

/// How long faults go on at most after a branch at an event. The run is about that event, and the
/// rest of a long scenario would only cost time.
pub(crate) const AFTER_BRANCH: Duration = Duration::from_secs(8);
/// How often a branch strikes its event again. A node repeats a step that a fault has cut short.
const REPEATED_STRIKES: u32 = 3;

/// A cluster to which faults can be done.
pub trait ClusterUnderTest {
    /// How long the world has run.
    fn now(&mut self) -> Duration;

    /// Lets the cluster run until this moment, or until a trigger has tripped.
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

    /// The triggers of the world. Without a view into the nodes none of them trips.
    fn moments(&mut self) -> Moments {
        Moments::default()
    }

    /// Takes the further draws of the world from another seed.
    fn reseed(&mut self, _seed: Seed) {}

    /// Whether the run is known to fail, whatever happens later.
    fn is_broken(&self) -> bool {
        false
    }
}

/// Lets the faults of a scenario strike for their time, and does not heal the cluster. `on_branch`
/// is called with the seed of each branch that is taken.
///
/// Returns the faults with all details, also those that found no target. A scenario that lists them
/// and draws none has the same run.
pub fn disturb(
    cluster: &mut dyn ClusterUnderTest,
    setup: &Setup<'_>,
    on_branch: &dyn Fn(Seed),
) -> Vec<Listed> {
    let (scenario, options) = (setup.scenario, &setup.options);
    let machines = Vec::from_iter(options.machines());
    let mut disturbance = Disturbance {
        begun: cluster.now(),
        moments: cluster.moments(),
        cluster,
        setup,
        on_branch,
        plan: Schedule::new(options, &machines, setup.seed),
        drawn: None,
        timed: VecDeque::new(),
        armed: BTreeMap::new(),
        branches: scenario.branches.iter(),
        branch: None,
        last: Duration::MAX,
        injected: Vec::new(),
    };
    disturbance.await_branch();
    if scenario.faults.aimed.unwrap_or(scenario.faults.swarm) {
        disturbance.draw_triggers(setup.seed, Duration::ZERO);
    }
    let length = scenario.time.faults;
    for round in 0..scenario.faults.rounds {
        for mut fault in scenario.listed.iter().flat_map(Listed::repetitions) {
            fault.at += length * round;
            disturbance.enqueue(fault, Origin::Listed);
        }
        if round == 0 {
            disturbance.strike_drawn();
        }
        disturbance.run_until(length * (round + 1));
        let mut needs = scenario.needs.iter();
        if !needs.any(|(count, least)| disturbance.cluster.lacks(count, *least)) {
            break;
        }
    }
    disturbance.finish()
}

/// Whether a drawn fault may take the leader as its target. A third of these do, because most
/// bugs need a fault at the leader. The plan alone knows where damage is allowed.
fn may_aim_at_leader(kind: Kind) -> bool {
    matches!(Targets::of(kind), Targets::One | Targets::Side)
        && !Kind::DAMAGING.contains(&kind)
        && kind != Kind::Lead
}

/// Where a waiting fault comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// The scenario lists the fault.
    Listed,
    /// A seed has drawn the fault, and a branch draws others instead.
    Drawn,
    /// The fault follows another one, which had this target.
    Follows(Option<HostId>),
}

/// The faults of a run while they strike. All times count from `begun`.
struct Disturbance<'a> {
    cluster: &'a mut dyn ClusterUnderTest,
    setup: &'a Setup<'a>,
    on_branch: &'a dyn Fn(Seed),
    moments: Moments,
    begun: Duration,
    plan: Schedule,
    /// The next fault of the plan.
    drawn: Option<Planned>,
    /// The faults that wait for their time, the earliest first.
    timed: VecDeque<(Listed, Origin)>,
    /// The faults that wait for their event.
    armed: BTreeMap<TriggerId, (Listed, Origin)>,
    /// The branch that waits for its moment, and the later ones.
    branch: Option<(TriggerId, &'a Branch)>,
    branches: std::slice::Iter<'a, Branch>,
    /// The time after which no fault strikes.
    last: Duration,
    injected: Vec<Listed>,
}

impl Disturbance<'_> {
    /// Runs until the plan has no more faults.
    fn strike_drawn(&mut self) {
        let (marks, length) = (self.setup.marks(), self.setup.scenario.time.faults);
        let mut now = Duration::ZERO;
        while !self.has_ended_early()
            && let Some((due, drawn)) =
                self.plan
                    .next_due(now, length, self.cluster.has_struck(&marks))
        {
            (now, self.drawn) = (due, Some(drawn));
            self.run_until(now);
            if now > self.last {
                return;
            }
            let Some(drawn) = self.drawn.take() else {
                continue;
            };
            let mut fault = Listed::once(now, drawn.kind, &drawn.on, drawn.lasts, drawn.variant);
            if may_aim_at_leader(drawn.kind) && drawn.variant % 3 == 0 {
                fault.on = vec![Target::Leader];
            }
            self.strike(fault, Origin::Drawn, None);
        }
    }

    /// Lets time pass until `end`, and strikes with the faults whose time or event comes.
    fn run_until(&mut self, end: Duration) {
        while !self.has_ended_early() {
            let end = end.min(self.last);
            let next = self
                .timed
                .front()
                .map_or(end, |(fault, _)| fault.at.min(end));
            self.cluster.wait_until(self.begun + next);
            if let Some((trigger, source)) = self.moments.take_tripped() {
                if let Some((_, branch)) = self.branch.take_if(|(id, _)| *id == trigger) {
                    self.take_branch(branch, source);
                } else if let Some((fault, origin)) = self.armed.remove(&trigger) {
                    self.strike(fault, origin, Some(source));
                }
            } else if let Some((fault, origin)) = self.timed.pop_front_if(|(it, _)| it.at <= end) {
                self.strike(fault, origin, None);
            } else {
                return;
            }
        }
    }

    fn has_ended_early(&self) -> bool {
        self.setup.ends_early && self.cluster.is_broken()
    }

    /// The next whole millisecond.
    fn now(&mut self) -> Duration {
        Duration::from_millis((self.cluster.now() - self.begun).as_millis() as u64 + 1)
    }

    fn enqueue(&mut self, fault: Listed, origin: Origin) {
        if fault.when.is_none() {
            let place = self
                .timed
                .partition_point(|(other, _)| other.at <= fault.at);
            return self.timed.insert(place, (fault, origin));
        }
        let host = match (fault.by, origin) {
            (Some(Target::Machine(host)), _) => Some(host),
            (Some(_), Origin::Follows(same)) => same,
            _ => None,
        };
        let (event, from) = (fault.when.clone(), self.begun + fault.at);
        let trigger = self.moments.arm(Trigger { event, host, from });
        self.armed.insert(trigger, (fault, origin));
    }

    fn draw_triggers(&mut self, seed: Seed, from: Duration) {
        let scenario = self.setup.scenario;
        if self.setup.may_aim() {
            for fault in
                Aim::new(seed, self.setup).triggers(from, scenario.time.faults.min(self.last))
            {
                self.enqueue(fault, Origin::Drawn);
            }
        }
    }

    fn await_branch(&mut self) {
        self.branch = self.branches.next().map(|branch| {
            let (event, from) = (branch.event.clone(), self.begun + branch.at);
            (
                self.moments.arm(Trigger {
                    event,
                    host: None,
                    from,
                }),
                branch,
            )
        });
    }

    /// Draws the rest of the run from the seed of a branch. The next fault of the plan keeps its
    /// time, because the world has waited for that time already.
    fn take_branch(&mut self, branch: &Branch, source: HostId) {
        self.cluster
            .world()
            .count(Place::Host(source), BRANCHED, branch.to_string());
        self.cluster.reseed(branch.seed);
        (self.on_branch)(branch.seed);
        self.plan.reseed(branch.seed);
        self.drawn = self.drawn.take().and_then(|_| self.plan.next());
        for (trigger, _) in self
            .armed
            .extract_if(.., |_, (_, origin)| *origin == Origin::Drawn)
        {
            self.moments.disarm(trigger);
        }
        self.await_branch();
        let mut aim = Aim::new(branch.seed.labelled("event"), self.setup);
        let event = branch.event.as_ref().filter(|_| self.setup.may_aim());
        if let Some(fault) = event.and_then(|event| aim.at(branch.at, event)) {
            self.strike(fault, Origin::Drawn, Some(source));
        }
        let now = self.now();
        for later in 1..=REPEATED_STRIKES {
            let at = now + AFTER_BRANCH * later / (2 * REPEATED_STRIKES);
            let at = Duration::from_millis(at.as_millis() as u64);
            if let Some(fault) = event.and_then(|event| aim.at(at, event)) {
                self.enqueue(fault, Origin::Drawn);
            }
        }
        if branch.event.is_some() {
            self.last = now + AFTER_BRANCH;
        }
        self.draw_triggers(branch.seed, now);
    }

    /// Settles the open details of a fault, injects it, and lets the rest of its sequence wait.
    /// `source` is the node of the event that has triggered the fault.
    fn strike(&mut self, mut listed: Listed, origin: Origin, source: Option<HostId>) {
        let kind = listed.kind;
        if let Some((source, event)) = source.zip(listed.when.as_ref()) {
            let detail = format!("{} at {event}", kind.name());
            self.cluster
                .world()
                .count(Place::Host(source), TRIGGERED, detail);
        }
        let same = match origin {
            Origin::Follows(before) => source.or(before),
            Origin::Listed | Origin::Drawn => source,
        };
        let on = match listed.on.is_empty() {
            true => self.plan.targets(kind).unwrap_or_default(),
            false => resolve(
                &listed.on,
                &self.cluster.nodes(),
                self.cluster.leader(),
                same,
            ),
        };
        let variant = *listed.variant.get_or_insert_with(|| self.plan.variant());
        let each: Vec<&[HostId]> = match Targets::of(kind) {
            Targets::None | Targets::Links => vec![&on],
            Targets::One => on.chunks(1).collect(),
            _ if on.is_empty() => Vec::new(),
            _ => vec![&on],
        };
        for on in each {
            let mut fault = self.plan.fault(kind, on, variant);
            listed.with.apply(&mut fault);
            let _ = match (self.setup.scenario.expect, &fault) {
                (Expect::Refusal, Fault::Damage(_)) => {
                    fault.inject(self.cluster.world(), listed.lasts)
                }
                _ => self.cluster.inject(&fault, listed.lasts),
            };
        }
        if let Some((next, rest)) = listed.then.split_first() {
            let (at, then) = (self.now() + next.at, rest.to_vec());
            let origin = Origin::Follows(on.first().copied().or(same));
            self.enqueue(
                Listed {
                    at,
                    then,
                    ..next.clone()
                },
                origin,
            );
        }
        if !matches!(origin, Origin::Follows(_)) {
            if listed.when.is_none() || listed.on.is_empty() {
                listed.on = on.into_iter().map(Target::Machine).collect();
            }
            self.injected.push(listed);
        }
    }

    /// Drops all faults that still wait.
    fn finish(self) -> Vec<Listed> {
        for trigger in self.armed.into_keys().chain(self.branch.map(|(id, _)| id)) {
            self.moments.disarm(trigger);
        }
        self.injected
    }
}

/// The machines that targets stand for.
fn resolve(
    targets: &[Target],
    nodes: &[HostId],
    leader: Option<HostId>,
    same: Option<HostId>,
) -> Vec<HostId> {
    let leader = leader.or(nodes.first().copied());
    let mut hosts = Vec::new();
    for target in targets {
        match target {
            Target::Machine(host) => hosts.push(*host),
            Target::Leader => hosts.extend(leader),
            Target::Same => hosts.extend(same),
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

    fn moments(&mut self) -> Moments {
        Cluster::world(self).moments().clone()
    }

    fn reseed(&mut self, seed: Seed) {
        Cluster::world(self).reseed(seed);
    }

    fn is_broken(&self) -> bool {
        let (findings, panics) = self.findings();
        !findings.is_empty() || !panics.is_empty() || self.stall().is_some()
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
        assert_eq!(
            resolve(&targets, &nodes, Some(two), None),
            [one, two, three]
        );
        assert_eq!(resolve(&targets, &nodes, None, None), [two, one, three]);
    }
}
