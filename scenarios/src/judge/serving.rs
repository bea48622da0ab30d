//! The verdicts on liveness and coverage. Nodes served whenever a quorum was able, the cluster
//! converged, and the run has shown what its scenario is about.

use std::time::Duration;

use quorate_jepsen_style::check::etcd::{Call, Recording};
use quorate_jepsen_style::check::{Report, Verdict};
use quorate_sim::faults::Kind;

use crate::scenario::names::BRANCHED;
use crate::scenario::{Expect, Setup};
use crate::worlds::breach::naming_a_node;
use crate::worlds::evidence::Evidence;

/// The kinds of calls that show what a cluster has kept. Clients repeat each after the heal until
/// it succeeds.
const FINAL_CALLS: [&str; 3] = ["put", "get", "txn"];
/// How many failed calls are shown when no call of their kind succeeded.
const LAST_ATTEMPTS: usize = 5;

/// Judges whether a cluster served when it had to, and only then.
pub(crate) fn liveness(expect: Expect, calls: &Recording, evidence: &Evidence) -> Report {
    let mut report = if let Some(stall) = &evidence.stall {
        let mut report = Report::fail(stall.to_string()).during(stall.from, stall.until);
        report.origin.node = stall.node.map(|node| node.to_string());
        report
    } else {
        let failure = match expect {
            Expect::Convergence => not_converged(calls, evidence),
            Expect::Refusal => not_refused(calls, evidence),
        };
        let Some(reason) = failure else {
            return Report::pass();
        };
        naming_a_node(reason).during(evidence.healed_at, evidence.ended)
    };
    if evidence.is_etcd {
        // That is no bug of safety. But nobody has seen what the cluster has kept.
        report.verdict = Verdict::Unknown;
    }
    report.with_evidence(evidence.standing.lines().map(str::to_owned))
}

fn not_converged(calls: &Recording, evidence: &Evidence) -> Option<String> {
    if let Some(reason) = &evidence.stuck {
        return Some(format!("the cluster did not converge {reason}"));
    }
    let always_failed = |kind: &&str| {
        let made = of_kind(calls, kind, evidence.healed_at);
        !made.is_empty() && made.iter().all(|call| call.result.is_err())
    };
    let refused = FINAL_CALLS.into_iter().find(always_failed)?;
    Some(format!(
        "the cluster converged, and no {refused} succeeded after the heal"
    ))
}

/// A response of a cluster that has lost most copies of its data could lack acknowledged writes.
fn not_refused(calls: &Recording, evidence: &Evidence) -> Option<String> {
    if needing_a_quorum(calls, evidence.healed_at).any(|call| call.result.is_ok()) {
        return Some("a client was served, although most nodes had lost data".to_owned());
    }
    match &evidence.stuck {
        None => Some("the cluster served, although most nodes had lost data".to_owned()),
        Some(_) if evidence.lost_quorum => None,
        Some(reason) => Some(format!("the cluster did not converge {reason}")),
    }
}

/// Judges whether the run has shown something: responses, and the effects of its faults.
pub(crate) fn coverage(setup: &Setup<'_>, calls: &Recording, evidence: &Evidence) -> Report {
    // `liveness` judges a cluster that did not converge. It may be right to serve nothing.
    let (since, when) = match evidence.stuck {
        None => (evidence.healed_at, "after the heal"),
        Some(_) => (evidence.asked_since, "in the whole run"),
    };
    for kind in FINAL_CALLS {
        let made = of_kind(calls, kind, since);
        let errors = made.iter().map(|call| {
            let error = call.result.as_ref().err()?;
            Some(format!("{call}: {}", error.text))
        });
        if let Some(mut lines) = errors.collect::<Option<Vec<_>>>() {
            lines.drain(..lines.len().saturating_sub(LAST_ATTEMPTS));
            return Report::unknown(format!("no {kind} has succeeded {when}"))
                .during(since, evidence.ended)
                .with_evidence(lines);
        }
    }
    not_struck(setup, evidence).map_or_else(Report::pass, |reason| {
        let marks = setup.marks().join(", ");
        Report::unknown(reason)
            .during(evidence.asked_since, evidence.healed_at)
            .with_evidence([format!("the faults that count: {marks}")])
    })
}

/// Why the counts of a run do not show what its scenario is about, if they do not.
fn not_struck(setup: &Setup<'_>, evidence: &Evidence) -> Option<String> {
    let count = |name: &str| {
        let counted = evidence.fired.get(name).or(evidence.told.get(name));
        counted.copied().unwrap_or(0)
    };
    let (scenario, taken) = (setup.scenario, count(BRANCHED));
    if let Some(branch) = scenario.branches.get(taken as usize) {
        return Some(format!("the moment of the branch {branch} has not come"));
    }
    // After a branch other faults strike than the scenario has planned.
    let (marks, needs) = match taken > 0 && setup.may_aim() {
        true => (Kind::all().flat_map(Kind::strikes).copied().collect(), None),
        false => (setup.marks(), Some(&scenario.needs)),
    };
    if !marks.is_empty() && marks.iter().all(|mark| count(mark) == 0) {
        return Some("no fault of the scenario has struck".to_owned());
    }
    let mut needs = needs?.iter();
    let (name, least) = needs.find(|(name, least)| count(name) < **least)?;
    Some(format!(
        "the count of {name} is {}, and the scenario needs {least}",
        count(name)
    ))
}

/// The linearizable calls that began at a moment or later. A node serves other calls alone.
fn needing_a_quorum(recording: &Recording, since: Duration) -> impl Iterator<Item = &Call> {
    recording.calls.iter().filter(move |call| {
        Duration::from_nanos(call.began) >= since
            && call.request.is_linearizable(&recording.conditions)
    })
}

fn of_kind<'a>(recording: &'a Recording, kind: &str, since: Duration) -> Vec<&'a Call> {
    let calls = needing_a_quorum(recording, since);
    calls.filter(|call| call.kind() == kind).collect()
}
