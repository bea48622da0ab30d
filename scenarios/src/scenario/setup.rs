//! The setup of one run: a scenario, a seed and a world, and the options that follow from them.

use std::fmt;
use std::time::Duration;

use quorate_sim::buggify::event_name;
use quorate_sim::events;
use quorate_sim::faults::Kind;
use quorate_sim::options::Options;
use quorate_sim::seed::Seed;

use super::{Expect, Listed, Scenario, Times, among};
use crate::scenario::engine::EngineName;

/// Everything that is decided before a run begins.
#[derive(Debug, Clone)]
pub struct Setup<'a> {
    /// The scenario.
    pub scenario: &'a Scenario,
    /// The seed.
    pub seed: Seed,
    /// The world.
    pub world: EngineName,
    /// What the seed has drawn for the cluster and its faults.
    pub options: Options,
    /// Whether the run ends soon after an invariant or the rule of progress is broken. The calls of
    /// its clients are not judged then.
    pub ends_early: bool,
}

impl<'a> Setup<'a> {
    /// Derives the options of a run.
    #[must_use]
    pub fn new(scenario: &'a Scenario, seed: Seed, world: EngineName) -> Self {
        Self {
            scenario,
            seed,
            world,
            options: scenario.options(seed),
            ends_early: false,
        }
    }

    /// The command that repeats the run.
    #[must_use]
    pub fn repeat(&self) -> String {
        let (arguments, seed, world) = (&self.scenario.arguments, self.seed, self.world);
        let program = crate::museum::program();
        format!("{program} run {arguments} --seed {seed} --world {world}")
    }

    /// The kinds of faults that the run may have, drawn or listed.
    #[must_use]
    pub fn kinds(&self) -> Vec<Kind> {
        let drawn = self.options.faults.iter().map(|(kind, _)| *kind);
        let listed = self.scenario.listed.iter().flat_map(Listed::sequence);
        drawn.chain(listed.map(|listed| listed.kind)).collect()
    }

    /// Whether a seed may aim further faults at the events of this run.
    #[must_use]
    pub fn may_aim(&self) -> bool {
        self.scenario.faults.aimed != Some(false)
            && self.scenario.expect == Expect::Convergence
            && !self.kinds().is_empty()
    }

    /// The lengths of the phases, with the idle time of this run.
    #[must_use]
    pub fn times(&self) -> Times {
        let is_faultless =
            self.kinds().is_empty() && !self.options.buggify && self.scenario.points.is_empty();
        let part = among(&[1, 2, 4, 4, 8, 8], self.seed, "idle").filter(|_| is_faultless);
        let time = self.scenario.time;
        Times {
            idle: part.map_or(Duration::ZERO, |part| time.idle / part),
            ..time
        }
    }

    /// The counts of which one shows that the faults have struck. A run without faults has none.
    #[must_use]
    pub fn marks(&self) -> Vec<&'a str> {
        if !self.scenario.marks.is_empty() {
            return self.scenario.marks.iter().map(String::as_str).collect();
        }
        let kinds = self.kinds().into_iter();
        let is_listed = |count: &&str| {
            self.scenario
                .points
                .iter()
                .any(|it| it.when == event_name(count))
        };
        kinds
            .flat_map(Kind::strikes)
            .copied()
            .chain(events::points().filter(is_listed))
            .collect()
    }
}

/// Everything that the run varies, in one line.
impl fmt::Display for Setup<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let options = &self.options;
        if let Some(store) = self.scenario.store {
            return write!(f, "store={store:?}");
        }
        if self.world != EngineName::Processes {
            return options.fmt(f);
        }
        write!(
            f,
            "nodes={} faults={} every={:?} lasts={:?}",
            options.nodes,
            options.weighted_faults(),
            options.fault_every,
            options.fault_lasts
        )?;
        if self.scenario.faults.swarm {
            f.write_str(" swarm=only-the-kinds-of-this-world")?;
        }
        Ok(())
    }
}
