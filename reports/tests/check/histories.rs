//! Runs `check` on the histories of `tests/histories`. The first line of each tells what happens,
//! and its file name has the model and the verdict.

#![allow(
    clippy::unwrap_used,
    reason = "a test may panic on an impossible state"
)]

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/histories/linear")
}

fn check(arguments: &[&str], file: &Path) -> Output {
    Command::new(env!("CARGO_BIN_EXE_check"))
        .args(arguments)
        .arg(file)
        .output()
        .unwrap()
}

fn scratch(name: &str, text: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    #[expect(
        clippy::disallowed_methods,
        reason = "a test of a command that reads real files"
    )]
    std::fs::write(&path, text).unwrap();
    path
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a test that reads its data")]
fn every_history_gets_the_verdict_in_its_name() {
    let mut files: Vec<PathBuf> = std::fs::read_dir(folder())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    files.sort();
    assert!(files.len() >= 18);
    let mut wrong = Vec::new();
    for file in files {
        let name = file.file_name().unwrap().to_str().unwrap();
        let (model, rest) = name.split_once('.').unwrap();
        let expected = if rest.starts_with("pass") { 0 } else { 1 };
        for extra in [&[][..], &["--no-partition"], &["--shrink"]] {
            let arguments = [&["--model", model], extra].concat();
            let output = check(&arguments, &file);
            let said = String::from_utf8(output.stdout).unwrap();
            if output.status.code() != Some(expected) {
                wrong.push(format!("{name} {extra:?}: {said}"));
            }
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[test]
fn a_failure_names_the_wrong_response_and_the_state() {
    let output = check(
        &["--model", "cas-register"],
        &folder().join("cas-register.fail.both-won.jsonl"),
    );
    let said = String::from_utf8(output.stdout).unwrap();
    assert!(
        said.contains("fail: no order explains the response of client 2: cas 1 to 3 → true"),
        "{said}"
    );
    assert!(said.contains("  client 1: cas 1 to 2 → true\n"), "{said}");
}

#[test]
fn the_json_line_has_the_explanation() {
    let output = check(
        &["--model", "kv", "-o", "json"],
        &folder().join("kv.fail.lost-append.jsonl"),
    );
    let line: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(line["verdict"], "fail");
    assert_eq!(line["operations"], 3);
    assert_eq!(line["details"]["explanation"]["prefix"], 3);
    assert!(line["seconds"].is_number() && line["peak_memory"].is_number());
}

#[test]
fn exit_codes_distinguish_wrong_usage_from_bad_input() {
    let good = folder().join("register.pass.overlap.jsonl");
    assert_eq!(
        check(&["--model", "register"], &good).status.code(),
        Some(0)
    );
    assert_eq!(check(&["--model", "oracle"], &good).status.code(), Some(64));
    assert_eq!(
        check(&["--modle", "register"], &good).status.code(),
        Some(64)
    );
    assert_eq!(
        check(&["--model", "register"], Path::new("nowhere.jsonl"))
            .status
            .code(),
        Some(65)
    );
    let cut = scratch(
        "cut-string.jsonl",
        "{\"process\":1,\"type\":\"invoke\",\"f\":\"re",
    );
    let output = check(&["--model", "register"], &cut);
    assert_eq!(output.status.code(), Some(65));
    assert!(
        String::from_utf8(output.stderr)
            .unwrap()
            .contains("line 1, column 37")
    );
}

#[test]
fn a_search_that_exceeds_its_memory_is_unknown() {
    // Sixty compare-and-sets are open at a time, and then a value is read that no client wrote.
    let mut text = String::new();
    let mut event = |process: usize, kind: &str, function: &str, value: &str| {
        text += &format!(
            "{{\"process\":{process},\"type\":\"{kind}\",\"f\":\"{function}\",\"value\":{value}}}\n"
        );
    };
    for process in 0..60 {
        event(
            process,
            "invoke",
            "cas",
            &format!("[{},{}]", process % 7, (process * 5 + 3) % 7),
        );
    }
    event(99, "invoke", "write", "0");
    event(99, "ok", "write", "0");
    for process in 0..60 {
        event(process, "ok", "cas", "true");
    }
    event(99, "invoke", "read", "null");
    event(99, "ok", "read", "77");
    let file = scratch("hard.jsonl", &text);
    let output = check(&["--model", "cas-register", "--memory", "1"], &file);
    let said = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(2), "{said}");
    assert!(
        said.contains("unknown: the search did not end within its memory"),
        "{said}"
    );
}

/// The histories of a section in the documentation of operations. The first one passes.
fn examples(section: &str) -> Vec<&str> {
    let blocks = section.split("```json\n").skip(1);
    blocks
        .map(|block| block.split("```").next().unwrap())
        .collect()
}

/// The names come from `--help`, so a name without an example is found.
fn names() -> Vec<String> {
    let help = check(&["--help"], Path::new("--help"));
    let help = String::from_utf8(help.stdout).unwrap();
    let help: Vec<&str> = help.split_whitespace().collect();
    let help = help.join(" ");
    let names = help.split_once("the model or checker: ").unwrap().1;
    let names = names.split_once(" (list-append and").unwrap().0;
    let names: Vec<&str> = names.split(", ").collect();
    assert!(names.len() >= 18, "{names:?}");
    names.into_iter().map(str::to_owned).collect()
}

#[test]
fn every_name_has_examples_with_the_stated_verdicts() {
    for name in &names() {
        let output = check(&["--example"], Path::new(name));
        assert_eq!(output.status.code(), Some(0), "{name} has no example");
        let section = String::from_utf8(output.stdout).unwrap();
        let histories = examples(&section);
        let second = if section.contains("\nUnknown:\n") {
            2
        } else {
            1
        };
        // A file cannot hold a history that fails this checker.
        let wanted = if name == "single-threaded" { 1 } else { 2 };
        assert_eq!(histories.len(), wanted, "{name}");
        for (history, code) in histories.iter().zip([0, second]) {
            let file = scratch(&format!("example.{name}.{code}.jsonl"), history);
            let output = check(&["--model", name], &file);
            let said = String::from_utf8(output.stdout).unwrap();
            assert_eq!(output.status.code(), Some(code), "{name}: {said}");
        }
    }
    assert_eq!(
        check(&["--example"], Path::new("hope")).status.code(),
        Some(64)
    );
}

/// These checkers judge any operations.
const GENERAL: [&str; 3] = ["single-threaded", "stats", "unhandled-errors"];

/// Each model or checker of its own operations, with the example that passes.
fn passing() -> Vec<(String, String)> {
    let names = names()
        .into_iter()
        .filter(|name| !GENERAL.contains(&name.as_str()));
    let example =
        |name: &str| examples(quorate_jepsen_style::check::example(name).unwrap())[0].to_owned();
    names.map(|name| (name.clone(), example(&name))).collect()
}

/// The exit status and the output for a history.
fn judged(test: &str, model: &str, history: &str) -> (i32, String) {
    let arguments = Vec::from_iter(["--model"].into_iter().chain(model.split(' ')));
    let output = check(&arguments, &scratch(test, history));
    (
        output.status.code().unwrap(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

#[test]
fn the_example_of_another_model_is_bad_input() {
    // The examples that have only operations of another model, with these models.
    let shared = [
        ("register", "cas-register map"),
        ("lock", "expiring-lock"),
        ("expiring-lock", "lock"),
        ("map", "rw-register"),
        ("long-fork", "map rw-register"),
        ("rw-register", "map long-fork"),
    ];
    let all = passing();
    for (model, _) in &all {
        for (owner, history) in &all {
            let fits = model == owner
                || shared
                    .iter()
                    .any(|(one, models)| one == owner && models.split(' ').any(|it| it == model));
            let (status, said) = judged("crossed.jsonl", model, history);
            assert_eq!(status != 65, fits, "{model} on {owner}: {said}");
            assert_eq!(
                status == 0,
                said.contains("were judged"),
                "{model} on {owner}: {said}"
            );
        }
    }
}

#[test]
fn no_model_passes_what_it_has_not_judged() {
    for (model, history) in passing() {
        let judged = |history: &str| judged("unjudged.jsonl", &model, history);
        for outcome in ["ok", "fail", "info"] {
            let event = |kind| format!("{{\"process\":77,\"type\":\"{kind}\",\"f\":\"dance\"}}\n");
            let (status, said) = judged(&format!("{history}{}{}", event("invoke"), event(outcome)));
            assert!(status == 65 && said.contains("dance"), "{model}: {said}");
            let ended = format!(r#""type": "{outcome}", "error": "Unavailable: down""#);
            let (status, said) = judged(&history.replace(r#""type": "ok""#, &ended));
            assert_eq!(
                status,
                if outcome == "ok" { 0 } else { 2 },
                "{model}: {said}"
            );
        }
        // Any value is an id, and the conditions of a recording have no response.
        let is_judged = |line: &&str| {
            line.contains(r#""ok""#) && !line.contains("generate") && !line.contains("conditions")
        };
        for line in history.lines().filter(is_judged) {
            let mut event: serde_json::Value = serde_json::from_str(line).unwrap();
            event["value"] = serde_json::json!([["w", "other", 77]]);
            let (status, said) = judged(&history.replacen(line, &event.to_string(), 1));
            assert!([1, 65].contains(&status), "{model}: {line}: {said}");
        }
    }
}

/// A model, a part of its output, and operations in sequence: `f argument > type response`.
const VERDICTS: &str = "\
set | fail: | read nil > ok [1]; add 1 > ok 1; read nil > ok [1]
queue | fail: | drain nil > ok [1]; enqueue 1 > ok 1
queue | fail: | enqueue 1 > ok 1; dequeue nil > ok 1; dequeue nil > ok 1; enqueue 1 > info 1
counter | fail: | read nil > ok 1; add 1 > ok 1
long-fork | fail: | txn [[:r 1 nil]] > ok [[:r 1 1]]; txn [[:w 1 1]] > info nil
rw-register | fail: | txn [[:r 1 nil]] > ok [[:r 1 1]]; txn [[:w 1 1]] > info nil
set | fail: | add 1 > ok 1; read nil > ok [1 1]
lock | pass: | acquire nil > ok 0; use 0 > ok true
lock | pass: | acquire nil > info nil; release nil > ok nil; acquire nil > ok 1; use 0 > ok true
lock | unknown: | acquire nil > ok 0; release nil > ok nil
expiring-lock | pass: | acquire nil > ok 0; acquire nil > ok 1
expiring-lock | unknown: | acquire nil > ok nil; acquire nil > ok nil; release nil > ok nil
unique-ids | unknown: | generate nil > ok 1
bank | pass: 2 of | read nil > ok {1 1}; transfer {} > ok nil; read nil > ok {1 1}
lock | no earlier acquire | use 1 > ok true; acquire nil > ok 1
lock | must be true or false | acquire nil > ok 1; use 1 > ok nil
kv | must be a string | get nil > ok 1
register | must be the argument | write 1 > info 2
set | must be the argument | add 1 > fail 2
register | pass: | write 1 > info :timed-out; read nil > ok 1
list-append | must be the steps | txn [[:append 1 1]] > info [[:append 1 2]]
register --independent | another key | read [1 nil] > ok [2 1]
register --independent | another key | write [1 5] > info [2 5]";

#[test]
fn small_histories_get_their_verdicts() {
    for row in VERDICTS.lines() {
        let cells = Vec::from_iter(row.split(" | "));
        let events = cells[2].split("; ").map(|step| {
            let (function, step) = step.split_once(' ').unwrap();
            let (argument, end) = step.split_once(" > ").unwrap();
            let (kind, response) = end.split_once(' ').unwrap();
            let start = format!("{{:process 0 :f :{function} :type");
            format!("{start} :invoke :value {argument}}}\n{start} :{kind} :value {response}}}\n")
        });
        let (_, said) = judged("small.edn", cells[0], &String::from_iter(events));
        assert!(said.contains(cells[1]), "{row}: {said}");
    }
}

#[test]
fn etcd_calls_need_ordered_times_and_responses_of_their_kind() {
    let good = examples(quorate_jepsen_style::check::example("etcd-api").unwrap())[0];
    for (from, to, why) in [
        ("\"time\"", "\"other\"", "later time"),
        ("3000000000", "2000000000", "later time"),
        ("4000000000", "2500000000", "later time"),
        ("{\"put\": null}", "\"done\"", "no put has this response"),
    ] {
        let (status, said) = judged("calls.jsonl", "etcd-api", &good.replace(from, to));
        assert!(status == 65 && said.contains(why), "{to}: {said}");
    }
}

#[test]
fn a_run_passes_only_if_faults_struck_and_each_node_served_after_them() {
    // `f@node` is an operation of a client, and `f:node` one of the nemesis. It fails with `!`,
    // has an error with `?`, and stays open with `~`.
    for (steps, expected) in [
        ("read@n1 kill:n1 start:n1 read@n1 start:n1", "pass"),
        (
            "read@n1 !kill:n1 start:n1 read@n1",
            "kill never took effect",
        ),
        ("start:n1 read@n1", "has injected no fault"),
        ("kill:n1 read@n1 start:n1 read@n1", "a kill had no effect"),
        ("read@n1 kill:n1 !start:n1", "kill was never healed"),
        (
            "read@n1 kill:n1 start:n1",
            "no operation has succeeded after",
        ),
        (
            "add@n1 kill:n1 start:n1 read@n1 !add@n1",
            "no add has succeeded after",
        ),
        (
            "read@n2 kill:n1 start:n1 read@n1 !read@n2",
            "n2 has served nothing",
        ),
        ("kill:n2 start:n1 start:n2 read@n1", "n2 was never asked"),
        ("kill:n2 start:n1 read@n1 read@n2", "never healed"),
        ("kill:n1 ?start:n1 read@n1", "never healed"),
        ("kill:n1 ~start:n1 read@n1", "never healed"),
        ("?kill:n1 start:n1 read@n1", "never took effect"),
        ("~kill:n1 start:n1 read@n1", "never took effect"),
    ] {
        let events = steps.split(' ').flat_map(|step| {
            let plain = step.trim_start_matches(['!', '?', '~']);
            let (function, node) = plain.split_once(['@', ':']).unwrap();
            let who = match step.contains('@') {
                true => format!("0 :node {node:?}"),
                false => format!(":nemesis :value [{node:?}]"),
            };
            let end = match &step[..1] {
                "!" => Some("fail"),
                "?" => Some("info :error :no"),
                "~" => None,
                _ => Some("ok"),
            };
            let kinds = ["invoke"].into_iter().chain(end);
            kinds.map(move |kind| format!("{{:type :{kind} :f :{function} :process {who}}}\n"))
        });
        let (status, said) = judged("rules.edn", "stats", &String::from_iter(events));
        assert!(
            said.contains(expected) && (status == 0) == (expected == "pass"),
            "{steps}: {said}"
        );
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a test that reads its data")]
fn every_failure_shows_its_operations_with_node_and_time() {
    use quorate_reports::{RunDocument, page};
    for (model, _) in passing() {
        let failing = examples(quorate_jepsen_style::check::example(&model).unwrap())[1];
        let events = failing.lines().enumerate().skip(1).map(|(place, line)| {
            let mut event: serde_json::Value = serde_json::from_str(line).unwrap();
            (event["node"], event["time"]) = ("n7".into(), (place * 1_000_000).into());
            format!("{event}\n")
        });
        let (history, html) = (
            scratch("shown.jsonl", &String::from_iter(events)),
            scratch("shown.html", ""),
        );
        check(
            &["--model", &model, "--report", html.to_str().unwrap()],
            &history,
        );
        let html = std::fs::read_to_string(html).unwrap();
        let document = RunDocument::read(&page::pack::unpack(&html).unwrap()).unwrap();
        assert!(html.contains("Found on n7 at 0.0"), "{model}");
        let least = document.operations.unwrap().len().min(2);
        assert!(document.finding.unwrap().evidence.len() >= least, "{model}");
    }
}
