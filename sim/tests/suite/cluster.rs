//! Whole clusters of real nodes elect leaders, replicate, transfer leadership, and lose nothing
//! that was acknowledged.

use std::time::Duration;

use quorate::proto::store::command::Body;
use quorate::proto::store::{LeaseGrant, LeaseRevoke};
use quorate::raft::timing::config::{Timing, Trimming};
use quorate::state::{Rejection, Response};
use quorate_sim::cluster::{Cluster, Failure, in_cluster};
use quorate_sim::disk::DiskSpeed;
use quorate_sim::engine::Engine;
use quorate_sim::host::HostId;
use quorate_sim::invariants::{Finding, Violation};
use quorate_sim::net::groups;
use quorate_sim::options::Options;
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;
use quorate_sim::world::{SimulatedTime, World, simulate};

use super::secs;

over_both_engines![
    cut_off_leader_is_replaced_and_rejoins,
    power_loss_of_all_nodes_loses_nothing_acknowledged,
    slow_disks_still_elect_a_leader,
    early_lease_expiry_is_found,
    idle_cluster_neither_writes_nor_syncs,
    returning_follower_does_not_depose_the_leader,
    leadership_is_not_transferred_to_a_standby_or_a_lagging_voter,
    write_without_a_quorum_is_unknown_and_write_without_a_leader_is_refused,
    first_start_that_loses_its_power_begins_anew,
    cluster_is_not_founded_in_1970,
    three_nodes_survive_a_failure_soon,
    leader_whose_disk_stalls_is_replaced,
    follower_whose_disk_stalls_acknowledges_no_snapshot,
];

/// The certificates of such a cluster would have expired before the first client comes.
fn cluster_is_not_founded_in_1970<E: Engine>() {
    const DECADES_MS: i64 = 60 * 365 * 24 * 3_600 * 1_000;
    simulate::<E, _>(Seed::new(19), Keep::Last(60), |world| {
        let one = HostId::new(1);
        let mut cluster = Cluster::plug(world, Options::none(1));
        let machine = cluster.world().machine(one).clone();
        machine.clock().bump_wall(-DECADES_MS);
        let refused = format!("{:?}", cluster.form(secs(5)));
        assert!(refused.contains("clock"), "{refused}");
        machine.clock().bump_wall(DECADES_MS);
        cluster.form(secs(10)).expect("the clock is right");
    });
}

/// Three machines that join one after the other vote within five seconds.
fn three_nodes_survive_a_failure_soon<E: Engine>() {
    simulate::<E, _>(Seed::new(20), Keep::Last(60), |world| {
        let mut cluster = Cluster::plug(world, Options::none(3));
        let formed = cluster.form(secs(5));
        formed.unwrap_or_else(|reason| panic!("{reason}\n{}", cluster.describe()));
    });
}

/// A leader answers a write only after its own disk has it. Memory cards stall for seconds.
fn leader_whose_disk_stalls_is_replaced<E: Engine>() {
    in_cluster::<E, _>(Seed::new(21), Options::none(3), Keep::Last(60), |cluster| {
        let leader = cluster.leader().expect("a cluster that was formed has one");
        let other = 1 + leader % 3;
        let _ = cluster.world().stall_disk(HostId::new(leader), secs(30));
        // This write meets the stall. Its client gives up.
        let timeout = Duration::from_millis(500);
        assert!(cluster.put_within(other, "key", "first", timeout).is_err());
        cluster.advance(secs(4));
        let written = cluster.put_within(other, "key", "second", timeout);
        written.unwrap_or_else(|error| panic!("{error:?}\n{}", cluster.describe()));
        cluster.advance(secs(30));
        cluster.converge(secs(30)).expect("the disk works again");
        assert_eq!(cluster.get(leader, "key").as_deref(), Some("second"));
        cluster.assert_sound();
    });
}

/// The power fails at any write before the node serves its first client.
fn first_start_that_loses_its_power_begins_anew<E: Engine>() {
    let one = HostId::new(1);
    let interrupts = |operations: &u64| {
        simulate::<E, _>(Seed::new(18), Keep::Last(60), |world| {
            let mut cluster = Cluster::plug(world, Options::none(1));
            let disk = cluster.world().machine(one).disk().clone();
            disk.set_fuse(Some(*operations));
            let _ = cluster.node(1).start();
            while cluster.world().is_running(one) {
                if cluster.is_up(1) {
                    return false;
                }
                cluster.advance(Duration::from_millis(1));
            }
            let formed = cluster.form(secs(30));
            formed.unwrap_or_else(|reason| {
                panic!("cut {operations}: {reason}\n{}", cluster.describe());
            });
            true
        })
    };
    let cuts = (0..).step_by(3).take_while(interrupts).count();
    assert!(cuts > 10, "only {cuts}");
}

fn cut_off_leader_is_replaced_and_rejoins<E: Engine>() {
    in_cluster::<E, _>(Seed::new(1), Options::none(3), Keep::Last(60), |cluster| {
        let leader = cluster.leader().expect("a cluster that was formed has one");
        cluster.put(leader, "key", "before").expect("acknowledged");
        cluster.partition(&[leader]).heal_after(secs(10));
        cluster
            .put_through(leader, "key", "after")
            .expect("the others go on");
        let other = if leader == 1 { 2 } else { 1 };
        assert_eq!(cluster.get(other, "key").as_deref(), Some("after"));
        assert_eq!(
            cluster.get(leader, "key"),
            None,
            "a leader of yesterday does not answer"
        );
        cluster.converge(secs(40)).expect("it comes back");
        assert_eq!(cluster.get(leader, "key").as_deref(), Some("after"));
        cluster.assert_sound();
    });
}

fn power_loss_of_all_nodes_loses_nothing_acknowledged<E: Engine>() {
    in_cluster::<E, _>(Seed::new(2), Options::none(3), Keep::Last(60), |cluster| {
        for round in 0..4 {
            for number in 0..10 {
                cluster
                    .put(1 + number % 3, &format!("{round}/{number}"), "kept")
                    .expect("acknowledged");
            }
            for number in 1..=3 {
                cluster.node(number).crash().start_after(secs(1));
            }
            cluster.advance(secs(2));
            cluster.converge(secs(30)).expect("it comes back");
            for number in 0..10 {
                assert_eq!(
                    cluster.get(2, &format!("{round}/{number}")).as_deref(),
                    Some("kept")
                );
            }
        }
        cluster.assert_sound();
    });
}

/// A vote is synced. If that takes longer than an election, elections have to take longer.
///
/// In some of these runs the leader dies before the others have heard that their vote is committed.
fn slow_disks_still_elect_a_leader<E: Engine>() {
    for seed in (10..40).map(Seed::new) {
        in_cluster::<E, _>(seed, Options::none(3), Keep::Last(60), |cluster| {
            let leader = cluster.leader().expect("a cluster that was formed has one");
            for number in 1..=3 {
                let machine = cluster.world().machine(HostId::new(number)).clone();
                let speed = DiskSpeed::syncing_in(Duration::from_millis(400));
                machine.disk().set_speed(speed);
            }
            let _ = cluster.node(leader).crash();
            cluster.advance(secs(60));
            let next = cluster.leader();
            let next = next.unwrap_or_else(|| panic!("{seed}: no leader:\n{}", cluster.describe()));
            cluster.put(next, "key", "value").expect("acknowledged");
            let timing = cluster.timing_of(next).expect("it is up");
            assert!(timing.heartbeat() > timing.floor(), "{timing:?}");
            cluster.assert_sound();
        });
    }
}

/// The test revokes the lease as a leader with a wrong clock would.
fn early_lease_expiry_is_found<E: Engine>() {
    let ends_after = |lived: Duration| {
        in_cluster::<E, _>(Seed::new(3), Options::none(3), Keep::Last(60), |cluster| {
            let leader = cluster.leader().expect("a cluster that was formed has one");
            let (id, ttl_seconds) = (7, 10);
            let grant = Body::LeaseGrant(LeaseGrant { id, ttl_seconds });
            cluster.command(leader, grant).expect("granted");
            cluster.advance(lived);
            let leads = HostId::new(leader);
            let nodes = cluster.status();
            let leads = nodes.iter().find(|node| node.host == leads);
            let expired_in_term = leads.map_or(0, |node| node.term);
            let revoke = LeaseRevoke {
                id,
                expired_in_term,
                granted_at: 0,
            };
            let revoked = cluster.command(leader, Body::LeaseRevoke(revoke));
            // At the end of its time the leader may be a little quicker.
            let is_gone = matches!(
                revoked,
                Ok(Response::LeaseRevoke(_) | Response::Rejected(Rejection::LeaseNotFound))
            );
            assert!(is_gone, "{revoked:?}");
            cluster.advance(secs(1));
            cluster.world().observer().findings()
        })
    };
    let early = ends_after(secs(5));
    assert!(
        matches!(
            early[..],
            [Finding {
                violation: Violation::LeaseEarly { lease: 7, .. },
                ..
            }]
        ),
        "{early:?}"
    );
    assert_eq!(ends_after(secs(10)), []);
}

/// A machine without work lets its disk sleep.
fn idle_cluster_neither_writes_nor_syncs<E: Engine>() {
    in_cluster::<E, _>(Seed::new(8), Options::none(3), Keep::Last(60), |cluster| {
        cluster.put(1, "key", "value").expect("acknowledged");
        cluster.advance(secs(60));
        let used = |cluster: &mut Cluster<'_, E>| -> Vec<_> {
            let used = (1..=3).map(|number| {
                let machine = cluster.world().machine(HostId::new(number));
                let used = machine.disk().used();
                (used.writes, used.syncs)
            });
            used.collect()
        };
        let before = used(cluster);
        cluster.advance(secs(300));
        assert_eq!(used(cluster), before);
        cluster.put(1, "key", "value").expect("acknowledged");
        assert_ne!(used(cluster), before);
    });
}

/// With pre-vote, the term of a node does not grow while it is cut off.
fn returning_follower_does_not_depose_the_leader<E: Engine>() {
    in_cluster::<E, _>(Seed::new(8), Options::none(3), Keep::Last(60), |cluster| {
        let leader = cluster.leader().expect("a cluster that was formed has one");
        let terms = |cluster: &Cluster<'_, E>| -> Vec<u64> {
            cluster.status().iter().map(|node| node.term).collect()
        };
        let before = terms(cluster);
        let follower = (1..=3).find(|number| *number != leader).expect("two are");
        cluster.partition(&[follower]).heal_after(secs(10));
        for _ in 0..15 {
            cluster.advance(secs(1));
            assert_eq!(terms(cluster), before);
        }
        assert_eq!(cluster.leader(), Some(leader));
        cluster.put(follower, "key", "value").expect("acknowledged");
    });
}

/// If a node that cannot lead were told to, the cluster would have no leader until the next
/// election.
fn leadership_is_not_transferred_to_a_standby_or_a_lagging_voter<E: Engine>() {
    in_cluster::<E, _>(Seed::new(8), Options::none(4), Keep::Last(60), |cluster| {
        let leader = cluster.leader().expect("a cluster that was formed has one");
        let term = |cluster: &Cluster<'_, E>| cluster.status()[usize::from(leader) - 1].term;
        let before = term(cluster);
        let others = (1..=4).filter(|number| *number != leader);
        let (voters, standbys): (Vec<u16>, Vec<u16>) =
            others.partition(|number| cluster.votes(*number));
        let ([lagging, _], [standby]) = (&voters[..], &standbys[..]) else {
            panic!(
                "{voters:?} vote and {standbys:?} do not\n{}",
                cluster.describe()
            )
        };
        let refused = cluster.transfer_leadership(leader, *standby);
        assert!(matches!(refused, Err(Failure::Refused(_))), "{refused:?}");
        let cut = cluster.partition(&[*lagging]).rules();
        for number in 0..20 {
            let key = format!("key{number}");
            cluster.put(leader, &key, "value").expect("acknowledged");
        }
        cluster.advance(secs(2));
        let refused = cluster.transfer_leadership(leader, *lagging);
        assert!(matches!(refused, Err(Failure::Refused(_))), "{refused:?}");
        cluster.put(leader, "key", "value").expect("acknowledged");
        assert_eq!((cluster.leader(), term(cluster)), (Some(leader), before));
        let _ = cluster.world().mend(&cut);
        cluster.advance(secs(5));
        cluster
            .transfer_leadership(leader, *lagging)
            .expect("it is level");
        assert_eq!(cluster.leader(), Some(*lagging));
        cluster.assert_sound();
    });
}

/// A client gets the true outcome of its write, and in time.
fn write_without_a_quorum_is_unknown_and_write_without_a_leader_is_refused<E: Engine>() {
    in_cluster::<E, _>(Seed::new(9), Options::none(3), Keep::Last(60), |cluster| {
        let limit = Timing::default().request_timeout() + secs(1);
        let leader = cluster.leader().expect("a cluster that was formed has one");
        let follower = (1..=3).find(|number| *number != leader).expect("two are");
        let put = |cluster: &mut Cluster<'_, E>, number, key| {
            let begun = cluster.world().now();
            let outcome = cluster.put(number, key, "value");
            assert!(
                cluster.world().now() - begun <= limit,
                "{outcome:?} came late"
            );
            outcome.map(drop)
        };
        let machines = (1..=3).map(|number| vec![HostId::new(number)]);
        let alone = cluster.cut(groups(&machines.collect::<Vec<_>>())).rules();
        // This node still believes to lead, and writes the entry to its log.
        assert_eq!(put(cluster, leader, "first"), Err(Failure::Unknown));
        cluster.advance(secs(5));
        for number in [leader, follower] {
            let refused = put(cluster, number, "second");
            assert_eq!(refused, Err(Failure::Refused("no leader".to_owned())));
        }
        cluster.world().mend(&alone);
        cluster.converge(secs(30)).expect("they find each other");
        assert_eq!(cluster.get(leader, "second"), None, "it was refused");
        assert_eq!(put(cluster, follower, "third"), Ok(()));
        cluster.assert_sound();
    });
}

/// The leader purges entries that the follower has in memory only, and sends a snapshot of them.
/// If the follower acknowledged it, it would take its disk for an older image after the crash.
fn follower_whose_disk_stalls_acknowledges_no_snapshot<E: Engine>() {
    // The leader has to repeat its append between its snapshot and its purge. That depends on the
    // pace of the writes.
    for pause in [0, 2, 5, 10, 20, 50] {
        crash_after_a_snapshot_on_a_stalled_disk::<E>(Duration::from_millis(pause));
    }
}

fn crash_after_a_snapshot_on_a_stalled_disk<E: Engine>(pause: Duration) {
    let options = Options {
        trimming: Trimming {
            snapshot_every: 48,
            keep: 5,
        },
        ..Options::none(3)
    };
    in_cluster::<E, _>(Seed::new(22), options, Keep::Last(60), |cluster| {
        let leader = cluster.leader().expect("a cluster that was formed has one");
        let stalled = 1 + leader % 3;
        let _ = cluster.world().stall_disk(HostId::new(stalled), secs(30));
        for number in 0..60 {
            let value = number.to_string();
            cluster.put(leader, "key", &value).expect("two are enough");
            cluster.advance(pause);
        }
        cluster.advance(secs(2));
        assert!(cluster.world().observer().told().contains_key("log-purged"));
        let _ = cluster.node(stalled).crash().start();
        let converged = cluster.converge(secs(60));
        converged.unwrap_or_else(|reason| panic!("{reason}\n{}", cluster.describe()));
        assert_eq!(cluster.get(stalled, "key").as_deref(), Some("59"));
        cluster.assert_sound();
    });
}
