//! The hunt for planted bugs by runs of scenarios, in child processes. Each bug has a search of its
//! own, which makes one run at a time.

use std::num::{NonZeroU32, NonZeroUsize};
use std::path::Path;
use std::thread::available_parallelism;
use std::time::Duration;

use quorate_reports::{RunReport, Verdict, json};
use quorate_scenarios::museum::{ANY_SCENARIO, Table};
use quorate_scenarios::scenario::catalog;
use quorate_scenarios::soak::search::Search;
use quorate_scenarios::soak::{Schedule, Shard, Sharing, Turn};
use quorate_scenarios::{EngineName, Scenario};

use super::Museum;
use crate::perform::say;
use crate::soak::{RUN_TIMEOUT, run_arguments};
use crate::worker::{Ended, Workers};

/// How soon a run that hangs is noticed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The search for one bug.
struct Hunt<'a> {
    bug: &'a str,
    search: Search<'a>,
    runs: u64,
    /// The CPU seconds of the runs with the bug.
    seconds: f64,
    state: State,
}

enum State {
    Ready,
    Running(Turn),
    /// A run has failed. Its control, the same run without the bug, shows whether the bug did that.
    Controlling(Turn, RunReport),
    Found(RunReport),
}

impl<'a> Hunt<'a> {
    fn new(args: &Museum, bug: &'a str, scenarios: &'a [&'a Scenario]) -> Self {
        let weights = scenarios.iter().map(|scenario| scenario.weight);
        let seeds = args.first_seed..args.first_seed.saturating_add(args.seeds.get());
        let shard = Shard {
            index: 0,
            of: NonZeroU32::MIN,
        };
        let schedule = Schedule::new(
            weights,
            Sharing::Time,
            &seeds,
            shard,
            EngineName::ALL.to_vec(),
        );
        let mut search = Search::new(scenarios, schedule, args.branches);
        if let Some(corpus) = &args.corpus {
            search.inherit(corpus, false);
        }
        Self {
            bug,
            search,
            runs: 0,
            seconds: 0.0,
            state: State::Ready,
        }
    }

    /// The command line of the next run. `None` when the hunt is over.
    fn next(&mut self, cpu: Duration) -> Option<Vec<String>> {
        if matches!(self.state, State::Ready) && self.seconds < cpu.as_secs_f64() {
            self.state = State::Running(self.search.next()?);
        }
        let (turn, bug) = match &self.state {
            State::Running(turn) => (turn, self.bug),
            State::Controlling(turn, _) => (turn, "none"),
            State::Ready | State::Found(_) => return None,
        };
        let mut arguments = run_arguments(self.search.arguments(turn));
        arguments.extend([format!("--bug={bug}"), "--end-early".to_owned()]);
        Some(arguments)
    }

    /// Takes the report of the run that has ended, if the run has left one.
    fn take(&mut self, report: Option<RunReport>) {
        match (std::mem::replace(&mut self.state, State::Ready), report) {
            (State::Running(turn), Some(report)) => {
                self.runs += 1;
                self.seconds += report.cpu_seconds;
                self.search.learn(&turn, &report);
                match report.verdict {
                    Verdict::Fail => self.state = State::Controlling(turn, report),
                    Verdict::Pass => {}
                    _ if turn.is_obsolete(&report) => {}
                    Verdict::Unknown | Verdict::NotRun => warn(&report),
                }
            }
            (State::Controlling(_, failed), Some(control)) => match control.verdict {
                Verdict::Pass | Verdict::Unknown => self.state = State::Found(failed),
                Verdict::Fail | Verdict::NotRun => warn(&control),
            },
            (State::Running(turn) | State::Controlling(turn, _), None) => {
                let run = self.search.arguments(&turn).join(" ");
                eprintln!(
                    "not run: in the hunt for {}, {run} has left no report",
                    self.bug
                );
            }
            (State::Ready | State::Found(_), _) => {}
        }
    }

    fn row(&self) -> String {
        let Self {
            bug, runs, seconds, ..
        } = self;
        let result = match &self.state {
            State::Found(run) => {
                let failed = run.checks.iter().filter(|it| *it.1 == Verdict::Fail);
                let judges = Vec::from_iter(failed.map(|(name, _)| name.as_str())).join(", ");
                format!("{judges} | `{}`", run.repeat)
            }
            _ => "**miss** |".to_owned(),
        };
        format!("| {bug:<40} | {runs:>4} | {seconds:>5.1} | {result} |")
    }
}

fn warn(run: &RunReport) {
    eprintln!("{}: {}: {}", run.verdict, run.repeat, run.reason);
}

/// Looks for each bug that scenarios have to find, with the program `chaos`. Prints the row of a
/// bug when its hunt ends. Returns whether all bugs were found.
pub(super) fn find_all(args: &Museum, wanted: &Table, chaos: &Path) -> bool {
    let bugs = Vec::from_iter(wanted.0.iter().filter_map(|(name, bug)| {
        let scenarios = match bug.scenario()? {
            ANY_SCENARIO => Vec::from_iter(catalog::ALL.iter()),
            named => Vec::from_iter(crate::args::scenario(named)),
        };
        Some((name, scenarios))
    }));
    if bugs.is_empty() {
        return true;
    }
    let jobs = args.jobs.or_else(|| available_parallelism().ok());
    let jobs = jobs.map_or(1, NonZeroUsize::get);
    say(&format!(
        "| {:<40} | runs | CPU s | judges | repeat |\n|---|--:|--:|---|---|",
        "bug"
    ));
    let mut waiting = bugs
        .iter()
        .map(|(bug, scenarios)| Hunt::new(args, bug, scenarios));
    let (mut workers, mut found, mut seconds) = (Workers::<Hunt<'_>>::of(chaos), 0, 0.0);
    while workers.busy() + waiting.len() > 0 {
        let fresh = (workers.busy() < jobs).then(|| waiting.next()).flatten();
        let next = fresh.or_else(|| {
            let Ended {
                mut job, last_line, ..
            } = workers.wait(POLL_INTERVAL)?;
            job.take(json::read(&last_line).ok());
            Some(job)
        });
        let Some(mut hunt) = next else { continue };
        if let Some(arguments) = hunt.next(args.cpu) {
            workers.start(hunt, &arguments, RUN_TIMEOUT);
        } else {
            say(&hunt.row());
            found += usize::from(matches!(hunt.state, State::Found(_)));
            seconds += hunt.seconds;
        }
    }
    say(&format!(
        "\nfound {found}/{} in {seconds:.0} CPU seconds",
        bugs.len()
    ));
    found == bugs.len()
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};
    use quorate_scenarios::Setup;
    use quorate_sim::seed::Seed;

    use super::*;

    #[test]
    fn only_a_failure_that_the_bug_has_caused_is_a_find() {
        use Verdict::{Fail, NotRun, Pass, Unknown};
        let typed = Museum::augment_args(clap::Command::new("museum")).get_matches_from(["museum"]);
        let args = Museum::from_arg_matches(&typed).unwrap();
        let scenarios = [catalog::find("smoke").unwrap()];
        let setup = Setup::new(scenarios[0], Seed::new(1), EngineName::Madsim);
        let report = quorate_scenarios::run::not_run(&setup, String::new());
        let mut hunt = Hunt::new(&args, "moth", &scenarios);
        let bugs = "moth moth moth moth none moth none moth none".split(' ');
        for (bug, verdict) in
            bugs.zip([Pass, Unknown, NotRun, Fail, Fail, Fail, NotRun, Fail, Pass])
        {
            assert!(
                hunt.next(args.cpu)
                    .unwrap()
                    .contains(&format!("--bug={bug}"))
            );
            hunt.take(Some(RunReport {
                verdict,
                ..report.clone()
            }));
        }
        assert!(matches!(hunt.state, State::Found(_)) && hunt.next(args.cpu).is_none());
    }
}
