//! The world of real processes. A test that needs a sandbox says so if this machine has none.

#![expect(
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "these tests run real processes, and one that cannot be run is a failed test"
)]

use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

use quorate_reports::page::pack::unpack;
use quorate_reports::{RunDocument, RunReport, Verdict, json};
use quorate_scenarios::scenario::catalog;
use quorate_scenarios::worlds::processes::Program;
use quorate_scenarios::worlds::processes::sandbox::Sandbox;
use quorate_scenarios::{EngineName, Scenario, Setup};
use quorate_sim::faults::Kind;
use quorate_sim::seed::Seed;

const CHAOS: &str = env!("CARGO_BIN_EXE_chaos");

/// Whether this machine can run the nodes in a sandbox, with nftables if `filters`.
fn can_run(filters: bool) -> bool {
    let program = Program::Quorate(Path::new(CHAOS).with_file_name("quorate"));
    let Err(reason) = Sandbox::probe(program, filters) else {
        return true;
    };
    // `eprintln!` would be hidden, because the test does not fail.
    let test = thread::current();
    let test = test.name().unwrap_or_default();
    writeln!(io::stderr(), "NOT RUN: {test}: {reason}").expect("standard error is open");
    false
}

fn command(folder: &Path, arguments: &str) -> Command {
    let mut command = Command::new(CHAOS);
    command.current_dir(folder).args(arguments.split(' '));
    command
}

/// The exit status, the standard output and the standard error of `chaos` in a folder.
fn chaos(folder: &Path, arguments: &str) -> (Option<i32>, String, String) {
    let output = command(folder, arguments).output().expect("it was built");
    let text = |bytes| String::from_utf8(bytes).expect("it prints text");
    (
        output.status.code(),
        text(output.stdout),
        text(output.stderr),
    )
}

/// Runs a scenario file against real processes. Returns the document of its page.
fn run(file: &str) -> RunDocument {
    let folder = tempfile::tempdir().expect("there is room");
    fs::write(folder.path().join("own.toml"), file).expect("there is room");
    let arguments = "run own.toml --world processes --report run.html";
    let (_, output, errors) = chaos(folder.path(), arguments);
    let page = fs::read_to_string(folder.path().join("run.html"));
    let page = page.unwrap_or_else(|_| panic!("the run left no page: {output}{errors}"));
    RunDocument::read(&unpack(&page).expect("a page holds its document")).expect("it is current")
}

#[test]
fn what_the_world_lacks_is_refused_with_its_line_and_what_is_allowed() {
    let folder = tempfile::tempdir().expect("there is room");
    let file = "story = 'own'\n[[fault]]\nat = '1s'\nkind = 'stale-image'\non = ['n1']\n";
    fs::write(folder.path().join("own.toml"), file).expect("there is room");
    let table = [
        (
            "run own.toml --world processes",
            "own.toml:4: `kind` asks for stale-image, which this world lacks; it has kill, pause, ",
        ),
        (
            "soak own.toml --seeds 1..2 --target etcd=etcd",
            "own.toml:4: `kind` asks for stale-image",
        ),
        ("run recovery --world processes", "asks for crash"),
        (
            "run recovery --world processes --faults kill",
            "`disaster` is allowed only in the simulated worlds",
        ),
        (
            "run smoke --world processes --bug log.vote-not-written",
            "`bug` is allowed only in the simulated worlds",
        ),
        ("twice smoke --world processes", "repeat no run"),
        (
            "run smoke --world madsim --target etcd=etcd",
            "--target needs the world processes",
        ),
    ];
    for (arguments, expected) in table {
        let (status, _, errors) = chaos(folder.path(), arguments);
        assert_eq!(status, Some(64), "{arguments}");
        assert!(errors.contains(expected), "{arguments}: {errors}");
    }
}

#[test]
fn swarm_draws_every_kind_of_the_world_and_no_other() {
    let swarm = catalog::find("swarm").expect("it is built in");
    let swarm: Scenario = swarm.for_processes(None).expect("it names no fault");
    let seeds = (0..100).map(Seed::new);
    let mut drawn: Vec<Kind> = seeds
        .flat_map(|seed| Setup::new(&swarm, seed, EngineName::Processes).kinds())
        .collect();
    drawn.sort();
    drawn.dedup();
    let mut offered = EngineName::Processes.kinds();
    offered.sort();
    assert_eq!(drawn, offered);
}

#[test]
fn run_without_its_program_is_not_run_and_says_what_it_needs() {
    let arguments = "run smoke --target etcd=./missing -o json";
    let (status, output, _) = chaos(Path::new("."), arguments);
    let report: RunReport = json::read(output.lines().last().expect("it prints")).expect("JSON");
    assert_eq!((status, report.verdict), (Some(3), Verdict::NotRun));
    assert!(
        report.reason.contains("needs the binary of etcd"),
        "{output}"
    );
}

#[test]
fn faults_of_processes_disks_and_the_relay_act_and_are_survived() {
    let file = r#"story = "own"
needs = { kill = 1, pause = 1, restarted = 1, disk-out-of-space = 1, link-delay = 1, led = 2 }
time = { faults = "6s", healed = "1s" }
fault = [
    { at = "0s", kind = "full-disk", on = ["n2"], lasts = "1m" },
    { at = "0s", kind = "kill", on = ["n1"], lasts = "1s" },
    { at = "2s", kind = "pause", on = ["n3"], lasts = "500ms" },
    { at = "3s", kind = "restart", on = ["n1"] },
    { at = "4s", kind = "delay" },
]
"#;
    if can_run(false) {
        let document = run(file);
        assert_eq!(document.run.verdict, Verdict::Pass, "{:?}", document.run);
        let faults = document.faults.expect("the page has faults");
        assert!(faults.iter().any(|fault| fault.what == "kill n1"));
        assert!(!document.log.expect("the page has a log").is_empty());
    }
}

#[test]
fn leader_that_is_cut_off_is_replaced() {
    let file = r#"story = "own"
needs = { link-blocked = 1, led = 2 }
time = { faults = "5s", healed = "1s" }
fault = [{ at = "0s", kind = "partition", on = ["leader"], lasts = "1m" }]
"#;
    if can_run(true) {
        let report = run(file).run;
        assert_eq!(report.verdict, Verdict::Pass, "{report:?}");
    }
}

#[test]
fn cluster_that_has_lost_writes_fails() {
    if can_run(false) {
        let report = run(catalog::text("rollback").expect("it is built in")).run;
        assert_eq!(report.verdict, Verdict::Fail, "{report:?}");
        assert_eq!(report.faults.get("disk-stale-image"), Some(&3));
    }
}

#[test]
fn no_node_outlives_a_killed_run() {
    if !can_run(false) {
        return;
    }
    // All processes of the run inherit this variable.
    let folder = tempfile::tempdir().expect("there is room");
    let mark = folder.path().display().to_string();
    let count = || {
        let processes = fs::read_dir("/proc").expect("this is Linux").flatten();
        let variables = processes.filter_map(|one| fs::read(one.path().join("environ")).ok());
        let marked = variables.filter(|all| String::from_utf8_lossy(all).contains(&mark));
        marked.count()
    };
    let becomes = |is_wanted: fn(usize) -> bool| {
        (0..1_200).any(|_| {
            thread::sleep(Duration::from_millis(50));
            is_wanted(count())
        })
    };
    let mut run = command(folder.path(), "run smoke --world processes --time 10m");
    let run = run.env("MARK", &mark).stdout(Stdio::null());
    let mut run = run.spawn().expect("it was built");
    // Two processes of `chaos`, `unshare`, and three nodes.
    let has_started = becomes(|count| count >= 6);
    run.kill().and_then(|()| run.wait()).expect("it is a child");
    assert!(has_started && becomes(|count| count == 0));
}
