//! Scenario files: what `chaos` prints for them, how a failure becomes one, and the regressions.

#![expect(
    clippy::disallowed_methods,
    reason = "tests that read and write real files"
)]
#![expect(
    clippy::expect_used,
    reason = "a program that cannot be run or read is a failed test"
)]

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use insta::assert_snapshot;
use quorate_reports::Verdict;
use quorate_scenarios::soak::shrink::shrink;
use quorate_scenarios::{EngineName, Scenario, Setup, run};
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;

/// A seed is another run on another build. So a regression has this many seeds to show its bug.
const SEEDS: u64 = 20;

const KILL: &str = r#"story = "the leader is killed"
time = { faults = "3s", healed = "1s" }
needs = { kill = 1 }
fault = [{ at = "1s", kind = "kill", on = ["leader"] }]
"#;

/// The exit status and the output of `chaos` in a folder.
fn chaos(folder: &Path, arguments: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaos"));
    let output = command
        .current_dir(folder)
        .args(arguments.split(' '))
        .output();
    let output = output.expect("it was built with this test");
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    format!("$ chaos {arguments}\n{printed}{}\n", output.status)
}

fn folder_with(name: &str, text: &str) -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("there is room");
    fs::write(folder.path().join(name), text).expect("there is room");
    folder
}

/// The lines of a report, without the values that depend on the build or on the timing of a run.
fn outline(printed: &str) -> String {
    let lines = printed.lines().filter(|line| !line.starts_with(' '));
    let stable = ["$", "verdict", "repeat", "exit"];
    let lines = lines.map(
        |line| match (line.split_once(" syncs="), line.split_once(": ")) {
            (Some((stable, _)), _) => format!("{stable} …\n"),
            (_, Some((label, _))) if !stable.iter().any(|word| label.starts_with(word)) => {
                format!("{label}: …\n")
            }
            _ => format!("{line}\n"),
        },
    );
    lines.collect()
}

#[test]
fn example_of_the_readme_is_a_scenario() {
    let readme = include_str!("../../README.md");
    let example = readme
        .split("```")
        .find_map(|block| block.strip_prefix("toml"));
    let parsed = Scenario::parse(
        "README",
        example.expect("it has one"),
        &EngineName::Madsim.kinds(),
    );
    parsed.unwrap_or_else(|refusal| panic!("{refusal}"));
}

#[test]
fn list_names_the_scenarios() {
    assert_snapshot!(chaos(Path::new("."), "list"));
}

#[test]
fn file_runs_without_compiling_and_overrides_are_repeated() {
    let folder = folder_with("kill.toml", KILL);
    let commands = [
        "run kill.toml --world turmoil",
        // Without its fault the scenario shows nothing.
        "run kill.toml --nodes 1 --time 500ms --workload clients=2,pause=20ms --bug read.misses-own-write",
        "run smoke --faults pause --time 1s",
    ];
    assert_snapshot!(
        commands
            .map(|command| outline(&chaos(folder.path(), command)))
            .join("\n")
    );
}

#[test]
fn bad_input_is_refused_with_its_place_and_what_is_allowed() {
    let folder = folder_with("bad.toml", &format!("{KILL}\n[cluster]\nnodes = 40\n"));
    let commands = [
        "run bad.toml",
        "run missing.toml",
        "run smoke --nodes 0",
        "run smoke --time soon",
        "run smoke --workload clients=0",
        "run domains --nodes 2",
    ];
    assert_snapshot!(
        commands
            .map(|command| chaos(folder.path(), command))
            .join("\n")
    );
}

#[test]
fn coverage_counts_what_met_and_is_unknown_while_a_place_is_not_reached() {
    let text = format!("reaches = ['led', 'installed']\ncluster.snapshot-every = 100000\n{KILL}");
    let folder = folder_with("kill.toml", &text);
    let printed = chaos(folder.path(), "coverage kill.toml --seeds 1..3");
    let row = printed.lines().find(|line| line.starts_with("kill "));
    assert!(row.is_some_and(|row| row.contains(" 2")), "{printed}");
    let (_, places) = printed.split_once("\n\n").expect("places follow the table");
    let places = places.lines().filter(|line| !line.contains("pairs"));
    assert_snapshot!(Vec::from_iter(places).join("\n"));
}

#[test]
fn failure_shrinks_to_a_small_file_that_fails() {
    let folder = folder_with("kill.toml", KILL);
    let printed = chaos(folder.path(), "shrink lying-disks --to small.toml");
    assert!(
        printed.ends_with("repeat: chaos run small.toml\nexit status: 0\n"),
        "{printed}"
    );
    let small = Scenario::read(
        &folder.path().join("small.toml"),
        &EngineName::Madsim.kinds(),
    );
    let small = small.expect("it is a scenario");
    let is_small =
        small.listed.len() <= 3 && small.workload.operations.is_some_and(|most| most <= 10);
    assert!(
        is_small && small.faults.draw.is_empty(),
        "{}",
        small.to_toml()
    );
    let again = chaos(folder.path(), "run small.toml");
    assert!(again.ends_with("exit status: 1\n"), "{again}");
    assert_snapshot!(chaos(folder.path(), "shrink kill.toml"));
}

#[test]
fn shrinking_ends_at_its_bound() {
    let scenario =
        quorate_scenarios::scenario::catalog::find("lying-disks").expect("it is built in");
    let shrunk = shrink(scenario, Seed::new(1), EngineName::Madsim, Duration::ZERO);
    assert_eq!(shrunk.expect("it fails").runs, 1);
}

#[test]
fn regressions_fail_with_their_bugs_and_pass_without() {
    let folder = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/regressions"));
    let files = Vec::from_iter(
        folder
            .expect("it is there")
            .map(|file| file.expect("it is listed").path()),
    );
    assert!(!files.is_empty());
    for path in files {
        let read = Scenario::read(&path, &EngineName::Madsim.kinds());
        let planted = read.unwrap_or_else(|refusal| panic!("{refusal}"));
        let (world, first) = (
            planted.world.unwrap_or(EngineName::Madsim),
            planted.seed.unwrap_or(1),
        );
        let report = |scenario, seed| {
            run(&Setup::new(scenario, Seed::new(seed), world), Keep::Last(1)).report
        };
        let mut seeds = (0..SEEDS).map(|later| first.wrapping_add(later));
        let seed = seeds
            .find(|seed| planted.bug.is_none() || report(&planted, *seed).verdict == Verdict::Fail);
        let seed = seed.unwrap_or_else(|| panic!("{} does not show its bug", path.display()));
        let mended = Scenario {
            bug: None,
            ..planted.clone()
        };
        let mended = report(&mended, seed);
        assert_eq!(
            mended.verdict,
            Verdict::Pass,
            "{}\n{} --bug none",
            mended.reason,
            mended.repeat
        );
    }
}
