//! Judges and reports one file after another.

use std::io::Write;
use std::path::Path;
use std::time::Instant;

use quorate_jepsen_style::check::Verdict;
use quorate_reports::{page, text};
use serde_json::json;

use crate::args::{Exit, Output, Plan};
use crate::judge::{Problem, Verdicts, judge};
use crate::progress;

/// Judges every file. Returns the worst exit status.
pub(crate) fn run(plan: &Plan) -> Exit {
    let mut worst = Exit::Pass;
    progress::shown(plan.files.len(), plan.timeout, |progress| {
        for file in &plan.files {
            let started = Instant::now();
            progress.begin(file, started);
            forget_peak();
            // A time limit that overflows the clock is no limit.
            let end = plan.timeout.and_then(|time| started.checked_add(time));
            let judged = judge(end, plan, file, progress);
            progress.end();
            worst = worst.max(exit(&judged));
            if let (Some(page), Ok(verdicts)) = (&plan.page, &judged)
                && let Err(problem) = save(page, verdicts)
            {
                eprintln!("check: {}: {problem}", page.display());
                worst = Exit::BadInput;
            }
            let seconds = started.elapsed().as_secs_f64();
            if print(plan.output, file, &judged, seconds).is_err() {
                // The reader of the output is gone.
                break;
            }
        }
    });
    worst
}

fn exit(judged: &Result<Verdicts, Problem>) -> Exit {
    match judged {
        Ok(Verdicts { report, .. }) if report.is_misfit() => Exit::BadInput,
        Ok(Verdicts { report, .. }) => match report.verdict {
            Verdict::Pass => Exit::Pass,
            Verdict::Fail => Exit::Fail,
            Verdict::Unknown | Verdict::NotRun => Exit::Unknown,
        },
        Err(_) => Exit::BadInput,
    }
}

/// Writes the page of a history.
fn save(path: &Path, verdicts: &Verdicts) -> Result<(), String> {
    let Some(document) = &verdicts.document else {
        return Ok(());
    };
    let page = page::run(document).map_err(|error| error.to_string())?;
    std::fs::write(path, page).map_err(|error| error.to_string())
}

/// The verdict on a line, and the evidence below it.
fn lines(verdicts: &Verdicts, seconds: f64) -> String {
    let proof = verdicts.document.as_deref().and_then(text::proof);
    let said = match &verdicts.report {
        report if report.is_misfit() => format!("bad input: {}", report.reason),
        report => proof.unwrap_or_else(|| report.to_string()),
    };
    let (verdict, evidence) = said.split_at(said.find('\n').unwrap_or(said.len()));
    let operations = verdicts.operations;
    format!("{verdict} ({operations} operations, {seconds:.3} s){evidence}")
}

fn print(
    output: Output,
    file: &Path,
    judged: &Result<Verdicts, Problem>,
    seconds: f64,
) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    match (output, judged) {
        (Output::Text, Ok(verdicts)) => {
            writeln!(out, "{}: {}", file.display(), lines(verdicts, seconds))
        }
        (Output::Text, Err(error)) => {
            out.flush()?;
            eprintln!("{}: {error}", file.display());
            Ok(())
        }
        (Output::Json, Ok(verdicts)) => {
            let report = &verdicts.report;
            let line = json!({
                "file": file.display().to_string(),
                "verdict": report.verdict,
                "reason": report.reason,
                "operations": verdicts.operations,
                "seconds": seconds,
                "peak_memory": peak_memory(),
                "evidence": report.evidence,
                "details": report.details,
                "parts": report.parts,
            });
            writeln!(out, "{line}")
        }
        (Output::Json, Err(error)) => {
            let (problem, place) = match error {
                Problem::Unopened(_) => (error.to_string(), None),
                Problem::Unread(error) => (error.problem.clone(), Some((error.line, error.column))),
            };
            let line = json!({
                "file": file.display().to_string(),
                "verdict": Verdict::Unknown,
                "reason": error.to_string(),
                "error": problem,
                "line": place.map(|(line, _)| line),
                "column": place.map(|(_, column)| column),
                "operations": 0,
                "seconds": seconds,
                "peak_memory": peak_memory(),
                "evidence": [],
                "details": {},
                "parts": {},
            });
            writeln!(out, "{line}")
        }
    }
}

/// Resets the peak of resident memory, so that [`peak_memory`] is about one file. Some systems do
/// not support this. There the peak is that of the whole process.
fn forget_peak() {
    let _ = std::fs::write("/proc/self/clear_refs", "5");
}

/// The peak of resident memory in bytes since [`forget_peak`], if the system reports it. It
/// includes the program itself, and memory of earlier files that was not returned.
fn peak_memory() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))?;
    let kilobytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kilobytes * 1024)
}
