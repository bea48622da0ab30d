//! One seed gives one run: in this process, in another one, and whatever this computer does
//! meanwhile.

use std::collections::BTreeSet;

use quorate_sim::cluster::in_cluster;
use quorate_sim::determinism::{Recording, same, twice};
use quorate_sim::engine::Engine;
use quorate_sim::faults::Schedule;
use quorate_sim::options::Options;
use quorate_sim::seed::Seed;
use quorate_sim::trace::{Digest, Keep};

use super::{secs, swarm, write_under_faults};

over_both_engines![
    run_does_not_depend_on_real_time,
    run_is_the_same_in_another_process,
    run_does_not_depend_on_the_numbers_of_tokio_tasks,
    named_points_strike_and_the_run_repeats,
];

fn run_does_not_depend_on_real_time<E: Engine>() {
    #[expect(
        clippy::disallowed_methods,
        reason = "the host's time goes on while the world stalls"
    )]
    let sleep = || std::thread::sleep(secs(3));
    let run = |seed| swarm::<E>(Seed::new(seed), Keep::All, || ());
    let recording = twice(|| run(11)).unwrap_or_else(|difference| panic!("{difference}"));
    let slept = swarm::<E>(Seed::new(11), Keep::All, sleep);
    same(&recording, &slept).unwrap_or_else(|difference| panic!("after a sleep: {difference}"));
    assert_ne!(recording.digest, run(12).digest);
}

/// Set for a process that only prints its recording.
const CHILD: &str = "QUORATE_SIM_TELLS_ITS_DIGEST";

/// With faults, named points and TLS. The first line that differs is printed.
fn run_is_the_same_in_another_process<E: Engine>() {
    const LINE: &str = "traced: ";
    const DIGEST: &str = "digest: ";
    let here = swarm::<E>(Seed::new(12), Keep::All, || ());
    if std::env::var_os(CHILD).is_some() {
        for line in &here.lines {
            println!("{LINE}{line}");
        }
        println!("{DIGEST}{}", here.digest);
        return;
    }
    assert!(!Options::swarm(3, Seed::new(12)).faults.is_empty());
    let this = std::env::current_exe().expect("a running test has a file");
    let name = format!(
        "determinism::{}::run_is_the_same_in_another_process",
        E::NAME
    );
    let child = std::process::Command::new(this)
        .args(["--exact", &name, "--nocapture"])
        .env(CHILD, "1")
        .output();
    let told = String::from_utf8_lossy(&child.expect("it can be run again").stdout).into_owned();
    let lines = told.lines().filter_map(|line| line.strip_prefix(LINE));
    let there = Recording {
        lines: lines.map(str::to_owned).collect(),
        events: here.events,
        digest: Digest::new(),
    };
    let digest = told.lines().find_map(|line| line.strip_prefix(DIGEST));
    if digest != Some(here.digest.to_string().as_str()) {
        let difference = same(&here, &there).expect_err("the digests differ");
        panic!("in another process {difference}");
    }
    assert_eq!(here.lines, there.lines);
}

/// The order in which tokio drops the tasks of a runtime depends on the last two bits of their
/// numbers. These count all tasks of the program.
fn run_does_not_depend_on_the_numbers_of_tokio_tasks<E: Engine>() {
    let tokio = tokio::runtime::Builder::new_current_thread().build();
    let tokio = tokio.expect("a runtime without drivers needs nothing");
    #[expect(
        clippy::disallowed_methods,
        reason = "only the real tokio takes numbers of the process"
    )]
    let take_number = || tokio.block_on(async { tokio::spawn(async {}).id().to_string() });
    let run = |last_bits| {
        let mut taken = (0..100).map(|_| take_number().parse::<u64>());
        let fits = |number: Result<u64, _>| number.expect("a number") % 4 == last_bits;
        assert!(taken.any(fits), "numbers are counted up");
        swarm::<E>(Seed::new(13), Keep::All, || ())
    };
    let first = run(0);
    for last_bits in 1..4 {
        same(&first, &run(last_bits)).unwrap_or_else(|difference| panic!("{difference}"));
    }
}

/// There are no other faults, so that all counts come from the named points.
fn named_points_strike_and_the_run_repeats<E: Engine>() {
    let run = |seed, buggify| {
        let options = Options {
            buggify,
            ..Options::none(3)
        };
        in_cluster::<E, _>(seed, options, Keep::All, |cluster| {
            let mut plan = Schedule::new(&cluster.options().clone(), &[], seed);
            let acknowledged = write_under_faults(cluster, &mut plan, 12);
            cluster.heal();
            cluster.converge(secs(60)).expect("it goes on");
            cluster.assert_sound();
            assert!(acknowledged > 0);
            let fired = cluster.world().fired().into_keys();
            let of_points: Vec<&str> = fired.filter(|name| name.starts_with("buggify/")).collect();
            (Recording::of(cluster.world().trace()), of_points)
        })
    };
    let mut points = BTreeSet::new();
    for seed in [4, 5, 6, 7].map(Seed::new) {
        let ((first, fired), (second, _)) = (run(seed, true), run(seed, true));
        same(&first, &second).unwrap_or_else(|difference| panic!("{difference}"));
        points.extend(fired);
    }
    assert!(points.len() >= 4, "only {points:?} had an effect");
    let (_, fired) = run(Seed::new(4), false);
    assert!(fired.is_empty(), "{fired:?}");
}
