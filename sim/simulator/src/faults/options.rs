//! The settings from which a [`Schedule`](super::Schedule) draws.

use std::time::Duration;

use super::Kind;

/// Which faults strike, how often and for how long.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FaultOptions {
    /// How many machines hold copies of the data. Fewer than half of them may lose their data.
    pub nodes: u16,
    /// Over how many failure domains the machines are spread. Without domains this is 0.
    pub domains: u16,
    /// The kinds of faults that may strike, each with its weight.
    pub faults: Vec<(Kind, u32)>,
    /// The mean time between two faults.
    pub fault_every: Duration,
    /// The mean time that a fault lasts.
    pub fault_lasts: Duration,
    /// The largest drift of a clock, in millionths.
    pub drift_per_million: i32,
}

impl FaultOptions {
    /// No faults.
    #[must_use]
    pub fn none(nodes: u16) -> Self {
        Self::of(nodes, &[])
    }

    /// Faults of these kinds with equal weights. On average one strikes each second and lasts for a
    /// second.
    #[must_use]
    pub fn of(nodes: u16, kinds: &[Kind]) -> Self {
        Self {
            nodes,
            domains: 0,
            faults: kinds.iter().map(|kind| (*kind, 1)).collect(),
            fault_every: Duration::from_secs(1),
            fault_lasts: Duration::from_secs(1),
            drift_per_million: 1_000,
        }
    }
}

impl From<&Self> for FaultOptions {
    fn from(options: &Self) -> Self {
        options.clone()
    }
}
