//! Many runs as one document: what failed, what was covered, and whether that is enough for a
//! release.
//!
//! Soaks of several machines are [merged](SoakDocument::merge) into one. Soaks of several nights
//! are read from a folder and shown beside each other.

use std::collections::BTreeMap;
use std::fmt;

use quorate_jepsen_style::check::Verdict;
use serde::{Deserialize, Serialize};

use crate::document::words::clean;
use crate::document::{self, DocumentError, Subject, Version};
use crate::run::{Counts, RunReport};

/// The format that is written. A reader refuses any other.
pub const FORMAT: u32 = 1;

/// How many different failures a document holds. Later ones are only counted.
const MOST_FAILURES: usize = 200;

/// How many characters of a reason tell failures apart.
const KIND: usize = 100;

/// The sum of many runs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SoakDocument {
    /// The version of this format.
    pub document: Version,
    /// When the soak began, as `2026-12-18T03:00:00Z`: documents are sorted by this text.
    pub at: String,
    /// The tested version: a commit or a release.
    pub version: String,
    /// The command that repeats the soak.
    pub repeat: String,
    /// How long the soak took.
    pub seconds: f64,
    /// The sum of the runs of each scenario.
    pub scenarios: BTreeMap<String, ScenarioSum>,
    /// Different failures, each once.
    pub failures: Vec<Failure>,
    /// How many runs failed in ways that are not in `failures`, because there were too many.
    #[serde(default)]
    pub failures_left_out: u64,
}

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

    const fn merge(&mut self, other: &Self) {
        self.pass += other.pass;
        self.fail += other.fail;
        self.unknown += other.unknown;
        self.not_run += other.not_run;
    }
}

/// Runs that failed in the same way.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Failure {
    /// The reason without numbers and values, which differ from seed to seed.
    pub kind: String,
    /// The number of runs.
    pub count: u64,
    /// The run with the fewest events. It is the easiest one to read.
    pub cheapest: RunReport,
    /// The file with the page of that run, relative to this document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page: Option<String>,
}

/// Whether the tested version may be released, as far as these runs can tell.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// All runs passed, all checkers were exercised, and all faults struck.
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
    /// A soak in which nothing has been run yet.
    #[must_use]
    pub fn new(at: impl Into<String>, version: impl Into<String>) -> Self {
        Self {
            document: Version {
                of: Subject::Soak,
                format: FORMAT,
            },
            at: at.into(),
            version: version.into(),
            repeat: String::new(),
            seconds: 0.0,
            scenarios: BTreeMap::new(),
            failures: Vec::new(),
            failures_left_out: 0,
        }
    }

    /// The document that a JSON text holds.
    ///
    /// # Errors
    /// The text holds no document of a soak, or one of another version.
    pub fn read(text: &str) -> Result<Self, DocumentError> {
        document::read(text, Subject::Soak, FORMAT)
    }

    /// The document as JSON.
    ///
    /// # Errors
    /// A number is infinite, which JSON cannot write.
    pub fn write(&self) -> Result<String, serde_json::Error> {
        serde_json::to_string_pretty(self)
    }

    /// Notes which faults can strike in a run of `scenario`, so that faults that never strike are
    /// reported.
    pub fn expect<'a>(&mut self, scenario: &str, faults: impl IntoIterator<Item = &'a str>) {
        let sum = self.scenarios.entry(scenario.to_owned()).or_default();
        for name in faults {
            sum.faults.entry(name.to_owned()).or_default();
        }
    }

    /// Counts a run.
    pub fn add(&mut self, run: &RunReport) {
        let sum = self.scenarios.entry(run.scenario.clone()).or_default();
        sum.runs.add(run.verdict);
        sum.operations += run.operations;
        sum.simulated_seconds += run.simulated_seconds;
        sum.cpu_seconds += run.cpu_seconds;
        sum_up(&mut sum.faults, &run.faults);
        sum_up(&mut sum.recoveries, &run.recoveries);
        for (name, verdict) in &run.checks {
            sum.checks.entry(name.clone()).or_default().add(*verdict);
        }
        if run.verdict != Verdict::Pass {
            self.fail(Failure {
                kind: kind(run),
                count: 1,
                cheapest: run.clone(),
                page: None,
            });
        }
    }

    fn fail(&mut self, failure: Failure) {
        let verdict = failure.cheapest.verdict;
        let same =
            |known: &&mut Failure| known.kind == failure.kind && known.cheapest.verdict == verdict;
        let has_room = self.failures.len() < MOST_FAILURES;
        match self.failures.iter_mut().find(same) {
            Some(known) => {
                known.count += failure.count;
                if failure.cheapest.trace_events < known.cheapest.trace_events {
                    known.cheapest = failure.cheapest;
                    known.page = failure.page;
                }
            }
            None if has_room => self.failures.push(failure),
            None => self.failures_left_out += failure.count,
        }
        self.failures
            .sort_by_key(|known| std::cmp::Reverse((known.cheapest.verdict, known.count)));
    }

    /// Adds another soak. The sum has the earlier of the two beginnings.
    pub fn merge(&mut self, other: Self) {
        if other.at < self.at || self.at.is_empty() {
            self.at = other.at;
        }
        if self.version != other.version {
            let known = self.version.split(", ").any(|one| one == other.version);
            if !known {
                self.version = format!("{}, {}", self.version, other.version);
            }
        }
        self.seconds = self.seconds.max(other.seconds);
        self.failures_left_out += other.failures_left_out;
        for (name, theirs) in other.scenarios {
            let ours = self.scenarios.entry(name).or_default();
            ours.runs.merge(&theirs.runs);
            ours.operations += theirs.operations;
            ours.simulated_seconds += theirs.simulated_seconds;
            ours.cpu_seconds += theirs.cpu_seconds;
            sum_up(&mut ours.faults, &theirs.faults);
            sum_up(&mut ours.recoveries, &theirs.recoveries);
            for (name, verdicts) in &theirs.checks {
                ours.checks.entry(name.clone()).or_default().merge(verdicts);
            }
        }
        for failure in other.failures {
            self.fail(failure);
        }
    }

    /// All runs by verdict.
    #[must_use]
    pub fn runs(&self) -> Verdicts {
        let mut runs = Verdicts::default();
        for sum in self.scenarios.values() {
            runs.merge(&sum.runs);
        }
        runs
    }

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

    /// Whether the tested version may be released. Unknown verdicts never count as passes.
    #[must_use]
    pub fn answer(&self) -> Answer {
        let runs = self.runs();
        let (all, never) = (runs.all(), self.never());
        let idle = self.idle_checks();
        let doubts = [
            (all == 0, "nothing was run".to_owned()),
            (
                runs.not_run > 0,
                format!("the harness failed in {} of {all} runs", runs.not_run),
            ),
            (
                runs.unknown > 0,
                format!("{} of {all} runs could not be judged", runs.unknown),
            ),
            (!idle.is_empty(), format!("never exercised: {}", few(&idle))),
            (!never.is_empty(), format!("never struck: {}", few(&never))),
        ];
        if runs.fail > 0 {
            let kinds = self.failures.iter();
            let kinds = kinds.filter(|one| one.cheapest.verdict == Verdict::Fail);
            let kinds = match kinds.count() {
                1 => "in one way".to_owned(),
                count => format!("in {count} ways"),
            };
            return Answer::No(format!("{} of {all} runs failed, {kinds}", runs.fail));
        }
        let mut doubts = doubts.into_iter().filter(|(is_true, _)| *is_true);
        doubts
            .next()
            .map_or(Answer::Yes, |(_, reason)| Answer::Doubt(reason))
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

fn sum_up(sum: &mut BTreeMap<String, u64>, counts: &BTreeMap<String, u64>) {
    for (name, times) in counts {
        *sum.entry(name.clone()).or_default() += times;
    }
}

/// The reason of a run without numbers and without text in brackets or quotation marks, which
/// differ from seed to seed.
fn kind(run: &RunReport) -> String {
    let mut kind = String::new();
    let mut closing: Vec<char> = Vec::new();
    for letter in clean(&run.reason).chars() {
        match letter {
            _ if closing.last() == Some(&letter) => {
                closing.pop();
                if closing.is_empty() {
                    kind.push('…');
                }
            }
            '{' => closing.push('}'),
            '[' => closing.push(']'),
            '"' if closing.is_empty() => closing.push('"'),
            _ if !closing.is_empty() => {}
            digit if digit.is_ascii_digit() => {
                if !kind.ends_with('#') {
                    kind.push('#');
                }
            }
            letter => kind.push(letter),
        }
    }
    if let Some((end, _)) = kind.char_indices().nth(KIND) {
        kind.truncate(end);
        kind.push('…');
    }
    match kind.is_empty() {
        true => "no reason".to_owned(),
        false => kind,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example;

    fn run(verdict: Verdict, reason: &str, trace_events: u64) -> RunReport {
        RunReport {
            verdict,
            reason: reason.to_owned(),
            trace_events,
            checks: [("history".to_owned(), verdict)].into(),
            ..example()
        }
    }

    fn soak(runs: &[RunReport]) -> SoakDocument {
        let mut soak = SoakDocument::new("2026-01-02T03:04:05Z", "abc");
        runs.iter().for_each(|run| soak.add(run));
        soak
    }

    #[test]
    fn failures_of_one_kind_are_one_with_the_cheapest_run() {
        let soak = soak(&[
            run(Verdict::Fail, "history: client 3 read {\"a\" 1}", 900),
            run(Verdict::Fail, "history: client 12 read {\"b\" [2]}", 300),
            run(Verdict::Fail, "liveness: n1 knows no leader", 100),
            run(Verdict::Pass, "", 10),
        ]);
        let kinds: Vec<(&str, u64, u64)> = soak
            .failures
            .iter()
            .map(|one| (one.kind.as_str(), one.count, one.cheapest.trace_events))
            .collect();
        assert_eq!(
            kinds,
            [
                ("history: client # read …", 2, 300),
                ("liveness: n# knows no leader", 1, 100)
            ]
        );
        assert_eq!(
            soak.answer().to_string(),
            "no: 3 of 4 runs failed, in 2 ways"
        );
    }

    #[test]
    fn only_what_was_tested_and_passed_may_be_released() {
        let passed = run(Verdict::Pass, "", 10);
        assert_eq!(soak(std::slice::from_ref(&passed)).answer(), Answer::Yes);
        let doubt = |soak: &SoakDocument| match soak.answer() {
            Answer::Doubt(reason) => reason,
            other => panic!("{other}"),
        };
        assert_eq!(doubt(&soak(&[])), "nothing was run");
        let unknown = run(Verdict::Unknown, "too large", 10);
        assert_eq!(
            doubt(&soak(&[passed.clone(), unknown])),
            "1 of 2 runs could not be judged"
        );
        let lost = run(Verdict::NotRun, "panicked", 10);
        assert!(doubt(&soak(&[passed.clone(), lost])).starts_with("the harness failed"));
        let mut silent = soak(&[passed]);
        silent.expect("partitions", ["link-blocked", "crash"]);
        assert_eq!(doubt(&silent), "never struck: crash");
    }

    #[test]
    fn merged_soaks_are_the_soak_of_all_runs() {
        let runs = [
            run(Verdict::Fail, "n1 is late", 9),
            run(Verdict::Fail, "n2 is late", 8),
            run(Verdict::Unknown, "n2 is late", 8),
            run(Verdict::Pass, "", 10),
        ];
        let mut merged = soak(&runs[..1]);
        merged.merge(soak(&runs[1..]));
        assert_eq!(merged, soak(&runs));
        let read = SoakDocument::read(&merged.write().unwrap()).unwrap();
        assert_eq!(read, merged);
    }
}
