//! Verdicts and reports.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::history::Operation;

/// The four verdicts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// The checker did not look.
    NotRun,
    /// The guarantee held in this history.
    Pass,
    /// The checker could not decide. This is never a success.
    Unknown,
    /// The guarantee did not hold.
    Fail,
}

impl Verdict {
    /// Combines the verdicts of two parts. A failure outweighs everything, then *unknown*. A part
    /// that was not run changes nothing.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        self.max(other)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::NotRun => "not-run",
            Self::Pass => "pass",
            Self::Unknown => "unknown",
            Self::Fail => "fail",
        })
    }
}

/// Where and when a guarantee was broken. Times are on the clock of the history.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Origin {
    /// The moment of the failure, or the beginning of a wait that lasted too long.
    pub at: Option<Duration>,
    /// The end of that wait.
    pub until: Option<Duration>,
    /// The node that misbehaved.
    pub node: Option<String>,
    /// The operation with the wrong response, as the position of its invocation among all events.
    pub invocation: Option<u32>,
    /// The invocations of the operations that set the expectation, each with its part in words.
    pub causes: Vec<(u32, String)>,
}

/// A verdict with its evidence.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Report {
    /// The verdict.
    pub verdict: Verdict,
    /// The reason in one sentence. It may be empty for a pass.
    pub reason: String,
    /// The evidence that a person should read first, one line each: operations, edges of a cycle,
    /// states.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub evidence: Vec<String>,
    /// Where and when the guarantee was broken, as far as the checker knows.
    #[serde(skip)]
    pub origin: Box<Origin>,
    /// Measurements of the checker by name: counts, latencies, lists.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub details: BTreeMap<String, serde_json::Value>,
    /// The reports of the parts by name, if the report was combined.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub parts: BTreeMap<String, Report>,
}

impl Report {
    /// Creates a report with a verdict and a reason.
    pub fn new(verdict: Verdict, reason: impl Into<String>) -> Self {
        Self {
            verdict,
            reason: reason.into(),
            evidence: Vec::new(),
            origin: Box::default(),
            details: BTreeMap::new(),
            parts: BTreeMap::new(),
        }
    }

    /// The guarantee held.
    pub fn pass() -> Self {
        Self::new(Verdict::Pass, "")
    }

    /// The guarantee did not hold because of `reason`.
    pub fn fail(reason: impl Into<String>) -> Self {
        Self::new(Verdict::Fail, reason)
    }

    /// The checker could not decide because of `reason`.
    pub fn unknown(reason: impl Into<String>) -> Self {
        Self::new(Verdict::Unknown, reason)
    }

    /// The checker did not look, because of `reason`.
    pub fn not_run(reason: impl Into<String>) -> Self {
        Self::new(Verdict::NotRun, reason)
    }

    /// The history does not fit the model because of `reason`. That is bad input, and says nothing
    /// about the system. The verdict is *unknown*.
    pub fn misfit(reason: impl Into<String>) -> Self {
        Self::unknown(reason).with("misfit", true)
    }

    /// Whether this is a [misfit](Self::misfit).
    pub fn is_misfit(&self) -> bool {
        self.details.get("misfit") == Some(&true.into())
    }

    /// Lets a pass say how many of `operations` it has judged. If none has succeeded, the pass
    /// becomes *unknown*.
    #[must_use]
    pub fn counting<'a>(mut self, operations: impl Iterator<Item = &'a Operation>) -> Self {
        if self.verdict != Verdict::Pass {
            return self;
        }
        let (judged, all) = operations.fold((0, 0), |(judged, all), one| {
            (judged + u64::from(one.is_ok()), all + 1_u64)
        });
        if judged == 0 {
            return Self::unknown("no operation has succeeded, so nothing was judged");
        }
        let separator = if self.reason.is_empty() { "" } else { "; " };
        self.reason = format!(
            "{judged} of {all} operations succeeded and were judged{separator}{}",
            self.reason
        );
        self.with("judged", judged)
    }

    /// Adds a measurement.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Into<serde_json::Value>) -> Self {
        self.details.insert(name.to_owned(), value.into());
        self
    }

    /// Adds lines of evidence.
    #[must_use]
    pub fn with_evidence(mut self, lines: impl IntoIterator<Item = String>) -> Self {
        self.evidence.extend(lines);
        self
    }

    /// Names the moment of the failure.
    #[must_use]
    pub fn at(mut self, time: Duration) -> Self {
        self.origin.at = Some(time);
        self
    }

    /// Names the time in which something had to happen and did not.
    #[must_use]
    pub fn during(mut self, from: Duration, until: Duration) -> Self {
        self.origin.until = Some(until);
        self.at(from)
    }

    /// Names the node that misbehaved.
    #[must_use]
    pub fn on(mut self, node: impl fmt::Display) -> Self {
        self.origin.node = Some(node.to_string());
        self
    }

    /// Names the operation with the wrong response. Its end is the moment of the failure, and the
    /// node that received it is the place.
    #[must_use]
    pub fn blaming(mut self, operation: &Operation) -> Self {
        self.origin.node = operation.node();
        self.origin.invocation = Some(operation.invoked.order);
        self.at(Duration::from_nanos(operation.end().nanoseconds))
    }

    /// Names operations that set the expectation which the [blamed](Self::blaming) one has broken.
    /// `part` says what each has done, such as "added a lost element".
    #[must_use]
    pub fn citing<'a>(
        mut self,
        operations: impl IntoIterator<Item = &'a Operation>,
        part: &str,
    ) -> Self {
        self.origin.causes.extend(
            operations
                .into_iter()
                .map(|one| (one.invoked.order, part.to_owned())),
        );
        self
    }

    /// Combines the reports of `parts`.
    pub fn over(parts: BTreeMap<String, Self>) -> Self {
        let verdict = parts
            .values()
            .fold(Verdict::NotRun, |verdict, part| verdict.and(part.verdict));
        let blamed: Vec<String> = parts
            .iter()
            .filter(|(_, part)| part.verdict == verdict)
            .map(|(name, part)| format!("{name}: {}", part.reason))
            .collect();
        let reason = match verdict {
            Verdict::Pass => String::new(),
            Verdict::NotRun => "nothing was checked".to_owned(),
            Verdict::Unknown | Verdict::Fail => blamed.join("; "),
        };
        Self {
            parts,
            ..Self::new(verdict, reason)
        }
    }
}

/// The verdict and its reason, then the evidence, then the parts with indentation.
impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_indented(self, formatter, "")
    }
}

fn write_indented(
    report: &Report,
    formatter: &mut fmt::Formatter<'_>,
    indent: &str,
) -> fmt::Result {
    write!(formatter, "{}", report.verdict)?;
    if !report.reason.is_empty() {
        write!(formatter, ": {}", report.reason)?;
    }
    let deeper = format!("{indent}  ");
    for line in &report.evidence {
        write!(formatter, "\n{deeper}{line}")?;
    }
    for (name, part) in &report.parts {
        write!(formatter, "\n{deeper}{name}: ")?;
        write_indented(part, formatter, &deeper)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fail_outweighs_unknown_and_unknown_outweighs_pass() {
        use Verdict::{Fail, NotRun, Pass, Unknown};
        assert_eq!(Fail.and(Unknown), Fail);
        assert_eq!(Unknown.and(Pass), Unknown);
        assert_eq!(Pass.and(NotRun), Pass);
        assert_eq!(NotRun.and(NotRun), NotRun);
    }

    #[test]
    fn a_report_without_parts_is_not_run() {
        assert_eq!(Report::over(BTreeMap::new()).verdict, Verdict::NotRun);
    }
}
