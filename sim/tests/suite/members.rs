//! Members join, leave and renew their certificates while others are away.

use std::time::Duration;

use quorate_sim::cluster::{Cluster, in_cluster};
use quorate_sim::disk::{DiskFaults, DiskSpeed, Rate};
use quorate_sim::engine::Engine;
use quorate_sim::faults::MemberChange;
use quorate_sim::host::HostId;
use quorate_sim::liveness::NodeStatus;
use quorate_sim::net::groups;
use quorate_sim::options::Options;
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;
use quorate_sim::world::{Outcome, SimulatedTime, World};

use super::secs;

over_both_engines![
    certificates_are_renewed_and_clocks_may_be_an_hour_off,
    fast_clock_makes_no_token_that_lasts_longer,
    node_cut_off_while_members_changed_rejoins,
    voter_demoted_while_cut_off_follows_the_new_leader,
    spare_learns_member_changes_from_a_restarted_leader,
    failed_read_of_the_member_table_is_repeated,
    next_leader_finishes_a_joint_configuration,
    voter_that_was_away_learns_of_new_voters_without_a_leader,
    refused_joiner_gets_to_try_its_next_line,
];

/// Two machines share a line that admits one. The operator looks far more often than the refused
/// machine tries again, and once took every new line away because of the old refusal.
fn refused_joiner_gets_to_try_its_next_line<E: Engine>() {
    let options = Options {
        reserve: 2,
        ..Options::none(3)
    };
    in_cluster::<E, _>(Seed::new(1), options, Keep::Last(60), |cluster| {
        assert_eq!(cluster.change(&MemberChange::JoinTwice), Outcome::Installed);
        for _ in 0..1_000 {
            let next = cluster.world().now() + Duration::from_millis(5);
            cluster.wait_until(next);
        }
        let fired = cluster.world().fired();
        let counts = ["second-join-refused", "member-joined"].map(|name| fired.get(name).copied());
        assert_eq!(counts, [Some(1), Some(2)]);
    });
}

/// A voter was away while another one left and a standby took its place. Then the leader dies. The
/// two that are left need each other's votes, and the one that was away waits for the old voters.
fn voter_that_was_away_learns_of_new_voters_without_a_leader<E: Engine>() {
    in_cluster::<E, _>(Seed::new(7), Options::none(4), Keep::Last(60), |cluster| {
        let leader = cluster.leader().expect("a cluster that was formed has one");
        let followers = (1..=4).filter(|number| *number != leader);
        let (voters, others): (Vec<u16>, Vec<u16>) =
            followers.partition(|number| cluster.votes(*number));
        let ([away, leaving], [standby]) = (&voters[..], &others[..]) else {
            panic!("three of four vote: {voters:?}")
        };
        // By then the standby may vote. So it replaces the one that leaves, and not a lost one.
        cluster.advance(secs(30));
        let leave = MemberChange::Leave(HostId::new(*leaving));
        assert_eq!(cluster.change(&leave), Outcome::Installed);
        let _ = cluster.node(*away).kill();
        let left = cluster.finish_changes(secs(60));
        left.unwrap_or_else(|reason| panic!("{reason}\n{}", cluster.describe()));
        cluster.advance(secs(1));
        assert!(cluster.votes(*standby), "{}", cluster.describe());
        assert_eq!(cluster.leader(), Some(leader));

        let _ = cluster.node(leader).kill();
        let _ = cluster.node(*away).start();
        let elected = (0..60).any(|_| {
            cluster.advance(secs(1));
            cluster.leader().is_some()
        });
        assert!(elected, "{}", cluster.describe());
        let _ = cluster.node(leader).start();
        let back = cluster.converge(secs(60));
        back.unwrap_or_else(|reason| panic!("{reason}\n{}", cluster.describe()));
        cluster.assert_sound();
    });
}

/// Tokens are made by the median of the members' clocks. A machine whose clock is an hour off makes
/// none.
fn fast_clock_makes_no_token_that_lasts_longer<E: Engine>() {
    const MINUTE_MS: i64 = 60 * 1_000;
    in_cluster::<E, _>(Seed::new(9), Options::none(3), Keep::Last(60), |cluster| {
        let first = cluster.invite(1).expect("all clocks agree");
        let fast = cluster.world().machine(HostId::new(2));
        fast.clock().bump_wall(40 * MINUTE_MS);
        // The responses of the others are used for a while.
        cluster.advance(secs(20));
        let second = cluster.invite(2).expect("less than an hour does no harm");
        let later = second.millis() - first.millis();
        assert!(later < 60_000, "it lasts {later} ms longer");

        let fast = cluster.world().machine(HostId::new(2));
        fast.clock().bump_wall(40 * MINUTE_MS);
        cluster.advance(secs(20));
        let refused = format!("{:?}", cluster.invite(2));
        assert!(refused.contains("ahead of the other members'"), "{refused}");
        cluster.invite(1).expect("the others have the right time");
        cluster.assert_sound();
    });
}

/// The node that was cut off knows the old members, and a leader calls it that it does not know.
fn node_cut_off_while_members_changed_rejoins<E: Engine>() {
    let options = Options {
        reserve: 1,
        ..Options::none(4)
    };
    in_cluster::<E, _>(Seed::new(7), options, Keep::Last(60), |cluster| {
        let leader = cluster.leader().expect("a cluster that was formed has one");
        let followers: Vec<u16> = (1..=4)
            .filter(|number| *number != leader && cluster.votes(*number))
            .collect();
        let [away, leaving] = followers[..] else {
            panic!("two of three voters follow: {followers:?}")
        };
        let host = HostId::new;
        let others = (1..=5).filter(|number| *number != away).map(host).collect();
        let cut = cluster.cut(groups(&[vec![host(away)], others])).rules();
        for change in [MemberChange::Join, MemberChange::Leave(host(leaving))] {
            assert_eq!(cluster.change(&change), Outcome::Installed);
            cluster.finish_changes(secs(120)).expect("the others go on");
        }
        let moved = (0..240).find_map(|_| {
            cluster.advance(Duration::from_millis(500));
            let leads = cluster.leader()?;
            cluster.transfer_leadership(leads, 5).ok()
        });
        moved.unwrap_or_else(|| panic!("the newcomer may lead\n{}", cluster.describe()));
        cluster.put(5, "key", "value").expect("acknowledged");
        assert_eq!(cluster.get(away, "key"), None);
        let _ = cluster.world().mend(&cut);
        if let Err(reason) = cluster.converge(secs(60)) {
            let nodes = cluster.describe();
            let lines = cluster.world().trace().lines();
            let lines: Vec<&String> = lines
                .iter()
                .filter(|line| !line.contains(" bytes "))
                .collect();
            panic!("n{away} does not find its way back: {reason}\n{nodes}\n{lines:#?}");
        }
        assert_eq!(cluster.get(away, "key").as_deref(), Some("value"));
        cluster.assert_sound();
        let fired = cluster.world().fired();
        assert_eq!((fired["member-joined"], fired["member-left"]), (1, 1));
    });
}

/// The voter has become a spare while it was cut off. Voters refuse the pre-vote of a spare, so
/// that its Raft learns of no later term and stays with the old leader.
fn voter_demoted_while_cut_off_follows_the_new_leader<E: Engine>() {
    let options = Options {
        standbys: 0,
        ..Options::none(4)
    };
    in_cluster::<E, _>(Seed::new(7), options, Keep::Last(60), |cluster| {
        let leader = cluster.leader().expect("a cluster that was formed has one");
        let votes: Vec<bool> = (1..=4).map(|number| cluster.votes(number)).collect();
        let follows = |number: &u16| *number != leader && votes[usize::from(*number) - 1];
        let away = (1..=4).find(follows).expect("two of three follow");
        let spare = 1 + (0..4).position(|at| !votes[at]).expect("one of four");
        let spare = u16::try_from(spare).expect("four");
        let host = HostId::new;
        let others = (1..=4).filter(|number| *number != away).map(host).collect();
        let cut = cluster.cut(groups(&[vec![host(away)], others])).rules();
        let moved = (0..240).any(|_| {
            cluster.advance(Duration::from_millis(500));
            let leads = cluster.leader();
            cluster.votes(spare)
                && leads.is_some_and(|leads| cluster.transfer_leadership(leads, spare).is_ok())
        });
        assert!(moved, "it may vote and lead\n{}", cluster.describe());
        cluster.put(spare, "key", "value").expect("acknowledged");
        cluster.advance(secs(2));
        let _ = cluster.world().mend(&cut);
        let back = cluster.converge(secs(60));
        back.unwrap_or_else(|reason| panic!("{reason}\n{}", cluster.describe()));
        cluster.assert_sound();
    });
}

/// A restarted leader does not know since which log index members are as they are, and the spare
/// names this same leader.
fn spare_learns_member_changes_from_a_restarted_leader<E: Engine>() {
    let options = Options {
        reserve: 1,
        standbys: 0,
        ..Options::none(4)
    };
    in_cluster::<E, _>(Seed::new(7), options, Keep::Last(60), |cluster| {
        let leader = cluster.leader().expect("a cluster that was formed has one");
        let is_spare = |node: &NodeStatus| !node.keeps_log;
        let spare = cluster.status().into_iter().find(is_spare);
        let spare = spare.expect("one of four").host.number();
        let _ = cluster.node(spare).kill();
        assert_eq!(cluster.change(&MemberChange::Join), Outcome::Installed);
        cluster
            .finish_changes(secs(60))
            .expect("the others let it in");
        let _ = cluster.node(leader).crash().start();
        let leads = (0..240).any(|_| {
            cluster.advance(Duration::from_millis(500));
            match cluster.leader() {
                Some(number) if number == leader => true,
                Some(number) => cluster.transfer_leadership(number, leader).is_ok(),
                None => false,
            }
        });
        assert!(leads, "it may lead again\n{}", cluster.describe());
        let _ = cluster.node(spare).start();
        let back = cluster.converge(secs(60));
        back.unwrap_or_else(|reason| panic!("{reason}\n{}", cluster.describe()));
        cluster.assert_sound();
    });
}

/// A node reads the member table once after each change. If that read fails, it has to read again.
fn failed_read_of_the_member_table_is_repeated<E: Engine>() {
    let options = Options {
        reserve: 1,
        ..Options::none(3)
    };
    in_cluster::<E, _>(Seed::new(17), options, Keep::Last(60), |cluster| {
        let leader = cluster.leader().expect("a cluster that was formed has one");
        let follower = HostId::new(1 + leader % 3);
        let disk = cluster.world().machine(follower).disk().clone();
        disk.set_faults(DiskFaults {
            read_error: Rate::ALWAYS,
            ..DiskFaults::none()
        });
        assert_eq!(cluster.change(&MemberChange::Join), Outcome::Installed);
        cluster
            .finish_changes(secs(60))
            .expect("the others let it in");
        cluster.advance(secs(15));
        disk.set_faults(DiskFaults::none());
        let back = cluster.converge(secs(60));
        back.unwrap_or_else(|reason| panic!("{reason}\n{}", cluster.describe()));
        cluster.assert_sound();
        let told = cluster.world().observer().told();
        assert!(!told.contains_key("raft started again"), "{told:?}");
    });
}

/// A leader that dies between the two entries of a membership change leaves a joint configuration.
fn next_leader_finishes_a_joint_configuration<E: Engine>() {
    let options = Options {
        reserve: 1,
        ..Options::none(2)
    };
    in_cluster::<E, _>(Seed::new(16), options, Keep::Last(60), |cluster| {
        assert_eq!(cluster.change(&MemberChange::Join), Outcome::Installed);
        for number in 1..=3 {
            let machine = cluster.world().machine(HostId::new(number)).clone();
            machine
                .disk()
                .set_speed(DiskSpeed::syncing_in(Duration::from_millis(15)));
        }
        let half_done = (0..60_000).any(|_| {
            let _ = cluster.finish_changes(Duration::ZERO);
            cluster.advance(Duration::from_millis(1));
            let leader = cluster.leader().map(HostId::new);
            let nodes = cluster.status();
            nodes
                .iter()
                .any(|node| node.joint && Some(node.host) != leader)
        });
        assert!(half_done, "{}", cluster.describe());
        let leader = cluster.leader().expect("a leader makes the change");
        cluster.node(leader).crash().start_after(secs(2));
        cluster.finish_changes(secs(60)).expect("it has joined");
        cluster.heal();
        cluster.converge(secs(60)).expect("it goes on");
        cluster.assert_sound();
        let told = cluster.world().observer().told();
        assert!(
            told.contains_key("joint configuration finished"),
            "{told:?}"
        );
    });
}

/// A certificate is renewed when a third of its life is left. A node whose clock is nearly an hour
/// late is accepted.
fn certificates_are_renewed_and_clocks_may_be_an_hour_off<E: Engine>() {
    const DAY_MS: i64 = 24 * 3_600 * 1_000;
    in_cluster::<E, _>(Seed::new(6), Options::none(3), Keep::Last(60), |cluster| {
        let expiries = |cluster: &Cluster<'_, E>| {
            let all = (1..=3).map(|number| cluster.certificate_expires(number).expect("it is up"));
            all.collect::<Vec<_>>()
        };
        let first = expiries(cluster);
        for number in 1..=3 {
            let machine = cluster.world().machine(HostId::new(number));
            machine.clock().bump_wall(300 * DAY_MS);
        }
        cluster.advance(secs(620));
        let renewed = expiries(cluster);
        for (before, after) in first.iter().zip(&renewed) {
            assert!(after.millis() >= before.millis() + 299 * DAY_MS.unsigned_abs());
        }
        let late = cluster.world().machine(HostId::new(2));
        late.clock().bump_wall(-55 * 60 * 1_000);
        cluster.node(2).crash().start();
        cluster
            .converge(secs(40))
            .expect("a certificate is back-dated by an hour");
        cluster.put(2, "key", "value").expect("acknowledged");
        cluster.assert_sound();
    });
}
