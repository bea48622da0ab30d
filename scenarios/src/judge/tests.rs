//! Evidence that is made by hand, and its verdict.

use std::time::Duration;

use quorate_jepsen_style::check::etcd::{
    Call, Conditions, Error, Found, Header, KeyValue, Keys, Op, Put, Range, Request, Response,
    SECOND, Target,
};
use quorate_sim::progress::Stall;
use quorate_sim::seed::Seed;

use super::*;
use crate::scenario::catalog::find;
use crate::scenario::engine::EngineName;

/// A call at `second` that gets this response at a revision.
fn call(second: u64, op: Op, revision: i64, response: Response) -> Call {
    let header = Header {
        cluster: 9,
        member: 1,
        revision,
        term: 1,
    };
    Call {
        node: "n1".to_owned(),
        connection: None,
        login: None,
        metadata: String::new(),
        request: Request::Kv(op),
        began: second * SECOND,
        ended: second * SECOND + 1,
        result: Ok((header, response)),
    }
}

/// Writes the number of a revision to the key `a`.
fn put(second: u64, revision: i64) -> Call {
    let put = Put::of("a", revision.to_string(), 0);
    call(second, Op::Put(put), revision, Response::Put(None))
}

fn read_a() -> Range {
    Range::of(Keys::one("a"))
}

/// The key `a` as the put of a revision has left it.
fn found(revision: i64) -> Response {
    let kv = KeyValue {
        key: "a".to_owned(),
        value: revision.to_string(),
        created: 2,
        modified: revision,
        version: revision - 1,
        lease: 0,
    };
    Response::Get(Found {
        kvs: vec![kv],
        count: 1,
        more: false,
    })
}

fn good() -> Vec<Call> {
    let txn = Op::provided("a", Target::Version(2), Op::Get(read_a()), None);
    vec![
        put(1, 2),
        put(2, 3),
        call(3, Op::Get(read_a()), 3, found(3)),
        call(4, txn, 3, Response::Txn(true, vec![(3, found(3))])),
    ]
}

/// The good calls, and one more.
fn good_and(last: Call) -> Evidence {
    evidence([good(), vec![last]].concat())
}

fn evidence(calls: Vec<Call>) -> Evidence {
    let conditions = Conditions {
        revision: 1,
        ..Conditions::default()
    };
    Evidence {
        fired: [("crash".to_owned(), 1)].into(),
        ..Evidence::of(Ok(Recording { conditions, calls }.history()), None)
    }
}

fn setup(name: &str) -> Setup<'static> {
    Setup::new(find(name).unwrap(), Seed::new(1), EngineName::Madsim)
}

fn verdict(name: &str, evidence: &Evidence) -> Verdict {
    judge(&setup(name), evidence).report.verdict
}

/// The verdict of the scenario `crash`, with its reasons.
fn said(evidence: &Evidence) -> String {
    let judgement = judge(&setup("crash"), evidence);
    format!("{}: {}", judgement.report.verdict, judgement.words().0)
}

#[test]
fn sound_run_passes_under_both_judges_of_keys() {
    let report = judge(&setup("crash"), &evidence(good())).report;
    assert_eq!(report.verdict, Verdict::Pass, "{report}");
    for part in ["history", "linearizability"] {
        assert_eq!(report.parts[part].verdict, Verdict::Pass);
    }
}

#[test]
fn run_without_responses_after_the_heal_is_unknown() {
    let silent = Evidence {
        healed_at: Duration::from_secs(12),
        ..evidence(good())
    };
    let expected = "unknown: coverage: no put has succeeded after the heal";
    assert_eq!(said(&silent), expected);
    assert_eq!(verdict("crash", &evidence(Vec::new())), Verdict::Unknown);
}

#[test]
fn serializable_read_does_not_show_that_a_cluster_serves() {
    let local = Range {
        serializable: true,
        ..read_a()
    };
    let local = call(9, Op::Get(local), 4, found(4));
    let partly = Evidence {
        healed_at: Duration::from_secs(4),
        ..evidence([good(), vec![put(8, 4), local]].concat())
    };
    let expected = "unknown: coverage: no get has succeeded after the heal";
    assert_eq!(said(&partly), expected);
}

#[test]
fn run_whose_faults_never_fired_is_unknown() {
    assert_eq!(verdict("partitions", &evidence(good())), Verdict::Unknown);
    assert_eq!(verdict("smoke", &evidence(good())), Verdict::Pass);
    let silent = Evidence {
        fired: BTreeMap::new(),
        ..evidence(good())
    };
    assert_eq!(verdict("swarm", &silent), Verdict::Unknown);
    let struck = Evidence {
        fired: [(setup("swarm").marks()[0].to_owned(), 1)].into(),
        ..silent
    };
    assert_eq!(verdict("swarm", &struck), Verdict::Pass);
}

#[test]
fn cluster_that_does_not_form_is_a_bug_and_not_a_run_that_was_not_made() {
    let never = Evidence::unformed("n2 knows no leader");
    let expected =
        "fail: liveness: the cluster did not converge in the beginning: n2 knows no leader";
    assert_eq!(said(&never), expected);
    assert_eq!(verdict("amnesia", &never), Verdict::Fail);
}

#[test]
fn broken_invariant_fails_the_run_although_the_clients_never_came_back() {
    let lost = Evidence::of(Err("the clients did not end".to_owned()), None);
    assert_eq!(verdict("crash", &lost), Verdict::NotRun);
    let broken = Evidence {
        breaches: vec![Report::fail("one leader")],
        ..lost
    };
    assert_eq!(said(&broken), "fail: invariants: one leader");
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
        ..evidence(good())
    };
    assert_eq!(verdict("crash", &stalled), Verdict::Fail);
    let error = Error {
        code: "Unavailable".to_owned(),
        text: "etcdserver: no leader".to_owned(),
        not_sent: false,
    };
    let refused = Evidence {
        healed_at: Duration::from_secs(3),
        ..good_and(Call {
            result: Err(error),
            ..put(5, 4)
        })
    };
    let expected = "fail: liveness: the cluster converged, and no put succeeded after the heal";
    assert_eq!(said(&refused), expected);
}

#[test]
fn after_amnesia_a_cluster_passes_when_it_refuses_to_serve() {
    let forgotten = Evidence {
        stuck: Some("after the heal: n1 knows no leader".to_owned()),
        lost_quorum: true,
        healed_at: Duration::from_secs(5),
        fired: [("disk-stale-image".to_owned(), 2)].into(),
        ..evidence(good())
    };
    assert_eq!(verdict("amnesia", &forgotten), Verdict::Pass);
    let converged = Evidence {
        stuck: None,
        ..forgotten.clone()
    };
    assert_eq!(verdict("amnesia", &converged), Verdict::Fail);
    // The third node refuses, so that the cluster does not converge. But the other two have served.
    let served = Evidence {
        history: good_and(put(6, 4)).history,
        ..forgotten.clone()
    };
    assert_eq!(verdict("amnesia", &served), Verdict::Fail);
    let must_converge = Evidence {
        lost_quorum: false,
        ..forgotten
    };
    assert_eq!(verdict("amnesia", &must_converge), Verdict::Fail);
}

#[test]
fn stale_and_invented_responses_fail_under_both_judges() {
    for (revision, shown) in [(2, 2), (3, 2), (3, 9)] {
        let wrong = good_and(call(5, Op::Get(read_a()), revision, found(shown)));
        let (reason, lines) = judge(&setup("crash"), &wrong).words();
        let has_both = reason.starts_with("history: ") && reason.contains("; linearizability: ");
        assert!(has_both && !lines.is_empty(), "{reason}");
    }
}

#[test]
fn stale_value_behind_an_invented_revision_is_told_with_what_was_allowed() {
    let lying = good_and(call(5, Op::Get(read_a()), 99, found(2)));
    let (reason, lines) = judge(&setup("crash"), &lying).words();
    assert!(reason.starts_with("linearizability: "), "{reason}");
    assert!(lines[0].contains(" read a = 2, although "), "{lines:?}");
    assert!(lines[1].starts_with("  allowed: 3; "), "{lines:?}");
}

#[test]
fn broken_invariant_and_standstill_each_fail_and_etcd_is_judged_for_safety_alone() {
    let broken = Evidence {
        breaches: vec![Report::fail("n1 panicked")],
        ..evidence(good())
    };
    let stuck = Evidence {
        stuck: Some("n1 knows no leader".to_owned()),
        ..evidence(good())
    };
    for (mut evidence, of_etcd) in [(broken, Verdict::Fail), (stuck, Verdict::Unknown)] {
        assert_eq!(verdict("crash", &evidence), Verdict::Fail);
        evidence.is_etcd = true;
        assert_eq!(verdict("crash", &evidence), of_etcd);
    }
}
