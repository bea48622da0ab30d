//! The runs from which a search branches.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::run::RunReport;

/// One run for each rare event and each pair of events that any run has reached. A corpus only
/// chooses runs, and no verdict depends on it.
pub type Corpus = BTreeMap<String, CorpusEntry>;

/// A run that has reached an event or a pair.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CorpusEntry {
    /// The run.
    pub run: RunId,
    /// When the run reached the event, in milliseconds since its faults began.
    pub at: u64,
    /// The expected number of events in the trace of a branch from there.
    pub cost: u64,
    /// How many runs have reached the event.
    pub runs: u32,
    /// How many branches were begun there.
    pub branches: u32,
}

/// What decides a run on one build.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunId {
    /// The name of the scenario.
    pub scenario: String,
    /// The first seed.
    pub seed: u64,
    /// The simulator.
    pub world: String,
    /// The later seeds with their moments.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub branches: Vec<String>,
}

impl From<&RunReport> for RunId {
    fn from(run: &RunReport) -> Self {
        Self {
            scenario: run.scenario.clone(),
            seed: run.seed,
            world: run.world.clone(),
            branches: run.branches.clone(),
        }
    }
}
