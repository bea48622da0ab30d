//! Performs an order, and returns the exit status.

use std::fs::File;
use std::io::{self, BufWriter, Write};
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

use crate::args::{Order, Output};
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
        Order::Run {
            setup,
            program,
            output,
            history,
            trace,
            report,
        } => {
            if setup.world == EngineName::Processes && sandbox::program().is_none() {
                let program = program.clone().unwrap_or_else(Program::usual);
                return in_sandbox(setup, program).unwrap_or_else(|reason| {
                    eprintln!("chaos: {reason}");
                    harness_failed(setup, *output, reason)
                });
            }
            let files = [history, trace, report].map(|file| file.as_deref());
            once(setup, *output, files)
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
fn once(setup: &Setup<'_>, output: Output, [history, trace, report]: [Option<&Path>; 3]) -> Exit {
    announce(setup);
    let keep = trace.or(report).map_or(Keep::Last(KEPT), |_| Keep::All);
    let Some(run) = attempt(setup, keep) else {
        return harness_failed(
            setup,
            output,
            "the harness panicked; standard error has the message".to_owned(),
        );
    };
    let saved = save(history, |file| write::write(&run.history, file)).and_then(|()| {
        let lines = run.transcript.recording.lines.join("\n");
        save(trace, |mut file| {
            file.write_all(lines.as_bytes())?;
            file.flush()
        })
    });
    let saved = saved.and_then(|()| match report {
        Some(path) => save_page(setup, &run, path),
        None => Ok(()),
    });
    if let Err(reason) = saved {
        eprintln!("chaos: {reason}");
        return harness_failed(setup, output, reason);
    }
    match output {
        Output::Text => say(&text::page(&run.report)),
        Output::Json => match json::line(&run.report) {
            Ok(line) => say(&line),
            Err(error) => {
                let reason = format!("the report cannot be written: {error}");
                return harness_failed(setup, output, reason);
            }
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

/// Writes the page of a run whose trace is complete.
pub(crate) fn save_page(setup: &Setup<'_>, run: &Run, path: &Path) -> Result<(), String> {
    let page = page::run(&document(run, setup)).map_err(|error| error.to_string())?;
    save(Some(path), |mut file| {
        file.write_all(page.as_bytes())?;
        file.flush()
    })
}

/// Writes a file if its path was given. The error names the file.
pub(crate) fn save(
    path: Option<&Path>,
    write: impl FnOnce(BufWriter<File>) -> io::Result<()>,
) -> Result<(), String> {
    let Some(path) = path else {
        return Ok(());
    };
    #[expect(
        clippy::disallowed_methods,
        reason = "a command of its own, on a real disk"
    )]
    let file = File::create(path).map(BufWriter::new);
    let written = file.and_then(write);
    written.map_err(|error| format!("{}: {error}", path.display()))
}

pub(crate) fn say(line: &str) {
    // The reader of the output may be gone.
    let _ = writeln!(io::stdout(), "{line}");
}
