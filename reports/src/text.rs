//! A run as text for people.

use std::collections::BTreeMap;

use quorate_jepsen_style::check::Verdict;

use crate::document::{Clock, Part, RunDocument};
use crate::run::RunReport;

/// The run as text for a terminal. Unless the run passed, the last line is the command that repeats
/// it.
#[must_use]
pub fn page(report: &RunReport) -> String {
    let simulated = match report.simulated_seconds {
        0.0 => String::new(),
        seconds => format!("{seconds:.3} simulated seconds, "),
    };
    let mut lines = vec![
        format!("operations: {}", report.operations),
        format!("faults fired: {}", list(&report.faults)),
        format!("events of nodes: {}", list(&report.recoveries)),
        format!(
            "trace: {} over {} events, {simulated}{:.3} CPU seconds",
            report.trace_digest, report.trace_events, report.cpu_seconds
        ),
    ];
    lines.extend(report.evidence.iter().map(|line| format!("  {line}")));
    let mut verdict = format!("verdict: {}", report.verdict);
    if !report.reason.is_empty() {
        verdict = format!("{verdict}: {}", report.reason);
    }
    lines.push(verdict);
    if report.verdict != Verdict::Pass {
        lines.push(format!("repeat: {}", report.repeat));
    }
    lines.join("\n")
}

/// A failure in a few lines: the verdict, what was allowed, and the operations that prove it. The
/// response is empty if no checker named the operation with the wrong response.
#[must_use]
pub fn proof(document: &RunDocument) -> Option<String> {
    let (finding, operations) = (document.finding.as_ref()?, document.operations.as_ref()?);
    let mut parts = finding.evidence.iter().map(|item| item.part);
    if !parts.any(|part| matches!(part, Part::Wrong | Part::Cause)) {
        return None;
    }
    let mut lines = vec![format!("{}: {}", document.run.verdict, finding.sentence)];
    if !finding.allowed.is_empty() {
        let allowed = finding.allowed.join(" or ");
        lines.push(format!(
            "  allowed: {allowed}; answered: {}",
            finding.answered
        ));
    }
    // Open operations do not help to understand what was read.
    let is_read = !finding.allowed.is_empty();
    let shown = finding.evidence.iter();
    for item in shown.filter(|item| !is_read || item.part != Part::Open) {
        let number = item.operation as usize;
        let part = match item.part {
            Part::Wrong | Part::Blamed => "  <- the wrong response",
            Part::Wrote => "  <- wrote what was read",
            Part::Replaced => "  <- had replaced it",
            Part::Cause => &format!("  <- {}", item.name),
            Part::Open => "  <- was open",
            Part::Against | Part::Before | Part::Transaction => "",
        };
        let (client, said) = (operations.who(number), operations.say(number));
        let time = match document.clock {
            Clock::Events => String::new(),
            _ => format!(" at {:.3} s", operations.returned(number) as f64 / 1e6),
        };
        lines.push(format!("  {client}{time}: {said}{part}"));
    }
    if finding.evidence.iter().any(|item| item.part == Part::Cause) {
        lines.extend(finding.lines.iter().map(|line| format!("  {line}")));
    }
    Some(lines.join("\n"))
}

fn list(counts: &BTreeMap<String, u64>) -> String {
    if counts.is_empty() {
        return "none".to_owned();
    }
    let counted: Vec<String> = counts
        .iter()
        .map(|(name, times)| format!("{name} {times}"))
        .collect();
    counted.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example;

    #[test]
    fn failure_ends_with_the_command_that_repeats_it() {
        insta::assert_snapshot!(page(&example()));
    }

    #[test]
    fn pass_needs_no_command() {
        let report = RunReport {
            verdict: Verdict::Pass,
            reason: String::new(),
            evidence: Vec::new(),
            ..example()
        };
        assert_eq!(page(&report).lines().last(), Some("verdict: pass"));
    }
}
