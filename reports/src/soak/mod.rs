//! Many runs as one document: what failed, what was covered, and whether that is enough for a
//! release.
//!
//! | file | noun |
//! |---|---|
//! | `sum` | [`ScenarioSum`], the sum of the runs of one scenario |
//! | `failure` | [`Failure`], runs that failed in the same way |
//! | `memory` | [`Earlier`], a failure of an earlier soak; [`Age`] |
//! | `corpus` | [`Corpus`], the runs from which a search branches |
//! | `release` | [`Answer`], whether the soak allows a release; [`Canary`] |
//!
//! Soaks of one build are [merged](SoakDocument::merge) into one. Soaks of several nights are read
//! from a folder and shown beside each other.

mod corpus;
mod failure;
mod memory;
mod release;
mod sum;

use std::collections::{BTreeMap, BTreeSet};

use quorate_jepsen_style::check::Verdict;
use serde::{Deserialize, Serialize};
use serde_json::json;

pub use self::corpus::{Corpus, CorpusEntry, RunId};
pub use self::failure::Failure;
pub use self::memory::{Age, Earlier};
pub use self::release::{Answer, Canary};
pub use self::sum::{ScenarioSum, Verdicts};
use crate::document::{self, DocumentError, Subject, Version};
use crate::run::RunReport;

/// The format that is written. A reader refuses any other.
pub const FORMAT: u32 = 1;

/// How many different failures a document holds. Later ones are only counted.
const MOST_FAILURES: usize = 200;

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
    /// A checksum of the program that made the runs. A seed repeats only on the same build.
    pub build: String,
    /// The command that repeats the soak.
    pub repeat: String,
    /// How long the soak took.
    pub seconds: f64,
    /// The processes whose runs this document adds up.
    pub shards: Vec<Shard>,
    /// The scenarios that must run before a release.
    pub catalogue: BTreeSet<String>,
    /// The named places in the system that runs must reach before a release. A run counts them
    /// among its faults or its recoveries. Only that scenario can reach a place `scenario: name`.
    pub places: BTreeSet<String>,
    /// The runs that test the harness. They are in no sum.
    pub canaries: Vec<Canary>,
    /// The sum of the runs of each scenario.
    pub scenarios: BTreeMap<String, ScenarioSum>,
    /// Different failures, each once.
    pub failures: Vec<Failure>,
    /// How many runs failed in ways that are not in `failures`, because there were too many.
    #[serde(default)]
    pub failures_left_out: u64,
    /// The failures that earlier soaks have left open.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<Earlier>,
    /// The runs from which the next soak goes on searching.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub corpus: Corpus,
}

/// One process of a soak. Several of them share the seeds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Shard {
    /// A name that no other process of a soak has.
    pub id: String,
    /// The number of the shard, from 0.
    pub index: u32,
    /// The number of all shards.
    pub of: u32,
    /// How the process ended.
    pub ending: Ending,
}

/// How the process of a soak ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ending {
    /// It still runs, or it was killed. The document may lack its last runs.
    Unfinished,
    /// A signal ended it in order.
    Stopped,
    /// It used up its seeds or its time.
    Finished,
}

/// Why two soaks cannot be added up.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MergeError {
    /// The runs of one build prove nothing about another build.
    #[error("this soak is of build {theirs}, and the others are of build {ours}")]
    OtherBuild {
        /// The build of the sum.
        ours: String,
        /// The build of the soak that was to be added.
        theirs: String,
    },
    /// The runs would be counted twice.
    #[error("the soak {0} is in the sum already")]
    Twice(String),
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
            build: String::new(),
            repeat: String::new(),
            seconds: 0.0,
            shards: Vec::new(),
            catalogue: BTreeSet::new(),
            places: BTreeSet::new(),
            canaries: Vec::new(),
            scenarios: BTreeMap::new(),
            failures: Vec::new(),
            failures_left_out: 0,
            earlier: Vec::new(),
            corpus: Corpus::new(),
        }
    }

    /// The document that a JSON text holds.
    ///
    /// # Errors
    /// The text holds no document of a soak, one of another version, or one that names a file
    /// outside its folder.
    pub fn read(text: &str) -> Result<Self, DocumentError> {
        let soak: Self = document::read(text, Subject::Soak, FORMAT)?;
        if let Some(name) = soak.files().find(|name| name.contains(['/', ':'])) {
            let problem = format!("{name:?} is not the name of a file beside the document");
            return Err(DocumentError::Inconsistent(problem));
        }
        Ok(soak)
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

    /// Counts a run. Returns whether it is the first run that does not pass in its way.
    pub fn add(&mut self, run: &RunReport) -> bool {
        let sum = self.scenarios.entry(run.scenario.clone()).or_default();
        sum.add(run);
        let known = self.failures.len();
        if run.verdict != Verdict::Pass {
            self.fail(Failure::of(run));
        }
        self.failures.len() > known
    }

    /// Makes a counted run the example of its failure, with the names of its files.
    pub fn attach(&mut self, run: &RunReport, page: Option<String>, shrunk: Option<String>) {
        self.fail(Failure {
            count: 0,
            page,
            shrunk,
            ..Failure::of(run)
        });
    }

    fn fail(&mut self, failure: Failure) {
        let has_room = self.failures.len() < MOST_FAILURES;
        match self
            .failures
            .iter_mut()
            .find(|known| known.is_like(&failure))
        {
            Some(known) => known.merge(failure),
            None if has_room => self.failures.push(failure),
            None => self.failures_left_out += failure.count,
        }
        self.failures
            .sort_by_key(|known| std::cmp::Reverse((known.example.verdict, known.count)));
    }

    /// The names of the files that belong to the failures.
    pub fn files(&self) -> impl Iterator<Item = &str> {
        let names = self
            .failures
            .iter()
            .flat_map(|one| [&one.page, &one.shrunk]);
        names.filter_map(Option::as_deref)
    }

    /// Adds another soak. The sum has the earlier of the two beginnings.
    ///
    /// # Errors
    /// The other soak is of another build, or it is in the sum already.
    pub fn merge(&mut self, other: Self) -> Result<(), MergeError> {
        if self.build != other.build {
            return Err(MergeError::OtherBuild {
                ours: self.build.clone(),
                theirs: other.build,
            });
        }
        let is_known = |theirs: &&Shard| self.shards.iter().any(|ours| ours.id == theirs.id);
        if let Some(shard) = other.shards.iter().find(is_known) {
            return Err(MergeError::Twice(shard.id.clone()));
        }
        if other.at < self.at || self.at.is_empty() {
            self.at = other.at;
        }
        if !self.version.split(", ").any(|one| one == other.version) {
            self.version = format!("{}, {}", self.version, other.version);
        }
        self.seconds = self.seconds.max(other.seconds);
        self.shards.extend(other.shards);
        self.catalogue.extend(other.catalogue);
        self.places.extend(other.places);
        for canary in other.canaries {
            if !self.canaries.contains(&canary) {
                self.canaries.push(canary);
            }
        }
        self.failures_left_out += other.failures_left_out;
        for (name, theirs) in other.scenarios {
            self.scenarios.entry(name).or_default().merge(&theirs);
        }
        for theirs in other.earlier {
            match self
                .earlier
                .iter_mut()
                .find(|ours| ours.kind == theirs.kind)
            {
                Some(ours) => ours.is_cleared |= theirs.is_cleared,
                None => self.earlier.push(theirs),
            }
        }
        // Shards begin with the same corpus, so a sum would count its runs several times.
        for (reached, theirs) in other.corpus {
            if self
                .corpus
                .get(&reached)
                .is_none_or(|ours| ours.runs < theirs.runs)
            {
                self.corpus.insert(reached, theirs);
            }
        }
        for failure in other.failures {
            self.fail(failure);
        }
        Ok(())
    }

    /// The sum of all scenarios.
    #[must_use]
    pub fn total(&self) -> ScenarioSum {
        let mut total = ScenarioSum::default();
        self.scenarios.values().for_each(|sum| total.merge(sum));
        total
    }

    /// All runs by verdict.
    #[must_use]
    pub fn runs(&self) -> Verdicts {
        let mut runs = Verdicts::default();
        self.scenarios
            .values()
            .for_each(|sum| runs.merge(&sum.runs));
        runs
    }

    /// The sums as one line of JSON.
    #[must_use]
    pub fn line(&self) -> String {
        let total = self.total();
        let runs = total.runs;
        format!(
            "{{\"runs\":{},\"pass\":{},\"fail\":{},\"unknown\":{},\"not_run\":{},\"simulated_seconds\":{:.0},\
             \"cpu_seconds\":{:.1},\"operations\":{},\"faults\":{},\"recoveries\":{}}}",
            runs.all(),
            runs.pass,
            runs.fail,
            runs.unknown,
            runs.not_run,
            total.simulated_seconds,
            total.cpu_seconds,
            json!(total.operations),
            json!(total.faults),
            json!(total.recoveries),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Exit, example};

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
        soak.catalogue.insert("partitions".to_owned());
        soak.places.insert("led".to_owned());
        soak.canaries
            .extend([Verdict::Pass, Verdict::Fail].map(|expected| Canary {
                repeat: "sing".to_owned(),
                expected,
                verdict: Some(expected),
            }));
        for run in runs {
            soak.add(run);
        }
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
            .map(|one| (one.kind.as_str(), one.count, one.example.trace_events))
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
        assert!(doubt(&soak(&[passed.clone(), lost])).starts_with("the harness could not"));
        let mut silent = soak(&[passed]);
        silent.expect("partitions", ["link-blocked", "crash"]);
        assert_eq!(doubt(&silent), "never struck: crash");
    }

    fn shard(index: u32, ending: Ending) -> Shard {
        Shard {
            id: index.to_string(),
            index,
            of: 2,
            ending,
        }
    }

    #[test]
    fn each_gap_of_a_soak_alone_prevents_a_release() {
        let changed = |change: fn(&mut SoakDocument)| {
            let mut soak = soak(&[run(Verdict::Pass, "", 10)]);
            change(&mut soak);
            assert_ne!(soak.answer(), Answer::Yes);
            (soak.doubts().join("; "), soak.exit())
        };
        let doubt = |change| changed(change).0;
        assert_eq!(
            doubt(|soak| soak.catalogue.extend(["crash".to_owned()])),
            "scenarios that did not run: crash"
        );
        assert_eq!(
            doubt(|soak| soak.catalogue.clear()),
            "the soak names no catalogue"
        );
        assert_eq!(
            doubt(|soak| soak.places.extend(["installed".to_owned()])),
            "never reached: installed"
        );
        assert_eq!(
            doubt(|soak| soak.canaries.truncate(1)),
            "no canaries have tested the harness"
        );
        assert_eq!(
            doubt(|soak| soak.shards.push(shard(0, Ending::Stopped))),
            "shard 1/2 is missing"
        );
        assert_eq!(
            doubt(
                |soak| soak.shards = vec![shard(0, Ending::Finished), shard(1, Ending::Unfinished)]
            ),
            "the soak is still running, or it was killed"
        );
        let (blind, exit) = changed(|soak| soak.canaries[1].verdict = Some(Verdict::Pass));
        assert_eq!(
            blind,
            "the canary `sing` must fail, and its verdict is pass"
        );
        assert_eq!(exit, Exit::Harness);
        assert_eq!(
            changed(|soak| soak.canaries[1].verdict = None).1,
            Exit::Unknown
        );
    }

    #[test]
    fn worst_verdict_is_the_exit_and_nothing_is_no_pass() {
        let mut soak = soak(&[]);
        assert_eq!(soak.exit(), Exit::Unknown);
        for (verdict, exit) in [
            (Verdict::Pass, Exit::Pass),
            (Verdict::Unknown, Exit::Unknown),
            (Verdict::NotRun, Exit::Harness),
            (Verdict::Fail, Exit::Bug),
            (Verdict::Unknown, Exit::Bug),
        ] {
            soak.add(&run(verdict, "", 10));
            assert_eq!(soak.exit(), exit);
        }
        soak.expect("partitions", ["crash"]);
        let line = soak.line();
        assert!(line.starts_with(r#"{"runs":5,"pass":1,"fail":1,"unknown":2,"not_run":1,"#));
        let sums: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(sums["faults"], json!({ "crash": 0, "link-blocked": 20 }));
    }

    #[test]
    fn soak_of_another_build_and_the_same_soak_twice_are_refused() {
        let mut sum = soak(&[]);
        sum.shards.push(shard(0, Ending::Finished));
        assert_eq!(
            sum.merge(sum.clone()),
            Err(MergeError::Twice("0".to_owned()))
        );
        let other = SoakDocument {
            build: "other".to_owned(),
            ..soak(&[])
        };
        assert!(matches!(
            sum.merge(other),
            Err(MergeError::OtherBuild { .. })
        ));
    }

    #[test]
    fn run_with_a_page_stays_the_example_and_its_page_is_in_the_folder() {
        let first = run(Verdict::Fail, "n1 is late", 9);
        let mut soak = soak(&[]);
        assert!(soak.add(&first));
        soak.attach(&first, Some("first.html".to_owned()), None);
        assert!(!soak.add(&run(Verdict::Fail, "n2 is late", 8)));
        assert_eq!(
            (soak.failures[0].count, &soak.failures[0].example),
            (2, &first)
        );
        let outside = soak.write().unwrap().replace("first.html", "../secret");
        assert!(SoakDocument::read(&outside).is_err());
    }

    #[test]
    fn failure_is_new_then_ongoing_and_gone_only_when_its_run_is_cleared() {
        let (failed, passed) = (run(Verdict::Fail, "late", 9), run(Verdict::Pass, "", 9));
        let mut last = soak(&[]);
        for (night, run, is_cleared, age) in [
            ("monday", &failed, false, Some(Age::New)),
            ("tuesday", &passed, false, Some(Age::Open)),
            ("wednesday", &failed, true, Some(Age::Ongoing)),
            ("thursday", &passed, true, Some(Age::Gone)),
            ("friday", &passed, true, None),
        ] {
            let mut next = soak(std::slice::from_ref(run));
            night.clone_into(&mut next.version);
            next.remember(&[last]);
            next.earlier
                .iter_mut()
                .for_each(|it| it.is_cleared = is_cleared);
            assert_eq!(
                next.ages(),
                Vec::from_iter(age.map(|age| (age, "monday", "late")))
            );
            assert_eq!(
                next.answer() == Answer::Yes,
                age.is_none_or(|age| age == Age::Gone)
            );
            last = next;
        }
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
        merged.merge(soak(&runs[1..])).unwrap();
        assert_eq!(merged, soak(&runs));
        let read = SoakDocument::read(&merged.write().unwrap()).unwrap();
        assert_eq!(read, merged);
    }
}
