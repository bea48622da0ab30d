//! A run in one line.

use std::collections::BTreeMap;

use quorate_jepsen_style::check::{Report, Verdict};
use quorate_jepsen_style::history::{History, Outcome};
use serde::{Deserialize, Serialize};

/// The format that is written. A reader refuses any other format, because it could mistake the
/// meaning of a field.
pub const FORMAT: u32 = 1;

/// One run. The order of the fields is the order on a line.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunReport {
    /// The version of this format.
    pub format: u32,
    /// The name of the scenario.
    pub scenario: String,
    /// The seed that everything was derived from.
    pub seed: u64,
    /// The simulator, or another place where the system ran.
    pub world: String,
    /// The verdict.
    pub verdict: Verdict,
    /// The reason of the verdict in one sentence. It is empty for a pass.
    pub reason: String,
    /// The lines that a person reads first to believe the verdict.
    pub evidence: Vec<String>,
    /// A digest of all events. Two runs of one seed have the same digest.
    pub trace_digest: String,
    /// The number of events.
    pub trace_events: u64,
    /// How long the run took in simulated time.
    pub simulated_seconds: f64,
    /// How much CPU time the run took.
    pub cpu_seconds: f64,
    /// The operations of clients by outcome.
    pub operations: Counts,
    /// The verdict of each checker by name. It is empty if the verdicts were not recorded.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub checks: BTreeMap<String, Verdict>,
    /// How often each fault really happened.
    pub faults: BTreeMap<String, u64>,
    /// How often nodes reported each event about themselves, recovery paths included.
    pub recoveries: BTreeMap<String, u64>,
    /// The rare events and pairs of events that the run has reached, each with its first time in
    /// milliseconds since the faults began.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reached: BTreeMap<String, u64>,
    /// The moments from which the run had other seeds, as its command names them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub branches: Vec<String>,
    /// Everything that the run varied.
    pub options: String,
    /// The command that repeats the run.
    pub repeat: String,
}

impl RunReport {
    /// A report of a history and of a checker's verdict. The caller fills in the other fields if it
    /// knows them.
    #[must_use]
    pub fn judged(scenario: impl Into<String>, history: &History, report: &Report) -> Self {
        Self {
            format: FORMAT,
            scenario: scenario.into(),
            seed: 0,
            world: String::new(),
            verdict: report.verdict,
            reason: report.reason.clone(),
            evidence: report.evidence.clone(),
            trace_digest: String::new(),
            trace_events: 0,
            simulated_seconds: 0.0,
            cpu_seconds: 0.0,
            operations: Counts::of(history),
            checks: BTreeMap::new(),
            faults: BTreeMap::new(),
            recoveries: BTreeMap::new(),
            reached: BTreeMap::new(),
            branches: Vec::new(),
            options: String::new(),
            repeat: String::new(),
        }
    }
}

/// Operations by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Counts {
    /// Operations that took effect.
    pub ok: u64,
    /// Operations that did not take effect and never will.
    pub failed: u64,
    /// Operations that may or may not have taken effect.
    pub unknown: u64,
}

impl Counts {
    /// How many operations of clients ended how.
    #[must_use]
    pub fn of(history: &History) -> Self {
        let mut counts = Self::default();
        for operation in history.clients() {
            match operation.outcome {
                Outcome::Ok => counts.ok += 1,
                Outcome::Failed => counts.failed += 1,
                Outcome::Unknown => counts.unknown += 1,
            }
        }
        counts
    }
}

impl std::fmt::Display for Counts {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (ok, failed, unknown) = (self.ok, self.failed, self.unknown);
        write!(formatter, "{ok} ok, {failed} failed, {unknown} unknown")
    }
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.ok += other.ok;
        self.failed += other.failed;
        self.unknown += other.unknown;
    }
}
