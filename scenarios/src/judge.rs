//! The verdict over a run.
//!
//! The worst part of the verdict decides. `invariants` and `liveness` are about the cluster.
//! `history` is about what clients saw, and `sql` about what the clients of SQL saw. `coverage`
//! checks that the run has shown something.
//!
//! Each part that does not pass names its moment on the clock of the trace, and its node if it has
//! one. The page of the run marks that moment.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_jepsen_style::check::replay::Recording;
use quorate_jepsen_style::check::{Report, Verdict};
use quorate_jepsen_style::history::{History, Moment, Outcome};
use quorate_reports::{Counts, RunDocument, RunReport, text};
use quorate_sim::progress::Stall;
use quorate_sim::seed::Seed;

use crate::calm::is_answered_since;
use crate::scenario::Scenario;
use crate::serving::liveness;
use crate::sql::Record;

/// How many failed requests are shown when no request of their kind succeeded.
const LAST_ATTEMPTS: usize = 5;
/// How many broken invariants and panics are listed.
const MOST_BREACHES: usize = 20;

/// The facts by which a run is judged.
#[derive(Debug, Clone)]
pub struct Evidence {
    /// The requests and answers of all clients, or why there are none.
    pub history: Result<History, String>,
    /// The calls of the clients of SQL, if the run had any.
    pub sql: Option<Record>,
    /// The broken invariants and the panics, in the order of time.
    pub breaches: Vec<Report>,
    /// When clients began to ask.
    pub asked_since: Duration,
    /// When the run ended.
    pub ended: Duration,
    /// Why the cluster did not converge, if it did not.
    pub stuck: Option<String>,
    /// The first time that nodes did not serve, although a quorum was able to.
    pub stall: Option<Stall>,
    /// Whether no quorum was able in the end.
    pub lost_quorum: bool,
    /// When the disturbance was over, in the time of the history.
    pub calm_since: Duration,
    /// The state of each node on a line, if the cluster did not converge.
    pub standing: String,
    /// How often each fault struck.
    pub fired: BTreeMap<String, u64>,
    /// How often nodes reported each kind of event.
    pub told: BTreeMap<String, u64>,
}

impl Evidence {
    /// A history and the reason why the cluster did not converge, without further facts.
    #[must_use]
    pub fn of(history: Result<History, String>, stuck: Option<String>) -> Self {
        Self {
            history,
            sql: None,
            breaches: Vec::new(),
            asked_since: Duration::ZERO,
            ended: Duration::ZERO,
            stuck,
            stall: None,
            lost_quorum: false,
            calm_since: Duration::ZERO,
            standing: String::new(),
            fired: BTreeMap::new(),
            told: BTreeMap::new(),
        }
    }

    /// Moves all times of the history to the clock of the trace. The history began at `begun`.
    #[must_use]
    pub fn on_world_clock(mut self, begun: Duration) -> Self {
        let offset = u64::try_from(begun.as_nanos()).unwrap_or(u64::MAX);
        let later = |moment: Moment| Moment {
            nanoseconds: moment.nanoseconds.saturating_add(offset),
            ..moment
        };
        self.history = self.history.map(|history| {
            // The clients of the whole API count on the clock of the trace by themselves.
            if Recording::is_in(&history) {
                return history;
            }
            let operations = history.into_operations().into_iter();
            operations
                .map(|mut operation| {
                    operation.invoked = later(operation.invoked);
                    operation.ended = operation.ended.map(later);
                    operation
                })
                .collect()
        });
        self.calm_since += begun;
        self.asked_since = begun;
        self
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

/// The verdict, with the reports of all parts. Without a history a run fails if another part
/// failed, and otherwise it was not run.
#[must_use]
pub fn judge(scenario: &Scenario, seed: Seed, evidence: &Evidence) -> Report {
    let mut parts = vec![
        ("invariants", invariants(evidence)),
        (
            "liveness",
            after_the_heal(liveness(scenario, evidence), evidence),
        ),
    ];
    let missing = match &evidence.history {
        Ok(history) => {
            let judged = (scenario.workload.usage().judge)(history, evidence.calm_since);
            parts.push(("history", judged));
            parts.push(("coverage", coverage(scenario, seed, history, evidence)));
            None
        }
        Err(reason) => Some(reason),
    };
    let has_converged = evidence.stuck.is_none();
    parts.extend(
        evidence
            .sql
            .iter()
            .map(|it| ("sql", it.judge(has_converged))),
    );
    let parts = parts.into_iter();
    let mut report = Report::over(parts.map(|(name, part)| (name.to_owned(), part)).collect());
    // A page has one history, and the operations that a report names have to be in it.
    if !shows_sql(&report)
        && let Some(sql) = report.parts.get_mut("sql")
    {
        (sql.details, sql.origin.invocation) = (BTreeMap::new(), None);
    }
    match missing {
        Some(reason) if report.verdict != Verdict::Fail => Report::not_run(reason.clone()),
        _ => report,
    }
}

/// Whether the page of a run shows the clients of SQL, because only they have seen something
/// impossible.
pub(crate) fn shows_sql(report: &Report) -> bool {
    let has_failed = |name| report.parts.get(name).map(|it| it.verdict) == Some(Verdict::Fail);
    has_failed("sql") && !has_failed("history")
}

/// Gives a report that names no moment the time from the heal to the end of the run.
fn after_the_heal(report: Report, evidence: &Evidence) -> Report {
    match report.origin.at {
        None if report.verdict != Verdict::Pass => {
            report.during(evidence.calm_since, evidence.ended)
        }
        _ => report,
    }
}

/// The reasons of the worst verdict, and its evidence in lines.
#[must_use]
pub fn words(report: &Report, history: &History) -> (String, Vec<String>) {
    if report.verdict == Verdict::NotRun {
        return (report.reason.clone(), Vec::new());
    }
    let blamed: Vec<(&String, &Report)> = report
        .parts
        .iter()
        .filter(|(_, part)| part.verdict == report.verdict && part.verdict != Verdict::Pass)
        .collect();
    let reasons: Vec<String> = blamed
        .iter()
        .map(|(name, part)| format!("{name}: {}", part.reason))
        .collect();
    let lines = blamed.iter().flat_map(|(name, part)| {
        let proof = (name.as_str() == "history").then(|| proof(part, history));
        proof.flatten().unwrap_or_else(|| part.witness.clone())
    });
    (reasons.join("; "), lines.collect())
}

/// The wrong answer and the operations that prove it, as a person reads them. `None` if the checker
/// named no answer.
fn proof(report: &Report, history: &History) -> Option<Vec<String>> {
    let run = RunReport::judged("", history, report);
    let said = text::proof(&RunDocument::new(run).judged(history, report))?;
    let said = said.strip_prefix("fail: ").unwrap_or(&said);
    Some(said.lines().map(str::to_owned).collect())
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
    let lines = listed.flat_map(|breach| [vec![line(breach)], breach.witness.clone()].concat());
    let more = evidence.breaches.len().saturating_sub(MOST_BREACHES);
    let more = (more > 0).then(|| format!("and {more} more"));
    Report {
        witness: lines.chain(more).collect(),
        ..first.clone()
    }
}

fn coverage(scenario: &Scenario, seed: Seed, history: &History, evidence: &Evidence) -> Report {
    let is_answered = |function: &str, moment| {
        history.clients().any(|operation| {
            operation.function.as_str() == function && is_answered_since(operation, moment)
        })
    };
    let unanswered_since = |moment| {
        let mut functions = scenario.workload.usage().functions.iter();
        // A workload of a few operations cannot show every kind.
        let is_unlimited = scenario.workload.operations.is_none();
        functions.find(|function| is_unlimited && !is_answered(function, moment))
    };
    let unanswered = |function: &str, when: &str, since| {
        let tried = history
            .clients()
            .filter(|one| one.function.as_str() == function);
        let mut lines: Vec<String> = tried.map(|one| format!("{one}: {}", one.error())).collect();
        lines.drain(..lines.len().saturating_sub(LAST_ATTEMPTS));
        Report::unknown(format!("no {function} was {when}"))
            .during(since, evidence.ended)
            .with_witness(lines)
    };
    if let Some(function) = unanswered_since(Duration::ZERO) {
        return unanswered(function, "ever answered", evidence.asked_since);
    }
    // `liveness` judges a cluster that did not converge. It may be right to answer nothing.
    if evidence.stuck.is_none()
        && let Some(function) = unanswered_since(evidence.calm_since)
    {
        return unanswered(function, "answered after the heal", evidence.calm_since);
    }
    let count = |name: &str| {
        let counted = evidence.fired.get(name).or(evidence.told.get(name));
        counted.copied().unwrap_or(0)
    };
    let not_shown = scenario.not_shown(seed, count);
    not_shown.map_or_else(Report::pass, |reason| {
        let marks = scenario.marks(seed).join(", ");
        Report::unknown(reason)
            .during(evidence.asked_since, evidence.calm_since)
            .with_witness([format!("the faults that count: {marks}")])
    })
}

#[cfg(test)]
mod tests {
    use quorate_jepsen_style::history::read::read;

    use super::*;
    use crate::catalog::find;

    const GOOD: &str = r#"{"process":0,"type":"invoke","f":"put","key":"a","value":1}
{"process":0,"type":"ok","f":"put","key":"a","value":{"revision":2}}
{"process":1,"type":"invoke","f":"get","key":"a"}
{"process":1,"type":"ok","f":"get","key":"a","value":{"revision":2,"kvs":[{"key":"a","value":"1","mod":2}]}}
{"process":2,"type":"invoke","f":"txn","value":{"compare":[{"key":"a","target":"value","result":"=","operand":1}],"then":[{"f":"put","key":"a","value":2},{"f":"put","key":"b","value":3}],"else":[{"f":"get","key":"a"},{"f":"get","key":"b"}]}}
{"process":2,"type":"ok","f":"txn","value":{"revision":3,"succeeded":true,"responses":[{},{}]}}
{"process":1,"type":"invoke","f":"get","value":{"key":"a","end":"c"}}
{"process":1,"type":"ok","f":"get","value":{"revision":3,"kvs":[{"key":"a","value":"2","mod":3},{"key":"b","value":"3","mod":3}]}}
"#;

    fn evidence(history: &str) -> Evidence {
        Evidence {
            fired: [("crash".to_owned(), 1)].into(),
            ..Evidence::of(Ok(read(history.as_bytes(), None).unwrap()), None)
        }
    }

    const SEED: Seed = Seed::new(1);

    /// The verdict of a scenario, or else of a swarm on registers.
    fn verdict(name: &str, evidence: &Evidence) -> Verdict {
        let swarm = Scenario {
            workload: crate::scenario::Workload::default(),
            ..find("swarm").unwrap().clone()
        };
        judge(find(name).unwrap_or(&swarm), SEED, evidence).verdict
    }

    #[test]
    fn sound_run_passes() {
        assert_eq!(verdict("crash", &evidence(GOOD)), Verdict::Pass);
    }

    #[test]
    fn run_without_answers_after_the_heal_is_unknown() {
        let silent = Evidence {
            calm_since: Duration::from_secs(12),
            ..evidence(GOOD)
        };
        let report = judge(find("crash").unwrap(), SEED, &silent);
        assert_eq!(report.verdict, Verdict::Unknown);
        assert_eq!(
            words(&report, &History::default()).0,
            "coverage: no put was answered after the heal"
        );
    }

    #[test]
    fn run_whose_faults_never_fired_is_unknown() {
        assert_eq!(verdict("partitions", &evidence(GOOD)), Verdict::Unknown);
        assert_eq!(verdict("smoke", &evidence(GOOD)), Verdict::Pass);
        let silent = Evidence {
            fired: BTreeMap::new(),
            ..evidence(GOOD)
        };
        assert!(!find("swarm").unwrap().options(SEED).faults.is_empty());
        assert_eq!(verdict("registers", &silent), Verdict::Unknown);
        let mark = find("swarm").unwrap().marks(SEED)[0].to_owned();
        let struck = Evidence {
            fired: [(mark, 1)].into(),
            ..silent
        };
        assert_eq!(verdict("registers", &struck), Verdict::Pass);
    }

    #[test]
    fn cluster_that_does_not_form_is_a_bug_and_not_a_run_that_was_not_made() {
        let never = Evidence {
            history: Err("no client asked anything".to_owned()),
            stuck: Some("in the beginning: n2 knows no leader".to_owned()),
            ..evidence(GOOD)
        };
        let report = judge(find("crash").unwrap(), SEED, &never);
        assert_eq!(report.verdict, Verdict::Fail);
        let nothing = History::default();
        assert!(words(&report, &nothing).0.contains("n2 knows no leader"));
        assert_eq!(verdict("amnesia", &never), Verdict::Fail);
    }

    #[test]
    fn what_was_broken_is_heard_though_the_clients_never_came_back() {
        let lost = Evidence {
            history: Err("the clients did not end".to_owned()),
            ..evidence(GOOD)
        };
        assert_eq!(verdict("crash", &lost), Verdict::NotRun);
        let broken = Evidence {
            breaches: vec![Report::fail("one leader")],
            ..lost
        };
        let report = judge(find("crash").unwrap(), SEED, &broken);
        assert_eq!(report.verdict, Verdict::Fail);
        let nothing = History::default();
        assert_eq!(words(&report, &nothing).0, "invariants: one leader");
    }

    #[test]
    fn stall_fails_and_so_does_a_converged_cluster_that_takes_no_put() {
        let stall = Stall {
            node: None,
            quorum: [].into(),
            from: Duration::ZERO,
            until: Duration::from_secs(6),
        };
        let stalled = Evidence {
            stall: Some(stall),
            ..evidence(GOOD)
        };
        assert_eq!(verdict("crash", &stalled), Verdict::Fail);
        let refused = r#"{"process":0,"type":"invoke","f":"put","key":"a","value":1}
{"process":0,"type":"fail","f":"put","key":"a"}"#;
        assert_eq!(verdict("crash", &evidence(refused)), Verdict::Fail);
    }

    #[test]
    fn after_amnesia_a_cluster_passes_when_it_refuses_to_serve() {
        let forgotten = Evidence {
            stuck: Some("after the heal: n1 knows no leader".to_owned()),
            lost_quorum: true,
            calm_since: Duration::from_secs(1),
            fired: [("disk-stale-image".to_owned(), 2)].into(),
            ..evidence(GOOD)
        };
        assert_eq!(verdict("amnesia", &forgotten), Verdict::Pass);
        let served = Evidence {
            stuck: None,
            ..forgotten.clone()
        };
        assert_eq!(verdict("amnesia", &served), Verdict::Fail);
        // The third node refuses, so that the cluster does not converge. But the other two have
        // answered.
        let late = GOOD.replacen(r#""type":"#, r#""time":2000000000,"type":"#, 2);
        let answered = Evidence {
            history: evidence(&late).history,
            ..forgotten.clone()
        };
        assert_eq!(verdict("amnesia", &answered), Verdict::Fail);
        let must_converge = Evidence {
            lost_quorum: false,
            ..forgotten
        };
        assert_eq!(verdict("amnesia", &must_converge), Verdict::Fail);
    }

    #[test]
    fn run_in_which_no_client_was_answered_is_unknown() {
        let nothing = Evidence {
            history: Ok(History::default()),
            ..evidence(GOOD)
        };
        assert_eq!(verdict("crash", &nothing), Verdict::Unknown);
    }

    #[test]
    fn stale_torn_and_invented_answers_fail_with_their_reason() {
        let whole = r#""kvs":[{"key":"a","value":"2","mod":3},{"key":"b","value":"3","mod":3}]"#;
        let wrong = [
            // The revision before the transaction, which had been answered.
            r#""kvs":[{"key":"a","value":"1","mod":2}]"#,
            // Half of the transaction.
            r#""kvs":[{"key":"a","value":"2","mod":3}]"#,
            // A value that no client has written.
            r#""kvs":[{"key":"a","value":"9","mod":3},{"key":"b","value":"3","mod":3}]"#,
        ];
        let mut histories = wrong.map(|wrong| GOOD.replace(whole, wrong)).to_vec();
        histories.push(GOOD.replace(
            &format!(r#""revision":3,{whole}"#),
            r#""revision":2,"kvs":[{"key":"a","value":"1","mod":2}]"#,
        ));
        histories.push(GOOD.replace(r#""succeeded":true"#, r#""succeeded":false"#));
        for wrong in histories {
            assert_ne!(wrong, GOOD);
            let evidence = evidence(&wrong);
            let report = judge(find("crash").unwrap(), SEED, &evidence);
            assert_eq!(report.verdict, Verdict::Fail, "{wrong}");
            let (reason, lines) = words(&report, &evidence.history.unwrap());
            assert!(reason.starts_with("history: "), "{reason}");
            assert!(!lines.is_empty());
        }
    }

    #[test]
    fn stale_answer_is_told_with_what_was_allowed() {
        let stale = r#"{"process":3,"type":"invoke","f":"get","key":"a"}
{"process":3,"type":"ok","f":"get","key":"a","value":{"revision":2,"kvs":[{"key":"a","value":"1","mod":2}]}}
"#;
        let evidence = evidence(&format!("{GOOD}{stale}"));
        let report = judge(find("crash").unwrap(), SEED, &evidence);
        let (_, lines) = words(&report, &evidence.history.unwrap());
        assert!(
            lines[0].starts_with("client 3 read a = 1, although "),
            "{lines:?}"
        );
        assert_eq!(lines[1], "  allowed: 2; answered: 1");
    }

    #[test]
    fn broken_invariant_panic_and_standstill_each_fail() {
        let stuck = Some("n1 knows no leader".to_owned());
        for broken in [
            Evidence {
                breaches: vec![Report::fail("one leader")],
                ..evidence(GOOD)
            },
            Evidence {
                breaches: vec![Report::fail("n1 panicked")],
                ..evidence(GOOD)
            },
            Evidence {
                stuck,
                ..evidence(GOOD)
            },
        ] {
            assert_eq!(verdict("crash", &broken), Verdict::Fail);
        }
    }
}
