//! Every scenario over both engines, from one seed each. Many seeds are the work of a soak, and
//! `chaos coverage` checks what only many runs together reach.

use std::time::Duration;

use quorate_reports::Verdict;
use quorate_scenarios::scenario::catalog;
use quorate_scenarios::{EngineName, Overrides, Run, Scenario, Setup, run};
use quorate_sim::determinism::same;
use quorate_sim::prelude::{HostId, Keep, Madsim, Options, Seed, in_cluster};
use quorate_sim::world::{SimulatedTime, World};

/// The longest time for which a test lets drawn faults strike.
const LONGEST: Duration = Duration::from_secs(40);

/// The events that nodes report in every run. An invariant over an event that is never reported
/// would always hold.
const TOLD: &[&str] = &[
    "log-opened",
    "vote-saved",
    "log-flushed",
    "applied",
    "led",
    "configured",
    "members",
    "token-issued",
    "token-used",
    "audited",
    "digested",
    "call-accepted",
    "planned",
];

/// Runs the whole catalogue, and fails with every run that did not pass.
fn catalogue_passes(world: EngineName, seed: u64) {
    let mut failures = Vec::new();
    for scenario in catalog::ALL.iter() {
        let is_long = scenario.time.faults > LONGEST && scenario.listed.is_empty();
        let shorter = Overrides {
            time: is_long.then(|| format!("{}s", LONGEST.as_secs())),
            ..Overrides::default()
        };
        let scenario = scenario.with(&shorter, &world.kinds()).expect("it fits");
        let report = run(
            &Setup::new(&scenario, Seed::new(seed), world),
            Keep::Last(1),
        )
        .report;
        println!("{} {:.1} CPU s", report.repeat, report.cpu_seconds);
        if report.verdict != Verdict::Pass {
            failures.push(quorate_reports::text::page(&report));
        }
        let counts = report.faults.keys().chain(report.recoveries.keys());
        failures.extend(
            counts.filter_map(|count| quorate_scenarios::scenario::names::count(count).err()),
        );
        let untold = TOLD
            .iter()
            .filter(|told| scenario.store.is_none() && !report.recoveries.contains_key(**told));
        failures.extend(untold.map(|told| format!("no {told} in {}", report.repeat)));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[test]
fn every_scenario_passes_on_madsim() {
    catalogue_passes(EngineName::Madsim, 1);
}

#[test]
fn every_scenario_passes_on_turmoil() {
    catalogue_passes(EngineName::Turmoil, 2);
}

/// Runs the scenario of a file's text.
fn run_text(text: &str) -> Run {
    let (text, world) = (
        format!("story = 'a test'\nworkload.requests = ['put', 'get']\n{text}"),
        EngineName::Madsim,
    );
    let scenario = Scenario::parse("test", &text, &world.kinds()).expect("it is valid");
    run(&Setup::new(&scenario, Seed::new(1), world), Keep::Last(1))
}

#[test]
fn change_of_members_that_does_not_end_in_time_fails_the_run() {
    let join = "cluster.reserve = 1\nfault = [{ at = '1s', kind = 'join' }]";
    let late = run_text(&format!(
        "{join}\ntime = {{ faults = '1s', healed = '0s', converge = '1ms' }}"
    ));
    assert_eq!(late.report.verdict, Verdict::Fail);
    assert!(
        late.report.reason.contains("has not joined"),
        "{}",
        late.report.reason
    );
    let in_time = run_text(&format!("{join}\ntime.faults = '1s'")).report;
    assert_eq!(in_time.verdict, Verdict::Pass, "{}", in_time.reason);
}

#[test]
fn overtime_of_the_clients_gives_a_cluster_no_more_time_to_converge() {
    let ran = run_text(
        "expect = 'refusal'
         time = { faults = '1s', healed = '1s', converge = '30s' }
         fault = [{ at = '900ms', kind = 'kill', on = ['n1', 'n2'], lasts = '1h' }]",
    );
    let waited = Duration::from_secs_f64(ran.report.simulated_seconds) - ran.evidence.asked_since;
    assert!((30..60).contains(&waited.as_secs()), "{waited:?}");
}

#[test]
fn count_below_what_the_scenario_needs_is_no_pass() {
    let ran =
        run_text("needs.kill = 2\ntime.faults = '1s'\nfault = [{ at = '0s', kind = 'kill' }]");
    assert_eq!(ran.report.verdict, Verdict::Unknown);
    assert_eq!(
        ran.report.reason,
        "coverage: the count of kill is 1, and the scenario needs 2"
    );
}

/// The cut goes past the cluster's handle, so the rule does not know it and sees only its effect.
#[test]
fn node_that_does_not_serve_without_an_excuse_violates_progress() {
    in_cluster::<Madsim, _>(Seed::new(1), Options::none(3), Keep::Last(1), |cluster| {
        let bound = Duration::from_secs(5);
        cluster.demand_progress(bound);
        cluster.partition(&[3]).heal_after(bound * 2);
        let stall = cluster
            .finish_progress(bound * 2)
            .expect_err("n3 is cut off");
        assert_eq!(stall.node, Some(HostId::new(3)));
    });
}

/// Each look of the rule starts its probes, and a reset of the link to the leader then ends them.
/// The nodes serve in between.
#[test]
fn fault_with_the_period_of_the_probes_hides_no_service() {
    // One of these moments finds the forwarded write in flight.
    (5..100).step_by(20).for_each(serves_between_resets);
}

/// Resets the link so many milliseconds after the start of each probe.
fn serves_between_resets(after_ms: u64) {
    let options = Options {
        delay_least: Duration::from_millis(10),
        delay_most: Duration::from_millis(10),
        ..Options::none(3)
    };
    in_cluster::<Madsim, _>(Seed::new(1), options, Keep::Last(1), |cluster| {
        let leader = cluster.leader().expect("the cluster has formed");
        let [leader, follower] = [leader, leader % 3 + 1].map(HostId::new);
        cluster.demand_progress(Duration::from_secs(5));
        for _ in 0..16 {
            let in_flight = cluster.world().now() + Duration::from_millis(after_ms);
            cluster.wait_until(in_flight);
            let _ = cluster.world().reset(follower, leader);
            cluster
                .world()
                .advance(Duration::from_millis(500 - after_ms));
        }
        assert_eq!(cluster.finish_progress(Duration::from_secs(1)), Ok(()));
    });
}

/// Together these have crashes, cuts, changes of members, replaced machines, disks that lie, and
/// swarms.
const REPEATED: [&str; 7] = [
    "crash",
    "partitions",
    "roles",
    "damage",
    "rot",
    "swarm",
    "sql",
];

fn runs_repeat(world: EngineName) {
    let shorter = Overrides {
        time: Some("8s".to_owned()),
        ..Overrides::default()
    };
    for name in REPEATED {
        let scenario = catalog::find(name).expect("it is in the catalog");
        let scenario = scenario.with(&shorter, &world.kinds()).expect("it fits");
        let once = || run(&Setup::new(&scenario, Seed::new(3), world), Keep::All);
        let (first, second) = (once(), once());
        let compared = same(&first.transcript.recording, &second.transcript.recording);
        compared.unwrap_or_else(|difference| panic!("{name}: {difference}"));
        assert_eq!(first.history, second.history);
        assert!(!first.history.is_empty());
    }
}

#[test]
fn same_seed_is_the_same_run_and_the_same_history_on_madsim() {
    runs_repeat(EngineName::Madsim);
}

#[test]
fn same_seed_is_the_same_run_and_the_same_history_on_turmoil() {
    runs_repeat(EngineName::Turmoil);
}
