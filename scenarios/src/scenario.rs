//! A scenario as data.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_sim::faults::Kind;
use quorate_sim::options::Options;
use quorate_sim::seed::Seed;

use crate::disturb::Disturb;
use crate::judge::Expect;
use crate::usage::Usage;

/// A cluster with its clients, faults and expectation.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// The name on command lines and in reports.
    pub name: &'static str,
    /// The property that the scenario shows, in one sentence.
    pub story: &'static str,
    /// How many nodes there are.
    pub nodes: u16,
    /// How many more machines there are, which may join.
    pub reserve: u16,
    /// Over how many failure domains the machines are spread. Without domains this is 0.
    pub domains: u16,
    /// Which faults the seed may draw.
    pub faults: Faults,
    /// Names of counts. A run shows something only if at least one of them is above zero. An empty
    /// list asks for nothing.
    pub marks: &'static [&'static str],
    /// The largest drift of a clock, in millionths.
    pub largest_drift: i32,
    /// The kind of operations that the clients run.
    pub usage: Usage,
    /// The amount of work that the clients do.
    pub workload: Workload,
    /// Whether every node has a watcher.
    pub watched: bool,
    /// The disturbance of the cluster while clients ask.
    pub disturb: Disturb,
    /// How long the cluster is disturbed.
    pub disturbed_for: Duration,
    /// How long clients go on after the disturbance, at least.
    pub calm_for: Duration,
    /// The expectation of the cluster in the end.
    pub expect: Expect,
    /// How soon the cluster has to converge after that. Clients that still lack an answer go on
    /// during this time.
    pub converges_within: Duration,
}

/// Which faults a run has. The seed draws the speeds of disks and links in any case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Faults {
    /// No faults.
    None,
    /// These kinds, equally often.
    Of {
        /// The kinds. One that stands there twice is drawn twice as often.
        kinds: &'static [Kind],
        /// The mean time between two faults.
        every: Duration,
        /// The mean time that a fault lasts.
        lasts: Duration,
    },
    /// The seed draws the kinds from all that a cluster has to survive, how often they come, and
    /// the size of the cluster.
    Swarm,
}

/// How many clients there are, and what they share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Workload {
    /// How many clients there are at a time.
    pub clients: u32,
    /// How many registers or leases they use at a time.
    pub registers: u64,
    /// The mean pause between two requests, over all clients.
    pub pause: Duration,
}

impl Scenario {
    /// Everything that a run of this scenario varies.
    #[must_use]
    pub fn options(&self, seed: Seed) -> Options {
        let swarm = || Options {
            reserve: self.reserve,
            domains: self.domains,
            ..Options::swarm(self.nodes, seed)
        };
        match self.faults {
            Faults::Swarm => {
                let mut options = Options::wide_swarm(seed);
                let drift = &mut options.drift_per_million;
                *drift = (*drift).min(self.largest_drift);
                // A jump is a drift without a limit.
                let has_limit = self.largest_drift < i32::MAX;
                options
                    .faults
                    .retain(|(kind, _)| !(has_limit && *kind == Kind::Jump));
                options
            }
            Faults::None => Options {
                faults: Vec::new(),
                drift_per_million: 0,
                buggify: false,
                ..swarm()
            },
            Faults::Of {
                kinds,
                every,
                lasts,
            } => Options {
                faults: kinds.iter().map(|kind| (*kind, 1)).collect(),
                fault_every: every,
                fault_lasts: lasts,
                drift_per_million: 0,
                ..swarm()
            },
        }
    }

    /// Whether enough faults have struck for the run of this seed to show something.
    ///
    /// One of the scenario's marks is enough, because a short run seldom sees all of them. A test
    /// of the catalogue checks that its seeds together see each mark.
    #[must_use]
    pub fn is_shown_by(&self, seed: Seed, fired: &BTreeMap<String, u64>) -> bool {
        let has_fired = |mark: &str| fired.get(mark).is_some_and(|times| *times > 0);
        if self.faults == Faults::Swarm {
            // A seed may draw no fault at all, and says so in the options.
            let options = self.options(seed);
            return options.faults.is_empty() || options.strikes().any(has_fired);
        }
        self.marks.is_empty() || self.marks.iter().any(|mark| has_fired(mark))
    }
}
