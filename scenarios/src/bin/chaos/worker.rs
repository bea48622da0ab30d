//! Worker processes of a soak. Each performs one run at a time and answers with its report.
//!
//! Runs in processes share nothing. Threads would share SQLite's random generator and the
//! allocator, and a run that aborts would end the whole soak.
//!
//! A request is a line `SEED WORLD` on the worker's standard input. The answer is the report as one
//! line of JSON on its standard output. A worker ends when its input ends.

use std::io::{self, BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Mutex, PoisonError};

use quorate_reports::{Exit, RunReport, json};
use quorate_scenarios::run::not_run;
use quorate_scenarios::{EngineName, Scenario};
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;

use crate::args::Target;
use crate::perform::attempt;

/// The subcommand that makes this program a worker.
pub(crate) const SUBCOMMAND: &str = "soak-worker";

/// Performs the runs that the standard input asks for.
pub(crate) fn serve(scenario: &'static Scenario) -> Exit {
    for request in io::stdin().lines() {
        let request = request.ok();
        let Some((seed, world)) = request.as_deref().and_then(parse) else {
            eprintln!("chaos: {SUBCOMMAND} expects lines such as \"7 madsim\"");
            return Exit::Usage;
        };
        let target = Target {
            scenario,
            seed,
            world,
        };
        // A soak that has ended reads no more answers.
        if writeln!(io::stdout(), "{}", answer(&target)).is_err() {
            break;
        }
    }
    Exit::Pass
}

fn parse(request: &str) -> Option<(Seed, EngineName)> {
    let (seed, world) = request.split_once(' ')?;
    Some((seed.parse().ok()?, world.parse().ok()?))
}

fn answer(target: &Target) -> String {
    let broken = |reason: String| not_run(target.scenario, target.seed, target.world, reason);
    let report = match attempt(target, Keep::Last(1)) {
        Some(run) => run.report,
        None => broken("the harness panicked; standard error has the message".to_owned()),
    };
    let line = json::line(&report);
    line.unwrap_or_else(|error| {
        let reason = format!("the report cannot be written: {error}");
        json::line(&broken(reason)).expect("a report without numbers can be written")
    })
}

/// A place for one worker process at a time. If the process has died, the next run starts another
/// one.
#[derive(Default)]
pub(crate) struct Worker {
    process: Mutex<Option<Child>>,
}

/// The standard input and output of a worker process.
pub(crate) struct Pipes {
    requests: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl Worker {
    /// Performs a run in the worker process, and starts that first if there is none. If the process
    /// dies, the report says so.
    pub(crate) fn run(&self, pipes: &mut Option<Pipes>, target: &Target) -> RunReport {
        let asked = self.ask(pipes, target);
        asked.unwrap_or_else(|error| {
            *pipes = None;
            let reason = match self.end() {
                Some(status) => format!("the process of the run failed ({status}): {error}"),
                None => format!("no process could be started for the run: {error}"),
            };
            not_run(target.scenario, target.seed, target.world, reason)
        })
    }

    fn ask(&self, pipes: &mut Option<Pipes>, target: &Target) -> io::Result<RunReport> {
        let pipes = match pipes {
            Some(pipes) => pipes,
            none => none.insert(self.start(target.scenario)?),
        };
        writeln!(pipes.requests, "{} {}", target.seed, target.world)?;
        let mut answer = String::new();
        if pipes.answers.read_line(&mut answer)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        json::read(&answer).map_err(io::Error::other)
    }

    fn start(&self, scenario: &Scenario) -> io::Result<Pipes> {
        let mut process = Command::new(std::env::current_exe()?)
            .args([SUBCOMMAND, &scenario.arguments])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let pipes = process.stdin.take().zip(process.stdout.take());
        *self.process.lock().unwrap_or_else(PoisonError::into_inner) = Some(process);
        let (requests, answers) = pipes.expect("both were asked for");
        Ok(Pipes {
            requests,
            answers: BufReader::new(answers),
        })
    }

    /// Ends the process, whatever it does, and answers its exit status.
    pub(crate) fn end(&self) -> Option<String> {
        let mut process = self.process.lock().unwrap_or_else(PoisonError::into_inner);
        let mut process = process.take()?;
        // A process that has ended already keeps its exit status.
        let _ = process.kill();
        process.wait().ok().map(|status| status.to_string())
    }
}
