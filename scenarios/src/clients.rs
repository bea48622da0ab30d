//! The clients of a run: all that a run knows of its workload.
//!
//! Clients run on a machine of their own, which no partition cuts off. So they reach both sides of
//! every cut, and a reader on the wrong side finds a node that serves stale reads. Clients go on
//! after the faults, and these reads show whether acknowledged writes were lost.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use quorate::runtime::{self, Instant};
use quorate_jepsen_style::client::{Client, Pending};
use quorate_jepsen_style::generator::limit;
use quorate_jepsen_style::history::{History, Process};
use quorate_jepsen_style::interpreter::{self, Settings};
use quorate_sim::cluster::Cluster;
use quorate_sim::engine::Engine;
use quorate_sim::host::HostId;
use quorate_sim::seed::Seed;
use quorate_sim::world::{Answer, SimulatedWorld, World};

use crate::archive::Archive;
use crate::calm::Calm;
use crate::client::{EtcdClient, compact, last_write};
use crate::judge::Evidence;
use crate::scenario::Scenario;
use crate::watching::{self, Follower, Watched};
use crate::workload::Span;
use crate::{api, traffic};

/// The machine of the clients. Nodes have lower numbers.
const CLIENTS: HostId = HostId::new(200);
/// How long clients wait for open requests at the end.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The count of watchers that were too far behind, and had to list all keys again.
const LISTED_AGAIN: &str = "watcher-listed-again";

/// The running clients.
pub(crate) struct Clients {
    calm: Calm,
    history: Answer<Result<History, String>>,
    followers: Vec<Follower>,
    archive: Archive,
}

impl Clients {
    /// Lowers the limits of this thread's nodes as the workload needs, before any node starts.
    pub(crate) fn set_limits(scenario: &Scenario, seed: Seed) {
        if is_api(scenario) {
            runtime::buggify::set_limits(api::limits(seed).0);
        }
    }

    /// Starts the clients of a scenario.
    pub(crate) fn start<E: Engine>(
        cluster: &mut Cluster<'_, E>,
        scenario: &Scenario,
        seed: Seed,
    ) -> Self {
        let options = cluster.options();
        let nodes = Vec::from_iter((1..=options.nodes).map(HostId::new));
        // Clients also ask the machines in reserve, which respond once they have joined.
        let machines = Vec::from_iter((1..=options.nodes + options.reserve).map(HostId::new));
        let world = cluster.world();
        world.plug(CLIENTS, Arc::new(|| Box::pin(async {})));
        let _ = world.start(CLIENTS);
        let (mut followers, archive) = (Vec::new(), Archive::default());
        if scenario.workload.watched {
            followers.extend(nodes.iter().copied().map(Follower::new));
            followers.push(Follower::wandering(nodes.clone()));
            for follower in followers.iter().cloned() {
                let _ = world.spawn(CLIENTS, follower.follow());
            }
            let _ = world.spawn(CLIENTS, archive.clone().compact(nodes, followers.clone()));
        } else if !is_api(scenario) {
            let _ = world.spawn(CLIENTS, compact(machines.clone()));
        }
        let calm = Calm::default();
        let history = if is_api(scenario) {
            let workload = scenario.workload.clone();
            let settings = traffic::Settings {
                clients: workload.clients,
                pause: workload.pause,
                operations: workload.operations,
                requests: workload.requests,
                authentication: workload.authentication,
            };
            let (faults, span) = (scenario.kinds(seed), span(scenario, calm.clone()));
            api::start(cluster, CLIENTS, settings, &faults, span, seed)
        } else {
            world.spawn(CLIENTS, ask(scenario, seed, machines, calm.clone()))
        };
        Self {
            history,
            calm,
            followers,
            archive,
        }
    }

    /// Tells the clients that the faults are over, and waits until they have ended.
    pub(crate) fn finish<E: Engine>(
        &self,
        cluster: &mut Cluster<'_, E>,
        scenario: &Scenario,
    ) -> Result<History, String> {
        self.calm.begin();
        let bound = scenario.time.calm + scenario.time.converge + TIMEOUT * 6;
        let history = cluster.until(bound, || self.history.take());
        history.unwrap_or_else(|| Err("the clients did not end".to_owned()))
    }

    /// Adds what the clients have seen beside their history.
    pub(crate) fn testify<E: Engine>(&self, cluster: &mut Cluster<'_, E>, evidence: &mut Evidence) {
        let Self {
            followers, archive, ..
        } = self;
        let members: Vec<HostId> = cluster.status().iter().map(|node| node.host).collect();
        evidence.watched = (!followers.is_empty() && evidence.stuck.is_none())
            .then(|| last_write_is_seen(cluster.world(), followers, &members, archive));
        // The wandering client has to list even where nothing fails.
        let at_one_node = followers
            .iter()
            .filter(|follower| follower.node().is_some());
        let listed = at_one_node.map(Follower::listings).sum::<u64>();
        evidence
            .fired
            .extend((listed > 0).then(|| (LISTED_AGAIN.to_owned(), listed)));
    }
}

/// Whether the clients draw their own calls, without a generator.
fn is_api(scenario: &Scenario) -> bool {
    scenario.workload.usage().requests.is_none()
}

fn span(scenario: &Scenario, calm: Calm) -> Span {
    Span {
        time: scenario.time.faults + scenario.time.calm,
        calm,
        calm_for: scenario.time.calm,
        // The cluster may take as long to converge after the heal.
        overtime: scenario.time.converge,
    }
}

/// Makes a last write, and waits until every watcher of a member has seen it and the archive has
/// everything that has changed.
fn last_write_is_seen<E: Engine>(
    world: &mut SimulatedWorld<E>,
    followers: &[Follower],
    members: &[HostId],
    archive: &Archive,
) -> Watched {
    let mut watched = Watched::default();
    let is_served = |node: HostId| members.contains(&node);
    let served = || {
        followers
            .iter()
            .filter(|follower| follower.node().is_some_and(is_served))
    };
    let Some(node) = served().find_map(Follower::node) else {
        return watched;
    };
    let write = last_write(node);
    if let Some(revision) = world.run(CLIENTS, TIMEOUT, write).flatten() {
        let are_behind = |follower: &&Follower| follower.last() < revision;
        world.until(watching::SEEN_WITHIN, |_| {
            (!served().any(|follower| are_behind(&follower))).then_some(())
        });
        let silent = served().filter(are_behind);
        watched.silent = silent.filter_map(Follower::node).collect();
        watched.truth = world.until(TIMEOUT, |_| archive.upto(revision));
    }
    watched.followed = followers.iter().map(Follower::so_far).collect();
    watched
}

/// Runs all clients and answers their history. A client that was lost is replaced by a new one,
/// mostly on another node.
fn ask(
    scenario: &Scenario,
    seed: Seed,
    nodes: Vec<HostId>,
    calm: Calm,
) -> impl Future<Output = Result<History, String>> + Send + use<> {
    let span = span(scenario, calm.clone());
    let workload = &scenario.workload;
    let most = workload.operations.unwrap_or(u64::MAX);
    let mut generator = limit(most, workload.generator(&workload.usage(), span));
    let settings = Settings {
        clients: scenario.workload.clients,
        seed: seed.labelled("workload").number(),
        timeout: TIMEOUT,
    };
    async move {
        let runtime = Ticking::new();
        let mut clients = move |process: Process| -> Box<dyn Client> {
            let number = match process {
                Process::Client(number) => number as usize,
                Process::Nemesis => 0,
            };
            Box::new(EtcdClient::of(nodes.clone(), number, calm.clone()))
        };
        interpreter::run(
            &runtime,
            &settings,
            &mut clients,
            &mut generator,
            &mut |_| (),
        )
        .await
        .map_err(|error| format!("the recording is broken: {error}"))
    }
}

/// The runtime as the interpreter of workloads sees it, with the time since it began.
struct Ticking {
    started: Instant,
}

impl Ticking {
    fn new() -> Self {
        Self {
            started: runtime::now(),
        }
    }
}

impl interpreter::Runtime for Ticking {
    fn now(&self) -> Duration {
        runtime::now() - self.started
    }

    fn sleep(&self, time: Duration) -> Pending<'static, ()> {
        runtime::sleep(time)
    }

    fn spawn(&self, task: Pending<'static, ()>) {
        // A dropped handle does not end the task.
        drop(runtime::spawn(task));
    }
}
