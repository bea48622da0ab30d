//! A scenario as data: the content of a TOML file.
//!
//! | file | what it holds |
//! |---|---|
//! | `faults.rs`, `workload.rs`, `sql.rs` | the tables for faults, and for the clients of keys and of SQL |
//! | `parameters.rs`, `point.rs` | the details of a fault by name; a stated effect of a fault point |
//! | `branch.rs` | a moment from which a run has another seed |
//! | `names.rs` | the names of events and counts |
//! | `file.rs`, `time.rs` | reads, checks and writes a file; the form of durations |
//! | `overrides.rs` | what a command line may change |
//! | `catalog.rs` | the built-in scenarios, by name |
//! | `engine.rs`, `processes.rs` | the worlds by name, and what real processes can run |
//! | `setup.rs` | one run: a scenario, a seed, a world, and the options that follow |

mod branch;
pub mod catalog;
pub mod engine;
mod faults;
mod file;
pub mod names;
mod overrides;
mod parameters;
mod point;
mod processes;
mod setup;
mod sql;
mod time;
mod workload;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_jepsen_style::random::Random;
use quorate_sim::cluster::Disaster;
use quorate_sim::faults::Kind;
use quorate_sim::options::{Options, Tls};
use quorate_sim::seed::Seed;
use quorate_sim::storage::Subject;
use serde::{Deserialize, Serialize};

pub use self::branch::Branch;
pub use self::faults::{Faults, Listed, Target};
pub use self::file::Refusal;
pub use self::overrides::Overrides;
pub use self::parameters::{Operation, Parameters};
pub use self::point::{Effect, ListedPoint};
pub use self::setup::Setup;
pub use self::sql::{Sql, SqlWorkload};
pub use self::time::parse_duration;
pub use self::workload::{RequestKind, Workload};

use crate::scenario::engine::EngineName;

/// The nodes and standbys of a swarm without faults. One of two nodes votes, and three of four.
const TOPOLOGIES: [(u16, usize); 9] = [
    (1, 0),
    (2, 0),
    (2, 0),
    (2, 1),
    (3, 0),
    (4, 0),
    (4, 0),
    (4, 1),
    (5, 0),
];

/// A run with TLS draws none of these, because its clients do not follow a rotation.
const WITHOUT_TLS: [Kind; 1] = [Kind::RotateCa];

/// A cluster with its clients, faults and expectation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Scenario {
    /// The name in reports: that of the file, without its extension.
    #[serde(skip)]
    pub name: String,
    /// The arguments with which `chaos run` finds this scenario: a name or a path, and overrides.
    #[serde(skip)]
    pub arguments: String,
    /// The property that the scenario shows, in one sentence.
    pub story: String,
    /// The scenario's share of the time of a soak.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub weight: u32,
    /// The planted bug that is switched on, without `bug/`.
    pub bug: Option<String>,
    /// The seed of a run, unless the command line names one.
    pub seed: Option<u64>,
    /// The world of a run, unless the command line names one.
    pub world: Option<EngineName>,
    /// A store that runs alone against its model: `log`, `pages` or `tables`. Such a scenario
    /// has no cluster, no clients and no faults of its own.
    pub store: Option<Subject>,
    /// The branches of the run, such as `["4210ms@snapshot.opened:77"]`, in the order of time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub branches: Vec<Branch>,
    /// What the cluster has to do in the end: `convergence` or `refusal`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub expect: Expect,
    /// A disaster that strikes after the cluster has converged and the clients have ended:
    /// `lost-quorum` or `lost-cluster`. New clients and the same faults follow it.
    pub disaster: Option<Disaster>,
    /// Names of counts. Faults go on until one of them is above zero, and a run without any shows
    /// nothing. Without marks, any of the scenario's faults will do.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub marks: Vec<String>,
    /// Names of counts that many runs together have to raise. `chaos coverage` checks them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reaches: Vec<String>,
    /// The least values of counts in every run. A run below one of them shows nothing.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub needs: BTreeMap<String, u64>,
    /// The machines.
    #[serde(default)]
    pub cluster: Machines,
    /// The lengths of the phases.
    #[serde(default)]
    pub time: Times,
    /// What the clients do.
    #[serde(default)]
    pub workload: Workload,
    /// What the clients of SQL do meanwhile.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sql: Sql,
    /// The faults that the seed draws.
    #[serde(default)]
    pub faults: Faults,
    /// The faults that strike at stated times.
    #[serde(default, rename = "fault", skip_serializing_if = "Vec::is_empty")]
    pub listed: Vec<Listed>,
    /// The stated effects of fault points.
    #[serde(default, rename = "point", skip_serializing_if = "Vec::is_empty")]
    pub points: Vec<ListedPoint>,
}

/// What a cluster has to do after the faults.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Expect {
    /// The cluster is healed, converges and serves.
    #[default]
    Convergence,
    /// The faults destroy more than a cluster can survive, and nobody repairs it. It has to refuse
    /// every request.
    Refusal,
}

/// The machines of a cluster, and the settings of their nodes. The seed draws the speeds of disks
/// and links in any case.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Machines {
    /// How many nodes there are. The default is 3; a swarm draws it.
    pub nodes: Option<u16>,
    /// How many more machines there are, which may join. The default is 0; a swarm draws it.
    pub reserve: Option<u16>,
    /// Over how many failure domains the machines are spread. The default is 0; a swarm draws it.
    pub domains: Option<u16>,
    /// How many standbys the cluster wants. Further members are spares. By default the seed draws
    /// it.
    pub standbys: Option<u16>,
    /// The number of log entries between two snapshots. By default the seed draws it.
    pub snapshot_every: Option<u64>,
    /// The number of entries that stay in the log behind a snapshot. By default the seed draws it.
    pub keep: Option<u64>,
    /// The longest round trip between the machines. The seed draws this, or down to an eighth.
    #[serde(with = "time", skip_serializing_if = "is_default")]
    pub round_trip: Duration,
    /// The time of an fsync on all disks, in half of the runs.
    #[serde(with = "time", skip_serializing_if = "is_default")]
    pub sync: Duration,
    /// Whether each node supervises fake programs of Kubernetes.
    #[serde(skip_serializing_if = "is_default")]
    pub kubernetes: bool,
    /// The seed draws the protection of the ports for clients from these. The default is `off`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tls: Vec<Tls>,
}

/// The lengths of the phases of a run, in simulated time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Times {
    /// How long faults strike.
    #[serde(with = "time")]
    pub faults: Duration,
    /// How long clients go on after the faults, at least.
    #[serde(with = "time")]
    pub healed: Duration,
    /// How much longer than that the cluster may take to converge.
    #[serde(with = "time")]
    pub converge: Duration,
    /// How soon nodes have to serve whenever a quorum is able to.
    #[serde(with = "time")]
    pub progress: Duration,
    /// How long calls and streams wait on an idle cluster at the end of a run without faults. The
    /// seed draws this, or down to an eighth.
    #[serde(with = "time", skip_serializing_if = "is_default")]
    pub idle: Duration,
}

impl Times {
    /// How long after the heal the clients have ended for certain.
    pub(crate) fn clients_end_within(self) -> Duration {
        self.healed + self.idle + self.converge + Duration::from_secs(60)
    }
}

impl Default for Times {
    fn default() -> Self {
        Self {
            faults: Duration::from_secs(12),
            healed: Duration::from_secs(3),
            converge: Duration::from_secs(60),
            progress: Duration::from_secs(5),
            idle: Duration::ZERO,
        }
    }
}

impl Scenario {
    /// Everything that a run of this scenario varies. A run has it in its [`Setup`].
    #[must_use]
    pub fn options(&self, seed: Seed) -> Options {
        let (cluster, faults) = (&self.cluster, &self.faults);
        let draw = seed.labelled("faultless").number();
        let is_faultless = faults
            .faultless
            .is_some_and(|runs| draw.is_multiple_of(runs));
        let topology =
            among(&TOPOLOGIES, seed, "topology").filter(|_| is_faultless && faults.swarm);
        let (nodes, reserve) = match faults.swarm {
            true => Options::drawn_size(seed),
            false => (3, 0),
        };
        let nodes = cluster.nodes.or(topology.map(|it| it.0)).unwrap_or(nodes);
        let mut options = Options::wide_swarm(nodes, cluster.reserve.unwrap_or(reserve), seed);
        if !faults.swarm {
            options.faults = faults.draw.iter().map(|kind| (*kind, 1)).collect();
            (options.fault_every, options.fault_lasts) = (faults.every, faults.lasts);
            (options.domains, options.drift_per_million) = (0, 0);
            options.buggify &= !faults.draw.is_empty();
        }
        options
            .faults
            .retain(|(kind, _)| !faults.except.contains(kind));
        options.tls = among(&cluster.tls, seed, "tls").unwrap_or(Tls::Off);
        if options.tls != Tls::Off {
            options
                .faults
                .retain(|(kind, _)| !WITHOUT_TLS.contains(kind));
        }
        if is_faultless {
            options.standbys = topology.map_or(options.standbys, |it| it.1);
            (options.faults, options.buggify) = (Vec::new(), false);
        }
        options.standbys = cluster.standbys.map_or(options.standbys, usize::from);
        options.draw_distance(cluster.round_trip, cluster.sync, seed);
        let one_in = |runs, label| seed.labelled(label).number().is_multiple_of(runs);
        // The new history after a disaster begins without Kubernetes and at the present time.
        let goes_on = self.disaster.is_none();
        options.kubernetes =
            cluster.kubernetes || goes_on && faults.swarm && one_in(10, "kubernetes");
        options.ages = goes_on && one_in(if options.kubernetes { 2 } else { 6 }, "ages");
        options.sql = self.sql.is_drawn(seed);
        let listed = self
            .listed
            .iter()
            .flat_map(Listed::sequence)
            .map(|it| it.kind);
        let mut kinds = listed.chain(options.faults.iter().map(|it| it.0));
        options.dhcp = kinds.any(|kind| Kind::OF_DHCP.contains(&kind));
        options.domains = cluster.domains.unwrap_or(options.domains);
        options.drift_per_million = faults.drift.unwrap_or(options.drift_per_million);
        let stated = self.listed.iter().flat_map(Listed::sequence);
        let drifts = stated.filter_map(|fault| fault.with.per_million.map(i32::abs));
        options.drift_per_million = drifts.fold(options.drift_per_million, i32::max);
        options.buggify = faults.points.unwrap_or(options.buggify);
        let trimming = &mut options.trimming;
        trimming.snapshot_every = cluster.snapshot_every.unwrap_or(trimming.snapshot_every);
        trimming.keep = cluster.keep.unwrap_or(trimming.keep);
        options
    }
}

/// The choice that a seed draws for this purpose.
fn among<T: Copy>(choices: &[T], seed: Seed, purpose: &str) -> Option<T> {
    Random::new(seed.labelled(purpose).number())
        .among(choices)
        .copied()
}

const fn one() -> u32 {
    1
}

const fn is_one(number: &u32) -> bool {
    *number == 1
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
