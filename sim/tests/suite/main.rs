//! All tests of simulated clusters, in one binary, so that the code of a node is compiled and
//! linked only once for them.
//!
//! Most tests run over both engines. `cluster`, `members`, `leases`, `watches`, `faults`,
//! `timing`, `leaderless`, `intruders` and `damage` test whole clusters. `determinism`
//! repeats runs. `storage` tests the log and the state without a cluster.
//! `kubernetes` tests the supervisor of Kubernetes.
//! `integrity` damages files in ways that no client notices.
//! `power_cut` boots machines with wrong clocks and other addresses.
//! `upgrade` restarts the nodes in turn, with mixed feature levels.

use std::time::Duration;

use quorate_sim::cluster::{Cluster, Failure, in_cluster};
use quorate_sim::determinism::Recording;
use quorate_sim::engine::Engine;
use quorate_sim::faults::Schedule;
use quorate_sim::options::Options;
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;

/// Makes two tests of each function, one for each engine.
macro_rules! over_both_engines {
    ($($story:ident),* $(,)?) => {
        mod madsim {
            $( #[test] fn $story() { super::$story::<quorate_sim::engine::Madsim>(); } )*
        }
        mod turmoil {
            $( #[test] fn $story() { super::$story::<quorate_sim::engine::Turmoil>(); } )*
        }
    };
}

mod cluster;
mod damage;
mod determinism;
mod faults;
mod integrity;
mod intruders;
mod kubernetes;
mod leaderless;
mod leases;
mod members;
mod power_cut;
mod storage;
mod timing;
mod upgrade;
mod watches;

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// Three nodes under the faults that the seed draws, until they have converged after the heal.
/// `meanwhile` takes real time, which must not change the run.
fn swarm<E: Engine>(seed: Seed, keep: Keep, meanwhile: fn()) -> Recording {
    in_cluster::<E, _>(seed, Options::swarm(3, seed), keep, |cluster| {
        println!("{} seed={seed} {}", E::NAME, cluster.options());
        let nodes = cluster.world().hosts();
        let mut plan = Schedule::new(&cluster.options().clone(), &nodes, seed);
        let acknowledged = write_under_faults(cluster, &mut plan, 12);
        meanwhile();
        let acknowledged = acknowledged + write_under_faults(cluster, &mut plan, 12);
        cluster.heal();
        let healed = cluster.converge(secs(90));
        println!(
            "acknowledged={acknowledged} fired={:?} told={:?}",
            cluster.world().fired(),
            cluster.world().observer().told()
        );
        cluster.assert_sound();
        if let Err(reason) = healed {
            panic!(
                "not converged: {reason}\n{}\n{}",
                cluster.describe(),
                cluster.world().trace().lines().join("\n")
            );
        }
        assert!(
            acknowledged > 0,
            "a run in which nothing was written has shown nothing"
        );
        Recording::of(cluster.world().trace())
    })
}

/// Lets faults strike in so many rounds, and writes after each. Answers how many writes were
/// acknowledged.
fn write_under_faults<E: Engine>(
    cluster: &mut Cluster<'_, E>,
    plan: &mut Schedule,
    rounds: u16,
) -> u32 {
    let mut acknowledged = 0;
    for round in 0..rounds {
        cluster.run_faults(plan, Duration::from_millis(700), &[]);
        for write in 0..3 {
            let number = 1 + (round + write) % 3;
            match cluster.put(number, &format!("key{write}"), &round.to_string()) {
                Ok(_) => acknowledged += 1,
                Err(Failure::Refused(_) | Failure::Unknown) => {}
            }
        }
    }
    acknowledged
}
