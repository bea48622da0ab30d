//! The page of a run.

use std::collections::BTreeMap;

use askama::Template;
use quorate_jepsen_style::check::Verdict;

use super::evidence::{Evidence, evidence};
use super::log::{Log, log};
use super::sequence::{Sequence, sequence};
use super::{CSS, PageError, pack, policy, whereabouts};
use crate::document::{Check, Clock, RunDocument};
use crate::run::RunReport;

const SCRIPT: &str = include_str!("../../templates/run.js");

#[derive(Template)]
#[template(path = "run.html")]
struct RunPage<'a> {
    policy: String,
    css: &'static str,
    script: &'static str,
    data: String,
    run: &'a RunReport,
    /// The verdict as a class.
    word: String,
    /// The verdict as the first word.
    title: &'static str,
    headline: String,
    plain: &'static str,
    note: Option<&'a str>,
    facts: Vec<(&'static str, String)>,
    /// The parts that were not recorded.
    missing: String,
    evidence: Option<Evidence<'a>>,
    sequence: Option<Sequence<'a>>,
    clock: Clock,
    has_timeline: bool,
    log: Log,
    checks: &'a BTreeMap<String, Check>,
    never: Option<&'a [String]>,
    foot: String,
}

/// The page of a run as HTML.
///
/// # Errors
/// When a number of the document cannot be written as JSON.
pub fn run(document: &RunDocument) -> Result<String, PageError> {
    let none = BTreeMap::new();
    let report = &document.run;
    let page = RunPage {
        policy: policy(SCRIPT),
        css: CSS,
        script: SCRIPT,
        data: pack::pack(&document.write()?),
        run: report,
        word: report.verdict.to_string(),
        title: title(report.verdict),
        headline: headline(document),
        plain: plain(report.verdict),
        note: document.note.as_deref(),
        facts: facts(document),
        missing: missing(document).join(", "),
        evidence: evidence(document),
        has_timeline: document
            .operations
            .as_ref()
            .is_some_and(|all| !all.is_empty()),
        sequence: sequence(document),
        clock: document.clock,
        log: log(document),
        checks: document.checks.as_ref().unwrap_or(&none),
        never: document.never.as_deref(),
        foot: foot(report),
    };
    Ok(page.render()?)
}

impl RunPage<'_> {
    /// The node and the time of a checker's failure.
    fn origin(&self, check: &Check) -> String {
        whereabouts(self.clock, check.node.as_deref(), check.at, check.until)
    }
}

pub(super) const fn title(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Pass => "Pass",
        Verdict::Fail => "Fail",
        Verdict::Unknown => "Unknown",
        Verdict::NotRun => "Not run",
    }
}

fn headline(document: &RunDocument) -> String {
    let run = &document.run;
    let said = match (&document.finding, run.verdict) {
        (Some(finding), _) if !finding.sentence.is_empty() => finding.sentence.clone(),
        (_, Verdict::Pass) => format!("no wrong response among {}", run.operations.ok),
        _ if run.reason.is_empty() => "no reason was recorded".to_owned(),
        _ => crate::document::words::clean(&run.reason),
    };
    // The list of checks has the whole reason.
    let said = said.split(". ").next().unwrap_or_default();
    // A name such as `n2` keeps its small letter.
    let is_name = said.chars().nth(1).is_some_and(char::is_numeric);
    let mut letters = said.chars();
    let first = letters.next().map(|letter| match is_name {
        true => letter.to_string(),
        false => letter.to_uppercase().to_string(),
    });
    let end = if said.ends_with(['.', '…']) {
        ""
    } else {
        "."
    };
    format!("{}{}{end}", first.unwrap_or_default(), letters.as_str())
}

const fn plain(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Pass => {
            "Every check that ran held. How much that says depends on what happened, listed below."
        }
        Verdict::Fail => "Something that the system promises did not hold.",
        Verdict::Unknown => {
            "Nobody can tell whether the system did well: this is neither a pass nor a failure."
        }
        Verdict::NotRun => {
            "The harness did not get as far as testing. This says nothing about the system."
        }
    }
}

fn facts(document: &RunDocument) -> Vec<(&'static str, String)> {
    let run = &document.run;
    let mut facts = vec![("scenario", run.scenario.clone())];
    if !run.world.is_empty() {
        facts.push(("seed", run.seed.to_string()));
        facts.push(("world", run.world.clone()));
    }
    if document.clock == Clock::Simulated {
        facts.push(("simulated", format!("{:.1} s", run.simulated_seconds)));
    }
    if run.cpu_seconds > 0.0 {
        facts.push(("CPU", format!("{:.2} s", run.cpu_seconds)));
    }
    facts.push(("operations", run.operations.to_string()));
    if let Some(operations) = &document.operations
        && operations.left_out > 0
    {
        let far = format!("{} operations far from the failure", operations.left_out);
        facts.push(("not on this page", far));
    }
    facts.retain(|(_, value)| !value.is_empty());
    facts
}

/// The parts that were not recorded, in words.
fn missing(document: &RunDocument) -> Vec<&'static str> {
    let parts = [
        (document.operations.is_none(), "what clients asked"),
        (
            document.order.is_none(),
            "the order that explains the responses",
        ),
        (document.faults.is_none(), "when faults began and ended"),
        (document.nodes.is_none(), "who led"),
        (document.log.is_none(), "what nodes logged"),
        (document.checks.is_none(), "what each checker said"),
        (
            document.never.is_none(),
            "what could have happened and did not",
        ),
    ];
    let missing = parts.into_iter().filter(|(is_missing, _)| *is_missing);
    missing.map(|(_, name)| name).collect()
}

fn foot(run: &RunReport) -> String {
    let mut parts = Vec::new();
    if !run.options.is_empty() {
        parts.push(format!("Options: {}.", run.options));
    }
    if !run.trace_digest.is_empty() {
        parts.push(format!(
            "Digest of all {} events: {}.",
            run.trace_events, run.trace_digest
        ));
    }
    parts.join(" ")
}
