//! The clients of a run against real processes. They are those of a simulation, on tokio.

use std::time::Duration;

use quorate::raft::config::Timing;
use quorate_jepsen_style::history::History;
use quorate_sim::cluster::client_address;
use quorate_sim::host::HostId;
use quorate_sim::seed::Seed;
use tokio::sync::oneshot;

use super::Program;
use super::cluster::{Cluster, spawn};
use crate::calm::Calm;
use crate::client::compact;
use crate::clients::{TIMEOUT, ask, is_api, span};
use crate::disturb::ClusterUnderTest as _;
use crate::scenario::Scenario;
use crate::traffic::{Endpoint, Limits, Target, Traffic};

/// How long the clients may take to prepare the cluster.
const PREPARED_WITHIN: Duration = Duration::from_secs(90);
/// The default of etcd's `--election-timeout`.
const ETCD_ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The running clients.
pub(super) struct Clients {
    calm: Calm,
    history: oneshot::Receiver<Result<History, String>>,
}

impl Clients {
    /// Starts the clients of a scenario, and returns when faults may strike.
    pub(super) fn start(
        cluster: &mut Cluster,
        scenario: &Scenario,
        seed: Seed,
        program: &Program,
    ) -> Self {
        let (nodes, calm) = (cluster.nodes(), Calm::default());
        if !is_api(scenario) {
            drop(spawn(compact(nodes.clone())));
        }
        let history = if is_api(scenario) {
            let target = target(cluster, scenario, seed, program);
            let number = seed.labelled("workload").number();
            let preparing = Box::pin(Traffic::prepare(
                target,
                scenario.workload.traffic(),
                number,
            ));
            let prepared = cluster.run(PREPARED_WITHIN, preparing);
            let span = span(scenario, calm.clone());
            spawn(async move {
                let traffic =
                    prepared.ok_or("the clients did not prepare the cluster in time")??;
                Ok(Box::pin(traffic.run(span)).await.history())
            })
        } else {
            spawn(ask(scenario, seed, nodes, calm.clone()))
        };
        Self { calm, history }
    }

    /// Tells the clients that the faults are over, and waits until they have ended.
    pub(super) fn finish(
        &mut self,
        cluster: &mut Cluster,
        scenario: &Scenario,
    ) -> Result<History, String> {
        self.calm.begin();
        let bound = scenario.time.calm + scenario.time.converge + TIMEOUT * 6;
        let history = cluster.until(bound, || self.history.try_recv().ok());
        history.unwrap_or_else(|| Err("the clients did not end".to_owned()))
    }
}

fn target(cluster: &mut Cluster, scenario: &Scenario, seed: Seed, program: &Program) -> Target {
    let endpoint = |node: HostId| Endpoint {
        name: node.to_string(),
        address: client_address(node),
    };
    Target {
        endpoints: cluster.nodes().into_iter().map(endpoint).collect(),
        limits: Limits::default(),
        is_etcd: program.is_etcd(),
        is_faultless: scenario.kinds(seed).is_empty(),
        // Nodes and clients read the same clock.
        drift_per_million: Some(0),
        election_timeout: match program {
            Program::Etcd(_) => ETCD_ELECTION_TIMEOUT,
            Program::Quorate(_) => Timing::new(scenario.options(seed).heartbeat).election().1,
        },
        // Real disks and links may be slow at any time.
        stretched_election_timeout: match program {
            Program::Etcd(_) => ETCD_ELECTION_TIMEOUT,
            Program::Quorate(_) => {
                let timing = Timing::new(scenario.options(seed).heartbeat);
                timing
                    .with_heartbeat(quorate::raft::config::LONGEST_HEARTBEAT)
                    .election()
                    .1
            }
        },
        now: cluster.now(),
    }
}
