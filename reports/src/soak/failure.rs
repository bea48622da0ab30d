//! Runs that failed in the same way.

use serde::{Deserialize, Serialize};

use crate::document::words::clean;
use crate::run::RunReport;

/// How many characters of a reason tell failures apart.
const KIND: usize = 100;

/// Runs that failed in the same way.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Failure {
    /// The reason without numbers and values, which differ from seed to seed.
    pub kind: String,
    /// The number of runs.
    pub count: u64,
    /// The run that has a page, or else the run with the fewest events.
    pub example: RunReport,
    /// The name of the file with the page of that run, in the folder of this document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page: Option<String>,
    /// The name of the file with a smaller scenario that fails in the same way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shrunk: Option<String>,
}

impl Failure {
    pub(super) fn of(run: &RunReport) -> Self {
        Self {
            kind: kind(run),
            count: 1,
            example: run.clone(),
            page: None,
            shrunk: None,
        }
    }

    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.kind == other.kind && self.example.verdict == other.example.verdict
    }

    /// Counts the runs of a like failure, and keeps the better example.
    pub(super) fn merge(&mut self, other: Self) {
        let cost = |one: &Self| {
            (
                one.shrunk.is_none(),
                one.page.is_none(),
                one.example.trace_events,
            )
        };
        let count = self.count + other.count;
        if cost(&other) < cost(self) {
            *self = other;
        }
        self.count = count;
    }
}

/// The reason of a run without numbers and without text in brackets or quotation marks, which
/// differ from seed to seed.
fn kind(run: &RunReport) -> String {
    let mut kind = String::new();
    let mut closing: Vec<char> = Vec::new();
    for letter in clean(&run.reason).chars() {
        match letter {
            _ if closing.last() == Some(&letter) => {
                closing.pop();
                if closing.is_empty() {
                    kind.push('…');
                }
            }
            '{' => closing.push('}'),
            '[' => closing.push(']'),
            '"' if closing.is_empty() => closing.push('"'),
            _ if !closing.is_empty() => {}
            digit if digit.is_ascii_digit() => {
                if !kind.ends_with('#') {
                    kind.push('#');
                }
            }
            letter => kind.push(letter),
        }
    }
    if let Some((end, _)) = kind.char_indices().nth(KIND) {
        kind.truncate(end);
        kind.push('…');
    }
    match kind.is_empty() {
        true => "no reason".to_owned(),
        false => kind,
    }
}
