//! Every model and checker returns a verdict for any history: none panics and none runs for ever.
//!
//! Two bytes make an event: its process, its function and a small value. So nearly every input is a
//! history, and values repeat, which makes judging hard.

#![no_main]

use std::time::Duration;

use libfuzzer_sys::fuzz_target;
use quorate_jepsen_style::check::linear::{Bounds, Linearizability, Partition};
use quorate_jepsen_style::check::{Checker, Verdict, named, names};
use quorate_jepsen_style::history::{Event, EventKind, History, Name, Pairing, Process, Value, read};
use quorate_jepsen_style::model::lock::{Ends, Lock};
use quorate_jepsen_style::model::{Model, kv, map, register};

/// The functions with their arguments and responses in EDN.
const WORDS: &[(&str, &[&str])] = &[
    ("read", &["nil", "1", "2", "[1 2]", "\"12\"", "{1 2}"]),
    ("write", &["1", "2", "3"]),
    ("cas", &["[1 2]", "[2 1]", "true", "false", "[1]"]),
    ("get", &["nil", "\"\"", "\"1\""]),
    ("put", &["\"1\"", "1"]),
    ("txn", &["[[:w 1 1] [:r 1 nil]]", "[[:append 1 1] [:r 1 nil]]", "[[:r 1 [1]] [:append 1 2]]", "[[:r 1 [2 1]]]", "[[:w 1 2] [:r 2 1]]"]),
    ("append", &["\"1\"", "\"2\""]),
    ("add", &["1", "2", "-1", "9223372036854775807"]),
    ("enqueue", &["1", "2", "nil"]),
    ("dequeue", &["nil", "1", "2"]),
    ("drain", &["[]", "[1 2]", "1"]),
    ("acquire", &["1", "2", "nil"]),
    ("release", &["nil", "1"]),
    ("use", &["1", "2", "true", "false"]),
    ("transfer", &["{:from 1 :to 2 :amount 3}", "nil"]),
    ("generate", &["1", "2", "nil"]),
];

/// Functions that belong to one model. The first byte chooses the group, so that some model can
/// read the whole history.
const FAMILIES: &[&[&str]] = &[
    &["read", "write", "cas"],
    &["read", "write"],
    &["get", "put", "append"],
    &["txn"],
    &["add", "read"],
    &["enqueue", "dequeue", "drain"],
    &["enqueue", "dequeue"],
    &["acquire", "release", "use"],
    &["transfer", "read"],
    &["generate"],
];

fn history(bytes: &[u8]) -> History {
    let Some((first, bytes)) = bytes.split_first() else {
        return History::default();
    };
    let family = FAMILIES[usize::from(*first) % FAMILIES.len()];
    let mut pairing = Pairing::default();
    let mut open: [Option<&str>; 5] = [None; 5];
    for (place, pair) in (0u64..).zip(bytes.chunks_exact(2)) {
        let process = usize::from(pair[0]) % open.len();
        let choice = usize::from(pair[0]) / open.len();
        let (word, kind) = match open[process].take() {
            Some(word) => (
                word,
                match choice % 8 {
                    0 => EventKind::Fail,
                    1 => EventKind::Info,
                    _ => EventKind::Ok,
                },
            ),
            None => {
                let word = family[choice % family.len()];
                open[process] = Some(word);
                (word, EventKind::Invoke)
            }
        };
        let known = WORDS.iter().find(|(function, _)| *function == word);
        let (function, values) = known.expect("families are made of words");
        let value = values[usize::from(pair[1]) % values.len()];
        let event = Event {
            process: Process::Client(process as u32),
            kind,
            function: Name::from(*function),
            key: Value::Nil,
            value: read::edn_value(value).expect("the table is well formed"),
            nanoseconds: place * 1_000_000_000,
            details: None,
        };
        pairing.push(event).expect("one thing at a time");
    }
    pairing.finish()
}

fn judge<M: Model + Clone>(model: M, history: &History) {
    let bounds = Bounds::generous()
        .within(Duration::from_millis(20))
        .remembering(8 << 20);
    for partition in [Partition::ByObject, Partition::Off] {
        let checker = Linearizability::of(model.clone()).partitioned(partition).within(bounds.clone());
        let report = checker.check(history);
        // A failure has an explanation, and a pass has an order.
        if report.verdict == Verdict::Fail {
            assert!(!report.reason.is_empty());
        }
    }
}

fuzz_target!(|bytes: &[u8]| {
    // Longer inputs find nothing new and are slow.
    let history = history(&bytes[..bytes.len().min(120)]);
    judge(register::Register::default(), &history);
    judge(register::CasRegister::default(), &history);
    judge(kv::KeyValue, &history);
    judge(map::MultiKeyMap, &history);
    judge(Lock::ending(Ends::ByRelease), &history);
    judge(Lock::ending(Ends::ByExpiry), &history);
    for name in names() {
        // There is no guard, because the target looks for panics.
        let _ = named(name).expect("it is named").check(&history);
    }
});
