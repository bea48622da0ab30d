//! The greatest and smallest numbers of a recording. No checker may panic on them, and their sums
//! must be right.

#![allow(
    clippy::unwrap_used,
    reason = "a test may panic on an impossible state"
)]

use quorate_jepsen_style::check::etcd::Recording;
use quorate_jepsen_style::check::linear::Linearizability;
use quorate_jepsen_style::check::{Checker, Verdict, named};
use quorate_jepsen_style::history::read::{edn_value, read};
use quorate_jepsen_style::history::{Event, EventKind, History, Name, Process, Value};
use quorate_jepsen_style::model::lock::{Ends, Lock};

const MAX: i64 = i64::MAX;
const MIN: i64 = i64::MIN;

/// Sequential operations: function, argument and response.
fn history(operations: &[(&str, Value, Value)]) -> History {
    let event = |kind, function: &str, value: &Value| Event {
        process: Process::Client(1),
        kind,
        function: Name::from(function),
        key: Value::Nil,
        value: value.clone(),
        nanoseconds: 0,
        details: None,
    };
    let events = operations.iter().flat_map(|(function, asked, answered)| {
        [
            event(EventKind::Invoke, function, asked),
            event(EventKind::Ok, function, answered),
        ]
    });
    History::from_events(events).unwrap()
}

/// Runs a checker without a guard, so that a panic fails the test.
fn verdict(checker: &dyn Checker, operations: &[(&str, Value, Value)]) -> Verdict {
    checker.check(&history(operations)).verdict
}

fn add(number: i64) -> (&'static str, Value, Value) {
    ("add", number.into(), Value::Nil)
}

fn shows(response: impl Into<Value>) -> (&'static str, Value, Value) {
    ("read", Value::Nil, response.into())
}

#[test]
fn a_counter_can_exceed_64_bits() {
    let counter = named("counter").unwrap();
    let checker = counter.as_ref();
    let there_and_back = [add(MAX), add(MAX), add(-MAX), shows(MAX)];
    assert_eq!(verdict(checker, &there_and_back), Verdict::Pass);
    let lost = [add(MAX), add(MAX), shows(MAX)];
    assert_eq!(verdict(checker, &lost), Verdict::Fail);
    let wrapped = [add(MAX), add(1), shows(MIN)];
    assert_eq!(verdict(checker, &wrapped), Verdict::Fail);
}

#[test]
fn the_total_of_a_bank_can_exceed_64_bits() {
    let bank = named("bank").unwrap();
    let of = |one: i64, other: i64| {
        shows(Value::map([
            (1.into(), one.into()),
            (2.into(), other.into()),
        ]))
    };
    let moved = [of(MAX, MAX - 1), of(MAX - 1, MAX)];
    assert_eq!(verdict(bank.as_ref(), &moved), Verdict::Pass);
    let lost = [of(MAX, MAX), of(MAX, 0)];
    assert_eq!(verdict(bank.as_ref(), &lost), Verdict::Fail);
}

#[test]
fn a_lock_grants_nothing_after_the_greatest_token() {
    let log = format!(
        "{{\"process\":1,\"type\":\"invoke\",\"f\":\"acquire\"}}
         {{\"process\":1,\"type\":\"ok\",\"f\":\"acquire\",\"value\":{MAX}}}
         {{\"process\":2,\"type\":\"invoke\",\"f\":\"acquire\"}}
         {{\"process\":1,\"type\":\"invoke\",\"f\":\"use\",\"value\":{MAX}}}
         {{\"process\":1,\"type\":\"ok\",\"f\":\"use\",\"value\":false}}"
    );
    let history = read(log.as_bytes(), None).unwrap();
    let lock = Linearizability::of(Lock::ending(Ends::ByExpiry));
    assert_eq!(lock.check(&history).verdict, Verdict::Fail);
}

#[test]
fn extreme_revisions_do_not_pass() {
    let edn = |text: &str| edn_value(text).unwrap();
    for revision in [MIN, MAX] {
        let request = edn(r#"{:request {:kv {:put {:key "a" :value "1"}}}}"#);
        let header = format!("{{:cluster 7 :member 1 :term 1 :revision {revision}}}");
        let history = history(&[
            ("conditions", edn("{:revision 1}"), Value::Nil),
            ("put", request, edn(&format!("[{header} {{:put nil}}]"))),
        ]);
        let recording = Recording::of(&history).unwrap();
        assert_ne!(recording.judge().verdict, Verdict::Pass);
        assert_eq!(recording.order().objects[0].order, []);
    }
}
