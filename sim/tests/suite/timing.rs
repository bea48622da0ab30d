//! Timeouts follow the links and the disks, and stay short on a local network.

use std::time::Duration;

use quorate::proto::etcdserverpb::PutRequest;
use quorate::proto::store::LeaseGrant;
use quorate::proto::store::command::Body;
use quorate::raft::timing::config::{DEFAULT_HEARTBEAT, Timing};
use quorate_sim::cluster::{Cluster, in_cluster};
use quorate_sim::disk::DiskSpeed;
use quorate_sim::engine::{Engine, Madsim};
use quorate_sim::host::HostId;
use quorate_sim::net::{Effect, Rule};
use quorate_sim::options::Options;
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;
use quorate_sim::world::{SimulatedTime, World};

use super::secs;

over_both_engines![
    cluster_forms_and_serves_over_long_links_and_slow_disks,
    link_that_becomes_long_stalls_writes_for_five_seconds_at_most,
    distant_minority_is_slow_and_stretches_nobody_else,
    lease_keeps_real_time_on_a_long_link,
    stalled_disk_is_named_and_the_firewall_is_not,
];

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn distant(round_trip: u64, sync: u64) -> Options {
    Options {
        round_trip: millis(round_trip),
        disks: vec![DiskSpeed::syncing_in(millis(sync)); 3],
        ..Options::none(3)
    }
}

fn heartbeat<E: Engine>(cluster: &Cluster<'_, E>, number: u16) -> Duration {
    let timing = cluster.timing_of(number).map(Timing::heartbeat);
    timing.expect("the node is up")
}

fn terms<E: Engine>(cluster: &Cluster<'_, E>) -> Vec<u64> {
    cluster.status().iter().map(|node| node.term).collect()
}

/// How long it takes until a write through this node is acknowledged, with retries.
fn time_to_write<E: Engine>(cluster: &mut Cluster<'_, E>, number: u16) -> Duration {
    let began = cluster.world().now();
    while cluster.put(number, "key", "value").is_err() {
        let waited = cluster.world().now() - began;
        assert!(waited < secs(60), "no write:\n{}", cluster.describe());
        cluster.advance(millis(5));
    }
    cluster.world().now() - began
}

fn cluster_forms_and_serves_over_long_links_and_slow_disks<E: Engine>() {
    for (seed, (round_trip, sync)) in (1..).zip([(0, 200), (80, 1), (300, 1), (600, 200)]) {
        let options = distant(round_trip, sync);
        in_cluster::<E, _>(Seed::new(seed), options, Keep::Last(60), |cluster| {
            let before = terms(cluster);
            for number in [1, 2, 3].repeat(4) {
                let put = cluster.put_as_client(number, "key", "value");
                put.unwrap_or_else(|error| panic!("{round_trip} ms: {error:?}"));
                assert_eq!(cluster.get(number, "key").as_deref(), Some("value"));
            }
            assert_eq!(terms(cluster), before, "{round_trip} ms");
            let status = cluster.status_text().expect("there is a leader");
            assert!(status.contains("high-availability: yes"), "{status}");
            assert_eq!(status.contains("(slow)"), round_trip > 0, "{status}");
            let leader = cluster.leader().expect("there is one");
            let _ = cluster.node(leader).crash();
            let failover = time_to_write(cluster, 1 + leader % 3);
            println!("round trip {round_trip} ms, fsync {sync} ms: failover in {failover:?}");
            cluster.assert_sound();
        });
    }
}

fn link_that_becomes_long_stalls_writes_for_five_seconds_at_most<E: Engine>() {
    for seed in 1..=6 {
        in_cluster::<E, _>(Seed::new(seed), distant(0, 1), Keep::Last(60), |cluster| {
            let leader = cluster.leader().expect("a cluster that was formed has one");
            let writer = if seed % 2 == 0 {
                leader
            } else {
                1 + leader % 3
            };
            let hosts = [1, 2, 3].map(HostId::new);
            let long = Rule::among(&hosts, Effect::round_trip(millis(400)));
            let long = cluster.cut(long).rules();
            let stall = (0..10).map(|_| time_to_write(cluster, writer)).max();
            println!("seed {seed}: the longest write took {stall:?}");
            assert!(stall <= Some(secs(5)), "seed {seed}: {stall:?}");
            assert!(heartbeat(cluster, writer) > millis(300));
            let _ = cluster.world().mend(&long);
            cluster.advance(secs(10));
            assert_eq!(heartbeat(cluster, writer), DEFAULT_HEARTBEAT);
            cluster.assert_sound();
        });
    }
}

/// Election timeouts are random, and a split vote adds one. So the median is held to the figure.
/// Only madsim keeps time exactly.
#[test]
fn failover_on_a_local_network_takes_six_tenths_of_a_second() {
    let failover = |seed| {
        in_cluster::<Madsim, _>(Seed::new(seed), distant(0, 1), Keep::Last(60), |cluster| {
            cluster.advance(secs(1));
            let leader = cluster.leader().expect("a cluster that was formed has one");
            let _ = cluster.node(leader).kill();
            let killed = cluster.world().now();
            // An earlier write would measure how the engine treats a dial to a dead process.
            let next = loop {
                cluster.advance(millis(5));
                assert!(cluster.world().now() - killed < secs(10), "no leader");
                if let Some(next) = cluster.leader().filter(|next| *next != leader) {
                    break next;
                }
            };
            cluster.put(next, "key", "value").expect("acknowledged");
            cluster.world().now() - killed
        })
    };
    let mut times: Vec<Duration> = (1..=9).map(failover).collect();
    times.sort();
    println!("failovers: {times:?}");
    assert!(times[4] <= millis(600) && times[8] < secs(2), "{times:?}");
}

#[test]
fn write_to_a_silent_leader_ends_with_the_election() {
    let stall = |seed| {
        in_cluster::<Madsim, _>(Seed::new(seed), distant(0, 1), Keep::Last(60), |cluster| {
            cluster.advance(secs(1));
            let leader = cluster.leader().expect("a cluster that was formed has one");
            let follower = leader % 3 + 1;
            cluster.put(follower, "key", "old").expect("acknowledged");
            let _ = cluster.node(leader).pause();
            let paused = cluster.world().now();
            assert!(cluster.put(follower, "key", "lost").is_err());
            cluster.put(follower, "key", "new").expect("acknowledged");
            cluster.world().now() - paused
        })
    };
    let mut times: Vec<Duration> = (1..=9).map(stall).collect();
    times.sort();
    assert!(times[4] <= millis(700), "{times:?}");
}

/// A voter, a standby and a spare are 600 ms away. Then the near follower dies.
fn distant_minority_is_slow_and_stretches_nobody_else<E: Engine>() {
    let options = Options::none(4);
    for standbys in [0, 1] {
        let options = Options {
            standbys,
            ..options.clone()
        };
        in_cluster::<E, _>(Seed::new(7), options, Keep::Last(60), |cluster| {
            let mut nodes = [1, 2, 3, 4];
            nodes.sort_by_key(|node| (cluster.leader() != Some(*node), !cluster.votes(*node)));
            let [leader, near, voter, other] = nodes;
            for (close, far) in [
                (leader, voter),
                (near, voter),
                (leader, other),
                (near, other),
            ] {
                let effect = Effect::round_trip(millis(600));
                let rules = Rule::between(HostId::new(close), HostId::new(far), effect);
                let _ = cluster.cut(rules).rules();
            }
            let before = terms(cluster);
            for _ in 0..30 {
                cluster.advance(secs(1));
                let intervals = [leader, near].map(|node| heartbeat(cluster, node));
                assert_eq!(intervals, [DEFAULT_HEARTBEAT; 2]);
            }
            let status = cluster.status_text().expect("there is a leader");
            assert_eq!(status.matches("(slow)").count(), 2, "{status}");
            for far in [voter, other] {
                assert!(heartbeat(cluster, far) > millis(400), "n{far}");
                let put = cluster.put_as_client(far, "key", "value");
                put.unwrap_or_else(|error| panic!("n{far}: {error:?}"));
            }
            let _ = cluster.node(near).crash();
            let stall = time_to_write(cluster, leader);
            assert!(stall < secs(3), "{stall:?}");
            assert_eq!(terms(cluster)[..1], before[..1]);
            cluster.assert_sound();
        });
    }
}

fn lease_keeps_real_time_on_a_long_link<E: Engine>() {
    in_cluster::<E, _>(Seed::new(8), distant(600, 200), Keep::Last(60), |cluster| {
        let leader = cluster.leader().expect("a cluster that was formed has one");
        let (id, ttl_seconds) = (7, 30);
        let put = PutRequest {
            key: "leased".into(),
            lease: id,
            ..PutRequest::default()
        };
        let granted = cluster.world().now();
        for body in [
            Body::LeaseGrant(LeaseGrant { id, ttl_seconds }),
            Body::Put(put),
        ] {
            cluster.command(leader, body).expect("acknowledged");
        }
        while cluster.get(leader, "leased").is_some() {
            assert!(cluster.world().now() - granted < secs(38), "it lives on");
        }
        assert!(cluster.world().now() - granted >= secs(30));
        cluster.assert_sound();
    });
}

fn stalled_disk_is_named_and_the_firewall_is_not<E: Engine>() {
    in_cluster::<E, _>(Seed::new(9), Options::none(3), Keep::All, |cluster| {
        let leader = cluster.leader().expect("a cluster that was formed has one");
        let stalled = HostId::new(1 + leader % 3);
        let _ = cluster.world().stall_disk(stalled, secs(40));
        cluster.put(leader, "key", "value").expect("two are enough");
        cluster.advance(secs(35));
        let status = cluster.with_node(leader, |node| async move { node.status_text() });
        let status = status.expect("it runs").expect("it leads");
        assert!(status.contains("its disk is stalled"), "{status}");
        let log = format!("{:?}", cluster.world().log().lines());
        assert_eq!(log.matches("disk is stalled").count(), 1, "{log}");
        assert!(!log.contains("firewall"), "{log}");
    });
}
