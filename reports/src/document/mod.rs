//! The data of a page as JSON, with a version.
//!
//! | file | noun |
//! |---|---|
//! | [`operations`] | [`Operations`], the requests of clients as columns |
//! | [`words`], `etcd_words` | operations in words |
//! | [`registers`] | reads and writes of keys, and which values a read may return |
//! | [`checks`] | [`Check`], the verdict of a checker with the node and the time of a failure |
//! | [`finding`] | [`Finding`], the operations that prove a failure |
//! | `nemesis` | faults that a history tells about |
//! | [`lanes`] | [`Node`], [`Fault`], [`Message`], [`LogLine`]: the history of nodes and faults |
//! | [`deltas`] | columns of growing numbers as differences |
//!
//! Every part that a caller may not know is an `Option`. `None` means that the part was not
//! recorded, and the page says so. An empty list means that the part was recorded and has no
//! entries.

pub mod checks;
pub mod deltas;
mod etcd_words;
pub mod finding;
pub mod lanes;
mod nemesis;
pub mod operations;
pub mod registers;
pub mod words;

use std::collections::BTreeMap;

use quorate_jepsen_style::check::Report;
use quorate_jepsen_style::check::linear::Linearization;
use quorate_jepsen_style::history::History;
use serde::{Deserialize, Serialize};

pub use checks::Check;
pub use finding::{EvidenceItem, Finding, Part};
pub use lanes::{Component, Fault, Impairment, LogLine, Message, Node, Role, Span};
pub use operations::{Operations, Order};

use crate::run::RunReport;

/// The format that is written. A reader refuses any other.
pub const FORMAT: u32 = 1;

/// The longest JSON that is read, in bytes.
pub const LONGEST: usize = 256 << 20;

/// The unit of all times of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Clock {
    /// Microseconds of simulated time.
    Simulated,
    /// Microseconds of real time.
    Real,
    /// The recording has no clock. The n-th event has the time n × 1000.
    Events,
}

/// Everything that is known about a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunDocument {
    /// The version of this format.
    pub document: Version,
    /// The run in one line.
    pub run: RunReport,
    /// A remark for the reader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The unit of times.
    pub clock: Clock,
    /// The end of the run.
    pub end: u64,
    /// The verdicts of the checkers by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checks: Option<BTreeMap<String, Check>>,
    /// The first failure, or the reason why the verdict is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finding: Option<Finding>,
    /// The requests of clients and their responses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operations: Option<Operations>,
    /// The order that explains the responses, with the model's states.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<Order>,
    /// Faults, by the time of their beginning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub faults: Option<Vec<Fault>>,
    /// The nodes with their roles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<Node>>,
    /// Messages between nodes around the failure, by time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub messages: Option<Vec<Message>>,
    /// Log lines of the nodes, by time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<Vec<LogLine>>,
    /// Names of faults that could have struck in this run and did not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub never: Option<Vec<String>>,
}

/// The subject and the version of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Version {
    /// The subject.
    pub of: Subject,
    /// The number of the format.
    pub format: u32,
}

/// The subject of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Subject {
    /// One run.
    Run,
    /// Many runs.
    Soak,
}

/// A text that cannot be read as a document.
#[derive(Debug, thiserror::Error)]
pub enum DocumentError {
    /// The text is not JSON, or says other things than a document.
    #[error("not a document of a {0:?}: {1}")]
    Malformed(Subject, serde_json::Error),
    /// The text was written in another version, or is about something else.
    #[error("this is {0}; only format {1} of a {2:?} is understood")]
    Version(String, u32, Subject),
    /// The text is longer than any that is read.
    #[error("{0} bytes are more than the {LONGEST} that are read")]
    Long(usize),
    /// The text contradicts itself.
    #[error("{0}")]
    Inconsistent(String),
}

/// Reads JSON whose `document` says that it is about `subject` in this `format`.
pub(crate) fn read<T: serde::de::DeserializeOwned>(
    text: &str,
    subject: Subject,
    format: u32,
) -> Result<T, DocumentError> {
    /// The one field that every version has.
    #[derive(Deserialize)]
    struct Head {
        document: Option<serde_json::Value>,
    }
    if text.len() > LONGEST {
        return Err(DocumentError::Long(text.len()));
    }
    let malformed = |error| DocumentError::Malformed(subject, error);
    // The version is checked first: another version has other fields, and an error about those
    // would mislead.
    let head: Head = serde_json::from_str(text).map_err(malformed)?;
    let expected = serde_json::to_value(Version {
        of: subject,
        format,
    });
    match head.document {
        Some(said) if expected.ok().as_ref() != Some(&said) => {
            Err(DocumentError::Version(said.to_string(), format, subject))
        }
        _ => serde_json::from_str(text).map_err(malformed),
    }
}

impl RunDocument {
    /// A document of nothing but the run's one line.
    #[must_use]
    pub fn new(run: RunReport) -> Self {
        Self {
            document: Version {
                of: Subject::Run,
                format: FORMAT,
            },
            note: None,
            clock: Clock::Simulated,
            end: (run.simulated_seconds * 1e6) as u64,
            run,
            checks: None,
            finding: None,
            operations: None,
            order: None,
            faults: None,
            nodes: None,
            messages: None,
            log: None,
            never: None,
        }
    }

    /// Adds the history of the clients, the faults of its nemesis, and the verdicts of the
    /// checkers.
    #[must_use]
    pub fn judged(mut self, history: &History, report: &Report) -> Self {
        let window = operations::Window::around(history, finding::middle(history, report));
        let operations = Operations::of(history, &window);
        if !window.has_clock() {
            self.clock = Clock::Events;
        } else if self.run.simulated_seconds == 0.0 {
            self.clock = Clock::Real;
        }
        if self.faults.is_none() {
            self.faults = nemesis::faults(history, &window);
        }
        self.end = self.end.max(operations.end());
        self.checks = Some(checks::all(history, report, &window));
        self.finding = finding::find(history, report, &window);
        self.operations = Some(operations);
        self
    }

    /// Adds the order of operations that a checker found. `history` and `report` are those of
    /// [`judged`](Self::judged).
    #[must_use]
    pub fn ordered(mut self, history: &History, report: &Report, found: &Linearization) -> Self {
        let window = operations::Window::around(history, finding::middle(history, report));
        let order = Order::of(found, &window);
        // A search that gave up has no order, which is not the same as an order without operations.
        self.order = (!order.sequence.is_empty() || history.is_empty()).then_some(order);
        self
    }

    /// The moment of the first failure, if its checker named one.
    #[must_use]
    pub fn failed_at(&self) -> Option<u64> {
        self.finding.as_ref()?.at
    }

    /// The document that a JSON text holds.
    ///
    /// # Errors
    /// The text holds no document of a run, one of another version, or one that contradicts itself.
    pub fn read(text: &str) -> Result<Self, DocumentError> {
        let document: Self = read(text, Subject::Run, FORMAT)?;
        document.check().map_err(DocumentError::Inconsistent)?;
        Ok(document)
    }

    /// The document as JSON.
    ///
    /// # Errors
    /// When a number cannot be written: JSON knows no infinity.
    pub fn write(&self) -> Result<String, serde_json::Error> {
        serde_json::to_string(self)
    }

    /// Checks that every number refers to an operation or a state of this document.
    fn check(&self) -> Result<(), String> {
        let count = match &self.operations {
            Some(operations) => {
                operations.check()?;
                operations.len()
            }
            None => 0,
        };
        let named = self.finding.iter().flat_map(|finding| &finding.evidence);
        let mut named: Vec<u32> = named.map(|item| item.operation).collect();
        named.extend(self.finding.iter().flat_map(|finding| &finding.marked));
        if let Some(order) = &self.order {
            order.check()?;
            named.extend(&order.sequence);
        }
        if let Some(number) = named.iter().find(|number| **number as usize >= count) {
            return Err(format!("there is no operation {number}, only {count}"));
        }
        let nodes = self.nodes.as_ref().map_or(0, Vec::len);
        let mut ends = self.messages.iter().flatten();
        match ends.find(|message| message.from.max(message.to) as usize >= nodes) {
            Some(message) => Err(format!("{message:?} is between others than {nodes} nodes")),
            None => Ok(()),
        }
    }
}
