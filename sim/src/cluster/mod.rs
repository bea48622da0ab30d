//! A handle on a cluster of real nodes in a simulated world.
//!
//! Nodes are numbered from 1. The first makes the cluster and the others join it, each as in
//! production.
//!
//! `service` runs a node on a machine. `members` does what an operator does to members. `intruding`
//! lets liars and strangers in. `requests` asks one node, and `view` looks at all of them.
//! `isolation` demands that a minority names no leader. `addresses` changes IP addresses.
//! `handles` has what a test does to a node or a link. `outage` says what a fault takes away, and
//! `probing` holds the cluster to the rule of progress. `memory` compares what a node holds in
//! memory with its database. `disaster` destroys a cluster and begins a new history from its data.
//! `clones` starts second copies of members.
//! `difference` names the rows in which two states differ. `reporting` compares what a node tells
//! clients about the cluster with what is true. `rotation` replaces the CAs.
//! `quiet` starts nodes while nobody writes. `void_lines` and `void_certificates` try what must
//! admit nobody. `supervised` runs the supervisor over the programs of `fake`, which keep their
//! `fake_files`, `fake_objects`, `fake_settings` and `fake_network`, and `kubernetes` checks the
//! result. `ageing` lets a year pass. `upgrade` makes a node count as an older one. `sql` has the
//! SQL port and the operator's commands. `dialer` connects clients, also over TLS. `timeline` notes
//! what has disturbed the cluster.

mod addresses;
mod ageing;
mod clones;
mod dialer;
mod difference;
mod disaster;
mod fake;
mod fake_files;
mod fake_network;
mod fake_objects;
mod fake_settings;
mod handles;
mod intruding;
mod isolation;
mod kubernetes;
mod members;
mod memory;
mod outage;
mod probing;
mod quiet;
mod reporting;
mod requests;
mod rotation;
mod service;
mod sql;
mod supervised;
mod timeline;
mod upgrade;
mod view;
mod void_certificates;
mod void_lines;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate::raft::timing::config::Timing;

pub use self::dialer::{Dialer, NOBODY};
pub use self::disaster::Disaster;
pub use self::handles::{Cut, NodeHandle};
pub(crate) use self::requests::channel_to;
pub use self::requests::{Failure, client_address, client_channel};
pub use self::sql::{Errand, SqlPort};
pub use self::timeline::{Impairment, Sample, Timeline};

use self::intruding::Intruders;
use self::isolation::Isolation;
use self::members::{Goal, MemberRequest};
use self::outage::Outage;
use self::probing::Probing;
use self::rotation::RotationRequest;
use self::service::{Registry, Settings, SharedOperator, run_service};
use crate::engine::Engine;
use crate::faults::{Fault, Schedule};
use crate::host::HostId;
use crate::liveness::{NodeStatus, NotYet, converged};
use crate::net::{Effect, Rule, groups};
use crate::options::Options;
use crate::seed::Seed;
use crate::trace::Keep;
use crate::world::{Outcome, SimulatedTime, SimulatedWorld, World, simulate};

/// The port for clients on each machine.
const CLIENT_PORT: u16 = 7000;

/// How long a service waits before it starts its node again.
const RETRY: Duration = Duration::from_millis(500);

/// The machine whose node makes the cluster.
const FIRST: HostId = HostId::new(1);

/// A cluster of nodes in a world.
pub struct Cluster<'world, E: Engine> {
    world: &'world mut SimulatedWorld<E>,
    options: Options,
    /// The machines of all members, and those that are about to join.
    nodes: Vec<HostId>,
    registry: Registry,
    operator: SharedOperator,
    /// Changes of the members that are not done yet.
    changes: Vec<MemberRequest>,
    /// The rotation of the CAs that is not done yet.
    rotation: Option<RotationRequest>,
    /// The members whose data was damaged. Each of them may have to be replaced.
    damaged: BTreeSet<u64>,
    /// The machines that were started on a copy of a member's disk.
    clones: Vec<HostId>,
    /// Whether the faults have ended.
    is_healed: bool,
    intruders: Intruders,
    timing: Timing,
    /// What the injected faults take away, each until its end.
    outages: Vec<(Duration, Outage)>,
    probing: Option<Probing>,
    isolation: Isolation,
    /// The first node that had a certificate from the past, and when.
    signed_in_past: Option<(HostId, Duration)>,
    sql: sql::Duties,
    timeline: Timeline,
    /// How a client without a user connects.
    dialer: Dialer,
}

/// Makes a world with a cluster, waits until the cluster has formed, and gives it to `body`.
///
/// # Panics
/// When the cluster does not form within a minute of simulated time, or when `body` panics.
pub fn in_cluster<E: Engine, T: Send>(
    seed: Seed,
    options: Options,
    keep: Keep,
    body: impl FnOnce(&mut Cluster<'_, E>) -> T + Send,
) -> T {
    simulate::<E, T>(seed, keep, |world| {
        let mut cluster = Cluster::plug(world, options);
        if let Err(reason) = cluster.form(Duration::from_secs(60)) {
            let (trace, options) = (cluster.world.trace().lines().join("\n"), &cluster.options);
            panic!(
                "{} seed={seed} {options}\nthe cluster does not form: {reason}\n{}\n{trace}",
                E::NAME,
                cluster.describe()
            );
        }
        body(&mut cluster)
    })
}

impl<'world, E: Engine> Cluster<'world, E> {
    /// Plugs the machines of a cluster in, without starting them.
    pub fn plug(world: &'world mut SimulatedWorld<E>, options: Options) -> Self {
        let nodes: Vec<HostId> = (1..=options.nodes).map(HostId::new).collect();

        let registry: Registry = Arc::default();
        let operator: SharedOperator = Arc::default();
        operator.lock().worker = options.kubernetes.then(|| HostId::new(options.nodes + 1));
        let timing = Timing::new(options.heartbeat).trimmed(options.trimming);
        let machines = options.machines();
        // The machines in reserve have the disks and clocks of the others.
        let mut clocks = options.clocks.iter().cycle();
        for (host, speed) in machines.zip(options.disks.iter().cycle()) {
            plug_service(world, host, &options, &registry, &operator);
            world.machine(host).disk().set_speed(*speed);
            if let Some(error) = clocks.next() {
                world.machine(host).clock().build(*error);
            }
            if host.number() > options.nodes {
                operator.lock().later.insert(host);
            }
        }
        let delay = Effect::Delay {
            least: options.delay_least,
            most: options.delay_most,
        };
        world.network().add_speed(Rule::everywhere(delay));
        if let Some((one, other, longer)) = options.long_link {
            let delay = Effect::Delay {
                least: longer,
                most: longer,
            };
            let (one, other) = (HostId::new(one), HostId::new(other));
            for rule in Rule::between(one, other, delay) {
                world.network().add_speed(rule);
            }
        }
        if !options.round_trip.is_zero() {
            let machines = Vec::from_iter(options.machines());
            for rule in Rule::among(&machines, Effect::round_trip(options.round_trip)) {
                world.network().add_speed(rule);
            }
        }
        Self {
            world,
            options,
            nodes,
            registry,
            operator,
            changes: Vec::new(),
            rotation: None,
            damaged: BTreeSet::new(),
            clones: Vec::new(),
            is_healed: false,
            intruders: Intruders::default(),
            timing,
            outages: Vec::new(),
            probing: None,
            isolation: Isolation::default(),
            signed_in_past: None,
            sql: sql::Duties::default(),
            timeline: Timeline::default(),
            dialer: Dialer::default(),
        }
    }

    /// Starts every node and waits until as many vote as are wanted.
    ///
    /// # Errors
    /// With the first reason why the cluster has not converged within `bound`.
    pub fn form(&mut self, bound: Duration) -> Result<(), NotYet> {
        for host in self.nodes.clone() {
            let _ = self.world.start(host);
        }
        let wanted = match self.nodes.len() {
            0..3 => 1,
            3..5 => 3,
            _ => 5,
        };
        let formed = |cluster: &Self| {
            let nodes = cluster.status();
            let settled = |node: &NodeStatus| !node.keeps_log || node.voters == wanted;
            converged(&nodes, 0).is_ok() && nodes.iter().all(settled)
        };
        let deadline = self.world.now() + bound;
        while !formed(self) {
            if self.world.now() >= deadline {
                let status = self.status();
                return converged(&status, 0).and(Err(NotYet::WriteFails(format!("{status:?}"))));
            }
            self.drive_changes();
            self.world.advance(self.timing.heartbeat());
        }
        self.sample();
        self.dialer = self.dialer_of(NOBODY).map_err(NotYet::WriteFails)?;
        Ok(())
    }

    /// The world of the cluster.
    pub fn world(&mut self) -> &mut SimulatedWorld<E> {
        self.world
    }

    /// The options of the run.
    #[must_use]
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// A handle on a node.
    pub fn node(&mut self, number: u16) -> NodeHandle<'_, 'world, E> {
        NodeHandle {
            cluster: self,
            host: HostId::new(number),
        }
    }

    /// Cuts these nodes off from all others.
    pub fn partition(&mut self, numbers: &[u16]) -> Cut<'_, 'world, E> {
        let apart = hosts(numbers);
        let others = self.nodes_except(&apart);
        self.cut(groups(&[apart, others]))
    }

    /// Lets nothing pass from these nodes to those. The other direction is open.
    pub fn one_way(&mut self, from: &[u16], to: &[u16]) -> Cut<'_, 'world, E> {
        self.cut(vec![Rule::one_way(&hosts(from), &hosts(to))])
    }

    /// Puts rules on links.
    pub fn cut(&mut self, rules: Vec<Rule>) -> Cut<'_, 'world, E> {
        let (_, rules) = self.world.cut(rules);
        Cut {
            cluster: self,
            rules,
        }
    }

    /// Lets time pass.
    pub fn advance(&mut self, duration: Duration) {
        self.world.advance(duration);
    }

    /// Injects a fault that ends after `lasts`. A fault that would destroy more data than the
    /// voters can spare is skipped.
    pub fn inject(&mut self, fault: &Fault, lasts: Duration) -> Outcome {
        let outcome = match fault {
            Fault::Member(change) => self.change(change),
            Fault::Damage(damage) => self.damage(*damage, lasts),
            Fault::Intrusion(intrusion) => self.intrude(intrusion, lasts),
            fault => fault.inject(self.world, lasts),
        };
        if outcome == Outcome::Installed {
            self.note_outage(fault, lasts);
        }
        outcome
    }

    /// Injects the faults of a plan for the given time, or [longer](Schedule::next_due) while none
    /// of `marks` has struck. Without marks, any fault that the options name will do. Faults that
    /// are not over then end on their own, or with a heal.
    pub fn run_faults(&mut self, plan: &mut Schedule, duration: Duration, marks: &[&str]) {
        let begun = self.world.now();
        self.world.set_buggify(self.options.buggify);
        loop {
            let fired = self.world.fired();
            let has_struck = match marks {
                [] => self.options.strikes().any(|name| fired.contains_key(name)),
                marks => marks.iter().any(|name| fired.contains_key(name)),
            };
            let now = self.world.now() - begun;
            let Some((due, planned)) = plan.next_due(now, duration, has_struck) else {
                break;
            };
            self.wait_until(begun + due);
            let _ = self.inject(&planned.fault, planned.lasts);
        }
        self.wait_until(begun + duration);
    }

    /// Lets the cluster run until `condition` returns a value, but no longer than `bound`. Changes
    /// of the members go on meanwhile.
    pub fn until<T>(
        &mut self,
        bound: Duration,
        mut condition: impl FnMut() -> Option<T>,
    ) -> Option<T> {
        let deadline = self.world.now() + bound;
        loop {
            let step = self.tend(deadline);
            let result = self.world.until(step, |_| condition());
            if result.is_some() || self.world.now() >= deadline {
                return result;
            }
        }
    }

    /// Lets the cluster run until this moment, or until a trigger has tripped. Changes of the
    /// members go on meanwhile.
    pub fn wait_until(&mut self, deadline: Duration) {
        while self.world.now() < deadline && !self.world.moments().has_tripped() {
            let step = self.tend(deadline);
            self.world.advance_to_trigger(step);
        }
    }

    /// Drives the changes of members and the probes. Returns how long the world may run before the
    /// next call.
    fn tend(&mut self, deadline: Duration) -> Duration {
        self.drive_changes();
        self.probe();
        self.send_errand();
        let left = deadline.saturating_sub(self.world.now());
        if self.changes.is_empty() && self.rotation.is_none() && self.probing.is_none() {
            left
        } else {
            left.min(RETRY)
        }
    }

    /// Ends every fault and starts what is down.
    ///
    /// A machine with a suspect disk is started again, so that its node has only the disk to read
    /// from.
    pub fn heal(&mut self) {
        let _ = self.world.heal();
        self.outages.clear();
        self.is_healed = true;
        self.timeline.heal(self.world.now());
        self.intruders.end();
        let fakes = Arc::clone(&self.operator.lock().fakes);
        fakes.lock().is_healed = true;
        for host in self.world.suspect().clone() {
            let _ = self.world.reboot(host);
        }
        let is_removal = |request: &&MemberRequest| matches!(request.what, Goal::Remove(_));
        let dead = Vec::from_iter(self.changes.iter().filter(is_removal).map(|it| it.host));
        for host in self.nodes_except(&dead) {
            let _ = self.world.start(host);
        }
    }
}

fn hosts(numbers: &[u16]) -> Vec<HostId> {
    numbers.iter().copied().map(HostId::new).collect()
}

/// Plugs a machine in, with the service that runs its node.
fn plug_service<E: Engine>(
    world: &mut SimulatedWorld<E>,
    host: HostId,
    options: &Options,
    registry: &Registry,
    operator: &SharedOperator,
) {
    let (shown, lines) = (Arc::clone(registry), Arc::clone(operator));
    let settings = Settings {
        timing: Timing::new(options.heartbeat).trimmed(options.trimming),
        standbys: options.standbys,
        kubernetes: options.kubernetes,
        sql: options.sql,
        tls: options.tls,
        dhcp: options.dhcp,
        failure_domain: options.failure_domain(host),
    };
    world.plug(
        host,
        Arc::new(move || {
            let (shown, lines) = (Arc::clone(&shown), Arc::clone(&lines));
            Box::pin(run_service(host, settings.clone(), shown, lines))
        }),
    );
}
