//! Many requests of unknown outcome at once. Later reads tell which of them took effect.

#![allow(
    clippy::unwrap_used,
    reason = "a test may panic on an impossible state"
)]

use std::fmt::Write as _;

use quorate_jepsen_style::check::linear::{Bounds, Linearizability};
use quorate_jepsen_style::check::{Checker, Verdict};
use quorate_jepsen_style::history::read::read;
use quorate_jepsen_style::model::etcd::Etcd;

/// Adds a put of unknown outcome to a history.
fn lose_put(events: &mut String, number: usize, key: &str) {
    let process = number + 10;
    let put = format!(r#""f":"put","key":"{key}","value":{number}"#);
    for kind in ["invoke", "info"] {
        writeln!(events, r#"{{"process":{process},"type":"{kind}",{put}}}"#).unwrap();
    }
}

/// The verdict on a history, with far too little memory for a search.
fn judged(events: &str) -> Verdict {
    let history = read(events.as_bytes(), None).unwrap();
    let bounds = Bounds::generous().remembering(1 << 20);
    let checker = Linearizability::of(Etcd::default()).within(bounds);
    checker.check(&history).verdict
}

/// Twenty puts have an unknown outcome, and five of them took effect. Only the revisions of the
/// first two are visible. A reader saw the keys after the other three.
fn lost_puts(seen: &str) -> String {
    let mut events = String::new();
    for number in 0..20 {
        lose_put(&mut events, number, ["a", "b", "c"][number % 3]);
    }
    let asked = r#""f":"get","value":{"key":"a","end":"d"}"#;
    writeln!(events, r#"{{"process":1,"type":"invoke",{asked}}}"#).unwrap();
    let answered = format!(r#""f":"get","value":{{"revision":6,"kvs":[{seen}]}}"#);
    writeln!(events, r#"{{"process":1,"type":"ok",{answered}}}"#).unwrap();
    events
}

fn key(key: &str, value: u32, modified: u32, version: u32) -> String {
    format!(r#"{{"key":"{key}","value":"{value}","mod":{modified},"version":{version}}}"#)
}

fn verdict(seen: &[String]) -> Verdict {
    judged(&lost_puts(&seen.join(",")))
}

#[test]
fn later_reads_tell_which_unknown_puts_took_effect() {
    let seen = [key("a", 18, 4, 2), key("b", 4, 5, 1), key("c", 11, 6, 2)];
    assert_eq!(verdict(&seen), Verdict::Pass);
}

#[test]
fn a_read_that_no_unknown_put_explains_fails() {
    // Four of the five must have changed `a` and `c`, and one changed `b`.
    let too_many = [key("a", 18, 4, 2), key("b", 4, 5, 2), key("c", 11, 6, 2)];
    assert_eq!(verdict(&too_many), Verdict::Fail);
    let of_another_key = [key("a", 18, 4, 2), key("b", 6, 5, 1), key("c", 11, 6, 2)];
    assert_eq!(verdict(&of_another_key), Verdict::Fail);
    let twice = [key("a", 18, 4, 2), key("b", 4, 4, 1), key("c", 11, 6, 2)];
    assert_eq!(verdict(&twice), Verdict::Fail);
}

/// Many puts of one key have an unknown outcome. The version that is read at the end tells how many
/// took effect.
fn lost_puts_of_one_key(lost: usize, seen: &str) -> Verdict {
    let mut events = String::new();
    for number in 0..lost {
        lose_put(&mut events, number, "a");
    }
    let revision = lost / 2 + 2;
    for (kind, answer) in [
        ("invoke", String::new()),
        (
            "ok",
            format!(r#","value":{{"revision":{revision},"kvs":[{seen}]}}"#),
        ),
    ] {
        writeln!(
            events,
            r#"{{"process":1,"type":"{kind}","f":"get","key":"a"{answer}}}"#
        )
        .unwrap();
    }
    judged(&events)
}

#[test]
fn unknown_puts_without_readers_are_interchangeable() {
    let seen = |value, version| {
        format!(r#"{{"key":"a","value":"{value}","create":2,"mod":22,"version":{version}}}"#)
    };
    assert_eq!(lost_puts_of_one_key(40, &seen(39, 21)), Verdict::Pass);
    assert_eq!(lost_puts_of_one_key(40, &seen(0, 21)), Verdict::Pass);
    assert_eq!(lost_puts_of_one_key(40, &seen(39, 20)), Verdict::Fail);
    assert_eq!(lost_puts_of_one_key(40, &seen(40, 21)), Verdict::Fail);
}

/// Nine puts to different keys have an unknown outcome. A reader saw that five took effect, but not
/// in which order. There are 15,120 orders.
#[test]
fn thousands_of_orders_of_unknown_puts_are_followed_at_once() {
    let verdict = |seen: &[u32]| {
        let mut events = String::new();
        for number in 0..9 {
            lose_put(&mut events, number, &format!("a{number}"));
        }
        let kvs = seen
            .iter()
            .map(|number| format!(r#"{{"key":"a{number}","value":"{number}"}}"#));
        let kvs = kvs.collect::<Vec<_>>().join(",");
        let asked = r#""f":"get","value":{"key":"a","end":"b"}"#;
        writeln!(events, r#"{{"process":1,"type":"invoke",{asked}}}"#).unwrap();
        let answered = format!(r#""f":"get","value":{{"revision":6,"kvs":[{kvs}]}}"#);
        writeln!(events, r#"{{"process":1,"type":"ok",{answered}}}"#).unwrap();
        judged(&events)
    };
    assert_eq!(verdict(&[0, 2, 4, 6, 8]), Verdict::Pass);
    // Four puts cannot make five revisions.
    assert_eq!(verdict(&[0, 2, 4, 6]), Verdict::Fail);
}

/// Forty-eight requests wait during a partition. Every other one is a transaction that builds on
/// the put before it. Three pairs of four take effect, and `surplus` is added to one version.
fn lost_pairs(surplus: u32) -> Verdict {
    let mut events = String::new();
    let (mut revision, mut keys) = (1, [(0, 0, 0, 0); 3]);
    for number in (0..48).step_by(2) {
        let (one, other) = (number / 2 % 3, (number / 2 + 1) % 3);
        lose_put(&mut events, number, &format!("a{one}"));
        let next = number + 1;
        let compare =
            format!(r#"{{"key":"a{one}","target":"value","result":"=","operand":{number}}}"#);
        let put = format!(r#"{{"f":"put","key":"a{other}","value":{next}}}"#);
        let txn =
            format!(r#""f":"txn","value":{{"compare":[{compare}],"then":[{put}],"else":[]}}"#);
        for kind in ["invoke", "info"] {
            let process = next + 10;
            writeln!(events, r#"{{"process":{process},"type":"{kind}",{txn}}}"#).unwrap();
        }
        if number % 8 != 4 {
            for (key, value) in [(one, number), (other, next)] {
                revision += 1;
                let (_, create, _, version) = keys[key];
                let create = if version == 0 { revision } else { create };
                keys[key] = (value, create, revision, version + 1);
            }
        }
    }
    keys[0].3 += surplus;
    let kvs = (0..).zip(keys).map(|(key, (value, create, modified, version))| {
        format!(r#"{{"key":"a{key}","value":{value},"create":{create},"mod":{modified},"version":{version}}}"#)
    });
    let kvs = kvs.collect::<Vec<_>>().join(",");
    let asked = r#""f":"get","value":{"key":"a","end":"b"}"#;
    writeln!(events, r#"{{"process":1,"type":"invoke",{asked}}}"#).unwrap();
    let answered = format!(r#""f":"get","value":{{"revision":{revision},"kvs":[{kvs}]}}"#);
    writeln!(events, r#"{{"process":1,"type":"ok",{answered}}}"#).unwrap();
    judged(&events)
}

#[test]
fn a_sample_of_too_many_orders_can_pass_a_history_and_never_fails_one() {
    assert_eq!(lost_pairs(0), Verdict::Pass);
    assert_eq!(lost_pairs(1), Verdict::Unknown);
}
