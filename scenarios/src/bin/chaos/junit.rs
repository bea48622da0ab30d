//! A soak as `JUnit` XML, for the test pages of CI systems.

use std::time::Duration;

use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};
use quorate_reports::soak::{Canary, Failure, ScenarioSum};
use quorate_reports::{SoakDocument, Verdict, text};

/// One test case for each canary, each scenario and each kind of failure. A bug is a `failure`.
/// An unknown verdict and a run that was not made are an `error`.
pub(crate) fn junit(soak: &SoakDocument) -> Result<String, String> {
    let suite = |name: &str, cases: Vec<TestCase>| {
        let mut suite = TestSuite::new(name);
        suite.add_test_cases(cases);
        suite
    };
    let scenarios = soak.scenarios.iter().map(|(name, sum)| scenario(name, sum));
    let mut report = Report::new("chaos soak");
    report.set_time(Duration::from_secs_f64(soak.seconds));
    report.add_test_suites([
        suite("canaries", soak.canaries.iter().map(canary).collect()),
        suite("scenarios", scenarios.collect()),
        suite("failures", soak.failures.iter().map(failure).collect()),
    ]);
    report.to_string().map_err(|error| error.to_string())
}

fn status(verdict: Verdict, message: String) -> TestCaseStatus {
    let mut status = match verdict {
        Verdict::Pass => return TestCaseStatus::success(),
        Verdict::Fail => TestCaseStatus::non_success(NonSuccessKind::Failure),
        Verdict::Unknown | Verdict::NotRun => TestCaseStatus::non_success(NonSuccessKind::Error),
    };
    status.set_message(message);
    status
}

fn canary(canary: &Canary) -> TestCase {
    let verdict = if canary.behaved() {
        Verdict::Pass
    } else {
        Verdict::NotRun
    };
    TestCase::new(&canary.repeat, status(verdict, canary.to_string()))
}

fn scenario(name: &str, sum: &ScenarioSum) -> TestCase {
    let runs = sum.runs;
    let counts = format!(
        "{} passed, {} failed, {} unknown, {} not run",
        runs.pass, runs.fail, runs.unknown, runs.not_run
    );
    let status = match runs.all() {
        0 => TestCaseStatus::skipped(),
        _ if runs.fail > 0 => status(Verdict::Fail, counts.clone()),
        all if runs.pass < all => status(Verdict::Unknown, counts.clone()),
        _ => TestCaseStatus::success(),
    };
    let mut case = TestCase::new(name, status);
    case.set_time(Duration::from_secs_f64(sum.cpu_seconds));
    case.set_system_out(counts);
    case
}

fn failure(failure: &Failure) -> TestCase {
    let run = &failure.example;
    let mut status = status(run.verdict, run.reason.clone());
    status.set_description(text::page(run));
    TestCase::new(&failure.kind, status)
}
