//! Tests of how a history is shown: the text of a failure, and the page.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a test on real files may panic on an impossible state"
)]

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use quorate_reports::document::Part;
use quorate_reports::{RunDocument, Verdict, page};

fn check(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_check"))
        .args(arguments)
        .output()
        .unwrap()
}

fn history(name: &str) -> String {
    format!(
        "{}/tests/histories/linear/{name}",
        env!("CARGO_MANIFEST_DIR")
    )
}

fn scratch(name: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(name)
}

/// The document behind the page of a history.
fn document(model: &str, history: &str) -> RunDocument {
    let name = Path::new(history).file_name().unwrap().display();
    let file = scratch(&format!("{name}.html"));
    let output = check(&["-m", model, "--report", file.to_str().unwrap(), history]);
    let said = String::from_utf8_lossy(&output.stderr);
    let page = std::fs::read_to_string(&file).unwrap_or_else(|error| panic!("{error}: {said}"));
    RunDocument::read(&page::pack::unpack(&page).unwrap()).unwrap()
}

#[test]
fn a_stale_read_is_told_in_five_lines() {
    let output = check(&["-m", "register", &history("register.fail.stale-read.jsonl")]);
    let said = String::from_utf8(output.stdout).unwrap();
    let lines: Vec<&str> = said.lines().collect();
    assert!(
        lines[0].contains(
            "fail: client 2 read 1, although write 2 had been acknowledged before (3 operations, "
        ),
        "{said}"
    );
    assert_eq!(
        lines[1..],
        [
            "  allowed: 2; answered: 1",
            "  client 1: write 1  <- wrote what was read",
            "  client 1: write 2  <- had replaced it",
            "  client 2: read → 1  <- the wrong response",
        ]
    );
}

#[test]
fn a_page_has_the_states_of_the_model_and_the_command() {
    let failing = document("cas-register", &history("cas-register.fail.both-won.jsonl"));
    assert_eq!(failing.run.verdict, Verdict::Fail);
    assert!(
        failing
            .run
            .repeat
            .starts_with("check -m cas-register --report ")
    );
    let order = failing.order.unwrap();
    let states = order
        .state
        .iter()
        .map(|state| &order.states[*state as usize]);
    assert_eq!(order.sequence, [0, 1]);
    assert_eq!(states.collect::<Vec<_>>(), ["1", "2"]);
    let parts = failing.finding.unwrap().evidence.into_iter();
    let parts: Vec<(u32, Part)> = parts.map(|one| (one.operation, one.part)).collect();
    // Whoever wrote the value 1, only one of these two can have replaced it.
    assert_eq!(parts, [(1, Part::Against), (2, Part::Wrong)]);
}

/// The order of the etcd API describes only the keys of a request, before and after that request.
#[test]
fn the_page_of_a_saved_scenario_has_the_keys_of_the_model() {
    let saved = include_str!("../../../jepsen-style/tests/stories/etcd-api/pass.-.no-faults.jsonl");
    let fault = "\n{\"process\":\"nemesis\",\"type\":\"info\",\"f\":\"pause\"}\n";
    for text in [saved, &saved.replacen('\n', fault, 1)] {
        let file = scratch("scenario.jsonl");
        std::fs::write(&file, text).unwrap();
        let passing = document("etcd-api", file.to_str().unwrap());
        assert_eq!(passing.run.verdict, Verdict::Pass);
        let (operations, order) = (passing.operations.unwrap(), passing.order.unwrap());
        assert_eq!(order.before.len(), order.sequence.len());
        let put = operations.say(order.sequence[1] as usize);
        assert_eq!(put, "put mark = v0000002 → revision 2");
        let states = [order.before[1], order.state[1]].map(|state| &order.states[state as usize]);
        assert_eq!(
            states,
            ["no key at revision 1", "mark = v0000002 at revision 2"]
        );
    }
}

#[test]
fn histories_of_other_tools_have_pages() {
    let log = "INFO  jepsen.util - 0\t:invoke\t:write\t3\nINFO  jepsen.util - 0\t:ok\t:write\t3\n\
               INFO  jepsen.util - 1\t:invoke\t:read\tnil\nINFO  jepsen.util - 1\t:ok\t:read\t3\n";
    let porcupine = "{:process 0, :type :invoke, :f :get, :key \"7\", :value nil}\n\
                     {:process 0, :type :ok, :f :get, :key \"7\", :value \"\"}\n";
    let transactions = "{:process 0 :type :ok :f :txn :value [[:append :x 1]]}\n\
                        {:process 1 :type :ok :f :txn :value [[:r :x [1 2]]]}\n";
    for (model, text, has_order) in [
        ("cas-register", log, true),
        ("kv", porcupine, true),
        ("list-append", transactions, false),
    ] {
        let file = scratch(&format!("{model}.log"));
        std::fs::write(&file, text).unwrap();
        let document = document(model, file.to_str().unwrap());
        let operations = document.operations.unwrap();
        assert!(!operations.is_empty(), "{model}");
        assert_eq!(document.order.is_some(), has_order, "{model}");
    }
}

#[test]
fn a_page_shows_one_history() {
    let one = history("register.fail.stale-read.jsonl");
    let page = scratch("two.html");
    let page = page.to_str().unwrap();
    let output = check(&["-m", "register", "--report", page, &one, &one]);
    assert_eq!(output.status.code(), Some(64));
    let output = check(&["-m", "register", "--report", "/nowhere/at/all.html", &one]);
    assert_eq!(output.status.code(), Some(65));
}
