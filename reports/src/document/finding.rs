//! The first failure of a run: what was broken, where and when, and the operations that prove it.
//!
//! A checker names the response that has no place in any order. If that response is a read of a
//! key, three operations are the proof: the write of the value that was read, the write that had
//! replaced it, and the read. Otherwise the proof is the few operations that the checker found to
//! contradict each other. If it found none, the proof is the end of the order before the wrong
//! response, and the operations that were open.
//!
//! For transactions the proof is the shortest cycle, with the reason why each transaction comes
//! before the next one. An anomaly without a cycle has only its transactions. Every other checker
//! blames one operation, and cites those that set the expectation.

use quorate_jepsen_style::check::{Report, Verdict};
use quorate_jepsen_style::history::{History, Operation};
use serde::{Deserialize, Serialize};

use super::checks::{Check, blamed, culprit, first, place};
use super::operations::{Window, clip};
use super::registers::{WrongRead, wrong_read};
use super::words::{answered, asked, clean};

/// The most operations that are shown as a proof.
const MOST: usize = 12;

/// The proof of a failure.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Finding {
    /// The name of the checker. It is empty if there was only one.
    #[serde(default)]
    pub check: String,
    /// The failure in one sentence.
    pub sentence: String,
    /// The moment of the failure, or the beginning of a wait that lasted too long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<u64>,
    /// The end of that wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// The node that misbehaved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The possible responses in words. The list is empty if they are unknown.
    pub allowed: Vec<String>,
    /// The response that was given. It is empty if `allowed` is.
    pub answered: String,
    /// The operations, in the order in which they are read.
    pub evidence: Vec<EvidenceItem>,
    /// Further causes, such as the adds of all lost elements. The timeline marks them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub marked: Vec<u32>,
    /// The lines of the checker.
    pub lines: Vec<String>,
}

/// An operation with its part in a failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EvidenceItem {
    /// The number of the operation in the columns.
    pub operation: u32,
    /// The part of the operation.
    pub part: Part,
    /// The name of a transaction in reasons, or what a cause has done. It is otherwise empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Why a transaction of a cycle comes before the next one. It is empty for other operations.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub because: String,
    /// The nodes that the request has passed, in words. It is empty if that is unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub path: String,
}

impl EvidenceItem {
    const fn new(operation: u32, part: Part) -> Self {
        Self {
            operation,
            part,
            name: String::new(),
            because: String::new(),
            path: String::new(),
        }
    }
}

/// The part of an operation in a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Part {
    /// No order explains its response.
    Wrong,
    /// Its response breaks another guarantee. The lines of the checker say why.
    Blamed,
    /// It has set the expectation that the blamed response breaks.
    Cause,
    /// It wrote the value that was answered.
    Wrote,
    /// It had replaced that value before the wrong response was asked for.
    Replaced,
    /// It has no valid order together with the wrong response.
    Against,
    /// It came before the wrong response, in this order.
    Before,
    /// It was open at that moment, and does not explain the wrong response.
    Open,
    /// It is a transaction of an anomaly.
    Transaction,
}

/// The place in the history around which operations are kept: the one of the wrong response, or of
/// a transaction of the anomaly.
pub(super) fn middle(history: &History, report: &Report) -> Option<usize> {
    let (_, report) = first(history, report);
    let transactions = || place(report.details.get("transactions")?.get(0)?);
    let wrong = culprit(report).or_else(|| blamed(history, report));
    wrong.or_else(transactions)
}

/// The first failure, or the reason why the verdict is unknown. Other verdicts have no finding.
pub(super) fn find(history: &History, report: &Report, window: &Window) -> Option<Finding> {
    if !matches!(report.verdict, Verdict::Fail | Verdict::Unknown) {
        return None;
    }
    let (name, report) = first(history, report);
    let check = Check::of(history, report, window);
    let mut finding = Finding {
        check: name.unwrap_or_default().to_owned(),
        sentence: report
            .details
            .get("sentence")
            .and_then(serde_json::Value::as_str)
            .map_or(check.reason, clean),
        at: check.at,
        until: check.until,
        node: check.node,
        lines: check.lines,
        ..Finding::default()
    };
    let Some(culprit) = culprit(report) else {
        let transactions = report.details.get("transactions");
        let transactions = transactions.and_then(serde_json::Value::as_array);
        let evidence = transactions.into_iter().flatten();
        finding.evidence = evidence
            .filter_map(|one| transaction(one, window))
            .collect();
        let number = blamed(history, report).and_then(|place| window.number(place));
        let blamed = number.map(|operation| EvidenceItem::new(operation, Part::Blamed));
        let causes = report.origin.causes.iter().filter(|_| blamed.is_some());
        let mut causes = causes.filter_map(|(order, part)| {
            let place = history
                .operations()
                .binary_search_by_key(order, |one| one.invoked.order);
            Some(EvidenceItem {
                name: clean(part),
                ..EvidenceItem::new(window.number(place.ok()?)?, Part::Cause)
            })
        });
        let mut listed = Vec::from_iter(causes.by_ref().take(MOST));
        listed.sort_by_key(|item| item.operation);
        finding.marked = causes.map(|item| item.operation).collect();
        finding.evidence.extend(listed.into_iter().chain(blamed));
        return Some(finding);
    };
    let mut add = |places: &[usize], part: Part| {
        let numbers = places.iter().filter_map(|place| window.number(*place));
        let items = numbers.map(|operation| EvidenceItem::new(operation, part));
        finding.evidence.extend(items);
    };
    if let Some(wrong) = wrong_read(history, culprit) {
        add(wrong.written_by.as_slice(), Part::Wrote);
        add(wrong.replaced_by.as_slice(), Part::Replaced);
        add(&[culprit], Part::Wrong);
        add(&wrong.open[..wrong.open.len().min(MOST)], Part::Open);
        finding.sentence = sentence(history, culprit, &wrong);
        finding.allowed = wrong.allowed.iter().map(|value| shown(value)).collect();
        finding.answered = shown(&wrong.answered);
        return Some(finding);
    }
    finding.sentence = format!(
        "no order explains the response of {}",
        told(&history.operations()[culprit])
    );
    let explanation = report.details.get("explanation")?;
    let spans = |name: &str| {
        let spans = explanation.get(name).and_then(serde_json::Value::as_array);
        let places = spans.into_iter().flatten().filter_map(place);
        let mut places: Vec<usize> = places.filter(|place| *place != culprit).collect();
        places.drain(..places.len().saturating_sub(MOST));
        places
    };
    if !spans("cause").is_empty() {
        add(&spans("cause"), Part::Against);
        add(&[culprit], Part::Wrong);
        return Some(finding);
    }
    add(&spans("order"), Part::Before);
    add(&[culprit], Part::Wrong);
    add(&spans("open"), Part::Open);
    Some(finding)
}

/// A transaction of an anomaly, as the checker describes it.
fn transaction(described: &serde_json::Value, window: &Window) -> Option<EvidenceItem> {
    let text = |name: &str| clean(described[name].as_str().unwrap_or_default());
    Some(EvidenceItem {
        operation: window.number(place(described)?)?,
        part: Part::Transaction,
        name: text("name"),
        because: text("because"),
        path: String::new(),
    })
}

/// An operation in words, with its client.
fn told(operation: &Operation) -> String {
    let Operation {
        process, function, ..
    } = operation;
    let (asked, answered) = (asked(operation), clip(answered(operation)));
    let said = format!("client {process}: {} {}", function.as_str(), clip(asked));
    match answered.is_empty() {
        true => said,
        false => format!("{} → {answered}", said.trim_end()),
    }
}

fn shown(value: &str) -> String {
    match value {
        "" => "nothing".to_owned(),
        value => clip(value.to_owned()),
    }
}

fn sentence(history: &History, culprit: usize, wrong: &WrongRead) -> String {
    let operations = history.operations();
    let process = operations[culprit].process;
    let key = match wrong.key.as_str() {
        "" => String::new(),
        key => format!("{key} = "),
    };
    let answered = shown(&wrong.answered);
    let said = format!("client {process} read {key}{answered}");
    match (wrong.written_by, wrong.replaced_by) {
        (None, None) => format!("{said}, which nobody had written"),
        (None, Some(_)) if !wrong.answered.is_empty() => {
            format!("{said}, which nobody had written")
        }
        (_, Some(place)) => format!(
            "{said}, although {} {} had been acknowledged before",
            operations[place].function.as_str(),
            clip(asked(&operations[place]))
        ),
        (Some(_), None) => format!("{said}, which no order of the writes explains"),
    }
}
