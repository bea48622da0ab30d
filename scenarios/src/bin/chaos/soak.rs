//! Performs a soak: many runs at a time, reported in the order of their seeds.

use std::collections::BTreeMap;
use std::iter::Enumerate;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Mutex, PoisonError};
use std::thread;

use quorate_reports::{Exit, RunReport, SoakDocument, Verdict, json};
use quorate_scenarios::EngineName;
use quorate_scenarios::soak::{Soak, Tally};
use quorate_sim::seed::Seed;

use crate::args::Target;
use crate::perform::say;
use crate::progress::Progress;
use crate::save::{Begun, save_soak};
use crate::worker::Worker;

/// Performs all runs in `processes` worker processes. Prints a line for each run that did not pass,
/// and the sums.
///
/// The output does not depend on the number of workers, because reports are printed in the order of
/// the runs.
pub(crate) fn soak(
    order: &Soak,
    processes: NonZeroUsize,
    report: Option<&(PathBuf, String)>,
) -> Exit {
    let begun = Begun::now();
    let workers: Vec<Worker> = (0..processes.get()).map(|_| Worker::default()).collect();
    let runs = Mutex::new(order.runs().enumerate());
    let (sender, reports) = channel();
    let (tally, document) = thread::scope(|scope| {
        for worker in &workers {
            let (sender, runs) = (sender.clone(), &runs);
            scope.spawn(move || work(order, worker, runs, &sender));
        }
        // The channel is closed when the last worker has ended.
        drop(sender);
        let collected = collect(order, &reports);
        drop(reports);
        // With `--until-found` some workers are still busy.
        for worker in &workers {
            worker.end();
        }
        collected
    });
    let silent: Vec<&str> = tally.silent().collect();
    if !silent.is_empty() {
        eprintln!("faults that never struck: {}", silent.join(", "));
    }
    say(&tally.line());
    if let Some((folder, tested)) = report
        && let Err(reason) = save_soak(order, document, &begun, folder, tested)
    {
        eprintln!("chaos: {reason}");
        return tally.exit().max(Exit::Harness);
    }
    tally.exit()
}

/// Performs one run after the other, until there are no more or the soak has ended.
fn work(
    order: &Soak,
    worker: &Worker,
    runs: &Mutex<Enumerate<impl Iterator<Item = (Seed, EngineName)>>>,
    reports: &Sender<(usize, RunReport)>,
) {
    let mut pipes = None;
    let next = || runs.lock().unwrap_or_else(PoisonError::into_inner).next();
    while let Some((number, (seed, world))) = next() {
        let target = Target {
            scenario: order.scenario,
            seed,
            world,
        };
        let report = worker.run(&mut pipes, &target);
        if reports.send((number, report)).is_err() {
            break;
        }
    }
}

/// Counts and prints reports in the order of their runs. With `until_found`, the first run that did
/// not pass is the last.
fn collect(order: &Soak, reports: &Receiver<(usize, RunReport)>) -> (Tally, SoakDocument) {
    let mut tally = Tally::default();
    let mut document = SoakDocument::new("", "");
    let mut progress = Progress::new(order.count());
    let mut early = BTreeMap::new();
    let mut next = 0;
    loop {
        match reports.recv_timeout(progress.pause()) {
            Ok((number, report)) => {
                progress.count(report.verdict);
                early.insert(number, report);
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
        while let Some(report) = early.remove(&next) {
            next += 1;
            let options = order.scenario.options(Seed::new(report.seed));
            tally.expect(&options);
            tally.add(&report);
            document.expect(&order.scenario.name, options.strikes());
            document.add(&report);
            if report.verdict == Verdict::Pass {
                continue;
            }
            progress.clear();
            say(&json::line(&report).unwrap_or_else(|error| error.to_string()));
            if order.until_found {
                return (tally, document);
            }
        }
        progress.show();
    }
    progress.clear();
    (tally, document)
}
