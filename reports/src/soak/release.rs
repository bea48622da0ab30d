//! Whether a soak allows a release.

use std::collections::BTreeMap;
use std::fmt;

use quorate_jepsen_style::check::Verdict;
use serde::{Deserialize, Serialize};

use super::{Age, Ending, SoakDocument};
use crate::exit::Exit;

/// A run whose verdict is known beforehand. If it gets another verdict, the harness is broken and
/// the other runs prove nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Canary {
    /// The command that repeats the run.
    pub repeat: String,
    /// The verdict that the run must get.
    pub expected: Verdict,
    /// The verdict that the run got; `None` until it has ended.
    pub verdict: Option<Verdict>,
}

impl Canary {
    /// Whether the run has ended with the expected verdict.
    #[must_use]
    pub fn behaved(&self) -> bool {
        self.verdict == Some(self.expected)
    }
}

impl fmt::Display for Canary {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "the canary `{}` must {}",
            self.repeat, self.expected
        )?;
        match self.verdict {
            Some(verdict) => write!(formatter, ", and its verdict is {verdict}"),
            None => formatter.write_str(", and it has not ended"),
        }
    }
}

/// Whether the tested version may be released, as far as these runs can tell.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// All runs passed, and the soak has no [doubts](SoakDocument::doubts).
    Yes,
    /// Nothing failed, but something was not tested. The text says what.
    Doubt(String),
    /// At least one run failed.
    No(String),
}

impl fmt::Display for Answer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Yes => formatter.write_str("yes"),
            Self::Doubt(reason) => write!(formatter, "not proven: {reason}"),
            Self::No(reason) => write!(formatter, "no: {reason}"),
        }
    }
}

impl SoakDocument {
    /// Faults that could have struck and never did in any scenario.
    #[must_use]
    pub fn never(&self) -> Vec<&str> {
        let mut most: BTreeMap<&str, u64> = BTreeMap::new();
        for (name, times) in self.scenarios.values().flat_map(|sum| &sum.faults) {
            *most.entry(name).or_default() += times;
        }
        most.retain(|_, times| *times == 0);
        most.into_keys().collect()
    }

    /// Checkers that never said pass or fail.
    #[must_use]
    pub fn idle_checks(&self) -> Vec<&str> {
        let mut said: BTreeMap<&str, u64> = BTreeMap::new();
        for (name, verdicts) in self.scenarios.values().flat_map(|sum| &sum.checks) {
            *said.entry(name).or_default() += verdicts.pass + verdicts.fail;
        }
        said.retain(|_, times| *times == 0);
        said.into_keys().collect()
    }

    /// Scenarios of the catalogue without a run.
    #[must_use]
    pub fn skipped(&self) -> Vec<&str> {
        let has_run = |name: &str| {
            self.scenarios
                .get(name)
                .is_some_and(|sum| sum.runs.all() > 0)
        };
        let names = self.catalogue.iter().map(String::as_str);
        names.filter(|name| !has_run(name)).collect()
    }

    /// Named places that no run reached.
    #[must_use]
    pub fn unreached(&self) -> Vec<&str> {
        let total = self.total();
        let is_reached = |name: &str| {
            let own = name.split_once(": ");
            let own = own.and_then(|(scenario, name)| Some((self.scenarios.get(scenario)?, name)));
            let (sum, name) = own.unwrap_or((&total, name));
            let counts = [&sum.faults, &sum.recoveries];
            counts
                .iter()
                .any(|counts| counts.get(name).is_some_and(|times| *times > 0))
        };
        let names = self.places.iter().map(String::as_str);
        names.filter(|name| !is_reached(name)).collect()
    }

    /// Every reason why passed runs do not prove enough, the most serious one first.
    #[must_use]
    pub fn doubts(&self) -> Vec<String> {
        let runs = self.runs();
        let all = runs.all();
        let canary = self.canaries.iter().find(|canary| !canary.behaved());
        let lacks_canary = [Verdict::Pass, Verdict::Fail].iter().any(|verdict| {
            self.canaries
                .iter()
                .all(|canary| canary.expected != *verdict)
        });
        let shards = self.shards.iter().map(|shard| shard.of).max().unwrap_or(0);
        let missing = (0..shards).find(|index| self.shards.iter().all(|one| one.index != *index));
        let is_unfinished = self
            .shards
            .iter()
            .any(|one| one.ending == Ending::Unfinished);
        let listed = |what: &str, names: &[&str]| {
            (!names.is_empty()).then(|| format!("{what}: {}", few(names)))
        };
        let open = self.ages().into_iter().filter(|it| it.0 == Age::Open);
        let open = Vec::from_iter(open.map(|(.., kind)| kind));
        let doubts = [
            (all == 0).then(|| "nothing was run".to_owned()),
            canary.map(ToString::to_string),
            (runs.not_run > 0).then(|| {
                format!(
                    "the harness could not perform {} of {all} runs",
                    runs.not_run
                )
            }),
            (runs.unknown > 0)
                .then(|| format!("{} of {all} runs could not be judged", runs.unknown)),
            is_unfinished.then(|| "the soak is still running, or it was killed".to_owned()),
            missing.map(|index| format!("shard {index}/{shards} is missing")),
            lacks_canary.then(|| "no canaries have tested the harness".to_owned()),
            self.catalogue
                .is_empty()
                .then(|| "the soak names no catalogue".to_owned()),
            listed("scenarios that did not run", &self.skipped()),
            listed("earlier failures that are not cleared", &open),
            listed("never exercised", &self.idle_checks()),
            listed("never struck", &self.never()),
            listed("never reached", &self.unreached()),
        ];
        doubts.into_iter().flatten().collect()
    }

    /// Whether the tested version may be released. Unknown verdicts never count as passes.
    #[must_use]
    pub fn answer(&self) -> Answer {
        let runs = self.runs();
        if runs.fail == 0 {
            let first = self.doubts().into_iter().next();
            return first.map_or(Answer::Yes, Answer::Doubt);
        }
        let kinds = self.failures.iter();
        let kinds = kinds.filter(|one| one.example.verdict == Verdict::Fail);
        let kinds = match kinds.count() {
            1 => "in one way".to_owned(),
            count => format!("in {count} ways"),
        };
        Answer::No(format!(
            "{} of {} runs failed, {kinds}",
            runs.fail,
            runs.all()
        ))
    }

    /// The exit status of the soak: that of its worst run. A canary with a wrong verdict is a
    /// failure of the harness. Without runs, or before the canaries have ended, nothing is known.
    #[must_use]
    pub fn exit(&self) -> Exit {
        let runs = self.runs();
        let mut strays = self.canaries.iter().filter(|canary| !canary.behaved());
        if runs.fail > 0 {
            Exit::Bug
        } else if runs.not_run > 0 || strays.clone().any(|canary| canary.verdict.is_some()) {
            Exit::Harness
        } else if runs.unknown > 0 || runs.pass == 0 || strays.next().is_some() {
            Exit::Unknown
        } else {
            Exit::Pass
        }
    }
}

/// The first few names, and how many others there are.
fn few(names: &[&str]) -> String {
    const SHOWN: usize = 3;
    let shown = names[..names.len().min(SHOWN)].join(", ");
    match names.len().saturating_sub(SHOWN) {
        0 => shown,
        others => format!("{shown} and {others} others"),
    }
}
