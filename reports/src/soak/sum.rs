//! The sum of the runs of one scenario.

use std::collections::BTreeMap;

use quorate_jepsen_style::check::Verdict;
use serde::{Deserialize, Serialize};

use crate::run::{Counts, RunReport};

/// The sum of the runs of one scenario.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScenarioSum {
    /// Runs by verdict.
    pub runs: Verdicts,
    /// Operations of clients by outcome.
    pub operations: Counts,
    /// How long the runs took in simulated time.
    pub simulated_seconds: f64,
    /// How much CPU time the runs took.
    pub cpu_seconds: f64,
    /// How often each fault struck. 0 means that the fault could have struck and never did.
    pub faults: BTreeMap<String, u64>,
    /// How often nodes reported each event about themselves.
    pub recoveries: BTreeMap<String, u64>,
    /// The verdicts of each checker by name.
    pub checks: BTreeMap<String, Verdicts>,
}

impl ScenarioSum {
    pub(super) fn add(&mut self, run: &RunReport) {
        self.runs.add(run.verdict);
        self.operations += run.operations;
        self.simulated_seconds += run.simulated_seconds;
        self.cpu_seconds += run.cpu_seconds;
        sum_up(&mut self.faults, &run.faults);
        sum_up(&mut self.recoveries, &run.recoveries);
        for (name, verdict) in &run.checks {
            self.checks.entry(name.clone()).or_default().add(*verdict);
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.runs.merge(&other.runs);
        self.operations += other.operations;
        self.simulated_seconds += other.simulated_seconds;
        self.cpu_seconds += other.cpu_seconds;
        sum_up(&mut self.faults, &other.faults);
        sum_up(&mut self.recoveries, &other.recoveries);
        for (name, verdicts) in &other.checks {
            self.checks.entry(name.clone()).or_default().merge(verdicts);
        }
    }
}

/// Counts by verdict.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Verdicts {
    /// Every promise held.
    pub pass: u64,
    /// A promise was broken.
    pub fail: u64,
    /// The outcome is unknown.
    pub unknown: u64,
    /// Nothing was checked.
    pub not_run: u64,
}

impl Verdicts {
    /// Counts one more.
    pub const fn add(&mut self, verdict: Verdict) {
        let count = match verdict {
            Verdict::Pass => &mut self.pass,
            Verdict::Fail => &mut self.fail,
            Verdict::Unknown => &mut self.unknown,
            Verdict::NotRun => &mut self.not_run,
        };
        *count += 1;
    }

    /// All of them.
    #[must_use]
    pub const fn all(&self) -> u64 {
        self.pass + self.fail + self.unknown + self.not_run
    }

    pub(super) const fn merge(&mut self, other: &Self) {
        self.pass += other.pass;
        self.fail += other.fail;
        self.unknown += other.unknown;
        self.not_run += other.not_run;
    }
}

fn sum_up(sum: &mut BTreeMap<String, u64>, counts: &BTreeMap<String, u64>) {
    for (name, times) in counts {
        *sum.entry(name.clone()).or_default() += times;
    }
}
