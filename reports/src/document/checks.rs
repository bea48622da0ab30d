//! The verdict of each checker, with the node and the time of a failure.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_jepsen_style::check::{Report, Verdict};
use quorate_jepsen_style::history::{History, Operation};
use serde::{Deserialize, Serialize};

use super::operations::Window;
use super::words::{clean, plain};

/// The verdict of one checker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Check {
    /// The verdict.
    pub verdict: Verdict,
    /// The reason; empty for a pass that needs no explanation.
    pub reason: String,
    /// The moment of a failure, or the beginning of a wait that lasted too long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<u64>,
    /// The end of that wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// The node that misbehaved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The evidence of a failure.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<String>,
}

impl Check {
    /// The verdict of a report. The wrong response gives the time and the node where the report
    /// names none.
    pub(super) fn of(history: &History, report: &Report, window: &Window) -> Self {
        let wrong = wrong(history, report);
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let timed = |time: Option<Duration>| time.filter(|_| window.has_clock()).map(micros);
        let ended = wrong.map(|wrong| window.time(wrong.end()));
        let asked = wrong.and_then(|wrong| wrong.details.as_ref());
        let asked = asked.map(|details| &details.node);
        let asked = asked.filter(|node| !node.is_nil()).map(plain);
        let origin = &report.origin;
        let lines = report.evidence.iter().map(|line| clean(line));
        Self {
            verdict: report.verdict,
            reason: clean(&report.reason),
            at: timed(origin.at).or(ended),
            until: timed(origin.until),
            node: origin.node.clone().or(asked).map(|node| clean(&node)),
            lines: lines.filter(|_| report.verdict != Verdict::Pass).collect(),
        }
    }
}

/// The checkers that a report was composed of; the report itself if it has no parts.
pub(super) fn all(history: &History, report: &Report, window: &Window) -> BTreeMap<String, Check> {
    let check = |report| Check::of(history, first(history, report).1, window);
    if report.parts.is_empty() {
        return [("history".to_owned(), check(report))].into();
    }
    let parts = report.parts.iter();
    parts
        .map(|(name, part)| (name.clone(), check(part)))
        .collect()
}

/// The report that gives `report` its verdict, and the name of the part that holds it. Of several
/// failures this is the one that was certain first, because later ones often only follow from it.
pub(super) fn first<'a>(history: &History, report: &'a Report) -> (Option<&'a str>, &'a Report) {
    let is_explained = ["explanation", "transactions"]
        .iter()
        .any(|name| report.details.contains_key(*name));
    let is_bad = matches!(report.verdict, Verdict::Fail | Verdict::Unknown);
    if is_explained || !is_bad || report.origin.at.is_some() {
        return (None, report);
    }
    let parts = report.parts.iter();
    parts
        .filter(|(_, part)| part.verdict == report.verdict)
        .map(|(name, part)| (Some(name.as_str()), first(history, part).1))
        .min_by_key(|(_, part)| certain(history, part).unwrap_or(Duration::MAX))
        .unwrap_or((None, report))
}

/// When a failure was certain.
fn certain(history: &History, report: &Report) -> Option<Duration> {
    let ended = || {
        let ended = wrong(history, report)?.end();
        Some(Duration::from_nanos(ended.nanoseconds))
    };
    report.origin.until.or(report.origin.at).or_else(ended)
}

fn wrong<'a>(history: &'a History, report: &Report) -> Option<&'a Operation> {
    let place = culprit(report).or_else(|| blamed(history, report))?;
    history.operations().get(place)
}

/// The place in the history of the operation that no order explains.
pub(super) fn culprit(report: &Report) -> Option<usize> {
    place(report.details.get("explanation")?.get("culprit")?)
}

/// The place in the history of the operation that a report blames.
pub(super) fn blamed(history: &History, report: &Report) -> Option<usize> {
    let order = report.origin.invocation?;
    let mut operations = history.operations().iter();
    operations.position(|operation| operation.invoked.order == order)
}

/// The place in the history of an operation that a report describes.
pub(super) fn place(described: &serde_json::Value) -> Option<usize> {
    usize::try_from(described.get("operation")?.as_u64()?).ok()
}
