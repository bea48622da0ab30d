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
use quorate_sim::world::{Answer, World};

use crate::api;
use crate::calm::Calm;
use crate::client::{EtcdClient, compact};
use crate::scenario::Scenario;
use crate::workload::Span;

/// The machine of the clients. Nodes have lower numbers.
const CLIENTS: HostId = HostId::new(200);
/// How long clients wait for open requests at the end.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// The running clients.
pub(crate) struct Clients {
    calm: Calm,
    history: Answer<Result<History, String>>,
}

impl Clients {
    /// Lowers the limits of this thread's nodes as the workload needs, before any node starts.
    pub(crate) fn set_limits(scenario: &Scenario, seed: Seed) {
        let of_keys = is_api(scenario).then(|| api::limits(seed).0);
        let all = of_keys.into_iter().flatten().chain(crate::sql::limit(seed));
        runtime::buggify::set_limits(all.collect());
    }

    /// Starts the clients of a scenario.
    pub(crate) fn start<E: Engine>(
        cluster: &mut Cluster<'_, E>,
        scenario: &Scenario,
        seed: Seed,
    ) -> Self {
        let options = cluster.options();
        // Clients also ask the machines in reserve, which respond once they have joined.
        let machines = Vec::from_iter((1..=options.nodes + options.reserve).map(HostId::new));
        let world = cluster.world();
        world.plug(CLIENTS, Arc::new(|| Box::pin(async {})));
        let _ = world.start(CLIENTS);
        if !is_api(scenario) {
            let _ = world.spawn(CLIENTS, compact(machines.clone()));
        }
        let calm = Calm::default();
        let history = if is_api(scenario) {
            let settings = scenario.workload.traffic();
            let (faults, span) = (scenario.kinds(seed), span(scenario, calm.clone()));
            api::start(cluster, CLIENTS, settings, &faults, span, seed)
        } else {
            world.spawn(CLIENTS, ask(scenario, seed, machines, calm.clone()))
        };
        Self { history, calm }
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
}

/// Whether the clients draw their own calls, without a generator.
pub(crate) fn is_api(scenario: &Scenario) -> bool {
    scenario.workload.usage().requests.is_none()
}

pub(crate) fn span(scenario: &Scenario, calm: Calm) -> Span {
    Span {
        time: scenario.time.faults + scenario.time.calm,
        calm,
        calm_for: scenario.time.calm,
        // The cluster may take as long to converge after the heal.
        overtime: scenario.time.converge,
    }
}

/// Runs all clients and answers their history. A client that was lost is replaced by a new one,
/// mostly on another node.
pub(crate) fn ask(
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
