//! The operations that prove a failure, who led meanwhile and which faults were active, on one axis
//! of time.

use quorate_jepsen_style::check::Verdict;

use crate::document::{Clock, Finding, Node, Operations, Part, Role, RunDocument};

use super::circumstances::circumstances;
use super::{moment, whereabouts};

/// How long before a failure leaders and faults are of interest, in microseconds.
const BEFORE_FAILURE: u64 = 1_000_000;

/// The evidence as the template needs it.
pub(super) struct Evidence<'a> {
    pub(super) title: &'static str,
    pub(super) allowed: String,
    pub(super) answered: &'a str,
    /// The checker, the node and the time of the failure, in a sentence.
    pub(super) origin: String,
    /// The leader and the active faults at the moment of the failure.
    pub(super) circumstances: String,
    /// The heading of the column of times.
    pub(super) unit: &'static str,
    /// The beginning and the end of the axis.
    pub(super) span: String,
    pub(super) rows: Vec<Row>,
    /// Whether the rows say all that the lines of the checker say. A raw request adds nothing.
    pub(super) has_proof: bool,
    /// The time at which the right value was acknowledged, or else the moment of the failure, in
    /// per cent of the axis.
    pub(super) moment: Option<f64>,
    pub(super) lines: &'a [String],
}

/// A line of the table.
#[derive(Default)]
pub(super) struct Row {
    /// The heading above this row; empty if the row belongs to the heading before.
    pub(super) group: &'static str,
    pub(super) class: &'static str,
    pub(super) who: String,
    pub(super) part: String,
    pub(super) what: String,
    /// Why a transaction comes before the one of the next row.
    pub(super) because: String,
    /// The nodes that the request has passed.
    pub(super) path: String,
    pub(super) operation: Option<u32>,
    pub(super) time: String,
    pub(super) bars: Vec<Segment>,
}

/// The segment that a bar covers, in per cent of the axis.
pub(super) struct Segment {
    pub(super) class: &'static str,
    pub(super) left: f64,
    pub(super) width: f64,
    pub(super) text: String,
}

/// The part of the run that the axis shows.
struct Axis {
    from: u64,
    to: u64,
}

impl Axis {
    /// The axis from the first to the last of these spans, and a little more.
    fn around(spans: &[(u64, u64)], end: u64) -> Self {
        let from = spans.iter().map(|span| span.0).min().unwrap_or(0);
        let to = spans.iter().map(|span| span.1).max().unwrap_or(end);
        let margin = (to - from) / 3 + 1;
        Self {
            from: from.saturating_sub(margin),
            to: to.saturating_add(margin),
        }
    }

    fn at(&self, time: u64) -> f64 {
        let length = (self.to - self.from).max(1) as f64;
        let percent = (time as f64 - self.from as f64) / length * 100.0;
        (percent.clamp(0.0, 100.0) * 100.0).round() / 100.0
    }

    fn bar(&self, from: u64, to: u64, class: &'static str, text: String) -> Option<Segment> {
        if to < self.from || from > self.to {
            return None;
        }
        let (left, right) = (self.at(from), self.at(to));
        let width = ((right - left) * 100.0).round() / 100.0;
        Some(Segment {
            class,
            left,
            width,
            text,
        })
    }
}

/// The evidence of a failure; `None` where nothing failed.
pub(super) fn evidence(document: &RunDocument) -> Option<Evidence<'_>> {
    let none = Operations::default();
    let finding = document.finding.as_ref()?;
    let operations = document.operations.as_ref().unwrap_or(&none);
    let spans: Vec<(u64, u64)> = finding
        .evidence
        .iter()
        .map(|item| span(operations, item.operation, document.end))
        .collect();
    // The axis shows the time around the wrong response. The old value may have been written long
    // before, and operations can stay open for long.
    let near = finding.evidence.iter().zip(&spans);
    let near = near.filter(|(item, _)| !matches!(item.part, Part::Wrote | Part::Open));
    let mut near: Vec<(u64, u64)> = near.map(|(_, span)| *span).collect();
    let has_proof = finding.evidence.iter().any(|one| one.part != Part::Blamed);
    let failed = finding.at.filter(|_| !has_proof);
    let until = |at| finding.until.unwrap_or(at).max(at);
    near.extend(failed.map(|at| (at.saturating_sub(BEFORE_FAILURE), until(at))));
    let axis = Axis::around(&near, document.end);
    let mut rows: Vec<Row> = Vec::new();
    if let Some(at) = failed.filter(|_| spans.is_empty()) {
        rows.push(Row {
            class: "wrong",
            who: finding.node.as_deref().unwrap_or("cluster").to_owned(),
            what: finding.check.clone(),
            time: match finding.until {
                Some(until) => times(document, at, Some(until)),
                None => moment(document.clock, at),
            },
            bars: Vec::from_iter(axis.bar(at, until(at), "", String::new())),
            ..Row::default()
        });
    }
    let mut last = None;
    for (item, (from, to)) in finding.evidence.iter().zip(&spans) {
        let number = item.operation as usize;
        let outcome = operations.outcome[number];
        let class = ["ok", "failed", "unknown"][usize::from(outcome)];
        let (mut group, part) = names(item.part);
        let is_cycle = !item.because.is_empty();
        if is_cycle {
            group = "Each comes before the next one, and the last one before the first";
        }
        if last == Some(names(Part::Against).0) && item.part == Part::Wrong {
            group = names(Part::Against).0;
        }
        if item.part == Part::Blamed && !has_proof {
            group = names(Part::Wrong).0;
        }
        let is_open = outcome == 2 || operations.took[number].is_none();
        let shown_to = if is_open { axis.to } else { *to };
        rows.push(Row {
            group: if last == Some(group) { "" } else { group },
            class: match item.part {
                Part::Wrong | Part::Blamed => "wrong",
                _ if is_cycle => "cycle",
                _ => "",
            },
            who: operations.who(number),
            part: match part {
                "" => item.name.clone(),
                part => part.to_owned(),
            },
            what: operations.say(number),
            because: item.because.clone(),
            path: item.path.clone(),
            operation: Some(item.operation),
            time: times(document, *from, (!is_open).then_some(*to)),
            bars: axis
                .bar(*from, shown_to, class, String::new())
                .into_iter()
                .collect(),
        });
        last = Some(group);
    }
    if !finding.marked.is_empty() {
        rows.push(Row {
            what: format!(
                "The timeline underlines {} more causes.",
                finding.marked.len()
            ),
            ..Row::default()
        });
    }
    // The head of the page says what was not recorded.
    if !near.is_empty() && document.nodes.is_some() {
        rows.extend(leaders(document, &axis));
    }
    if !near.is_empty() && document.faults.is_some() {
        rows.extend(faults(document, &axis));
    }
    let of = |part| {
        let mut all = finding.evidence.iter().zip(&spans);
        all.find(|(item, _)| item.part == part)
    };
    let origin = whereabouts(
        document.clock,
        finding.node.as_deref(),
        finding.at,
        finding.until,
    );
    let origin = match (finding.check.as_str(), origin.as_str()) {
        ("", "") => String::new(),
        ("", origin) => format!("Found {origin}."),
        (check, "") => format!("Found by the check “{check}”, which names no node and no time."),
        (check, origin) => format!("Found by the check “{check}”, {origin}."),
    };
    Some(Evidence {
        title: title(document.run.verdict, finding),
        allowed: finding.allowed.join(" or "),
        answered: &finding.answered,
        origin,
        circumstances: circumstances(document).join(" "),
        unit: match document.clock {
            _ if spans.is_empty() => "from – to, s",
            Clock::Events => "called – returned",
            _ => "called – returned, s",
        },
        span: format!(
            "{} to {}{}",
            moment(document.clock, axis.from),
            moment(document.clock, axis.to),
            if document.clock == Clock::Events {
                ""
            } else {
                " s"
            }
        ),
        moment: of(Part::Replaced)
            .map(|(_, span)| span.1)
            .or(failed)
            .map(|at| axis.at(at)),
        lines: &finding.lines,
        has_proof: has_proof
            && (of(Part::Blamed).is_none()
                || finding
                    .lines
                    .first()
                    .is_some_and(|line| line.starts_with("request: "))),
        rows,
    })
}

fn title(verdict: Verdict, finding: &Finding) -> &'static str {
    match finding.evidence.first() {
        Some(first) if !first.because.is_empty() => "These transactions form a circle",
        Some(first) if !matches!(first.part, Part::Transaction | Part::Blamed | Part::Cause) => {
            "No order explains these responses"
        }
        _ if verdict == Verdict::Unknown => "Why the verdict is unknown",
        _ => "Why this failed",
    }
}

/// When an operation began, and when its client stopped waiting.
fn span(operations: &Operations, number: u32, end: u64) -> (u64, u64) {
    let number = number as usize;
    let called = operations.called[number];
    let returned = operations.took[number].map_or(end, |took| called.saturating_add(took));
    (called, returned.max(called))
}

fn times(document: &RunDocument, from: u64, to: Option<u64>) -> String {
    let clock = document.clock;
    let to = to.map_or_else(|| "no response".to_owned(), |to| moment(clock, to));
    format!("{} – {to}", moment(clock, from))
}

/// The heading under which an operation stands, and its part in the story.
fn names(part: Part) -> (&'static str, &'static str) {
    match part {
        Part::Wrote => ("The proof", "wrote what was read"),
        Part::Replaced => ("The proof", "had replaced it"),
        Part::Cause => ("What set the expectation", ""),
        Part::Blamed => ("What broke it", "the wrong response"),
        Part::Wrong => ("The proof", "the wrong response"),
        Part::Against => ("No valid order, whatever the others did", ""),
        Part::Before => ("An order of what came before", ""),
        Part::Open => ("Open at that moment, and no help", ""),
        Part::Transaction => ("The transactions", ""),
    }
}

/// A row for each node that led for a part of the axis.
fn leaders(document: &RunDocument, axis: &Axis) -> Vec<Row> {
    let nodes = document.nodes.iter().flatten();
    let rows = nodes.filter_map(|node| leader(document, node, axis));
    grouped(rows.collect(), "Who led", "nobody")
}

/// Puts `rows` under the heading `group`. An empty group gets one row that says `none`.
fn grouped(mut rows: Vec<Row>, group: &'static str, none: &str) -> Vec<Row> {
    if rows.is_empty() {
        rows.push(Row {
            who: none.to_owned(),
            ..Row::default()
        });
    }
    rows[0].group = group;
    rows
}

fn leader(document: &RunDocument, node: &Node, axis: &Axis) -> Option<Row> {
    let mut row = Row {
        who: node.name.clone(),
        ..Row::default()
    };
    for (place, span) in node.roles.iter().enumerate() {
        if span.role != Role::Leader {
            continue;
        }
        let to = node
            .roles
            .get(place + 1)
            .map_or(document.end, |next| next.from);
        let words = match span.term {
            Some(term) => format!("leads term {term}"),
            None => "leads".to_owned(),
        };
        if let Some(bar) = axis.bar(span.from, to, "leads", words.clone()) {
            row.bars.push(bar);
            row.what = words;
            row.time = times(document, span.from, Some(to));
        }
    }
    (!row.bars.is_empty()).then_some(row)
}

/// A row for each fault that was active in a part of the axis.
fn faults(document: &RunDocument, axis: &Axis) -> Vec<Row> {
    let faults = document.faults.iter().flatten();
    let rows = faults.filter_map(|fault| {
        let to = fault.to.unwrap_or(document.end);
        let bar = axis.bar(fault.from, to, "fault", String::new())?;
        Some(Row {
            who: "fault".to_owned(),
            what: fault.what.clone(),
            time: times(document, fault.from, Some(to)),
            bars: vec![bar],
            ..Row::default()
        })
    });
    grouped(rows.collect(), "Faults at that time", "none")
}
