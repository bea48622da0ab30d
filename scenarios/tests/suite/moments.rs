//! Faults at events, sequences of faults, and branches of a run.

#![expect(clippy::expect_used, reason = "a missing event is a failed test")]

use quorate_jepsen_style::check::etcd::Recording;
use quorate_reports::Verdict;
use quorate_scenarios::judge::judge;
use quorate_scenarios::worlds::evidence::with_listed_faults;
use quorate_scenarios::{EngineName, Run, Scenario, Setup, run};
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;

const SEED: Seed = Seed::new(4);

/// A follower that needs a snapshot.
const LAGGING: &str = "story = 'a test'
cluster = { snapshot-every = 10, keep = 0 }
time = { faults = '8s', healed = '1s' }
workload.requests = ['put', 'get']
[[fault]]
kind = 'kill'
on = ['follower']
lasts = '4s'
";

fn scenario(text: &str) -> Scenario {
    Scenario::parse("test", text, &EngineName::Madsim.kinds()).expect("it is valid")
}

fn passed(scenario: &Scenario, world: EngineName) -> Run {
    let ran = run(&Setup::new(scenario, SEED, world), Keep::All);
    assert_eq!(ran.report.verdict, Verdict::Pass, "{}", ran.report.reason);
    ran
}

#[test]
fn sequence_begins_at_its_event_and_stays_on_its_node() {
    let text = format!(
        "{LAGGING}[[fault]]
         when = 'snapshot.received'
         kind = 'crash'
         on = ['same']
         lasts = '100ms'
         then = [{{ when = 'installed', by = 'same', kind = 'pause', on = ['same'] }}]"
    );
    for world in EngineName::ALL {
        let lines = passed(&scenario(&text), world).transcript.recording.lines;
        let words = lines
            .iter()
            .map(|line| Vec::from_iter(line.split_whitespace()));
        let words = words.skip_while(|it| it[3] != "kill");
        let kinds = ["kill", "crash", "installed", "pause"];
        let events = Vec::from_iter(words.filter(|it| kinds.contains(&it[3])).take(4));
        // The first snapshot is lost between two lines of one function.
        assert_eq!(Vec::from_iter(events.iter().map(|it| it[3])), kinds);
        assert!(events.iter().all(|it| it[2] == events[0][2]), "{events:?}");
    }
}

#[test]
fn branch_is_the_same_run_up_to_its_moment_and_its_listed_faults_repeat_it() {
    let trunk = scenario(&format!(
        "faults = {{ draw = ['pause', 'delay'], points = true }}\n{LAGGING}"
    ));
    for world in EngineName::ALL {
        let first = passed(&trunk, world);
        let at = first.report.reached["log-opened"];
        let counts = [1, 2].map(|seed| {
            let mut branched = trunk.clone();
            branched.branches = vec![format!("{at}ms@log-opened:{seed}").parse().unwrap()];
            let ran = passed(&branched, world);
            let lines = &ran.transcript.recording.lines;
            let branch = lines
                .iter()
                .position(|it| it.contains(" branched "))
                .unwrap();
            let event = lines[..branch]
                .iter()
                .rposition(|it| it.contains(" log-opened "))
                .unwrap();
            assert!(lines[..=event] == first.transcript.recording.lines[..=event]);
            assert!(ran.report.faults["triggered"] > 0);

            let listed =
                scenario(&with_listed_faults(&branched, SEED, &ran.evidence.faults).to_toml());
            assert!(!listed.points.is_empty() && listed.faults.draw.is_empty());
            let again = passed(&listed, world).transcript.recording;
            quorate_sim::determinism::same(&ran.transcript.recording, &again)
                .unwrap_or_else(|it| panic!("{it}"));
            ran.report.operations
        });
        assert_ne!(counts[0], counts[1]);
    }
}

#[test]
fn fault_or_branch_whose_event_never_comes_is_no_pass() {
    for waiting in [
        "fault = [{ when = 'rotation.decided', kind = 'kill' }]",
        "point = [{ when = 'rotation.decided', by = 'n1', effect = 'wait' }]",
        "branches = ['0s@rotation.decided:1']",
    ] {
        let scenario = scenario(&format!("story = ''\ntime.faults = '1s'\n{waiting}"));
        let ran = run(
            &Setup::new(&scenario, SEED, EngineName::Madsim),
            Keep::Last(1),
        );
        assert_eq!(ran.report.verdict, Verdict::Unknown, "{waiting}");
    }
}

#[test]
fn hunt_ends_a_run_at_its_violation() {
    let scenario = scenario(
        &format!("bug = 'log.vote-not-written'\nfaults.draw = ['crash']\n{LAGGING}")
            .replace("8s", "1h"),
    );
    let setup = Setup {
        ends_early: true,
        ..Setup::new(&scenario, SEED, EngineName::Madsim)
    };
    let report = run(&setup, Keep::Last(1)).report;
    assert_eq!(report.checks["invariants"], Verdict::Fail);
    assert!(report.simulated_seconds < 60.0);
}

#[test]
fn clients_and_faults_after_a_restore_are_judged() {
    let restore = scenario(include_str!("../../catalog/restore.toml"));
    let setup = Setup::new(&restore, SEED, EngineName::Madsim);
    let mut ran = run(&setup, Keep::Last(1));
    assert_eq!(ran.report.verdict, Verdict::Pass, "{}", ran.report.reason);
    let sequel = ran.evidence.sequel.as_mut().unwrap();
    assert!(!sequel.faults.injected.is_empty() && sequel.sql.is_some());
    // Without the restored keys, the model contradicts the later responses.
    let mut calls = Recording::of(sequel.history.as_ref().unwrap()).unwrap();
    calls.conditions.keys.clear();
    sequel.history = Ok(calls.history());
    assert_eq!(judge(&setup, &ran.evidence).report.verdict, Verdict::Fail);
}
