//! The verdict over a run. Its worst part decides.
//!
//! | part | what it judges |
//! |---|---|
//! | `invariants` | the nodes from inside, and their panics |
//! | `liveness` | whether the cluster served when it had to |
//! | `history` | every field of every response of the etcd API, by the order of revisions |
//! | `linearizability` | the puts and gets of single keys, by a search that trusts no revision |
//! | `sql` | what the clients of SQL saw |
//! | `coverage` | whether the run has shown something |
//!
//! Each part that does not pass names its moment on the clock of the trace, and its node if it has
//! one. The page of the run marks that moment.

use std::collections::BTreeMap;

use quorate_jepsen_style::check::etcd::{EtcdApi, Recording, Registers};
use quorate_jepsen_style::check::{Checker as _, Report, Verdict};
use quorate_jepsen_style::history::{History, Outcome};
use quorate_reports::{Counts, RunDocument, RunReport, text};

use crate::judge::serving::{coverage, liveness};
use crate::scenario::Setup;
use crate::worlds::evidence::Evidence;

mod serving;
#[cfg(test)]
mod tests;

/// How many broken invariants and panics are listed.
const MOST_BREACHES: usize = 20;

/// The verdict over a run.
#[derive(Debug, Clone)]
pub struct Judgement {
    /// The verdict, with the reports of all parts.
    pub report: Report,
    /// The history that a page shows: that of the first part that has failed, of `history`,
    /// `linearizability` and `sql`. If none has failed, it has all calls of the etcd API.
    pub history: History,
}

/// Judges a run. Without a history a run fails if another part failed, and otherwise it was not
/// run.
#[must_use]
pub fn judge(setup: &Setup<'_>, evidence: &Evidence) -> Judgement {
    let first = judge_one_history(setup, evidence);
    let sequel = evidence
        .sequel
        .as_ref()
        .map(|it| judge_one_history(setup, it));
    match sequel.map(|sequel| (first.report.verdict, sequel.report.verdict, sequel)) {
        None | Some((Verdict::Fail, ..) | (_, Verdict::Pass, _)) => first,
        Some((.., sequel)) => sequel,
    }
}

/// Judges the part of a run before a disaster, or the part after it.
fn judge_one_history(setup: &Setup<'_>, evidence: &Evidence) -> Judgement {
    let mut parts = BTreeMap::from([("invariants".to_owned(), invariants(evidence))]);
    let mut of_clients = Vec::new();
    let calls = evidence.history.clone().and_then(|history| {
        let (calls, registers) = (Recording::of(&history)?, Registers::of(&history)?);
        parts.insert("coverage".to_owned(), coverage(setup, &calls, evidence));
        of_clients.push(("history", EtcdApi.check(&history), history));
        of_clients.push(("linearizability", registers.judge(), registers.history));
        Ok(calls)
    });
    if let Some(sql) = &evidence.sql {
        of_clients.push(("sql", sql.judge(evidence.stuck.is_none()), sql.history()));
    }
    let none = Recording::default();
    let served = liveness(
        setup.scenario.expect,
        calls.as_ref().unwrap_or(&none),
        evidence,
    );
    parts.insert("liveness".to_owned(), served);

    let failed = (0..of_clients.len()).filter(|it| of_clients[*it].1.verdict == Verdict::Fail);
    let shown = failed
        .min_by_key(|it| {
            of_clients[*it]
                .1
                .origin
                .at
                .unwrap_or(std::time::Duration::MAX)
        })
        .unwrap_or(0);
    let mut history = History::default();
    for (place, (name, mut part, judged)) in of_clients.into_iter().enumerate() {
        if place == shown {
            history = judged;
        } else if part.verdict != Verdict::Pass {
            // A page has one history, and the operations that a report names have to be in it.
            (part.details, part.origin.invocation) = (BTreeMap::new(), None);
        }
        parts.insert(name.to_owned(), part);
    }
    let report = match (Report::over(parts), calls) {
        (report, Err(reason)) if report.verdict != Verdict::Fail => Report::not_run(reason),
        (report, _) => report,
    };
    Judgement { report, history }
}

impl Judgement {
    /// The reasons of the worst verdict, and its evidence in lines.
    #[must_use]
    pub fn words(&self) -> (String, Vec<String>) {
        let verdict = self.report.verdict;
        if matches!(verdict, Verdict::NotRun | Verdict::Pass) {
            return (self.report.reason.clone(), Vec::new());
        }
        let parts = self.report.parts.iter();
        let blamed = parts.filter(|(_, part)| part.verdict == verdict);
        let reasons = blamed
            .clone()
            .map(|(name, part)| format!("{name}: {}", part.reason));
        let lines = blamed.flat_map(|(_, part)| self.proof(part).unwrap_or(part.evidence.clone()));
        (Vec::from_iter(reasons).join("; "), lines.collect())
    }

    /// The wrong response and the operations that prove it, as a person reads them. `None` unless
    /// the part names such operations.
    fn proof(&self, part: &Report) -> Option<Vec<String>> {
        let run = RunReport::judged("", &self.history, part);
        let said = text::proof(&RunDocument::new(run).judged(&self.history, part))?;
        let said = said.strip_prefix("fail: ").unwrap_or(&said);
        Some(said.lines().map(str::to_owned).collect())
    }
}

/// The operations of all clients by outcome.
#[must_use]
pub fn counts(history: &History) -> Counts {
    let with = |outcome| {
        history
            .clients()
            .filter(|operation| operation.outcome == outcome)
            .count() as u64
    };
    Counts {
        ok: with(Outcome::Ok),
        failed: with(Outcome::Failed),
        unknown: with(Outcome::Unknown),
    }
}

/// Fails with the first breach, because later ones often only follow from it.
fn invariants(evidence: &Evidence) -> Report {
    let Some(first) = evidence.breaches.first() else {
        return Report::pass();
    };
    let line = |breach: &Report| {
        let seconds = breach.origin.at.unwrap_or_default().as_secs_f64();
        let node = breach.origin.node.as_deref().unwrap_or("no node");
        format!("at {seconds:.6} on {node}: {}", breach.reason)
    };
    let listed = evidence.breaches.iter().take(MOST_BREACHES);
    let lines = listed.flat_map(|breach| [vec![line(breach)], breach.evidence.clone()].concat());
    let more = evidence.breaches.len().saturating_sub(MOST_BREACHES);
    let more = (more > 0).then(|| format!("and {more} more"));
    Report {
        evidence: lines.chain(more).collect(),
        ..first.clone()
    }
}
