//! Generated runs of any size: eight clients read and write three registers.
//!
//! A checker judges small runs. To explain a failure among a hundred thousand operations takes it
//! minutes, so that for large runs the wrong response is named here.

use quorate_jepsen_style::check::linear::Linearizability;
use quorate_jepsen_style::check::{Checker, Report, Verdict};
use quorate_jepsen_style::history::{Details, History, Moment, Operation, Outcome, Process, Value};
use quorate_jepsen_style::model::register::Register;
use quorate_jepsen_style::random::Random;
use quorate_reports::document::{
    Component, Fault, Impairment, LogLine, Message, Node, Order, Role, Span,
};
use quorate_reports::{RunDocument, RunReport};
use serde_json::json;

const CLIENTS: u64 = 8;
const MILLISECOND: u64 = 1_000_000;

/// The kind of a generated run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Story {
    /// Every response is right.
    Sound,
    /// One read in the middle returns what had been replaced.
    Stale,
}

/// An operation before its events are numbered: nanoseconds of its call, its effect and its return.
struct Drawn {
    times: [u64; 3],
    process: u32,
    key: &'static str,
    writes: Option<i64>,
    outcome: Outcome,
}

fn draw(count: usize, random: &mut Random) -> Vec<Drawn> {
    let mut free = [0_u64; CLIENTS as usize];
    let mut process: Vec<u32> = (0..CLIENTS as u32).collect();
    let mut drawn = Vec::with_capacity(count);
    let mut now = 0;
    for number in 0..count {
        let client = random.below(CLIENTS) as usize;
        now += random.below(3 * MILLISECOND);
        let called = now.max(free[client]) + 1;
        let effect = called + 1 + random.below(8 * MILLISECOND);
        let returned = effect + 1 + random.below(4 * MILLISECOND);
        let outcome = match random.below(100) {
            0 => Outcome::Unknown,
            1 => Outcome::Failed,
            _ => Outcome::Ok,
        };
        drawn.push(Drawn {
            times: [called, effect, returned],
            process: process[client],
            key: ["x", "y", "z"][random.below(3) as usize],
            writes: (random.below(2) == 0).then_some(number as i64 + 1),
            outcome,
        });
        free[client] = returned;
        if outcome == Outcome::Unknown {
            process[client] += CLIENTS as u32;
        }
    }
    drawn.sort_by_key(|one| one.times[0]);
    drawn
}

/// Responses by the order of effects.
fn responses(drawn: &[Drawn], story: Story) -> (Vec<Value>, Order, Option<usize>) {
    let mut order: Vec<usize> = (0..drawn.len()).collect();
    order.sort_by_key(|number| drawn[*number].times[1]);
    let mut registers: [(&str, Vec<i64>); 3] = ["x", "y", "z"].map(|key| (key, vec![0]));
    let mut responses = vec![Value::Nil; drawn.len()];
    let mut found = Order::default();
    let mut stale = None;
    for (place, number) in order.into_iter().enumerate() {
        let one = &drawn[number];
        if one.outcome == Outcome::Failed {
            continue;
        }
        let register = registers.iter_mut().find(|(key, _)| *key == one.key);
        let (_, values) = register.expect("there are three");
        if let Some(value) = one.writes {
            values.push(value);
        } else if one.outcome == Outcome::Ok {
            let is_due = stale.is_none() && place > drawn.len() / 2;
            let is_wrong = story == Story::Stale && is_due && values.len() > 9;
            let back = if is_wrong { 8 } else { 1 };
            responses[number] = values[values.len() - back].into();
            if is_wrong {
                stale = Some(number);
                continue;
            }
        }
        found.sequence.push(number as u32);
        let state =
            |(key, values): &(&str, Vec<i64>)| format!("{key}={}", values[values.len() - 1]);
        let now = registers.each_ref().map(state).join(" ");
        if found.states.last() != Some(&now) {
            found.states.push(now);
        }
        found.state.push(found.states.len() as u32 - 1);
    }
    (responses, found, stale)
}

/// The history of a made run, the order in which it was made, and the place of the wrong response.
fn history(count: usize, story: Story) -> (History, Order, Option<usize>) {
    let drawn = draw(count, &mut Random::new(7));
    let (responses, order, stale) = responses(&drawn, story);
    let mut times: Vec<u64> = drawn
        .iter()
        .flat_map(|one| [one.times[0], one.times[2]])
        .collect();
    times.sort_unstable();
    let moment = |time: u64| Moment {
        order: times.partition_point(|other| *other < time) as u32,
        nanoseconds: time,
    };
    let operations = drawn.iter().zip(responses).map(|(one, response)| {
        let input = one.writes.map_or(Value::Nil, Value::from);
        let details = Details {
            error: match one.outcome {
                Outcome::Ok => Value::Nil,
                _ => "Unavailable: </script><script>alert(1)</script>".into(),
            },
            node: format!("n{}", one.process % 3 + 1).into(),
            others: Vec::new(),
        };
        Operation {
            process: Process::Client(one.process),
            function: if one.writes.is_some() {
                "write"
            } else {
                "read"
            }
            .into(),
            key: one.key.into(),
            output: if one.writes.is_some() {
                input.clone()
            } else {
                response
            },
            input,
            outcome: one.outcome,
            invoked: moment(one.times[0]),
            ended: Some(moment(one.times[2])),
            details: Some(Box::new(details)),
        }
    });
    (operations.collect(), order, stale)
}

/// The document of a made run in which everything was recorded.
pub(crate) fn document(count: usize, story: Story) -> RunDocument {
    let (history, order, stale) = history(count, story);
    let report = match stale {
        Some(place) if count > 10_000 => {
            let explanation = json!({ "culprit": { "operation": place } });
            Report::fail("a stale read").with("explanation", explanation)
        }
        _ => Linearizability::of(Register::starting(0)).check(&history),
    };
    let expected = match story {
        Story::Sound => Verdict::Pass,
        Story::Stale => Verdict::Fail,
    };
    assert_eq!(report.verdict, expected, "{report}");
    let run = RunReport {
        seed: 7,
        checks: [("history".to_owned(), report.verdict)].into(),
        faults: [("pause".to_owned(), 1)].into(),
        recoveries: [("led".to_owned(), 2)].into(),
        repeat: "cargo test -p quorate-reports --test pages".to_owned(),
        ..RunReport::judged("made", &history, &report)
    };
    let mut document = RunDocument::new(run).judged(&history, &report);
    document.order = Some(order);
    document.never = Some(vec!["crash".to_owned()]);
    let end = document.end;
    document.faults = Some(vec![Fault {
        from: end / 3,
        to: Some(end * 2 / 3),
        what: "pause n1".to_owned(),
    }]);
    document.nodes = Some((1..=3).map(|number| node(number, end)).collect());
    document.messages = document.failed_at().map(messages);
    document.log = Some(vec![LogLine {
        at: end / 2,
        node: "n2".to_owned(),
        text: "elected <b>leader</b> of term 2".to_owned(),
    }]);
    document
}

/// Messages around a failure, two milliseconds apart.
fn messages(failure: u64) -> Vec<Message> {
    let message = |number: u32| Message {
        at: (failure + 2000 * u64::from(number)).saturating_sub(200_000),
        from: 1,
        to: number % 2 * 2,
        what: if number.is_multiple_of(7) {
            "Vote"
        } else {
            "heartbeat"
        }
        .to_owned(),
    };
    (0..150).map(message).collect()
}

/// A node of three: the first leads until it is paused, then the second.
fn node(number: u64, end: u64) -> Node {
    let span = |from, role, term| Span {
        from,
        role,
        term: Some(term),
    };
    let mut roles = vec![span(0, Role::Follower, 1)];
    let mut impairments = Vec::new();
    match number {
        1 => {
            roles.push(span(end / 20, Role::Leader, 1));
            roles.push(span(end * 2 / 3, Role::Follower, 2));
            impairments.push(Impairment {
                from: end / 3,
                to: Some(end * 2 / 3),
                of: Component::Process,
                what: "paused".to_owned(),
            });
        }
        2 => roles.push(span(end * 2 / 5, Role::Leader, 2)),
        _ => {}
    }
    Node {
        name: format!("n{number}"),
        roles,
        impairments,
    }
}
