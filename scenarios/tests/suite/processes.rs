//! The world of real processes. The tests that need a sandbox are in `../sandbox.rs`.

#![expect(
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "these tests run real processes, and one that cannot be run is a failed test"
)]

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_reports::{RunReport, Verdict, json};
use quorate_scenarios::scenario::catalog;
use quorate_scenarios::{EngineName, Scenario, Setup};
use quorate_sim::faults::Kind;
use quorate_sim::seed::Seed;

const CHAOS: &str = env!("CARGO_BIN_EXE_chaos");

/// The exit status, the standard output and the standard error of `chaos` in a folder.
fn chaos(folder: &Path, arguments: &str) -> (Option<i32>, String, String) {
    let mut command = Command::new(CHAOS);
    command.current_dir(folder).args(arguments.split(' '));
    let output = command.output().expect("it was built");
    let text = |bytes| String::from_utf8(bytes).expect("it prints text");
    (
        output.status.code(),
        text(output.stdout),
        text(output.stderr),
    )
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
