//! Performs an order, and returns the exit status.

use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use quorate_jepsen_style::history::write;
use quorate_reports::{Exit, json, page, text};
use quorate_scenarios::page::document;
use quorate_scenarios::run::not_run;
use quorate_scenarios::scenario::catalog;
use quorate_scenarios::worlds::processes::sandbox::{self, Sandbox};
use quorate_scenarios::worlds::processes::{Program, needs_filter};
use quorate_scenarios::{EngineName, Run, Setup, run};
use quorate_sim::determinism::same;
use quorate_sim::trace::Keep;

use crate::args::{Order, Output, RunArgs};
use crate::soak;

/// How many of its last events a single run keeps. The digest covers all.
const KEPT: usize = 100;

/// Performs the order. The verdict does not depend on whether the output could be written.
pub(crate) fn perform(order: &Order) -> Exit {
    match order {
        Order::List => {
            for scenario in catalog::ALL.iter() {
                say(&format!("{:<16} {}", scenario.name, scenario.story));
            }
            Exit::Pass
        }
        Order::Run(setup, args) => {
            if setup.world == EngineName::Processes && sandbox::program().is_none() {
                let program = args.target.clone().unwrap_or_else(Program::usual);
                return in_sandbox(setup, program).unwrap_or_else(|reason| {
                    eprintln!("chaos: {reason}");
                    harness_failed(setup, args.output, reason)
                });
            }
            once(setup, args)
        }
        Order::Soak(args, scenarios, refused) => soak::soak(args, scenarios, refused),
        Order::Shrink(shrink) => shrink.perform().unwrap_or_else(|exit| exit),
        Order::Coverage(cover) => cover.perform().unwrap_or_else(|exit| exit),
        Order::Museum(museum) => museum.perform(),
        Order::Twice(setup) => twice(setup),
    }
}

/// Performs this command again in a sandbox, and returns its exit status.
fn in_sandbox(setup: &Setup<'_>, program: Program) -> Result<Exit, String> {
    let sandbox = Sandbox::probe(program, needs_filter(setup.scenario))?;
    let status = sandbox.repeat_command();
    let status = status.map_err(|error| format!("the sandbox does not start: {error}"))?;
    let exits = [Exit::Pass, Exit::Bug, Exit::Unknown, Exit::Harness];
    let exit = exits
        .into_iter()
        .find(|exit| status.code() == Some(exit.code().into()));
    exit.ok_or_else(|| format!("the sandbox has ended with {status}"))
}

/// Performs one run. Saves the history, the trace and the page if their paths are given.
fn once(setup: &Setup<'_>, args: &RunArgs) -> Exit {
    announce(setup);
    let keep = match args.trace.is_some() || args.report.is_some() {
        true => Keep::All,
        false => Keep::Last(KEPT),
    };
    let failed = |reason| harness_failed(setup, args.output, reason);
    let Some(run) = attempt(setup, keep) else {
        return failed("the harness panicked; standard error has the message".to_owned());
    };
    if let Err(reason) = save_files(setup, &run, args) {
        eprintln!("chaos: {reason}");
        return failed(reason);
    }
    match args.output {
        Output::Text => say(&text::page(&run.report)),
        Output::Json => match json::line(&run.report) {
            Ok(line) => say(&line),
            Err(error) => return failed(format!("the report cannot be written: {error}")),
        },
    }
    run.report.verdict.into()
}

/// Compares two runs of one seed. A difference is a bug of the harness, because no failure could
/// then be repeated.
fn twice(setup: &Setup<'_>) -> Exit {
    announce(setup);
    let (Some(first), Some(second)) = (attempt(setup, Keep::All), attempt(setup, Keep::All)) else {
        return harness_failed(setup, Output::Text, String::new());
    };
    match same(&first.transcript.recording, &second.transcript.recording) {
        Ok(()) => {
            let (digest, events) = (&first.report.trace_digest, first.report.trace_events);
            say(&format!(
                "both runs are the same: {digest} over {events} events"
            ));
            Exit::Pass
        }
        Err(difference) => {
            say(&difference.to_string());
            say(&format!(
                "repeat: {}",
                setup.repeat().replacen(" run ", " twice ", 1)
            ));
            Exit::Harness
        }
    }
}

/// Prints the first line: the seed, and all options that follow from it.
fn announce(setup: &Setup<'_>) {
    let (seed, name, world) = (setup.seed, &setup.scenario.name, setup.world);
    say(&format!(
        "seed={seed} scenario={name} world={world} {setup}"
    ));
}

/// Performs a run. If the harness panics, there is no result, and standard error has the message.
pub(crate) fn attempt(setup: &Setup<'_>, keep: Keep) -> Option<Run> {
    let run = || run(setup, keep);
    catch_unwind(AssertUnwindSafe(run)).ok()
}

/// Prints how to repeat the run, and a report for programs that read the last line.
fn harness_failed(setup: &Setup<'_>, output: Output, reason: String) -> Exit {
    say(&format!("repeat: {}", setup.repeat()));
    if output == Output::Json
        && let Ok(line) = json::line(&not_run(setup, reason))
    {
        say(&line);
    }
    Exit::Harness
}

/// Writes the files whose paths were given. The page needs the complete trace.
fn save_files(setup: &Setup<'_>, run: &Run, args: &RunArgs) -> Result<(), String> {
    if let Some(path) = &args.history {
        let mut lines = Vec::new();
        write::write(&run.history, &mut lines).expect("memory takes everything");
        save(path, lines)?;
    }
    if let Some(path) = &args.trace {
        save(path, run.transcript.recording.lines.join("\n"))?;
    }
    if let Some(path) = &args.report {
        let page = page::run(&document(run, setup)).map_err(|error| error.to_string())?;
        save(path, page)?;
    }
    Ok(())
}

/// Writes a file. The error names it.
#[expect(clippy::disallowed_methods, reason = "a real file, after a run")]
pub(crate) fn save(path: &Path, content: impl AsRef<[u8]>) -> Result<(), String> {
    std::fs::write(path, content).map_err(|error| format!("{}: {error}", path.display()))
}

pub(crate) fn say(line: &str) {
    // The reader of the output may be gone.
    let _ = writeln!(io::stdout(), "{line}");
}
