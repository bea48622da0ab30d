//! Runs against real processes. Where the machine has no sandbox for them, a test is reported as
//! ignored and not as passed, which needs a harness of its own.

#![expect(clippy::disallowed_methods, reason = "these tests run real processes")]

use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;
use std::{fs, thread};

use libtest_mimic::{Arguments, Trial};
use quorate_reports::page::pack::unpack;
use quorate_reports::{RunDocument, Verdict};
use quorate_scenarios::scenario::catalog;
use quorate_scenarios::worlds::processes::Program;
use quorate_scenarios::worlds::processes::sandbox::Sandbox;

const CHAOS: &str = env!("CARGO_BIN_EXE_chaos");

fn main() -> ExitCode {
    let [plain, with_nftables] = [false, true].map(|filters| {
        let program = Program::Quorate(Path::new(CHAOS).with_file_name("quorate"));
        let sandbox = Sandbox::probe(program, filters);
        sandbox
            .inspect_err(|why| eprintln!("NOT RUN: {why}"))
            .is_ok()
    });
    macro_rules! trial {
        ($test:ident, $can_run:expr) => {
            Trial::test(stringify!($test), || {
                $test();
                Ok(())
            })
            .with_ignored_flag(!$can_run)
        };
    }
    let trials = vec![
        trial!(
            faults_of_processes_disks_and_the_relay_act_and_are_survived,
            plain
        ),
        trial!(leader_that_is_cut_off_is_replaced, with_nftables),
        trial!(cluster_that_has_lost_writes_fails, plain),
        trial!(no_node_outlives_a_killed_run, plain),
    ];
    libtest_mimic::run(&Arguments::from_args(), trials).exit_code()
}

fn command(folder: &Path, arguments: &str) -> Command {
    let mut command = Command::new(CHAOS);
    command.current_dir(folder).args(arguments.split(' '));
    command
}

/// Runs a scenario file against real processes. Returns the document of its page.
fn run(file: &str) -> RunDocument {
    let folder = tempfile::tempdir().expect("there is room");
    fs::write(folder.path().join("own.toml"), file).expect("there is room");
    let arguments = "run own.toml --world processes --report run.html";
    let output = command(folder.path(), arguments).output();
    let page = fs::read_to_string(folder.path().join("run.html"));
    let page = page.unwrap_or_else(|_| panic!("the run left no page: {output:?}"));
    RunDocument::read(&unpack(&page).expect("a page holds its document")).expect("it is current")
}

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
    let document = run(file);
    assert_eq!(document.run.verdict, Verdict::Pass, "{:?}", document.run);
    let faults = document.faults.expect("the page has faults");
    assert!(faults.iter().any(|fault| fault.what == "kill n1"));
    assert!(!document.log.expect("the page has a log").is_empty());
}

fn leader_that_is_cut_off_is_replaced() {
    let file = r#"story = "own"
needs = { link-blocked = 1, led = 2 }
time = { faults = "5s", healed = "1s" }
fault = [{ at = "0s", kind = "partition", on = ["leader"], lasts = "1m" }]
"#;
    let report = run(file).run;
    assert_eq!(report.verdict, Verdict::Pass, "{report:?}");
}

fn cluster_that_has_lost_writes_fails() {
    let report = run(catalog::text("rollback").expect("it is built in")).run;
    assert_eq!(report.verdict, Verdict::Fail, "{report:?}");
    assert_eq!(report.faults.get("disk-stale-image"), Some(&3));
}

fn no_node_outlives_a_killed_run() {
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
