//! Reads and judges one file.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;
use std::time::Instant;

use quorate_jepsen_style::check::{Report, Verdict};
use quorate_jepsen_style::deadline;
use quorate_jepsen_style::history::History;
use quorate_jepsen_style::history::read::{Fault, ReadError, read_within};
use quorate_reports::{RunDocument, RunReport};

use crate::args::{Output, Plan};
use crate::models::Judged;
use crate::progress::Progress;

/// Why a file has no verdict.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Problem {
    /// The file could not be opened.
    #[error("cannot be opened: {0}")]
    Unopened(std::io::Error),
    /// The file is not a valid recording.
    #[error(transparent)]
    Unread(ReadError),
}

/// The verdict on a file.
pub(crate) struct Verdicts {
    pub(crate) report: Report,
    /// The number of operations.
    pub(crate) operations: usize,
    /// The report to show. It exists for a failure, or for any history if a page is requested.
    pub(crate) document: Option<Box<RunDocument>>,
}

/// Reads and judges a file before `end`.
pub(crate) fn judge(
    end: Option<Instant>,
    plan: &Plan,
    file: &Path,
    progress: &Progress,
) -> Result<Verdicts, Problem> {
    let read = deadline::within(end, || read(plan, file, progress)).unwrap_or_else(|passed| {
        Ok(Err(Report::unknown(format!(
            "{passed}; the file was not read to its end"
        ))))
    })?;
    let (history, judged) = match read {
        Ok(history) => {
            progress.judging(history.len());
            let judged = deadline::within(end, || (plan.model)(&history, &plan.settings));
            (
                history,
                judged.map_err(|passed| Report::unknown(passed.to_string())),
            )
        }
        Err(report) => (History::default(), Err(report)),
    };
    let judged = judged.unwrap_or_else(|report| Judged {
        report,
        order: None,
    });
    let is_told = plan.output == Output::Text && judged.report.verdict == Verdict::Fail;
    // The report of a shrunk history lists its own operations.
    let is_shown = is_told && !plan.settings.shrink || plan.page.is_some();
    Ok(Verdicts {
        operations: history.len(),
        document: is_shown.then(|| Box::new(document(file, &history, &judged))),
        report: judged.report,
    })
}

/// The history of a file, or the reason why its verdict is unknown.
fn read(plan: &Plan, file: &Path, progress: &Progress) -> Result<Result<History, Report>, Problem> {
    let opened = File::open(file).map_err(Problem::Unopened)?;
    let size = opened.metadata().map_or(0, |metadata| metadata.len());
    let input = BufReader::with_capacity(1 << 20, progress.reading(opened, size));
    let history = match read_within(input, plan.format, plan.limits) {
        Ok(history) => history,
        // The recording may be valid, so this is not bad input.
        Err(error) if error.fault == Fault::Memory => {
            return Ok(Err(Report::unknown(error.to_string())));
        }
        Err(error) => return Err(Problem::Unread(error)),
    };
    if !plan.independent {
        return Ok(Ok(history));
    }
    let split = history.split_pairs();
    Ok(split.map_err(|problem| {
        Report::misfit(format!(
            "--independent does not fit this history: {problem}"
        ))
    }))
}

/// Everything that is known about a judged history.
fn document(file: &Path, history: &History, judged: &Judged) -> RunDocument {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let run = RunReport {
        repeat: command(),
        ..RunReport::judged(name, history, &judged.report)
    };
    let mut document = RunDocument::new(run).judged(history, &judged.report);
    if let Some(order) = &judged.order {
        document = document.ordered(history, &judged.report, order);
    }
    if !history.story().is_empty() {
        document.note = Some(history.story().to_owned());
    }
    document
}

/// The command line of this process, as a shell reads it.
fn command() -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "-_./:=,+@%".contains(letter);
    let quoted = |word: String| match !word.is_empty() && word.chars().all(is_plain) {
        true => word,
        false => format!("'{}'", word.replace('\'', r"'\''")),
    };
    let words = std::env::args_os().skip(1);
    let words = words.map(|word| quoted(word.to_string_lossy().into_owned()));
    let words: Vec<String> = std::iter::once("check".to_owned()).chain(words).collect();
    words.join(" ")
}
