//! What a world leaves behind: the facts by which a run is judged, and its transcript.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_jepsen_style::check::Report;
use quorate_jepsen_style::history::History;
use quorate_sim::determinism::Recording;
use quorate_sim::log::LogLine;
use quorate_sim::progress::Stall;
use quorate_sim::seed::Seed;

use crate::clients::sql::Record;
use crate::scenario::{Faults, Listed, ListedPoint, Scenario};

/// The facts by which a run is judged. All times are on the clock of the trace.
#[derive(Debug, Clone)]
pub struct Evidence {
    /// The calls of the clients of the etcd API, or why there are none.
    pub history: Result<History, String>,
    /// The calls of the clients of SQL, if the run had any.
    pub sql: Option<Record>,
    /// The broken invariants and the panics, in the order of time.
    pub breaches: Vec<Report>,
    /// When clients began to call.
    pub asked_since: Duration,
    /// When the faults were over.
    pub healed_at: Duration,
    /// When the run ended.
    pub ended: Duration,
    /// Why the cluster did not converge, if it did not.
    pub stuck: Option<String>,
    /// The first time that nodes did not serve, although a quorum was able to.
    pub stall: Option<Stall>,
    /// Whether no quorum was able in the end.
    pub lost_quorum: bool,
    /// The state of each node on a line, if the cluster did not converge.
    pub standing: String,
    /// What was done to the cluster.
    pub faults: FaultPhase,
    /// How often each fault struck.
    pub fired: BTreeMap<String, u64>,
    /// How often nodes reported each kind of event.
    pub told: BTreeMap<String, u64>,
    /// Whether the servers were etcd, which is judged for safety alone.
    pub is_etcd: bool,
    /// The same facts for the clients and faults after a recovery or a restore.
    pub sequel: Option<Box<Self>>,
}

impl Evidence {
    /// A history and the reason why the cluster did not converge, without further facts.
    #[must_use]
    pub fn of(history: Result<History, String>, stuck: Option<String>) -> Self {
        Self {
            history,
            sql: None,
            breaches: Vec::new(),
            asked_since: Duration::ZERO,
            healed_at: Duration::ZERO,
            ended: Duration::ZERO,
            stuck,
            stall: None,
            lost_quorum: false,
            standing: String::new(),
            faults: FaultPhase::default(),
            fired: BTreeMap::new(),
            told: BTreeMap::new(),
            is_etcd: false,
            sequel: None,
        }
    }

    /// The evidence of a cluster that did not form for this reason.
    pub(crate) fn unformed(reason: &str) -> Self {
        let history = Err("no client asked anything, because the cluster did not form".to_owned());
        Self::of(history, Some(format!("in the beginning: {reason}")))
    }
}

/// What happened while faults struck, as a search or a shrinker needs it.
#[derive(Debug, Clone, Default)]
pub struct FaultPhase {
    /// The moment on the clock of the trace from which the times below count.
    pub begun: Duration,
    /// The faults, also those that found no target.
    pub injected: Vec<Listed>,
    /// The effects of fault points.
    pub points: Vec<ListedPoint>,
    /// The steps and pairs of steps, each with its first time in milliseconds.
    pub reached: BTreeMap<String, u64>,
}

/// The scenario that states all faults of a run and draws none. With the same seed it has that run.
#[must_use]
pub fn with_listed_faults(scenario: &Scenario, seed: Seed, faults: &FaultPhase) -> Scenario {
    let (options, mut scenario) = (scenario.options(seed), scenario.clone());
    scenario.cluster.nodes = Some(options.nodes);
    scenario.cluster.reserve = Some(options.reserve);
    scenario.cluster.domains = Some(options.domains);
    scenario.cluster.kubernetes = options.kubernetes;
    scenario.cluster.standbys = options.standbys.try_into().ok();
    scenario.faults = Faults {
        drift: Some(options.drift_per_million).filter(|drift| *drift > 0),
        aimed: Some(false),
        ..Faults::default()
    };
    scenario.listed.clone_from(&faults.injected);
    scenario.listed.sort_by_key(|fault| fault.at);
    scenario.points.clone_from(&faults.points);
    let times = faults.injected.iter().map(|fault| fault.at);
    let times = times.chain(faults.points.iter().map(|point| point.at));
    scenario.time.faults = times.fold(scenario.time.faults, Duration::max);
    scenario
}

/// What a reader needs beside the evidence to follow a run. No verdict depends on it.
#[derive(Debug, Clone)]
pub struct Transcript {
    /// The trace, to be compared with another run of the seed.
    pub recording: Recording,
    /// The log lines of the nodes, if the whole trace was kept.
    pub log: Vec<LogLine>,
    /// The simulated time of the run. It is zero for real processes.
    pub simulated: Duration,
    /// The CPU time of the run.
    pub cpu: Duration,
    /// The real program under test, as `--target` names it.
    pub program: Option<String>,
}
