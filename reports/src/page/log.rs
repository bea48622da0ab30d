//! Log lines around a failure, with faults and the responses of clients between them.

use std::ops::{Range, RangeInclusive};

use quorate_jepsen_style::check::Verdict;

use crate::document::{LogLine, Part, RunDocument};

use super::moment;

/// The most lines that a page shows around a failure.
const MOST: usize = 160;
/// The most lines that a page shows from the end of a wait that lasted too long.
const AT_THE_END: usize = 20;
/// The number of lines before the failure that a page always shows, however old they are.
const LEAST: usize = 12;
/// How long before and after the failure lines are of interest.
const NEAR: u64 = 3_000_000;

/// The lines as the template needs them.
pub(super) struct Log {
    pub(super) title: &'static str,
    /// The text of the section if there are no lines.
    pub(super) none: &'static str,
    pub(super) lines: Vec<Line>,
}

/// One line.
pub(super) struct Line {
    pub(super) class: &'static str,
    pub(super) at: String,
    pub(super) who: String,
    pub(super) text: String,
}

/// The lines around the first failure; the last ones where there is none.
pub(super) fn log(document: &RunDocument) -> Log {
    let wrong = document.failed_at();
    let title = match wrong {
        Some(_) if document.run.verdict == Verdict::Unknown => "What the nodes logged at that time",
        Some(_) => "What the nodes logged around the failure",
        None => "What the nodes logged at the end",
    };
    let Some(lines) = &document.log else {
        return Log {
            title,
            none: "Nobody recorded what the nodes logged.",
            lines: Vec::new(),
        };
    };
    let middle = wrong.unwrap_or(document.end);
    let until = document.finding.as_ref().and_then(|finding| finding.until);
    let near = around(lines, middle);
    let end = until.map_or(0, |until| lines.partition_point(|line| line.at <= until));
    let end = end.max(near.end);
    let last = end.saturating_sub(AT_THE_END).max(near.end)..end;
    let mut merged: Vec<(u64, Line)> = lines[near.clone()]
        .iter()
        .chain(&lines[last.clone()])
        .map(|line| (line.at, of_node(document, line)))
        .collect();
    if let (Some((from, _)), Some((to, _))) = (merged.first(), merged.last()) {
        let window = middle.min(*from)..=until.unwrap_or(middle).max(*to);
        merged.extend(told(document, &window));
        merged.extend(faults(document, &window));
        merged.extend(failures(document, &window));
    }
    if last.start > near.end {
        let gap = Line {
            class: "fault",
            at: "…".to_owned(),
            who: String::new(),
            text: format!("{} lines are left out", last.start - near.end),
        };
        merged.push((lines[near.end].at, gap));
    }
    merged.sort_by_key(|(at, _)| *at);
    Log {
        title,
        none: "The nodes logged nothing.",
        lines: merged.into_iter().map(|(_, line)| line).collect(),
    }
}

/// The places of the lines that are near a moment.
fn around(lines: &[LogLine], middle: u64) -> Range<usize> {
    let after = lines.partition_point(|line| line.at <= middle);
    let recent = lines.partition_point(|line| line.at.saturating_add(NEAR) < middle);
    let first = recent.min(after.saturating_sub(LEAST));
    let first = first.max(after.saturating_sub(MOST * 3 / 4));
    let last = lines.partition_point(|line| line.at <= middle.saturating_add(NEAR));
    first..last.clamp(first, first + MOST)
}

/// A line at the moment of each failure, and one at the end of its wait.
fn failures(document: &RunDocument, window: &RangeInclusive<u64>) -> Vec<(u64, Line)> {
    let mut lines = Vec::new();
    for (name, check) in document.checks.iter().flatten() {
        let mut mark = |at: u64, text: String| {
            let line = Line {
                class: "client wrong",
                at: moment(document.clock, at),
                who: check.node.clone().unwrap_or_default(),
                text: format!("{name}: {text}"),
            };
            lines.extend(window.contains(&at).then_some((at, line)));
        };
        match (check.at, check.until) {
            _ if check.verdict != document.run.verdict => {}
            (Some(at), Some(until)) => {
                mark(at, "the wait begins".to_owned());
                mark(until, check.reason.clone());
            }
            (Some(at), None) => mark(at, check.reason.clone()),
            (None, _) => {}
        }
    }
    lines
}

fn of_node(document: &RunDocument, line: &LogLine) -> Line {
    Line {
        class: "",
        at: moment(document.clock, line.at),
        who: line.node.clone(),
        text: line.text.clone(),
    }
}

/// The responses of the operations that prove the failure.
fn told(document: &RunDocument, window: &RangeInclusive<u64>) -> Vec<(u64, Line)> {
    let (Some(finding), Some(operations)) = (&document.finding, &document.operations) else {
        return Vec::new();
    };
    let lines = finding.evidence.iter().map(|item| {
        let number = item.operation as usize;
        let at = operations.returned(number);
        let line = Line {
            class: match item.part {
                Part::Wrong | Part::Blamed => "client wrong",
                _ => "client",
            },
            at: moment(document.clock, at),
            who: format!("client {}", operations.process[number]),
            text: operations.say(number),
        };
        (at, line)
    });
    lines.filter(|(at, _)| window.contains(at)).collect()
}

fn faults(document: &RunDocument, window: &RangeInclusive<u64>) -> Vec<(u64, Line)> {
    let line = |at: u64, text: String| {
        let line = Line {
            class: "fault",
            at: moment(document.clock, at),
            who: "fault".to_owned(),
            text,
        };
        (at, line)
    };
    let faults = document.faults.iter().flatten();
    let lines = faults.flat_map(|fault| {
        let begun = line(fault.from, format!("{} begins", fault.what));
        let ended = fault.to.map(|to| line(to, format!("{} ends", fault.what)));
        std::iter::once(begun).chain(ended)
    });
    lines.filter(|(at, _)| window.contains(at)).collect()
}
