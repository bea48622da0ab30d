//! Leases: they never end early, end late only within a bound, and never come back.
//!
//! Operations on the lease as key: `grant SECONDS`, answered with the granted time to live;
//! `keepalive`, answered with the new time to live (0 or nil if the lease is gone); `revoke`; and
//! `alive`, answered with true or false. The checker needs clock readings.
//!
//! * *Never early*: the earliest possible refresh is the *invocation* of the last acknowledged
//!   grant or keepalive. No client may see the lease gone before that moment plus the time to live,
//!   unless a revoke had begun.
//! * *Bounded late*: the latest possible refresh is the *return* of the last grant or keepalive
//!   that may have worked. No client that asks after that moment, the time to live and the allowed
//!   delay may see the lease alive. A refresh of unknown outcome may still take effect at any time,
//!   and then nothing is late.
//! * *Never revived*: after one client saw the lease gone, no later client may see it alive.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Checker, Report};
use crate::deadline;
use crate::history::{History, Operation, Outcome, Value};

/// Judges the ends of leases.
#[derive(Clone, Copy, Debug)]
pub struct Leases {
    /// Largest drift between the clocks of the store and the recorder during a lease.
    pub drift: Duration,
    /// How long a lease may live after its time, for example during an election.
    pub delay: Duration,
}

/// The information of an operation about its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Said {
    /// The lease was refreshed with this time to live in nanoseconds.
    Refreshed(u64),
    /// The lease may have been refreshed.
    Perhaps,
    Alive,
    Gone,
    /// The lease was revoked, or may have been.
    Revoked,
    Nothing,
}

const SECOND: u64 = 1_000_000_000;

fn said(operation: &Operation) -> Said {
    // Nested loops call this function for each operation, so the deadline is checked here.
    deadline::look();
    let seconds = operation
        .output
        .as_integer()
        .and_then(|seconds| u64::try_from(seconds).ok())
        .unwrap_or(0);
    match (operation.function.as_str(), operation.outcome) {
        ("grant" | "keepalive", Outcome::Unknown) => Said::Perhaps,
        ("grant" | "keepalive", Outcome::Ok) if seconds > 0 => {
            Said::Refreshed(seconds.saturating_mul(SECOND))
        }
        ("keepalive", Outcome::Ok) => Said::Gone,
        ("revoke", Outcome::Ok | Outcome::Unknown) => Said::Revoked,
        ("alive", Outcome::Ok) if operation.output.as_bool() == Some(true) => Said::Alive,
        ("alive", Outcome::Ok) => Said::Gone,
        _ => Said::Nothing,
    }
}

impl Checker for Leases {
    fn check(&self, history: &History) -> Report {
        let leases = history.by_key();
        if leases
            .values()
            .flatten()
            .all(|operation| said(operation) == Said::Nothing)
        {
            return Report::unknown("the history has no lease operations");
        }
        let mut broken: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        let mut wrong: Vec<(&Operation, String)> = Vec::new();
        for (lease, operations) in &leases {
            for (name, operation, words) in self.broken(lease, operations) {
                let line = format!("{words}: {operation}");
                broken.entry(name).or_default().push(line);
                wrong.push((operation, words));
            }
        }
        let names: Vec<&str> = broken.keys().copied().collect();
        let first = wrong.iter().min_by_key(|(one, _)| one.invoked.order);
        let report = match first {
            None => Report::pass(),
            Some((operation, words)) => {
                let lines = broken.values().flat_map(|lines| lines.iter().take(4));
                Report::fail(format!("leases: {}: {words}", names.join(", ")))
                    .with_witness(lines.cloned())
                    .blaming(operation)
            }
        };
        report.with("leases", leases.len())
    }
}

impl Leases {
    /// Returns the errors of one lease. `operations` are in the order of their invocations.
    fn broken<'a>(
        &self,
        lease: &Value,
        operations: &[&'a Operation],
    ) -> Vec<(&'static str, &'a Operation, String)> {
        let mut broken = Vec::new();
        let over = |operation: &Operation| {
            operation
                .ended
                .map_or((u32::MAX, u64::MAX), |end| (end.order, end.nanoseconds))
        };
        let first_gone = operations
            .iter()
            .filter(|operation| said(operation) == Said::Gone)
            .map(|operation| over(operation).0)
            .min();
        for operation in operations {
            let (asked, answered) = (operation.invoked, over(operation));
            match said(operation) {
                Said::Gone => {
                    if let Some(due) = self
                        .earliest_end(operations, answered.0)
                        .filter(|due| answered.1 < *due)
                    {
                        let words = format!(
                            "lease {lease} was gone at {}, before its end at {}",
                            seconds(answered.1),
                            seconds(due)
                        );
                        broken.push(("early", *operation, words));
                    }
                }
                Said::Alive | Said::Refreshed(_) if operation.function.as_str() != "grant" => {
                    if first_gone.is_some_and(|gone| gone < asked.order) {
                        broken.push((
                            "revived",
                            *operation,
                            format!("lease {lease} was gone and came back"),
                        ));
                    }
                    if let Some(due) = self
                        .latest_end(operations, operation)
                        .filter(|due| asked.nanoseconds > *due)
                    {
                        let words = format!(
                            "lease {lease} was alive at {}, after its end at {}",
                            seconds(asked.nanoseconds),
                            seconds(due)
                        );
                        broken.push(("late", *operation, words));
                    }
                }
                _ => {}
            }
        }
        broken
    }

    /// The earliest moment at which an answer at position `order` may report the lease gone. `None`
    /// means any moment.
    fn earliest_end(&self, operations: &[&Operation], order: u32) -> Option<u64> {
        let revoked = operations
            .iter()
            .any(|operation| said(operation) == Said::Revoked && operation.invoked.order < order);
        if revoked {
            return None;
        }
        let refreshed = |operation: &&Operation| match said(operation) {
            Said::Refreshed(life) if operation.ended.is_some_and(|end| end.order < order) => {
                Some(operation.invoked.nanoseconds.saturating_add(life))
            }
            _ => None,
        };
        let due = operations.iter().filter_map(refreshed).max()?;
        Some(due.saturating_sub(nanoseconds(self.drift)))
    }

    /// The latest moment at which a client may ask and see the lease alive. `None` means that it is
    /// not known.
    fn latest_end(&self, operations: &[&Operation], asking: &Operation) -> Option<u64> {
        let mut due = None;
        let before = |operation: &&&Operation| operation.invoked.order < asking.invoked.order;
        for operation in operations.iter().filter(before) {
            match (said(operation), operation.ended) {
                (Said::Perhaps, _) => return None,
                (Said::Refreshed(_), None) => return None,
                (Said::Refreshed(life), Some(end)) => {
                    due = due.max(Some(end.nanoseconds.saturating_add(life)));
                }
                _ => {}
            }
        }
        // Another refresh that overlaps `asking` may take effect before the answer.
        let overlaps = operations.iter().any(|operation| {
            matches!(said(operation), Said::Refreshed(_) | Said::Perhaps)
                && !std::ptr::eq(*operation, asking)
                && !asking.precedes(operation)
                && !operation.precedes(asking)
        });
        due.filter(|_| !overlaps).map(|due| {
            let slack = nanoseconds(self.drift).saturating_add(nanoseconds(self.delay));
            due.saturating_add(slack)
        })
    }
}

fn seconds(nanoseconds: u64) -> String {
    format!("{:.3} s", Duration::from_nanos(nanoseconds).as_secs_f64())
}

fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::Verdict;
    use super::super::testing::{history, ok, on, unknown};
    use super::*;

    const LEASES: Leases = Leases {
        drift: Duration::ZERO,
        delay: Duration::from_secs(2),
    };

    fn verdict(operations: impl IntoIterator<Item = Operation>) -> String {
        let report = LEASES.check(&history(
            operations.into_iter().map(|operation| on(7, operation)),
        ));
        if report.verdict == Verdict::Pass {
            "pass".to_owned()
        } else {
            report.reason
        }
    }

    fn grant(at: u32, seconds: i64) -> Operation {
        ok(0, (at, at + 1), "grant", seconds, seconds)
    }

    #[test]
    fn each_error_has_its_name() {
        let alive = |at: u32, answer: bool| ok(1, (at, at + 1), "alive", Value::Nil, answer);
        assert_eq!(
            verdict([grant(0, 10), alive(4, true), alive(10, false)]),
            "pass"
        );
        assert_eq!(
            verdict([grant(0, 10), alive(6, false)]),
            "leases: early: lease 7 was gone at 7.000 s, before its end at 10.000 s"
        );
        assert_eq!(
            verdict([grant(0, 10), alive(14, true)]),
            "leases: late: lease 7 was alive at 14.000 s, after its end at 13.000 s"
        );
        assert_eq!(
            verdict([grant(0, 10), alive(10, false), alive(12, true)]),
            "leases: revived: lease 7 was gone and came back"
        );
    }

    #[test]
    fn a_revoke_may_end_a_lease_early_and_an_unknown_keepalive_may_extend_it() {
        let gone = ok(1, (6, 7), "alive", Value::Nil, false);
        assert_eq!(
            verdict([grant(0, 10), unknown(2, (3, 4), "revoke", Value::Nil), gone]),
            "pass"
        );
        let late = ok(1, (20, 21), "alive", Value::Nil, true);
        assert_eq!(
            verdict([
                grant(0, 10),
                unknown(2, (3, 4), "keepalive", Value::Nil),
                late
            ]),
            "pass"
        );
    }

    proptest! {
        /// A store that ends a lease within the bounds always passes. A store that ends it outside
        /// fails if some client asked at a time that shows it.
        #[test]
        fn the_moment_at_which_a_lease_ends_decides(
            life in 1_u32..10, refreshed in 0_u32..8, end in 0_u32..40, asked in prop::collection::vec(0_u32..40, 1..6)
        ) {
            // The lease is refreshed between an even second and the next odd one.
            let at = 2 * refreshed;
            let (least, most) = (at + life, at + 1 + life + 2);
            let mut operations = vec![grant(at, i64::from(life))];
            let mut shows = false;
            for (process, moment) in (1_u32..).zip(&asked) {
                let moment = at + 2 + 2 * moment;
                let is_alive = moment < at + 2 + end;
                shows |= is_alive && moment > most || !is_alive && moment + 1 < least;
                operations.push(ok(process, (moment, moment + 1), "alive", Value::Nil, is_alive));
            }
            prop_assert_eq!(verdict(operations) != "pass", shows);
        }
    }
}
