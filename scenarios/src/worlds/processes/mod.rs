//! The third world: real programs in Linux namespaces, in real time.
//!
//! ```text
//!   sandbox: network, mount and PID namespaces of one run
//!   ┌────────────────────────────────────────────────┐
//!   │ chaos: clients, relay, router with nftables    │
//!   │    │ veth         │ veth         │ veth        │
//!   │ n1, a tmpfs    n2, a tmpfs    n3, a tmpfs      │  each in a network namespace
//!   └────────────────────────────────────────────────┘
//! ```
//!
//! The nodes have the addresses of simulated ones, so the clients, the schedule of faults and the
//! judges are those of a simulation. The harness knows a node only by its command line, its etcd
//! API and its log. The seed fixes the faults and what clients draw, but not the timing. So a run
//! does not repeat exactly.
//!
//! | file | noun |
//! |---|---|
//! | [`sandbox`] | the namespaces of a run, and what they need from the machine |
//! | `program` | the [`Program`] under test, and its command line |
//! | `tracer` | the trace, the counts and the log of a run |
//! | `network` | the links between the nodes, and their packet filter |
//! | `relay` | delays the connections between nodes |
//! | `machine` | the process and the disk of a node |
//! | `world` | all machines and links, as faults see them |
//! | `monitor` | asks the nodes who leads and whether they have converged |
//! | `cluster` | forms, disturbs and heals the cluster |
//! | `clients` | the clients of a run |

#![expect(
    clippy::disallowed_methods,
    reason = "this world is the real machine, never a simulation"
)]

mod clients;
mod cluster;
mod machine;
mod monitor;
mod network;
mod program;
mod relay;
pub mod sandbox;
mod tracer;
mod world;

use std::time::Duration;

use quorate_sim::faults::Kind;
use quorate_sim::trace::Keep;

pub use self::program::Program;

use self::cluster::Cluster;
use self::tracer::Tracer;
use crate::clients::heal::Heal;
use crate::scenario::{Listed, Scenario, Setup};
use crate::worlds::disturb::disturb;
use crate::worlds::evidence::{Evidence, FaultPhase, Transcript};

/// The kinds that need nftables.
const FILTERED: [Kind; 7] = [
    Kind::Partition,
    Kind::OneWay,
    Kind::Ring,
    Kind::Bridge,
    Kind::Clog,
    Kind::Loss,
    Kind::Refuse,
];

/// The kinds that need the relay.
const RELAYED: [Kind; 3] = [Kind::Delay, Kind::LongTail, Kind::Narrow];

/// Whether a run of this scenario may need nftables.
#[must_use]
pub fn needs_filter(scenario: &Scenario) -> bool {
    let faults = &scenario.faults;
    FILTERED.iter().any(|kind| {
        faults.swarm && !faults.except.contains(kind)
            || faults.draw.contains(kind)
            || scenario
                .listed
                .iter()
                .flat_map(Listed::sequence)
                .any(|listed| listed.kind == *kind)
    })
}

/// Performs a run of a scenario that [`Scenario::for_processes`] has accepted. Outside of a
/// [`sandbox`], and if a tool fails, the evidence has the reason instead of a history.
pub(crate) fn perform(setup: &Setup<'_>, keep: Keep) -> (Evidence, Transcript) {
    let (tracer, program) = (Tracer::new(keep), sandbox::program());
    let evidence = program
        .as_ref()
        .ok_or_else(|| "real processes run only in the sandbox of `chaos run`".to_owned())
        .and_then(|program| test(setup, program, &tracer))
        .unwrap_or_else(|reason| Evidence::of(Err(reason), None));
    let transcript = Transcript {
        recording: tracer.recording(),
        log: tracer.log(),
        simulated: Duration::ZERO,
        cpu: cpu_time().unwrap_or_default(),
        program: program.map(|program| program.to_string()),
    };
    (evidence, transcript)
}

/// Performs the phases of a run. An error is a failure of the harness.
fn test(setup: &Setup<'_>, program: &Program, tracer: &Tracer) -> Result<Evidence, String> {
    // The clients share one thread, as in a simulation. This thread injects the faults.
    let tokio = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .map_err(|error| format!("tokio does not start: {error}"))?;
    let _entered = tokio.enter();
    let mut cluster = Cluster::new(setup, program, tracer)?;
    let mut evidence = if let Err(reason) = cluster.form() {
        Evidence::unformed(&reason)
    } else {
        let (time, heal, asked_since) = (setup.scenario.time, Heal::default(), tracer.now());
        let mut history = clients::start(&mut cluster, setup, program, heal.clone());
        let injected = disturb(&mut cluster, setup, &drop);
        cluster.heal();
        let healed_at = tracer.now();
        heal.announce();
        let history = cluster.until(time.clients_end_within(), || history.try_recv().ok());
        let history = history.unwrap_or_else(|| Err("the clients did not end".to_owned()));
        let stuck = cluster.converge(time.converge).err();
        Evidence {
            asked_since,
            healed_at,
            faults: FaultPhase {
                injected,
                ..FaultPhase::default()
            },
            ..Evidence::of(history, stuck.map(|why| format!("after the heal: {why}")))
        }
    };
    cluster.finish()?;
    evidence.is_etcd = program.is_etcd();
    tracer.add_to(&mut evidence);
    Ok(evidence)
}

/// The CPU time of this process and of its children that have ended.
fn cpu_time() -> Option<Duration> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    let times = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(4);
    let ticks: Option<u64> = times.map(|ticks| ticks.parse::<u64>().ok()).sum();
    // Linux counts a hundred ticks a second in this file.
    Some(Duration::from_millis(ticks? * 10))
}
