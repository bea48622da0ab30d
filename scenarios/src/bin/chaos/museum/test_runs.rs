//! The search for bugs by tests. A test finds a bug if it fails with the bug and passes without it.

use std::collections::BTreeMap;
use std::io;
use std::process::Command;
use std::time::Duration;

use quorate_scenarios::museum::{Build, SWITCH_VARIABLE, Table, Test};

use crate::perform::say;

/// Runs a command with `$0` CPU seconds, because a bug may loop for ever. A deadlock takes no CPU
/// time, so ten times as much real time ends the command too.
const LIMITED: &str = r#"ulimit -c 0; ulimit -t "$0"; exec timeout "$(($0 * 10))" "$@" 2>&1"#;

/// A run of a test program that has ended.
struct TestRun {
    has_passed: bool,
    output: String,
}

impl TestRun {
    /// The empty `bug` switches no bug on.
    fn new(build: &Build, test: &Test, bug: &str, cpu: Duration) -> io::Result<Self> {
        let missing = || io::Error::other(format!("{} has no test {}", test.package, test.target));
        let (program, package) = build.test_program(test).ok_or_else(missing)?;
        let seconds = cpu.as_secs().max(1).to_string();
        let output = Command::new("sh")
            .args(["-c", LIMITED, &seconds, program, &test.filter])
            .current_dir(package)
            .env("CARGO_MANIFEST_DIR", package)
            .env(SWITCH_VARIABLE, bug)
            // The failure is enough. It must leave no file that changes a later run.
            .env("PROPTEST_MAX_SHRINK_ITERS", "0")
            .env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1")
            .env("INSTA_UPDATE", "no")
            .output()?;
        Ok(Self {
            has_passed: output.status.success(),
            output: String::from_utf8_lossy(&output.stdout).into_owned(),
        })
    }

    /// The test that has found the bug of this run, or why the run is no find.
    fn finder(&self, control: &Self, prints: &str) -> Result<&str, &str> {
        if !control.has_passed {
            Err("**not run**: the test does not pass without the bug within `--cpu`")
        } else if control.output.contains("test result: ok. 0 passed") {
            Err("**not run**: no test has this name")
        } else if self.has_passed {
            Err("**miss**")
        } else if !self.output.contains(prints) {
            Err("**miss**: the test fails for another reason")
        } else {
            let mut lines = self.output.lines();
            let failed = lines.find_map(|it| it.strip_prefix("test ")?.strip_suffix(" ... FAILED"));
            Ok(failed.unwrap_or("the test aborts or does not end"))
        }
    }
}

/// Looks for each bug that has a test, and prints a table. Returns whether all were found.
pub(super) fn find_all(wanted: &Table, build: &Build, cpu: Duration) -> io::Result<bool> {
    let bugs = wanted.0.iter();
    let bugs = Vec::from_iter(bugs.filter_map(|(name, bug)| Some((name, bug, bug.test.as_ref()?))));
    if bugs.is_empty() {
        return Ok(true);
    }
    say(&format!("\n| {:<40} | test |\n|---|---|", "bug"));
    let (mut controls, mut found) = (BTreeMap::new(), 0);
    for &(name, bug, test) in &bugs {
        if !controls.contains_key(test) {
            controls.insert(test, TestRun::new(build, test, "", cpu)?);
        }
        let run = TestRun::new(build, test, name, cpu)?;
        let finder = run.finder(&controls[test], &bug.prints);
        found += usize::from(finder.is_ok());
        let (Ok(result) | Err(result)) = finder;
        say(&format!("| {name:<40} | {result} |"));
    }
    say(&format!("\ntests found {found}/{}", bugs.len()));
    Ok(found == bugs.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_that_the_bug_has_caused_is_a_find() {
        let run = |has_passed, output: &str| TestRun {
            has_passed,
            output: output.to_owned(),
        };
        let passed = run(true, "test result: ok. 10 passed");
        let empty = run(true, "test result: ok. 0 passed");
        let failed = run(false, "test reads ... FAILED\na stale read");
        assert_eq!(failed.finder(&passed, "stale"), Ok("reads"));
        assert_eq!(passed.finder(&passed, ""), Err("**miss**"));
        assert!(failed.finder(&passed, "lost").is_err());
        assert!(failed.finder(&failed, "").is_err());
        assert!(empty.finder(&empty, "").unwrap_err().contains("not run"));
    }
}
