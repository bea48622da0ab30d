//! The [traffic](crate::traffic) over the whole etcd API in a simulated world.

use std::time::Duration;

use quorate::raft::config::{LONGEST_HEARTBEAT, Timing};
use quorate_jepsen_style::check::Checker as _;
use quorate_jepsen_style::check::replay::EtcdApi;
use quorate_jepsen_style::history::History;
use quorate_sim::cluster::{Cluster, client_address};
use quorate_sim::engine::Engine;
use quorate_sim::faults::Kind;
use quorate_sim::host::HostId;
use quorate_sim::options::Options;
use quorate_sim::seed::Seed;
use quorate_sim::world::{Answer, SimulatedTime};

use crate::traffic::{Endpoint, Limits, Settings, Target, Traffic};
use crate::usage::Usage;
use crate::workload::Span;

/// Clients that make every call of the etcd API.
pub const API: Usage = Usage {
    functions: &["put", "get"],
    requests: None,
    judge: |history, _| EtcdApi.check(history),
};

/// How long the clients may take to prepare the cluster.
const PREPARED_WITHIN: Duration = Duration::from_secs(90);

/// The limits that the nodes of this seed's run have.
#[must_use]
pub fn limits(seed: Seed) -> Limits {
    Limits::draw(seed.labelled("limits").number())
}

/// The slowest timing that a node may reach under these kinds of `faults`. A fault that delays two
/// responses in a row looks like a long link for a while.
fn stretched(options: &Options, faults: &[Kind]) -> Timing {
    let heartbeat = match faults.is_empty() {
        true => options.latency() * 2,
        false => LONGEST_HEARTBEAT,
    };
    Timing::new(options.heartbeat).with_heartbeat(heartbeat)
}

/// Prepares the cluster and starts the clients on the machine `host`. The nodes must have been
/// started with the seed's [`limits`]. `faults` are the kinds that may strike.
pub(crate) fn start<E: Engine>(
    cluster: &mut Cluster<'_, E>,
    host: HostId,
    settings: Settings,
    faults: &[Kind],
    span: Span,
    seed: Seed,
) -> Answer<Result<History, String>> {
    let now = cluster.world().now();
    let options = cluster.options();
    let endpoint = |node: HostId| Endpoint {
        name: node.to_string(),
        address: client_address(node),
    };
    let jumps = faults.contains(&Kind::Jump);
    let target = Target {
        endpoints: (1..=options.nodes + options.reserve)
            .map(HostId::new)
            .map(endpoint)
            .collect(),
        limits: limits(seed),
        is_etcd: false,
        is_faultless: faults.is_empty() && !options.buggify,
        // Several faults of one clock may overlap.
        drift_per_million: (!jumps).then(|| 3 * u64::from(options.drift().unsigned_abs())),
        election_timeout: Timing::new(options.heartbeat).election().1,
        stretched_election_timeout: stretched(options, faults).election().1,
        now,
    };
    let preparing = Traffic::prepare(target, settings, seed.labelled("workload").number());
    let prepared = cluster
        .world()
        .run(host, PREPARED_WITHIN, Box::pin(preparing));
    cluster.world().spawn(host, async move {
        let traffic = prepared.ok_or("the clients did not prepare the cluster in time")??;
        Ok(Box::pin(traffic.run(span)).await.history())
    })
}
