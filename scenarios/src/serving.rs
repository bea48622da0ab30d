//! The verdict on liveness: nodes served whenever a quorum was able, and the cluster converged.

use std::time::Duration;

use quorate_jepsen_style::check::Report;
use quorate_jepsen_style::history::{History, Operation};

use crate::breach::naming_a_node;
use crate::calm::is_answered_since;
use crate::judge::Evidence;
use crate::scenario::{Expect, Scenario};

/// Judges whether a cluster served when it had to, and only then.
#[must_use]
pub fn liveness(scenario: &Scenario, evidence: &Evidence) -> Report {
    let failure = match (&evidence.stall, scenario.expect) {
        (Some(stall), _) => Some(stall.to_string()),
        (None, Expect::Convergence) => not_converged(scenario, evidence),
        (None, Expect::Refusal) => not_refused(evidence),
    };
    failure.map_or_else(Report::pass, |reason| {
        let report = match &evidence.stall {
            None => naming_a_node(reason),
            Some(stall) => {
                let mut report = Report::fail(reason).during(stall.from, stall.until);
                report.origin.node = stall.node.map(|node| node.to_string());
                report
            }
        };
        report.with_witness(evidence.standing.lines().map(str::to_owned))
    })
}

fn not_converged(scenario: &Scenario, evidence: &Evidence) -> Option<String> {
    if let Some(reason) = &evidence.stuck {
        return Some(format!("the cluster did not converge {reason}"));
    }
    // Clients repeat each kind of request until it succeeds, unless their requests are limited.
    let history = evidence.history.as_ref().ok()?;
    let mut functions = scenario.workload.usage().functions.iter();
    let refused = functions.find(|function| always_failed(history, function, evidence.calm_since));
    let refused = refused.filter(|_| scenario.workload.operations.is_none())?;
    Some(format!(
        "the cluster converged, and no {refused} succeeded after the heal"
    ))
}

/// Whether clients made requests of this kind since a moment, and none succeeded.
fn always_failed(history: &History, function: &str, since: Duration) -> bool {
    let mut asked = history.clients().filter(|operation| {
        operation.function.as_str() == function
            && Duration::from_nanos(operation.invoked.nanoseconds) >= since
    });
    let first = asked.next();
    first.is_some_and(|first| !first.is_ok()) && !asked.any(Operation::is_ok)
}

/// A response of a cluster that has lost most copies of its data could lack acknowledged writes.
fn not_refused(evidence: &Evidence) -> Option<String> {
    let mut operations = evidence.history.iter().flat_map(History::clients);
    if operations.any(|operation| is_answered_since(operation, evidence.calm_since)) {
        return Some("a client was served, although most nodes had lost data".to_owned());
    }
    match &evidence.stuck {
        None => Some("the cluster served, although most nodes had lost data".to_owned()),
        Some(_) if evidence.lost_quorum => None,
        Some(reason) => Some(format!("the cluster did not converge {reason}")),
    }
}
