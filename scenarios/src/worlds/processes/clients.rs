//! The clients of a run against real processes. They are those of a simulation, on tokio.

use std::time::Duration;

use quorate::raft::timing::config::{LONGEST_HEARTBEAT, Timing};
use quorate_jepsen_style::check::etcd::Excuses;
use quorate_jepsen_style::history::History;
use quorate_sim::cluster::Dialer;
use tokio::sync::oneshot;

use super::Program;
use super::cluster::{Cluster, spawn};
use crate::clients::etcd::{Endpoint, Limits, Target, Traffic};
use crate::clients::heal::Heal;
use crate::scenario::Setup;
use crate::worlds::disturb::ClusterUnderTest as _;

/// The default of etcd's `--election-timeout`.
const ETCD_ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts the clients, and returns when faults may strike. The receiver gets their history.
pub(super) fn start(
    cluster: &mut Cluster,
    setup: &Setup<'_>,
    program: &Program,
    heal: Heal,
) -> oneshot::Receiver<Result<History, String>> {
    let timing = Timing::new(setup.options.heartbeat);
    let election_timeout = |timing: Timing| match program {
        Program::Etcd(_) => ETCD_ELECTION_TIMEOUT,
        Program::Quorate(_) => timing.election().1,
    };
    let target = Target {
        endpoints: cluster.nodes().into_iter().map(Endpoint::of).collect(),
        limits: Limits::default(),
        is_etcd: program.is_etcd(),
        dialers: vec![Dialer::default()],
        excuses: if setup.kinds().is_empty() {
            Excuses::NONE
        } else {
            Excuses::Unknown
        },
        // Nodes and clients read the same clock.
        drift_per_million: Some(0),
        election_timeout: election_timeout(timing),
        // Real disks and links may be slow at any time.
        stretched_election_timeout: election_timeout(timing.with_heartbeat(LONGEST_HEARTBEAT)),
        now: cluster.now(),
    };
    let preparing = Traffic::prepare(target, setup.scenario.workload.clone(), setup.seed);
    let prepared = cluster.run(Traffic::READY_WITHIN, Box::pin(preparing));
    let time = setup.scenario.time;
    spawn(async move {
        let traffic = prepared.ok_or("the clients did not prepare the cluster in time")??;
        Ok(Box::pin(traffic.run(time, heal)).await.history())
    })
}
