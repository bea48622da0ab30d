//! Every scenario over both engines, from a few seeds.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_reports::{RunReport, Verdict};
use quorate_scenarios::{EngineName, Faults, Scenario, catalog, run};
use quorate_sim::determinism::same;
use quorate_sim::faults::Kind;
use quorate_sim::host::HostId;
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;

/// The seeds of each test. There are few of them, because a soak is not a test. Under these seeds
/// the faults of the scenario strike over both engines. Under others they may not, and then the
/// verdict is unknown.
///
/// Most of these seeds once found a bug, which `sim/FINDINGS.md` describes.
fn seeds(name: &str) -> &'static [u64] {
    match name {
        // With 5 and 7 sectors are torn.
        "crash" => &[3, 4, 5, 7],
        "damage" => &[1, 2, 4, 5, 6, 7, 9, 10, 15, 27],
        // The history of 1 has many unknown writes in a row.
        "roles" => &[1, 5, 6, 13],
        // With 3 a leader is told to stop. With 65 a fault strikes while leadership is
        // transferred.
        "restarts" => &[1, 3, 65],
        // A watcher has to list again.
        "watches" => &[1, 5],
        // With 82 and 111 a fault strikes when the next leader is chosen.
        "leaders" => &[1, 2, 82, 111],
        // With the last one a new voter loses its state and its member view, on turmoil.
        "rot" => &[4, 5, 6, 9, 53_000_157],
        // Together they show every kind of fault.
        "leases" | "locks" => &[1, 2, 3, 4],
        // On turmoil the leader leaves twenty seconds after the heal with 33003054 and 33003298.
        // With the last one all clients are at machines that never join when the faults end.
        "leases_swarm" => &[1, 2, 33_003_054, 33_003_298, 53_000_135],
        // With 10105 no fault strikes by itself. With 201738 no client is answered for a long time,
        // and with 205457 the writes of a dozen revisions have unknown outcomes. The low seeds
        // bring snapshots, full disks and truncated logs.
        "swarm" => &[
            11, 112, 242, 260, 400, 750, 1061, 1354, 1449, 3128, 10105, 40025, 41094, 60371, 61914,
            100_016, 100_033, 100_073, 100_149, 105_106, 105_640, 105_912, 106_169, 200_172,
            201_738, 202_809, 203_000, 203_640, 205_074, 205_457, 205_506, 401_055, 404_567,
            // A demoted voter gets its certificate from a leader whose clock is ahead for a moment.
            58_000_914,
        ],
        _ => &[1, 2],
    }
}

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
    "digested",
    "call-accepted",
];

/// The recovery paths that the seeds of a scenario have to take over either engine. A path that is
/// never taken is not tested.
fn recoveries(name: &str) -> &'static [&'static str] {
    match name {
        "swarm" => &[
            "installed",
            "log-purged",
            "log-truncated",
            "raft started again",
            "writes refused by a full disk",
            "writes taken again after a full disk",
        ],
        "roles" => &["removed-node-refused", "log-given-up"],
        "restarts" => &["leadership transferred"],
        "damage" => &["removed-node-refused", "memory compared and found older"],
        "rot" => &["removed-node-refused"],
        _ => &[],
    }
}

/// The faults that the seeds of a scenario have to show besides its marks.
fn drawn(name: &str) -> &'static [&'static str] {
    match name {
        "partitions" => &["cut-groups", "cut-one-way", "cut-ring", "cut-bridge"],
        "crash" => &["disk-unsynced-lost", "disk-sector-torn"],
        "restarts" => &["buggify/leadership.hand-over"],
        "leaders" => &["buggify/leadership.heir-chosen"],
        _ => &[],
    }
}

fn passes(name: &str, world: EngineName) {
    let scenario = catalog::find(name).expect("it is in the catalog");
    let (mut fired, mut recovered) = (BTreeSet::new(), BTreeSet::new());
    for seed in seeds(name) {
        let report = run(scenario, Seed::new(*seed), world, Keep::Last(1)).report;
        println!("{}", quorate_reports::text::page(&report));
        assert_eq!(
            report.verdict,
            Verdict::Pass,
            "{}\nagain: {}",
            report.reason,
            report.repeat
        );
        fired.extend(report.faults.into_keys());
        recovered.extend(report.recoveries.into_keys());
    }
    for told in TOLD.iter().chain(recoveries(name)) {
        assert!(recovered.contains(*told), "{told} is not in {recovered:?}");
    }
    for fault in drawn(name) {
        assert!(fired.contains(*fault), "{fault} is not in {fired:?}");
    }
    let marks = scenario.marks;
    let all = marks.iter().all(|mark| fired.contains(*mark));
    assert!(
        all,
        "of {marks:?} the seeds of this test have shown {fired:?}"
    );
}

fn repeats(name: &str, world: EngineName) {
    let scenario = catalog::find(name).expect("it is in the catalog");
    let once = || run(scenario, Seed::new(3), world, Keep::All);
    let (first, second) = (once(), once());
    same(&first.recording, &second.recording).unwrap_or_else(|difference| panic!("{difference}"));
    assert_eq!(first.history, second.history);
    assert!(!first.history.is_empty());
}

/// Makes a test of each scenario for each engine.
macro_rules! scenarios {
    ($($name:ident),* $(,)?) => {
        mod madsim {
            $( #[test] fn $name() { super::passes(stringify!($name), super::EngineName::Madsim); } )*
        }
        mod turmoil {
            $( #[test] fn $name() { super::passes(stringify!($name), super::EngineName::Turmoil); } )*
        }
        #[test]
        fn every_scenario_has_its_tests() {
            let tested = [$( stringify!($name) ),*];
            assert!(catalog::ALL.iter().all(|scenario| tested.contains(&scenario.name)));
        }
    };
}

scenarios![
    smoke,
    partitions,
    watches,
    leases,
    locks,
    crash,
    roles,
    restarts,
    leaders,
    damage,
    rot,
    amnesia,
    domains,
    slow,
    intruders,
    swarm,
    list_append,
    bank,
    watches_swarm,
    leases_swarm,
    locks_swarm
];

/// A machine joins while two of three voters are down. With `WAITS` they return only after the
/// scenario has waited for the join.
fn join_without_a_quorum<const WAITS: bool>() -> RunReport {
    let scenario = Scenario {
        reserve: 1,
        faults: Faults::Of {
            kinds: &[Kind::Join],
            every: Duration::from_secs(1),
            lasts: Duration::from_secs(1),
        },
        disturb: |cluster, time| {
            for number in [2, 3] {
                let _ = cluster.world().kill(HostId::new(number));
            }
            cluster.run_faults(time);
            if WAITS {
                cluster.finish_changes();
            }
            cluster.heal();
            Vec::new()
        },
        ..*catalog::find("smoke").expect("it is in the catalog")
    };
    run(&scenario, Seed::new(1), EngineName::Madsim, Keep::Last(1)).report
}

#[test]
fn change_of_members_that_does_not_end_in_time_fails_the_run() {
    let late = join_without_a_quorum::<true>();
    assert_eq!(late.verdict, Verdict::Fail, "{}", late.reason);
    assert!(late.reason.contains("has not joined"), "{}", late.reason);
    let healed = join_without_a_quorum::<false>();
    assert_eq!(
        healed.checks["liveness"],
        Verdict::Pass,
        "{}",
        healed.reason
    );
}

#[test]
fn overtime_of_the_clients_gives_a_cluster_no_more_time_to_converge() {
    let scenario = Scenario {
        disturb: |cluster, time| {
            cluster.advance(time);
            for number in [1, 2] {
                let _ = cluster.world().kill(HostId::new(number));
            }
            Vec::new()
        },
        ..*catalog::find("smoke").expect("it is in the catalog")
    };
    let ran = run(&scenario, Seed::new(1), EngineName::Madsim, Keep::Last(1));
    assert_eq!(ran.report.checks["liveness"], Verdict::Fail);
    let healed = ran.asked_since + scenario.disturbed_for;
    let waited = Duration::from_secs_f64(ran.report.simulated_seconds) - healed;
    assert!(waited < scenario.converges_within * 2, "{waited:?}");
}

/// Together these have crashes, cuts, changes of members, replaced machines, disks that lie, and
/// swarms.
const REPEATED: [&str; 6] = ["crash", "partitions", "roles", "damage", "rot", "swarm"];

#[test]
fn same_seed_is_the_same_run_and_the_same_history_on_madsim() {
    for name in REPEATED {
        repeats(name, EngineName::Madsim);
    }
}

#[test]
fn same_seed_is_the_same_run_and_the_same_history_on_turmoil() {
    for name in REPEATED {
        repeats(name, EngineName::Turmoil);
    }
}
