//! Every kind of fault strikes and is survived, and a fault that breaks a promise is found.

use std::time::Duration;

use quorate::proto::etcdserverpb::StatusRequest;
use quorate::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate::raft::timing::config::Trimming;
use quorate_sim::cluster::{Cluster, SqlPort, client_channel, in_cluster};
use quorate_sim::disk::{CrashMode, DiskFaults, DiskSpeed, Rate};
use quorate_sim::engine::Engine;
use quorate_sim::faults::{
    DiskImpairment, DomainLoss, Fault, Kind, Schedule, SlowMachine, domain_of,
};
use quorate_sim::host::HostId;
use quorate_sim::invariants::{Finding, Violation};
use quorate_sim::options::Options;
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;
use quorate_sim::world::{Outcome, SimulatedTime};

use super::{secs, swarm, write_under_faults};

over_both_engines![
    ignored_syncs_are_found_at_the_log,
    swarms_of_faults_break_no_invariant,
    every_kind_of_fault_strikes_and_is_survived,
    follower_whose_disk_failed_receives_the_snapshot_later,
    follower_whose_commit_failed_receives_the_snapshot_later,
    status_keeps_its_revision_when_a_commit_fails,
    leader_with_a_full_disk_transfers_leadership,
    sql_leaves_room_for_the_keys_on_the_smallest_disk,
    node_whose_disk_is_full_or_fails_serves_its_clients,
    five_nodes_lose_a_failure_domain_and_write_again_within_five_seconds,
    cluster_with_a_slow_leader_goes_on_writing,
];

/// The invariants find a disk that ignores syncs.
fn ignored_syncs_are_found_at_the_log<E: Engine>() {
    in_cluster::<E, _>(Seed::new(3), Options::none(3), Keep::Last(60), |cluster| {
        let faults = DiskFaults {
            ignored_sync: Rate::ALWAYS,
            ..DiskFaults::none()
        };
        // By then the node has no reason to write any file but the log. It would not start without
        // the others.
        cluster.advance(secs(30));
        let liar = HostId::new(2);
        cluster.world().machine(liar).disk().set_faults(faults);
        for number in 0..10 {
            cluster
                .put(1, &format!("key{number}"), "value")
                .expect("acknowledged");
        }
        cluster.advance(secs(1));
        cluster.node(2).crash().start();
        cluster.advance(secs(5));
        let (findings, _) = cluster.findings();
        let seen = |finding: &Finding| matches!(finding.violation, Violation::EntriesLost { host, .. } if host == liar);
        assert!(
            findings.iter().any(seen),
            "{findings:?}\n{}",
            cluster.describe()
        );
        assert!(cluster.world().fired()["disk-ignored-sync"] > 0);
    });
}

/// A follower that misses a few entries needs a snapshot.
fn early_snapshots() -> Options {
    Options {
        trimming: Trimming {
            snapshot_every: 20,
            keep: 0,
        },
        ..Options::none(3)
    }
}

/// A follower that waits for a snapshot applies nothing, and so did not notice that its state
/// cannot be written. It refused every snapshot.
fn follower_whose_disk_failed_receives_the_snapshot_later<E: Engine>() {
    let options = early_snapshots();
    in_cluster::<E, _>(Seed::new(13), options, Keep::Last(60), |cluster| {
        let leader = cluster.leader().expect("a cluster that was formed has one");
        let follower = 1 + leader % 3;
        cluster.partition(&[follower]).heal_after(secs(20));
        cluster.advance(secs(1));
        assert_eq!(cluster.put_many(leader, 100), 100);
        let disk = cluster
            .world()
            .machine(HostId::new(follower))
            .disk()
            .clone();
        disk.set_faults(DiskFaults {
            write_error: Rate::ALWAYS,
            ..DiskFaults::none()
        });
        cluster.advance(secs(25));
        disk.set_faults(DiskFaults::none());
        cluster.converge(secs(30)).expect("its disk is well again");
        cluster.assert_sound();
        assert!(cluster.world().observer().told()["installed"] > 0);
    });
}

/// The follower could not commit what it had applied a second before, and refused every snapshot.
fn follower_whose_commit_failed_receives_the_snapshot_later<E: Engine>() {
    let options = early_snapshots();
    in_cluster::<E, _>(Seed::new(14), options, Keep::Last(60), |cluster| {
        let leader = cluster.leader().expect("a cluster that was formed has one");
        let follower = 1 + leader % 3;
        let disk = cluster
            .world()
            .machine(HostId::new(follower))
            .disk()
            .clone();
        assert_eq!(cluster.put_many(leader, 1), 1);
        // By now the follower has applied the write. It commits it a second later, or at the next
        // read.
        cluster.advance(Duration::from_millis(100));
        cluster.partition(&[follower]).heal_after(secs(20));
        disk.set_faults(DiskFaults {
            write_error: Rate::ALWAYS,
            ..DiskFaults::none()
        });
        cluster.advance(secs(3));
        disk.set_faults(DiskFaults::none());
        assert_eq!(cluster.put_many(leader, 100), 100);
        cluster.advance(secs(20));
        cluster.converge(secs(30)).expect("its disk is well again");
        cluster.assert_sound();
        let told = cluster.world().observer().told();
        assert!(told.contains_key("raft started again"), "{told:?}");
    });
}

/// The faults after which every node goes on. A node over a disk that rots or lies ends, which the
/// scenario `rot` tests.
fn kinds() -> impl Iterator<Item = Kind> {
    let (operators, damage) = (Kind::OF_OPERATORS, [Kind::Wipe, Kind::StaleImage]);
    let survivable = Kind::SURVIVABLE.into_iter().chain(Kind::RARE);
    survivable
        .chain(operators)
        .chain(Kind::OF_DHCP)
        .chain(damage)
}

/// A swarm may draw any of these kinds. This test runs each alone.
fn every_kind_of_fault_strikes_and_is_survived<E: Engine>() {
    for kind in kinds() {
        // Only new connections can be refused, and most connections stay open. So processes are
        // killed as well.
        let (beside, every) = match kind {
            Kind::Refuse => (Some((Kind::Kill, 1)), Duration::from_millis(300)),
            _ => (None, secs(2)),
        };
        let options = Options {
            reserve: 2,
            domains: 3,
            dhcp: Kind::OF_DHCP.contains(&kind),
            faults: [(kind, 2)].into_iter().chain(beside).collect(),
            fault_every: every,
            fault_lasts: secs(1),
            ..Options::none(5)
        };
        in_cluster::<E, _>(Seed::new(1), options, Keep::Last(60), |cluster| {
            let machines: Vec<HostId> = (1..=7).map(HostId::new).collect();
            let mut plan = Schedule::new(&cluster.options().clone(), &machines, Seed::new(1));
            let acknowledged = write_under_faults(cluster, &mut plan, 10);
            assert!(acknowledged > 0, "{}: nothing was written", kind.name());
            cluster.heal();
            let converged = cluster.converge(secs(120));
            converged.unwrap_or_else(|reason| panic!("{}: {reason}", kind.name()));
            cluster.assert_sound();
            let fired = cluster.world().fired();
            assert!(
                kind.strikes()
                    .iter()
                    .any(|strike| fired.contains_key(strike)),
                "{} did not strike: {fired:?}",
                kind.name()
            );
        });
    }
}

/// The seeds of the swarms. `QUORATE_SIM_SEEDS=FIRST..END` runs others.
fn seeds() -> Vec<u64> {
    let Ok(given) = std::env::var("QUORATE_SIM_SEEDS") else {
        return (100..106).chain([110, 112, 242, 260]).collect();
    };
    let number = |text: &str| text.parse::<u64>().expect("FIRST..END are numbers");
    let (first, end) = given.split_once("..").expect("FIRST..END");
    (number(first)..number(end)).collect()
}

fn swarms_of_faults_break_no_invariant<E: Engine>() {
    let mut red = Vec::new();
    for seed in seeds() {
        if std::panic::catch_unwind(|| swarm::<E>(Seed::new(seed), Keep::Last(30), || ())).is_err()
        {
            red.push(seed);
        }
    }
    assert!(red.is_empty(), "{}: {red:?}", E::NAME);
}

/// Five nodes over three domains lose the domain of their leader: once its power, once its links.
fn five_nodes_lose_a_failure_domain_and_write_again_within_five_seconds<E: Engine>() {
    let options = Options {
        domains: 3,
        ..Options::none(5)
    };
    in_cluster::<E, _>(Seed::new(16), options, Keep::Last(60), |cluster| {
        for round in 0..2 {
            let leader = cluster.leader().expect("all nodes are up");
            let lost = domain_of(HostId::new(leader), 3);
            let (hosts, others): (Vec<HostId>, Vec<HostId>) = (1..=5)
                .map(HostId::new)
                .partition(|host| domain_of(*host, 3) == lost);
            let staying: Vec<u16> = others.iter().map(|host| host.number()).collect();
            let loss = match round {
                0 => DomainLoss::Dark(hosts, CrashMode::Nothing),
                _ => DomainLoss::CutOff(hosts, others),
            };
            let outcome = Fault::Domain(loss).inject(cluster.world(), secs(20));
            assert_eq!(outcome, Outcome::Installed);
            let took = write_anew(cluster, &staying, "value");
            assert!(took <= secs(5), "round {round} took {took:?}");
            assert_eq!(cluster.get(staying[0], "key").as_deref(), Some("value"));
            cluster.advance(secs(20));
            cluster.converge(secs(60)).expect("the domain is back");
            // Without the domain the cluster may have gone on with fewer voters.
            let all_vote = |cluster: &Cluster<'_, E>| (1..=5).all(|number| cluster.votes(number));
            for _ in 0..60 {
                if !all_vote(cluster) {
                    cluster.advance(secs(1));
                }
            }
            assert!(all_vote(cluster), "{}", cluster.describe());
        }
        cluster.assert_sound();
        assert_eq!(cluster.world().fired()["domain-lost"], 2);
    });
}

/// Writes through these nodes in turn, as clients that wait for two seconds, until one succeeds.
/// Returns how long that took.
fn write_anew<E: Engine>(cluster: &mut Cluster<'_, E>, through: &[u16], value: &str) -> Duration {
    let begun = cluster.world().now();
    for number in through.iter().cycle().take(20) {
        if cluster.put_within(*number, "key", value, secs(2)).is_ok() {
            return cluster.world().now() - begun;
        }
        cluster.advance(Duration::from_millis(50));
    }
    panic!("no write succeeds:\n{}", cluster.describe());
}

/// A machine that leads is slow in every way. Either another one leads soon, or it goes on taking
/// writes.
fn cluster_with_a_slow_leader_goes_on_writing<E: Engine>() {
    in_cluster::<E, _>(Seed::new(17), Options::none(3), Keep::Last(60), |cluster| {
        for polls in [5, 20, 100] {
            let leader = cluster.leader().expect("all nodes are up");
            let slow = SlowMachine {
                host: HostId::new(leader),
                polls: Duration::from_millis(polls),
                disk: DiskSpeed::syncing_in(Duration::from_millis(polls)),
                delay: (Duration::from_millis(5), Duration::from_millis(15)),
                bytes_per_second: 100_000,
            };
            let outcome = Fault::Slow(slow).inject(cluster.world(), secs(20));
            assert_eq!(outcome, Outcome::Installed);
            for number in 0..4 {
                let others = [1 + leader % 3, 1 + (leader + 1) % 3];
                let took = write_anew(cluster, &others, &number.to_string());
                assert!(took <= secs(5), "{polls} ms: a write took {took:?}");
                cluster.advance(secs(4).saturating_sub(took));
            }
            cluster.advance(secs(20));
            cluster
                .converge(secs(60))
                .expect("the machine is quick again");
        }
        cluster.assert_sound();
        assert!(cluster.world().fired()["polled-late"] > 0);
    });
}

/// Only a follower's disk is small. SQL is refused, can still delete, and has room again then.
#[expect(clippy::unwrap_used, reason = "the function is a test")]
fn sql_leaves_room_for_the_keys_on_the_smallest_disk<E: Engine>() {
    let options = Options {
        sql: true,
        ..Options::none(3)
    };
    in_cluster::<E, _>(Seed::new(5), options, Keep::Last(60), |cluster| {
        let token = cluster
            .create_database("db", false, "CREATE TABLE t (x)")
            .unwrap();
        let leader = cluster.leader().unwrap();
        let small = if leader == 1 { 2 } else { 1 };
        let disk = cluster.world().machine(HostId::new(small)).disk().clone();
        disk.set_capacity(Some(disk.stored() + (40 << 20)));
        let mut run = |sql: &str| {
            let (host, dialer) = (HostId::new(leader), cluster.dialer());
            let (token, sql) = (token.clone(), sql.to_owned());
            let ran = async move { SqlPort::of(&dialer, host, secs(20)).run(token, sql).await };
            cluster.advance(secs(1));
            cluster
                .put(small, "key", "value")
                .expect("the keys have room");
            cluster.world().run(host, secs(20), ran).unwrap()
        };
        let insert = "INSERT INTO t VALUES (zeroblob(400000))";
        let refusal = (0..10)
            .find_map(|_| run(insert).err())
            .expect("SQL is refused");
        assert!(
            refusal.contains(&format!("the disk of n{small} has no room")),
            "{refusal}"
        );
        for sql in ["DELETE FROM t", "VACUUM", insert] {
            run(sql).unwrap();
        }
        cluster.assert_sound();
    });
}

/// The leader takes no more writes, and goes on by itself when there is space again.
fn leader_with_a_full_disk_transfers_leadership<E: Engine>() {
    let options = Options::none(3);
    in_cluster::<E, _>(Seed::new(5), options, Keep::Last(60), |cluster| {
        let full = cluster.leader().expect("a cluster that was formed has one");
        cluster.put(full, "key", "before").expect("acknowledged");
        // By then the state has committed the write, and needs no more space for it.
        cluster.advance(Duration::from_secs(2));
        let disk = cluster.world().machine(HostId::new(full)).disk().clone();
        disk.set_capacity(Some(disk.stored() + 4096));
        cluster.advance(Duration::from_secs(5));

        let next = cluster.leader().expect("there is a leader");
        assert_ne!(next, full, "leadership was handed over");
        cluster
            .put(next, "key", "meanwhile")
            .expect("two of three take writes");
        assert_eq!(cluster.get(next, "key").as_deref(), Some("meanwhile"));
        // Without space the node cannot apply the new write. It may fail to answer, but must not
        // answer the old value.
        let there = cluster.get(full, "key");
        assert_ne!(there.as_deref(), Some("before"));

        disk.set_capacity(None);
        cluster
            .converge(Duration::from_secs(30))
            .expect("with room again all three are together");
        assert_eq!(cluster.get(full, "key").as_deref(), Some("meanwhile"));
        cluster.put(full, "key", "after").expect("acknowledged");
        cluster.assert_sound();
        let told = cluster.world().observer().told();
        for path in [
            "writes refused by a full disk",
            "leadership transferred",
            "writes taken again after a full disk",
        ] {
            assert!(told.contains_key(path), "{path} is not in {told:?}");
        }
    });
}

/// A watcher of the follower may have seen the write that its state has lost.
fn status_keeps_its_revision_when_a_commit_fails<E: Engine>() {
    in_cluster::<E, _>(Seed::new(14), Options::none(3), Keep::Last(60), |cluster| {
        let leader = cluster.leader().expect("a cluster that was formed has one");
        let follower = HostId::new(1 + leader % 3);
        assert_eq!(cluster.put_many(leader, 1), 1);
        cluster.advance(Duration::from_millis(100));
        cluster
            .world()
            .machine(follower)
            .disk()
            .set_faults(DiskFaults {
                write_error: Rate::ALWAYS,
                ..DiskFaults::none()
            });
        cluster.advance(secs(3));
        let revision = cluster.on(follower.number(), |replica| async move {
            assert!(replica.raft().is_none(), "the commit has failed");
            let mut client = MaintenanceClient::new(client_channel(follower, secs(1)));
            let status = client.status(StatusRequest {}).await.ok()?;
            Some(status.into_inner().header?.revision)
        });
        assert_eq!(revision, Ok(Some(2)));
    });
}

/// The probes of the rule of progress read, delete and run SQL. The put adds data.
fn node_whose_disk_is_full_or_fails_serves_its_clients<E: Engine>() {
    let options = Options {
        sql: true,
        ..Options::none(3)
    };
    in_cluster::<E, _>(Seed::new(15), options, Keep::Last(60), |cluster| {
        cluster.probe_sql().expect("there is a database");
        let read_only = DiskFaults {
            write_error: Rate::ALWAYS,
            ..DiskFaults::none()
        };
        for (leads, is_full) in [(false, true), (false, false), (true, true), (true, false)] {
            let leader = cluster.leader().expect("there is a leader");
            let host = HostId::new(if leads { leader } else { 1 + leader % 3 });
            let fault = if is_full {
                DiskImpairment::Full(host, 0)
            } else {
                DiskImpairment::Errors(host, read_only)
            };
            let began = cluster.world().now();
            cluster.demand_progress(secs(5));
            let _ = cluster.inject(&Fault::Disk(fault), secs(14));
            cluster.wait_until(began + secs(12));
            assert!(cluster.conditions().forwarding.contains(&host));
            assert_eq!(cluster.finish_progress(secs(1)), Ok(()));
            assert_eq!(cluster.put_as_client(host.number(), "key", "value"), Ok(()));
            cluster.wait_until(began + secs(25));
            let avoids_disk = cluster.on(
                host.number(),
                |replica| async move { replica.avoids_disk() },
            );
            assert_eq!(avoids_disk, Ok(false), "it serves from its own disk again");
        }
        cluster.assert_sound();
    });
}
