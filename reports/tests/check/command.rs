//! Tests of the command `check`: exit codes, JSON lines, limits.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

const GOOD: &str = r#"{"process":0,"type":"invoke","f":"write","value":1}
{"process":0,"type":"ok","f":"write","value":1}
{"process":0,"type":"invoke","f":"read"}
{"process":0,"type":"ok","f":"read","value":1}
"#;

/// Writes a file for one test.
#[expect(
    clippy::disallowed_methods,
    reason = "a test that hands files to a command"
)]
fn file(name: &str, text: &str) -> PathBuf {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::write(&path, text).expect("the folder of tests can be written");
    path
}

/// Returns the exit code and the JSON line of a run over one file.
fn check(model: &str, options: &[&str], file: &PathBuf) -> (i32, Value) {
    let output = Command::new(env!("CARGO_BIN_EXE_check"))
        .args(["-o", "json", "--model", model])
        .args(options)
        .arg(file)
        .output()
        .expect("the command starts");
    let line = serde_json::from_slice(&output.stdout).unwrap_or(Value::Null);
    (output.status.code().expect("it was not killed"), line)
}

fn bad() -> String {
    GOOD.replace(r#""read","value":1"#, r#""read","value":2"#)
}

/// Checks that the line has all documented fields.
fn assert_whole(line: &Value) {
    for field in [
        "file",
        "verdict",
        "reason",
        "operations",
        "seconds",
        "peak_memory",
        "evidence",
    ] {
        assert!(line.get(field).is_some(), "no {field} in {line}");
    }
}

#[test]
fn exit_code_and_json_line_report_pass_or_fail() {
    let (code, line) = check("cas-register", &["--jobs", "2"], &file("good.jsonl", GOOD));
    assert_eq!(
        (code, &line["verdict"], &line["operations"]),
        (0, &"pass".into(), &2.into())
    );
    assert_whole(&line);
    for options in [&["--no-partition"][..], &["--shrink"], &[]] {
        let (code, line) = check("cas-register", options, &file("bad.jsonl", &bad()));
        assert_eq!((code, &line["verdict"]), (1, &"fail".into()), "{line}");
        assert!(!line["evidence"].as_array().expect("a list").is_empty());
        assert_whole(&line);
    }
}

#[test]
fn the_worst_verdict_decides_the_exit_code() {
    let (good, bad) = (
        file("worst.good.jsonl", GOOD),
        file("worst.bad.jsonl", &bad()),
    );
    let broken = file("worst.broken.jsonl", "{}");
    let code = |files: &[&PathBuf]| {
        let output = Command::new(env!("CARGO_BIN_EXE_check"))
            .args(["-o", "json", "--model", "register"])
            .args(files)
            .output()
            .expect("the command starts");
        // Each file has one line, whatever the verdicts on the others.
        assert_eq!(
            output.stdout.split(|byte| *byte == b'\n').count(),
            files.len() + 1
        );
        output.status.code().expect("it was not killed")
    };
    assert_eq!(code(&[&good, &good]), 0);
    assert_eq!(code(&[&bad, &good]), 1);
    assert_eq!(code(&[&broken, &bad, &good]), 65);
}

#[test]
fn wrong_usage_ends_with_64() {
    let good = file("usage.jsonl", GOOD);
    assert_eq!(check("hope", &[], &good).0, 64);
    assert_eq!(check("register", &["--timeout", "soon"], &good).0, 64);
    assert_eq!(check("set", &["--shrink"], &good).0, 64);
    assert_eq!(check("list-append", &["--no-partition"], &good).0, 64);
}

#[test]
fn bad_input_ends_with_65_and_is_named_by_line_and_column() {
    let cut = format!("{GOOD}{{\"process\":0,\"type\":\"invoke\",\"f\":");
    let (code, line) = check("register", &[], &file("cut.jsonl", &cut));
    assert_eq!((code, &line["verdict"]), (65, &"unknown".into()));
    assert_eq!(
        (&line["line"], &line["column"]),
        (&5.into(), &34.into()),
        "{line}"
    );
    assert_whole(&line);
}

#[test]
fn a_missing_file_has_neither_line_nor_column() {
    let (code, line) = check("register", &[], &PathBuf::from("/nowhere/at/all"));
    assert_eq!((code, &line["verdict"]), (65, &"unknown".into()));
    assert_eq!(
        (&line["line"], &line["column"]),
        (&Value::Null, &Value::Null)
    );
    let error = line["error"].as_str().expect("a text");
    assert!(error.starts_with("cannot be opened"), "{error}");
    assert_whole(&line);
}

#[test]
fn without_time_every_checker_reports_unknown() {
    let good = file("no_time.jsonl", GOOD);
    for model in [
        "register",
        "etcd-api",
        "list-append",
        "rw-register",
        "set",
        "queue",
        "stats",
    ] {
        let (code, line) = check(model, &["--timeout", "0ms"], &good);
        assert_eq!(
            (code, &line["verdict"]),
            (2, &"unknown".into()),
            "{model}: {line}"
        );
        assert!(
            line["reason"]
                .as_str()
                .expect("a text")
                .contains("within its time")
        );
        assert_whole(&line);
    }
}

#[test]
fn a_long_line_is_bad_input_and_a_large_history_is_unknown() {
    let long = format!(
        "{GOOD}{{\"process\":0,\"type\":\"invoke\",\"f\":\"write\",\"value\":\"{}\"}}\n",
        "x".repeat(2 << 20)
    );
    let history = file("long.jsonl", &long);
    assert_eq!(check("register", &[], &history).0, 0);
    let (code, line) = check("register", &["--longest-event", "1"], &history);
    assert_eq!((code, &line["verdict"]), (65, &"unknown".into()), "{line}");
    assert_eq!((&line["line"], &line["column"]), (&5.into(), &1.into()));
    assert_whole(&line);
    // The limit also holds for the history, without any search.
    let (code, line) = check("stats", &["--memory", "1"], &history);
    assert_eq!((code, &line["verdict"]), (2, &"unknown".into()), "{line}");
    let reason = line["reason"].as_str().expect("a text");
    assert!(
        reason.contains("line 5") && reason.contains("needs more than 1 MiB"),
        "{reason}"
    );
    assert_whole(&line);
}

#[test]
fn a_register_can_have_an_initial_value() {
    let log = GOOD.lines().skip(2).collect::<Vec<_>>().join("\n");
    let log = file("initial.jsonl", &log);
    let code = |model: &str, options: &[&str]| check(model, options, &log).0;
    assert_eq!(code("cas-register", &[]), 1);
    assert_eq!(code("cas-register", &["--initial", "1"]), 0);
    assert_eq!(code("register", &["--initial", "-1"]), 1);
    assert_eq!(code("kv", &["--initial", "1"]), 64);
    assert_eq!(code("register", &["--initial", "[1"]), 64);
}

#[test]
fn independent_values_must_be_pairs() {
    let log = file("pairs.jsonl", &GOOD.replace("1}", "[\"x\",1]}"));
    let option = ["--independent"];
    // The read has no pair as its argument.
    let (code, line) = check("register", &option, &log);
    assert_eq!(code, 65, "{line}");
    let reason = line["reason"].as_str().expect("a text");
    assert!(reason.contains("is not a pair [key value]"), "{reason}");
}

/// A large file comes before a small one. The peak of the second must not be that of the first.
#[test]
fn peak_memory_is_reported_for_each_file() {
    let big = format!(
        "{GOOD}{{\"process\":0,\"type\":\"invoke\",\"f\":\"write\",\"value\":\"{}\"}}\n",
        "x".repeat(48 << 20)
    );
    let (big, small) = (file("big.jsonl", &big), file("small.jsonl", GOOD));
    let output = Command::new(env!("CARGO_BIN_EXE_check"))
        .args(["-o", "json", "--model", "register"])
        .args([&big, &small])
        .output()
        .expect("the command starts");
    let peaks: Vec<u64> = String::from_utf8_lossy(&output.stdout)
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).expect("JSON"))
        .map(|line| line["peak_memory"].as_u64().expect("Linux tells"))
        .collect();
    assert!(peaks[0] > 48 << 20, "{peaks:?}");
    assert!(peaks[1] < 24 << 20, "{peaks:?}");
}

/// Builds a recording event by event.
#[derive(Default)]
struct Log(String);

impl Log {
    fn event(&mut self, process: usize, kind: &str, function: &str, value: &str) {
        writeln!(
            self.0,
            r#"{{"process":{process},"type":"{kind}","f":"{function}","value":{value}}}"#
        )
        .expect("memory");
    }
}

/// Sixty compare-and-sets are open at once, and then a value is read that no client wrote. The
/// search must try every walk over the values.
fn exponential() -> String {
    let mut log = Log::default();
    let asked = |process| format!("[{},{}]", process % 7, (process * 5 + 3) % 7);
    for process in 0..60 {
        log.event(process, "invoke", "cas", &asked(process));
    }
    log.event(99, "invoke", "write", "0");
    log.event(99, "ok", "write", "0");
    for process in 0..60 {
        log.event(process, "ok", "cas", "true");
    }
    log.event(99, "invoke", "read", "null");
    log.event(99, "ok", "read", "77");
    log.0
}

/// Forty writes to a map of 200 keys are open at once, and then a value is read that no client
/// wrote. Each state is a whole map, and most memory of the search is in these maps.
fn exponential_with_large_states() -> String {
    let mut log = Log::default();
    let write = |key: usize| format!(r#"[["w",{key},1]]"#);
    for key in 40..200 {
        log.event(50, "invoke", "txn", &write(key));
        log.event(50, "ok", "txn", &write(key));
    }
    for kind in ["invoke", "ok"] {
        (0..40).for_each(|process| log.event(process, kind, "txn", &write(process)));
    }
    log.event(50, "invoke", "txn", r#"[["r",0,null]]"#);
    log.event(50, "ok", "txn", r#"[["r",0,9]]"#);
    log.0
}

#[test]
fn an_exponential_search_ends_unknown_at_its_time_limit() {
    let history = file("exponential.jsonl", &exponential());
    for options in [
        &["--timeout", "300ms"][..],
        &["--timeout", "300ms", "--no-partition"],
    ] {
        let (code, line) = check("cas-register", options, &history);
        assert_eq!((code, &line["verdict"]), (2, &"unknown".into()), "{line}");
        let reason = line["reason"].as_str().expect("a text");
        assert!(reason.contains("within its time"), "{reason}");
    }
}

#[test]
fn an_exponential_search_ends_unknown_at_its_memory_limit() {
    for (model, history) in [
        ("cas-register", exponential()),
        ("map", exponential_with_large_states()),
    ] {
        let history = file(&format!("exponential.{model}.jsonl"), &history);
        let options = ["--memory", "32", "--jobs", "1"];
        let (code, line) = check(model, &options, &history);
        assert_eq!(
            (code, &line["verdict"]),
            (2, &"unknown".into()),
            "{model}: {line}"
        );
        let reason = line["reason"].as_str().expect("a text");
        assert!(reason.contains("within its memory"), "{model}: {reason}");
        // A table that grows exists twice for a moment, and the program itself takes a few
        // megabytes.
        let peak = line["peak_memory"].as_u64().expect("Linux tells");
        assert!(peak < 96 << 20, "{model}: {peak}");
    }
}

/// One of two objects cannot be decided. The verdict on the other one counts only if that is
/// illegal.
#[test]
fn an_undecided_object_is_not_hidden_by_one_that_passes() {
    let hard = exponential().replace(r#","f":"#, r#","key":"hard","f":"#);
    let of_another = |text: &str| {
        text.replace(r#""process":0"#, r#""process":777"#)
            .replace(r#","f":"#, r#","key":"easy","f":"#)
    };
    for jobs in ["1", "2"] {
        let options = ["--memory", "16", "--jobs", jobs];
        for (name, other, expected) in [("good", GOOD, 2), ("bad", &bad(), 1)] {
            let log = format!("{hard}{}", of_another(other));
            let (code, line) = check(
                "cas-register",
                &options,
                &file(&format!("two.{name}.{jobs}.jsonl"), &log),
            );
            assert_eq!(code, expected, "{name}, {jobs} jobs: {line}");
        }
    }
}

/// Three objects that take hours and much memory come before the one that fails. With one thread,
/// that one is judged in time only if the objects take turns.
#[test]
fn a_hard_object_does_not_hide_the_failure_of_an_easy_one() {
    let hard = ["a", "b", "c"].map(|key| {
        let first_process = u32::from(key.as_bytes()[0]) * 1000;
        let on_key = exponential().replace(r#","f":"#, &format!(r#","key":"{key}","f":"#));
        on_key.replace(r#"{"process":"#, &format!(r#"{{"process":{first_process}"#))
    });
    let easy = bad().replace(r#","f":"#, r#","key":"easy","f":"#);
    let log = file("hidden.jsonl", &format!("{}{easy}", hard.concat()));
    let (code, line) = check("cas-register", &["--jobs", "1", "--timeout", "60s"], &log);
    assert_eq!(code, 1, "{line}");
    let reason = line["reason"].as_str().expect("a text");
    assert!(reason.contains("easy"), "{reason}");
}

/// The verdict is known at once, but an order of the hard object takes hours. The page does without
/// it, and has the order of the other object.
#[test]
fn a_page_does_not_wait_for_the_order_of_a_hard_object() {
    let easy = bad().replace(r#","f":"#, r#","key":"easy","f":"#);
    let log = file("ordered.jsonl", &format!("{}{easy}", exponential()));
    let page = log.with_extension("html");
    let report = page.to_str().expect("a path of tests is UTF-8");
    let (code, line) = check(
        "cas-register",
        &["--timeout", "60s", "--report", report],
        &log,
    );
    assert_eq!(code, 1, "{line}");
    #[expect(clippy::disallowed_methods, reason = "a test that reads its result")]
    let page = std::fs::read_to_string(&page).expect("it was written");
    let document = quorate_reports::page::pack::unpack(&page).expect("a page has its data");
    let document = quorate_reports::RunDocument::read(&document).expect("it was just written");
    assert!(document.order.is_some(), "the search took all the time");
}

/// Five thousand writes of unknown outcome, each of which is read, between as many completed
/// writes. The search must not store a set of five thousand writes for every step.
#[test]
fn memory_is_linear_in_the_number_of_unknown_outcomes() {
    let mut log = Log::default();
    for number in 0..5000 {
        let value = (number % 2500).to_string();
        log.event(number, "invoke", "write", &value);
        log.event(number, "info", "write", &value);
        log.event(9999, "invoke", "read", "null");
        log.event(9999, "ok", "read", &value);
        log.event(9999, "invoke", "write", "7");
        log.event(9999, "ok", "write", "7");
    }
    let history = file("doubtful.jsonl", &log.0);
    let (code, line) = check("register", &["--jobs", "1"], &history);
    assert_eq!((code, &line["verdict"]), (0, &"pass".into()), "{line}");
    let peak = line["peak_memory"].as_u64().expect("Linux tells");
    assert!(peak < 64 << 20, "{peak}");
}

/// The set checker would take 3·10⁹ steps, elements times reads. The history is EDN, because that
/// reader is the fastest and leaves most of the time to the checker.
#[test]
fn a_checker_without_a_search_respects_its_time_limit() {
    let mut log = String::new();
    for value in 0..55_000 {
        for kind in ["invoke", "ok"] {
            writeln!(log, "{{:process 0 :type :{kind} :f :add :value {value}}}").expect("memory");
        }
    }
    for _ in 0..55_000 {
        log += "{:process 0 :type :invoke :f :read}\n";
        log += "{:process 0 :type :ok :f :read :value []}\n";
    }
    let history = file("quadratic.edn", &log);
    let (code, line) = check("set", &["--timeout", "500ms"], &history);
    assert_eq!((code, &line["verdict"]), (2, &"unknown".into()), "{line}");
}

#[test]
fn shrinking_blames_the_operation_of_the_whole_history() {
    let file = file("shrunk.jsonl", &(GOOD.repeat(9) + &bad()));
    let [whole, shrunk] = [&[][..], &["--shrink"]].map(|it| check("register", it, &file).1);
    let lines = |line: &Value| line["evidence"].as_array().expect("a list").clone();
    assert!(lines(&shrunk).starts_with(&lines(&whole)), "{shrunk}");
    assert!(lines(&shrunk).len() > lines(&whole).len());
}
