//! The planted bugs: their list, and `chaos museum`.

#![expect(
    clippy::expect_used,
    reason = "a program or a file that cannot be read is a failed test"
)]

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_reports::Verdict;
use quorate_scenarios::catalog;
use quorate_scenarios::museum::{BUGS, Finding};

/// Bugs that nearly every seed finds.
const QUICK: &str = "join.last-use-not-counted lease.keys-outlive-it lease.renewal-ignored \
    lock.granted-after-expiry log.commit-not-synced log.vote-not-written \
    put.create-revision-moves raft.acknowledgements-forgotten raft.applied-before-durable \
    read.does-not-wait-for-apply";

/// The exit status, the standard output and the standard error.
fn chaos(command: &str) -> (Option<i32>, String, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_chaos"))
        .args(command.split_whitespace())
        .output()
        .expect("it was built with this test");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (printed, errors) = (text(&output.stdout), text(&output.stderr));
    (output.status.code(), printed, errors)
}

/// Collects the name of each planted bug in the sources of a folder.
#[expect(clippy::disallowed_methods, reason = "a test that reads real files")]
fn collect(folder: &Path, names: &mut Vec<String>) {
    for entry in fs::read_dir(folder).expect("it is there") {
        let path = entry.expect("it is listed").path();
        if path.is_dir() {
            collect(&path, names);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).expect("it is text");
            let places = text.split("\"bug/").skip(1);
            names.extend(places.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())));
        }
    }
}

#[test]
fn list_has_the_bugs_of_the_sources_and_each_has_one_place() {
    let core = Path::new(env!("CARGO_MANIFEST_DIR")).join("../core");
    let mut planted = Vec::new();
    for folder in ["src", "base/src", "sql/src", "store/src"] {
        collect(&core.join(folder), &mut planted);
    }
    planted.sort();
    assert_eq!(planted, Vec::from_iter(BUGS.keys().cloned()));
    for (name, bug) in BUGS.iter() {
        let is_ordinary = catalog::ALL.iter().any(|one| one.name == bug.scenario);
        assert!(is_ordinary, "{name} names the scenario {}", bug.scenario);
    }
}

#[test]
fn ten_quick_bugs_are_found() {
    let (status, table, errors) = chaos(&format!("museum --seeds 10 --jobs 1 {QUICK}"));
    assert!(table.contains("\nfound 10/10 "), "{table}{errors}");
    assert_eq!(status, Some(0));
}

#[test]
fn bug_that_is_not_planted_is_refused_with_the_list() {
    for command in ["museum moth", "run smoke --bug moth"] {
        let (status, _, errors) = chaos(command);
        assert_eq!(status, Some(64), "{command}");
        assert!(errors.contains("`bug` is \"moth\""), "{errors}");
        assert!(BUGS.keys().all(|name| errors.contains(name.as_str())));
    }
}

#[test]
fn only_a_failure_that_the_bug_has_caused_is_a_find() {
    use Verdict::{Fail, NotRun, Pass, Unknown};
    let finding = |bound, with_bug: &[Verdict], without_bug: &[Verdict]| {
        let at = |verdicts: &[Verdict], seed: u64| verdicts.get(seed as usize - 1).copied();
        Finding::of(
            bound,
            |seed| at(with_bug, seed),
            |seed| at(without_bug, seed),
        )
    };
    assert_eq!(finding(3, &[Pass, Fail], &[Pass; 2]), Finding::Found(2));
    assert_eq!(finding(3, &[Pass, Fail], &[Pass]), Finding::Open);
    assert_eq!(finding(3, &[Pass, Pass], &[]), Finding::Open);
    assert_eq!(finding(2, &[Unknown, NotRun], &[Pass; 2]), Finding::Missed);
    assert_eq!(finding(2, &[Fail; 2], &[Fail, NotRun]), Finding::Missed);
}
