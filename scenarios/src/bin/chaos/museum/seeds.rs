//! The search for bugs by the seeds of their scenarios, in child processes.

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroUsize;
use std::path::Path;
use std::thread::available_parallelism;
use std::time::Duration;

use quorate_reports::{RunReport, Verdict, json};
use quorate_scenarios::EngineName;
use quorate_scenarios::museum::{Finding, Table};

use super::Museum;
use crate::perform::say;
use crate::soak::{RUN_TIMEOUT, run_arguments};
use crate::worker::{Ended, Workers};

/// How soon a run that hangs is noticed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A run. One without a bug is a control: it shows whether the bug has caused a failure.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Job<'a> {
    scenario: &'a str,
    bug: Option<&'a str>,
    seed: u64,
}

impl Job<'_> {
    fn with_seed(self, seed: u64) -> Self {
        Self { seed, ..self }
    }

    fn control(self) -> Self {
        Self { bug: None, ..self }
    }

    fn arguments(self) -> Vec<String> {
        let world = if self.seed % 2 == 1 {
            EngineName::Madsim
        } else {
            EngineName::Turmoil
        };
        let mut arguments = run_arguments(self.scenario, self.seed, world.name());
        arguments.push(format!("--bug={}", self.bug.unwrap_or("none")));
        arguments
    }
}

/// The searches for all bugs while they run.
struct Searches<'a> {
    /// The most seeds for one bug.
    seeds: u64,
    /// The most CPU time for one bug.
    cpu: Duration,
    /// For each bug that is not printed yet, its latest run. The seed is 0 before the first.
    latest: VecDeque<Job<'a>>,
    /// The verdict of each started run; `None` while it runs.
    verdicts: BTreeMap<Job<'a>, Option<Verdict>>,
    reports: BTreeMap<Job<'a>, RunReport>,
    /// Controls that start before any other run.
    controls: Vec<Job<'a>>,
}

impl<'a> Searches<'a> {
    fn verdict(&self, job: Job<'a>) -> Option<Verdict> {
        self.verdicts.get(&job).copied().flatten()
    }

    /// The CPU seconds of the runs of a bug up to this one.
    fn seconds(&self, last: Job<'a>) -> f64 {
        let runs = self.reports.range(last.with_seed(0)..=last);
        runs.map(|(_, run)| run.cpu_seconds).sum()
    }

    /// The last seed of a search.
    fn bound(&self, latest: Job<'a>) -> u64 {
        let is_spent = latest.seed > 0 && self.seconds(latest) >= self.cpu.as_secs_f64();
        if is_spent { latest.seed } else { self.seeds }
    }

    fn finding(&self, latest: Job<'a>) -> Finding {
        Finding::of(
            self.bound(latest),
            |seed| self.verdict(latest.with_seed(seed)),
            |seed| self.verdict(latest.with_seed(seed).control()),
        )
    }

    /// The runs of a bug that have not ended or wait for their control. `None` if the search needs
    /// no further run.
    fn pending(&self, latest: Job<'a>) -> Option<usize> {
        let is_pending = |job: &Job<'a>| match self.verdict(*job) {
            Some(Verdict::Fail) => self.verdict(job.control()).is_none(),
            verdict => verdict.is_none(),
        };
        let started = (1..=latest.seed).map(|seed| latest.with_seed(seed));
        let goes_on = latest.seed < self.bound(latest) && self.finding(latest) == Finding::Open;
        goes_on.then(|| started.filter(is_pending).count())
    }

    /// The next run. A bug gets two runs at a time only if every other bug has one, because the
    /// first run may make the second needless.
    fn next(&mut self) -> Option<Job<'a>> {
        if let Some(control) = self.controls.pop() {
            return Some(control);
        }
        let places = self.latest.iter().enumerate();
        let open = places.filter_map(|(place, latest)| Some((self.pending(*latest)?, place)));
        let (_, place) = open.min()?;
        self.latest[place].seed += 1;
        self.verdicts.insert(self.latest[place], None);
        Some(self.latest[place])
    }

    fn take(&mut self, ended: &Ended<Job<'a>>) {
        let job = ended.job;
        let report: Option<RunReport> = json::read(&ended.last_line).ok();
        let verdict = report.as_ref().map_or(Verdict::NotRun, |run| run.verdict);
        let is_expected = match job.bug {
            Some(_) => matches!(verdict, Verdict::Pass | Verdict::Fail),
            None => matches!(verdict, Verdict::Pass | Verdict::Unknown),
        };
        if !is_expected {
            let reason = report.as_ref().map_or(&ended.status, |run| &run.reason);
            eprintln!("{verdict}: chaos {}: {reason}", job.arguments().join(" "));
        }
        self.verdicts.insert(job, Some(verdict));
        self.reports.extend(report.map(|report| (job, report)));
        if verdict == Verdict::Fail && !self.verdicts.contains_key(&job.control()) {
            self.verdicts.insert(job.control(), None);
            self.controls.push(job.control());
        }
    }

    /// Prints the row of the first bug if its search has ended, and returns its finding.
    fn print_first(&mut self) -> Option<Finding> {
        let latest = *self.latest.front()?;
        let finding = self.finding(latest);
        let (last, seeds, judges) = match finding {
            Finding::Open => return None,
            Finding::Found(seed) => (seed, seed.to_string(), self.judges(latest.with_seed(seed))),
            Finding::Missed => (
                latest.seed,
                format!(">{}", latest.seed),
                "**miss** |".to_owned(),
            ),
        };
        let seconds = self.seconds(latest.with_seed(last));
        let (bug, scenario) = (latest.bug.unwrap_or_default(), latest.scenario);
        say(&format!(
            "| {bug:<40} | {scenario:<16} | {seeds:>5} | {seconds:>5.1} | {judges} |"
        ));
        self.latest.pop_front();
        Some(finding)
    }

    /// Two cells of a row: the judges that failed a run, and the command that repeats the run.
    fn judges(&self, job: Job<'a>) -> String {
        let run = self.reports.get(&job);
        let checks = run.into_iter().flat_map(|run| &run.checks);
        let failed = checks.filter(|(_, verdict)| **verdict == Verdict::Fail);
        let judges = Vec::from_iter(failed.map(|(name, _)| name.as_str())).join(", ");
        format!("{judges} | `{}`", run.map_or("", |run| &run.repeat))
    }
}

/// Looks for each bug that has a scenario, with the program `chaos`. Prints each row as soon as the
/// rows before it are known. Returns whether all bugs were found.
pub(super) fn find_all(args: &Museum, wanted: &Table, chaos: &Path) -> bool {
    let latest = VecDeque::from_iter(wanted.0.iter().filter_map(|(name, bug)| {
        Some(Job {
            scenario: bug.scenario()?,
            bug: Some(name),
            seed: 0,
        })
    }));
    if latest.is_empty() {
        return true;
    }
    let mut searches = Searches {
        seeds: args.seeds.get(),
        cpu: args.cpu,
        latest,
        verdicts: BTreeMap::new(),
        reports: BTreeMap::new(),
        controls: Vec::new(),
    };
    let jobs = args.jobs.or_else(|| available_parallelism().ok());
    let jobs = jobs.map_or(1, NonZeroUsize::get);
    say(&format!(
        "| {:<40} | {:<16} | seeds | CPU s | judges | repeat |\n|---|---|--:|--:|---|---|",
        "bug", "scenario"
    ));
    let (mut workers, mut findings) = (Workers::of(chaos), Vec::new());
    while !searches.latest.is_empty() {
        while workers.busy() < jobs
            && let Some(job) = searches.next()
        {
            workers.start(job, &job.arguments(), RUN_TIMEOUT);
        }
        if let Some(ended) = workers.wait(POLL_INTERVAL) {
            searches.take(&ended);
        }
        findings.extend(std::iter::from_fn(|| searches.print_first()));
    }
    workers.cancel(|_| true);
    let seconds: f64 = searches.reports.values().map(|run| run.cpu_seconds).sum();
    say(&format!(
        "{}; {:.1} CPU minutes with the controls",
        summary(&findings, searches.seeds),
        seconds / 60.0
    ));
    !findings.contains(&Finding::Missed)
}

/// The line below the table. In the median a miss counts as more seeds than any find.
fn summary(findings: &[Finding], bound: u64) -> String {
    let mut seeds = Vec::from_iter(findings.iter().filter_map(|finding| match finding {
        Finding::Found(seed) => Some(*seed),
        Finding::Open | Finding::Missed => None,
    }));
    seeds.sort_unstable();
    let (found, all) = (seeds.len(), findings.len());
    let median = seeds.get(all / 2);
    let median = median.map_or_else(|| "none".to_owned(), u64::to_string);
    format!("\nfound {found}/{all} with --seeds {bound}; median of seeds: {median}")
}
