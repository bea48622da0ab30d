//! Unhandled errors: errors that the client does not expect.
//!
//! A client must classify every error as failed or unknown. The outcome of an unexpected error is a
//! guess. That is a defect of the client and not of the system, so the verdict is *unknown*. The
//! evidence lists up to 12 such errors, each with its count and first operation.

use std::collections::BTreeMap;

use crate::check::{Checker, Report, Verdict};
use crate::history::{History, Operation};

/// Finds errors that are not in a list.
#[derive(Clone, Debug, Default)]
pub struct UnhandledErrors {
    /// Prefixes of the errors that the client expects.
    pub handled: Vec<String>,
}

impl Checker for UnhandledErrors {
    fn check(&self, history: &History) -> Report {
        let mut errors: BTreeMap<String, (u64, &Operation)> = BTreeMap::new();
        for operation in history
            .clients()
            .filter(|operation| !operation.error().is_nil())
        {
            let error = operation.error();
            let text = error
                .as_text()
                .map_or_else(|| error.to_string(), str::to_owned);
            if !self.handled.iter().any(|start| text.starts_with(start)) {
                errors.entry(text).or_insert((0, operation)).0 += 1;
            }
        }
        if errors.is_empty() {
            return match history.clients().count() {
                0 => Report::unknown("the history has no operations"),
                all => Report::new(Verdict::Pass, format!("{all} operations were judged"))
                    .with("judged", all),
            };
        }
        let lines = errors.iter().map(|(text, (count, first))| {
            format!(
                "{count} times, first at event {}: {text}: {first}",
                first.invoked.order
            )
        });
        Report::unknown(format!(
            "{} kinds of errors were not expected",
            errors.len()
        ))
        .with_evidence(lines.take(12))
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{failed, history};
    use super::*;
    use crate::history::{Details, Value};

    fn with_error(error: &str) -> Operation {
        let details = Details {
            error: error.into(),
            ..Details::default()
        };
        Operation {
            details: Some(Box::new(details)),
            ..failed(0, (0, 1), "read", Value::Nil)
        }
    }

    #[test]
    fn only_errors_that_are_not_expected_are_unknown() {
        let checker = UnhandledErrors {
            handled: vec!["timed out".to_owned()],
        };
        assert_eq!(
            checker
                .check(&history([with_error("timed out after 3 s")]))
                .verdict,
            Verdict::Pass
        );
        let report = checker.check(&history([
            with_error("index 7 of 3"),
            with_error("index 7 of 3"),
        ]));
        assert_eq!(report.verdict, Verdict::Unknown);
        assert!(
            report.evidence[0].starts_with("2 times, first at event 0: index 7 of 3"),
            "{report}"
        );
    }
}
