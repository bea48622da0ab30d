//! Disks that were damaged, copied or put back to an older state. Their node mends itself.

use std::path::Path;
use std::time::Duration;

use quorate::proto::peer::VoteRequest;
use quorate::proto::store::Vote;
use quorate::runtime::{Disk, Found};
use quorate_sim::disk::Image;
use quorate_sim::engine::Engine;
use quorate_sim::faults::{Damage, MemberChange};
use quorate_sim::liveness::states_equal;
use quorate_sim::net::{Effect, Rule, groups};
use quorate_sim::prelude::*;
use quorate_sim::world::Outcome;

over_both_engines![
    older_image_is_mended_from_the_peers,
    older_image_behind_a_partition_does_not_vote,
    older_image_waits_for_the_leader_that_others_hear,
    older_image_waits_for_a_leader_that_comes_back,
    voter_that_starts_as_the_leader_dies_serves_within_five_seconds,
    older_image_is_refused_when_all_start_at_once,
    older_image_elects_nobody_who_lacks_an_entry,
    refused_image_stays_refused_without_the_node_that_remembers,
    voter_with_the_image_of_a_spare_does_not_vote,
    standby_with_the_image_of_a_spare_gets_the_log_again,
    voter_with_writes_that_the_others_lost_keeps_them_aside,
    leader_that_adopts_a_vote_for_nobody_names_no_leader,
    node_that_lacks_a_file_is_mended,
    damage_that_would_take_the_quorum_is_skipped,
    damaged_node_keeps_what_may_be_the_last_copy,
    damaged_node_exposes_an_older_image,
    standby_keeps_the_writes_that_the_only_voter_has_lost,
    former_voter_keeps_lost_writes_as_a_spare,
    empty_log_elects_nobody_who_lacks_its_fence,
    node_that_is_damaged_again_and_again_names_its_disk,
    refused_clone_stays_out_behind_a_partition,
    one_copy_ends_when_a_partition_between_them_heals,
];

/// The problem that a node reports.
fn problem<E: Engine>(cluster: &Cluster<'_, E>, number: u16) -> String {
    cluster
        .status()
        .remove(usize::from(number) - 1)
        .problem
        .unwrap_or_default()
}

/// Writes through the leader, so that the leader has seen the others acknowledge.
fn write<E: Engine>(cluster: &mut Cluster<'_, E>, leader: u16, key: &str) {
    for number in 0..10 {
        cluster
            .put(leader, &format!("{key}{number}"), "value")
            .expect("acknowledged");
    }
}

/// The leader of three nodes, a follower, and an older image of the follower's disk. The follower
/// has acknowledged entries that the image lacks.
fn older_image<E: Engine>(cluster: &mut Cluster<'_, E>) -> (u16, u16, Image) {
    older_image_of(cluster, 1)
}

/// The same as [`older_image`], of the follower that comes so many machines after the leader.
fn older_image_of<E: Engine>(cluster: &mut Cluster<'_, E>, behind: u16) -> (u16, u16, Image) {
    let leader = cluster.leader().expect("a cluster that was formed has one");
    let forgetful = 1 + (leader - 1 + behind) % 3;
    write(cluster, leader, "before");
    let image = cluster
        .world()
        .machine(HostId::new(forgetful))
        .disk()
        .save();
    write(cluster, leader, "after");
    (leader, forgetful, image)
}

/// The leader of three nodes, its followers, and an image of the first follower's disk. The image
/// has every entry, and the leader's record of the node is on the leader's disk. Anything that the
/// leader learns in the next second is not.
fn newest_image<E: Engine>(cluster: &mut Cluster<'_, E>) -> (u16, [u16; 2], Image) {
    let leader = cluster.leader().expect("a cluster that was formed has one");
    let followers = [1, 2].map(|behind| 1 + (leader - 1 + behind) % 3);
    write(cluster, leader, "before");
    cluster.advance(Duration::from_secs(2));
    assert!(cluster.put(leader, "settled", "value").is_ok());
    cluster.advance(Duration::from_millis(100));
    let disk = cluster.world().machine(HostId::new(followers[0])).disk();
    let image = disk.save();
    (leader, followers, image)
}

fn assert_forgetful<E: Engine>(cluster: &Cluster<'_, E>, number: u16) {
    let why = cluster.repairs(number).recent;
    assert!(why.contains("put back to an older state"), "{why}");
}

/// After the heal the node is mended without an operator, and no data is lost.
fn assert_mended<E: Engine>(cluster: &mut Cluster<'_, E>, leader: u16) {
    cluster.heal();
    cluster
        .converge(Duration::from_secs(120))
        .expect("it mends itself");
    assert_eq!(cluster.get(leader, "after3").as_deref(), Some("value"));
    cluster.assert_sound();
    assert!(!cluster.world().fired().contains_key("member-replaced"));
}

/// The leader counts on entries that this node has acknowledged, and its vote could elect a node
/// that lacks committed entries.
fn older_image_is_mended_from_the_peers<E: Engine>() {
    in_cluster::<E, _>(Seed::new(8), Options::none(3), Keep::Last(60), |cluster| {
        let (leader, forgetful, image) = older_image(cluster);
        cluster.world().put_back(HostId::new(forgetful), image);
        cluster.advance(Duration::from_secs(5));
        assert_forgetful(cluster, forgetful);
        write(cluster, leader, "meanwhile");
        assert_mended(cluster, leader);
        assert_eq!(cluster.world().fired()["disk-stale-image"], 1);
        assert!(cluster.world().observer().told()["memory compared and found older"] > 0);
    });
}

/// The node does not vote as long as no peer answers it, and refuses to go on as soon as one does.
fn older_image_behind_a_partition_does_not_vote<E: Engine>() {
    in_cluster::<E, _>(Seed::new(10), Options::none(3), Keep::Last(60), |cluster| {
        let (leader, forgetful, image) = older_image(cluster);
        cluster
            .partition(&[forgetful])
            .heal_after(Duration::from_secs(30));
        cluster.world().put_back(HostId::new(forgetful), image);
        cluster.advance(Duration::from_secs(25));
        assert!(cluster.is_up(forgetful), "{}", cluster.describe());
        assert!(!cluster.may_vote(forgetful), "no peer has answered it");
        write(cluster, leader, "meanwhile");

        cluster.advance(Duration::from_secs(15));
        assert_forgetful(cluster, forgetful);
        assert_mended(cluster, leader);
    });
}

/// The link to the leader is cut, and the third node answers. It does not remember what the leader
/// knows, but it hears the leader.
fn older_image_waits_for_the_leader_that_others_hear<E: Engine>() {
    in_cluster::<E, _>(Seed::new(12), Options::none(3), Keep::Last(60), |cluster| {
        let (leader, forgetful, image) = older_image(cluster);
        let [one, other] = [leader, forgetful].map(HostId::new);
        cluster
            .cut(Rule::between(one, other, Effect::Block))
            .heal_after(Duration::from_secs(30));
        cluster.world().put_back(other, image);
        cluster.advance(Duration::from_secs(25));
        assert!(cluster.is_up(forgetful), "{}", cluster.describe());
        assert!(
            !cluster.may_vote(forgetful),
            "the leader has not answered it"
        );
        write(cluster, leader, "meanwhile");

        cluster.advance(Duration::from_secs(15));
        assert_forgetful(cluster, forgetful);
        assert_mended(cluster, leader);
    });
}

/// The leader is without power for three seconds, and the third node lacks the last write. The
/// older image must not elect that node meanwhile.
fn older_image_waits_for_a_leader_that_comes_back<E: Engine>() {
    for seed in 30..32 {
        in_cluster::<E, _>(
            Seed::new(seed),
            Options::none(3),
            Keep::Last(60),
            |cluster| {
                let (leader, [forgetful, behind], image) = newest_image(cluster);
                let cut = cluster.partition(&[behind]).rules();
                assert!(cluster.put(leader, "last", "value").is_ok());
                let _ = cluster.node(leader).crash();
                let _ = cluster.world().mend(&cut);

                cluster.world().put_back(HostId::new(forgetful), image);
                cluster.node(leader).start_after(Duration::from_secs(3));
                cluster.advance(Duration::from_secs(12));
                assert_eq!(cluster.get(leader, "last").as_deref(), Some("value"));
                cluster.assert_sound();
            },
        );
    }
}

/// The price of that wait. A sound voter starts just as the leader dies for good. The wait and the
/// election together stay within the rule of progress, with half a second for the start and for the
/// client.
fn voter_that_starts_as_the_leader_dies_serves_within_five_seconds<E: Engine>() {
    for seed in 1..4 {
        let seed = Seed::new(seed);
        in_cluster::<E, _>(seed, Options::none(3), Keep::Last(60), |cluster| {
            let leader = cluster.leader().expect("the cluster has formed");
            let restarted = leader % 3 + 1;
            let _ = cluster.node(leader).crash();
            let _ = cluster.node(restarted).kill().start();
            cluster.advance(Duration::from_millis(4_500));
            let written = cluster.put_within(restarted, "key", "value", Duration::from_millis(200));
            assert_eq!(written, Ok(()), "seed {seed}");
        });
    }
}

/// The loss that the rollback check admits: the only voter that remembers stays away, and the two
/// others go on without its last writes. Their log may be shorter or longer than that voter's. They
/// may also have forgotten elections, whose terms they must not use again.
fn voter_with_writes_that_the_others_lost_keeps_them_aside<E: Engine>() {
    for (later_writes, elections) in [(1, 0), (30, 0), (30, 1), (30, 4)] {
        in_cluster::<E, _>(Seed::new(40), Options::none(3), Keep::Last(60), |cluster| {
            let (holder, [forgetful, absent], image) = newest_image(cluster);
            let _ = cluster.node(absent).crash();
            for pair in [[holder, forgetful], [forgetful, holder]]
                .iter()
                .cycle()
                .take(elections)
            {
                assert_eq!(cluster.transfer_leadership(pair[0], pair[1]), Ok(()));
                cluster.advance(Duration::from_secs(1));
            }
            write(cluster, holder, "lost");
            cluster.advance(Duration::from_secs(2));
            let _ = cluster.node(holder).kill();
            cluster.world().put_back(HostId::new(forgetful), image);
            let _ = cluster.node(absent).start();
            cluster.advance(Duration::from_secs(10));
            assert_eq!(cluster.put_many(absent, later_writes), later_writes);
            assert_eq!(cluster.get(absent, "lost0"), None);

            let _ = cluster.node(holder).start();
            cluster.advance(Duration::from_secs(5));
            let repairs = cluster.repairs(holder);
            assert!(repairs.recent.contains("has lost writes"), "{repairs:?}");
            let list = Path::new(&repairs.only_copies[0]).join("unshared-entries.txt");
            let list = cluster
                .world()
                .machine(HostId::new(holder))
                .disk()
                .mount()
                .read(&list);
            let list =
                String::from_utf8(list.expect("it is read").expect("it is there")).expect("text");
            assert!(
                list.contains("lost0") && list.contains("lost9") && !list.contains("before"),
                "{list}"
            );
            assert_eq!(cluster.get(holder, "many0").as_deref(), Some("value"));
            assert_eq!(states_equal(&cluster.status_with_digests()), Ok(()));
            assert_eq!(cluster.findings().1, [], "no node panics");
        });
    }
}

/// A follower starts without hearing the other one, and skips terms. The leader adopts its vote.
fn leader_that_adopts_a_vote_for_nobody_names_no_leader<E: Engine>() {
    in_cluster::<E, _>(Seed::new(41), Options::none(3), Keep::Last(60), |cluster| {
        let (leader, followers, _) = newest_image(cluster);
        let [one, other] = followers.map(HostId::new);
        let _ = cluster.cut(Rule::between(one, other, Effect::Block));
        let _ = cluster.node(followers[0]).kill().start();
        let named = cluster.on(leader, |replica| async move {
            while replica.leads() {
                quorate::runtime::sleep(Duration::from_millis(5)).await;
            }
            replica.leadership().for_clients()
        });
        assert_eq!(named, Ok(None));
        cluster.advance(Duration::from_secs(2));
        assert!(cluster.put(leader, "key", "value").is_ok());
    });
}

/// Two nodes that start together ask only once: the one that asks also says what it remembers
/// itself. Either way the older image is found.
fn older_image_is_refused_when_all_start_at_once<E: Engine>() {
    for behind in [1, 2] {
        in_cluster::<E, _>(Seed::new(16), Options::none(3), Keep::Last(60), |cluster| {
            let (leader, forgetful, image) = older_image_of(cluster, behind);
            // A node writes down what it remembers of others with its next write, which comes a
            // second later.
            cluster.advance(Duration::from_secs(2));
            write(cluster, leader, "later");
            let others: Vec<u16> = (1..=3).filter(|number| *number != forgetful).collect();
            for number in &others {
                let _ = cluster.node(*number).crash();
            }
            cluster.world().put_back(HostId::new(forgetful), image);
            for number in others {
                let _ = cluster.node(number).start();
            }
            cluster.advance(Duration::from_secs(5));
            assert_forgetful(cluster, forgetful);
            assert_mended(cluster, leader);
        });
    }
}

/// The leader loses its power before it has written down what the follower acknowledged last. So
/// nobody can tell that the follower's disk was put back to the moment before. The third node was
/// down and lacks the entry, too, but the two must not elect each other.
fn older_image_elects_nobody_who_lacks_an_entry<E: Engine>() {
    for seed in 20..24 {
        in_cluster::<E, _>(
            Seed::new(seed),
            Options::none(3),
            Keep::Last(60),
            |cluster| {
                let (leader, [forgetful, absent], image) = newest_image(cluster);
                let _ = cluster.node(absent).crash();
                assert!(cluster.put(leader, "last", "value").is_ok());
                let _ = cluster.node(leader).crash();

                cluster.world().put_back(HostId::new(forgetful), image);
                let _ = cluster.node(absent).start();
                cluster.advance(Duration::from_millis(300));
                let _ = cluster.node(leader).start();
                cluster.advance(Duration::from_secs(10));
                assert!(
                    cluster.may_vote(forgetful),
                    "nobody remembers the last write"
                );
                assert_eq!(cluster.get(leader, "last").as_deref(), Some("value"));
                cluster.assert_sound();
            },
        );
    }
}

/// The node that remembers may be down at a later start, and the others would be a majority
/// together with the refused one.
fn refused_image_stays_refused_without_the_node_that_remembers<E: Engine>() {
    in_cluster::<E, _>(Seed::new(11), Options::none(3), Keep::Last(60), |cluster| {
        let (leader, forgetful, image) = older_image(cluster);
        let third = 6 - leader - forgetful;
        let _ = cluster.node(third).crash();
        cluster.world().put_back(HostId::new(forgetful), image);
        cluster.advance(Duration::from_secs(5));
        let _ = cluster.node(leader).crash();
        let _ = cluster.node(forgetful).crash().start();
        let _ = cluster.node(third).start();
        cluster.advance(Duration::from_secs(30));
        assert!(problem(cluster, forgetful).contains("put back to an older state"));
        assert_eq!(cluster.leader(), None);
        assert_mended(cluster, leader);
    });
}

/// Lets the machine in reserve join, which has this number. Answers an image of its disk from when
/// it was a spare. In the end it is a standby.
fn spare_and_its_image<E: Engine>(cluster: &mut Cluster<'_, E>, number: u16) -> Image {
    let newcomer = HostId::new(number);
    assert_eq!(cluster.change(&MemberChange::Join), Outcome::Installed);
    let disk = cluster.world().machine(newcomer).disk().clone();
    let there = |file: &str| {
        let found = disk.mount().find(&Path::new("/data").join(file));
        matches!(found, Ok(Found::File))
    };
    let joined = (0..60_000).any(|_| {
        // This only sends the request, and does not wait.
        let _ = cluster.finish_changes(Duration::ZERO);
        cluster.advance(Duration::from_millis(1));
        there("identity.json")
    });
    assert!(joined && !there("log.head"), "{}", cluster.describe());
    let image = disk.save();
    cluster
        .finish_changes(Duration::from_secs(60))
        .expect("it has joined");
    let receives = (0..600).any(|_| {
        cluster.advance(Duration::from_millis(20));
        there("log.head")
    });
    assert!(receives, "{}", cluster.describe());
    image
}

/// With the image of a spare, a node learns that it has another role now. It begins a new log.
fn assert_spare_s_image_is_mended<E: Engine>(
    cluster: &mut Cluster<'_, E>,
    number: u16,
    image: Image,
    repairs: u64,
) {
    let leader = cluster.leader().expect("a cluster that was formed has one");
    write(cluster, leader, "after");
    // The leader counts on the node from its first acknowledgement on.
    let has_received = (0..200).any(|_| {
        cluster.advance(Duration::from_millis(5));
        cluster.get(number, "after9").is_some()
    });
    assert!(has_received, "{}", cluster.describe());
    cluster.world().put_back(HostId::new(number), image);
    cluster.advance(Duration::from_secs(5));
    assert_eq!(cluster.repairs(number).count, repairs);
    assert_mended(cluster, leader);
}

fn with_a_newcomer(nodes: u16) -> Options {
    Options {
        reserve: 1,
        ..Options::none(nodes)
    }
}

/// The image is from before the first log, so that the node would start with an empty one. But it
/// is a voter by now.
fn voter_with_the_image_of_a_spare_does_not_vote<E: Engine>() {
    let options = with_a_newcomer(2);
    in_cluster::<E, _>(Seed::new(12), options, Keep::Last(60), |cluster| {
        let image = spare_and_its_image(cluster, 3);
        let votes = (0..600).any(|_| {
            cluster.advance(Duration::from_millis(100));
            cluster.votes(3)
        });
        assert!(votes, "{}", cluster.describe());
        assert_spare_s_image_is_mended(cluster, 3, image, 1);
    });
}

/// The node is the fourth, so it never votes. But the leader counts on what it has acknowledged,
/// and has to send that again.
fn standby_with_the_image_of_a_spare_gets_the_log_again<E: Engine>() {
    let options = with_a_newcomer(3);
    in_cluster::<E, _>(Seed::new(13), options, Keep::Last(60), |cluster| {
        let image = spare_and_its_image(cluster, 4);
        cluster.advance(Duration::from_millis(200));
        assert!(!cluster.votes(4), "{}", cluster.describe());
        assert_spare_s_image_is_mended(cluster, 4, image, 0);
    });
}

/// Kills a node, removes its last file whose name has this end, and starts it. Returns the path.
fn rob<E: Engine>(cluster: &mut Cluster<'_, E>, number: u16, end: &str) -> String {
    let _ = cluster.node(number).kill();
    cluster.world().doubt(HostId::new(number));
    let disk = cluster.world().machine(HostId::new(number)).disk().clone();
    let mut files = disk.files().into_iter();
    let file = files
        .rfind(|file| file.ends_with(end) && !file.contains("before-repair"))
        .expect("it is there");
    disk.mount().remove(Path::new(&file)).expect("it was there");
    let _ = cluster.node(number).start();
    file
}

fn node_that_lacks_a_file_is_mended<E: Engine>() {
    in_cluster::<E, _>(Seed::new(9), Options::none(3), Keep::Last(60), |cluster| {
        let (leader, ..) = older_image(cluster);
        // Each node in turn, so that no original copy is left.
        for (robbed, end) in (1..).zip([".wal", "log.head", "state.db"]) {
            let file = rob(cluster, robbed, end);
            cluster.advance(Duration::from_secs(5));
            let repairs = cluster.repairs(robbed);
            assert!(
                repairs.recent.contains(&file) && !repairs.is_due,
                "{file}: {repairs:?}"
            );
            assert_eq!(repairs.only_copies, [""; 0]);
        }
        assert_mended(cluster, leader);
    });
}

/// Only the damaged node and the absent leader have the last writes.
fn damaged_node_keeps_what_may_be_the_last_copy<E: Engine>() {
    in_cluster::<E, _>(Seed::new(50), Options::none(3), Keep::Last(60), |cluster| {
        let (leader, [robbed, behind], _) = newest_image(cluster);
        let _ = cluster.node(behind).crash();
        write(cluster, leader, "after");
        let _ = cluster.node(leader).crash();
        rob(cluster, robbed, "log.head");
        let _ = cluster.node(behind).start();
        cluster.advance(Duration::from_secs(30));
        let why = problem(cluster, robbed);
        assert!(
            why.contains("keeps its files") && why.contains(&format!("n{leader}")),
            "{why}"
        );
        assert_eq!((cluster.leader(), cluster.repairs(robbed).count), (None, 0));
        assert_mended(cluster, leader);
    });
}

/// The damaged node is the only one that remembers. The two others must not go on without its
/// writes, and then give it a fence.
fn damaged_node_exposes_an_older_image<E: Engine>() {
    in_cluster::<E, _>(Seed::new(51), Options::none(3), Keep::Last(60), |cluster| {
        let (leader, [forgetful, behind], image) = newest_image(cluster);
        let _ = cluster.node(behind).crash();
        write(cluster, leader, "after");
        rob(cluster, leader, "log.head");
        cluster.world().put_back(HostId::new(forgetful), image);
        let _ = cluster.node(behind).start();
        cluster.advance(Duration::from_secs(30));
        assert!(
            problem(cluster, forgetful).contains("older state"),
            "{}",
            cluster.describe()
        );
        assert_eq!((cluster.leader(), cluster.repairs(leader).count), (None, 0));
    });
}

/// The voter with the lost writes is a spare when it returns, so it gets no append to compare.
fn former_voter_keeps_lost_writes_as_a_spare<E: Engine>() {
    let options = Options {
        standbys: 0,
        ..with_a_newcomer(3)
    };
    in_cluster::<E, _>(Seed::new(58), options, Keep::Last(60), |cluster| {
        let (holder, [forgetful, absent], image) = newest_image(cluster);
        let _ = cluster.node(absent).crash();
        write(cluster, holder, "lost");
        let _ = cluster.node(holder).kill();
        cluster.world().put_back(HostId::new(forgetful), image);
        let _ = cluster.node(absent).start();
        assert_eq!(cluster.change(&MemberChange::Join), Outcome::Installed);
        cluster
            .finish_changes(Duration::from_secs(60))
            .expect("it joins");
        write(cluster, absent, "later");
        cluster.advance(Duration::from_secs(30));
        assert!(cluster.votes(4), "{}", cluster.describe());
        let _ = cluster.node(holder).start();
        cluster.advance(Duration::from_secs(20));
        assert_eq!(
            cluster.repairs(holder).only_copies.len(),
            1,
            "{}",
            cluster.describe()
        );
    });
}

/// One of five voters lacks the last writes. A mended node with an empty log must not vote for it.
fn empty_log_elects_nobody_who_lacks_its_fence<E: Engine>() {
    in_cluster::<E, _>(Seed::new(52), Options::none(5), Keep::Last(60), |cluster| {
        let leader = cluster.leader().expect("the cluster has formed");
        let [robbed, behind] = [1, 2].map(|step| 1 + (leader - 1 + step) % 5);
        let _ = cluster.partition(&[behind]);
        write(cluster, leader, "after");
        rob(cluster, robbed, "log.head");
        assert!((0..10_000).any(|_| {
            cluster.advance(Duration::from_millis(1));
            cluster.may_vote(robbed)
        }));
        let _ = cluster.world().heal();
        let _ = cluster.partition(&[robbed, behind]);
        let to = cluster
            .on(robbed, |it| async move { it.peers().identity().node })
            .expect("it is up");
        cluster.advance(Duration::from_secs(5));
        assert!(cluster.repairs(robbed).is_due, "it has no data yet");
        let refusal = cluster.on(behind, move |it| async move {
            let vote = Vote {
                term: it.term() + 1,
                node: it.peers().identity().node.0,
                committed: false,
            };
            let last = it.report().await.expect("it runs").last;
            let request = VoteRequest {
                route: Some(it.peers().route(to)),
                vote: Some(vote),
                last,
                leadership_transfer: false,
            };
            it.peers()
                .client(to)
                .vote(request)
                .await
                .err()
                .map(|it| it.message().to_owned())
        });
        assert!(
            refusal
                .ok()
                .flatten()
                .is_some_and(|why| why.contains("longer log"))
        );
        assert_mended(cluster, leader);
    });
}

fn node_that_is_damaged_again_and_again_names_its_disk<E: Engine>() {
    in_cluster::<E, _>(Seed::new(53), Options::none(3), Keep::Last(60), |cluster| {
        let (_, robbed, _) = older_image(cluster);
        for repairs in [1, 2, 3, 3] {
            rob(cluster, robbed, "log.head");
            cluster.advance(Duration::from_secs(5));
            assert_eq!(cluster.repairs(robbed).count, repairs);
        }
        assert!(problem(cluster, robbed).contains("the disk of /data is failing"));
        assert!(cluster.put_as_client(robbed, "forwarded", "value").is_ok());
    });
}

/// Puts the leader and the original on one side of a partition, and the rest on the other.
fn split<E: Engine>(
    cluster: &mut Cluster<'_, E>,
    [leader, original, third]: [u16; 3],
    clone: HostId,
) {
    let sides = [
        vec![HostId::new(leader), HostId::new(original)],
        vec![HostId::new(third), clone],
    ];
    let _ = cluster.cut(groups(&sides));
}

fn refused_clone_stays_out_behind_a_partition<E: Engine>() {
    in_cluster::<E, _>(Seed::new(54), Options::none(3), Keep::Last(60), |cluster| {
        let (leader, [original, third], _) = newest_image(cluster);
        let clone = cluster.clone_machine(original);
        let _ = cluster.world().start(clone);
        cluster.advance(Duration::from_secs(2));
        split(cluster, [leader, original, third], clone);
        cluster.advance(Duration::from_secs(20));
        assert!(cluster.is_refused_as_copy(clone));
        assert!(cluster.put(third, "key", "value").is_err());
        write(cluster, leader, "after");
        assert_mended(cluster, leader);
    });
}

/// The limit of incarnations: to the third voter the clone is a member that has moved.
fn one_copy_ends_when_a_partition_between_them_heals<E: Engine>() {
    for seed in 55..58 {
        in_cluster::<E, _>(
            Seed::new(seed),
            Options::none(3),
            Keep::Last(60),
            |cluster| {
                let (leader, [original, third], _) = newest_image(cluster);
                let clone = cluster.clone_machine(original);
                split(cluster, [leader, original, third], clone);
                let _ = cluster.world().start(clone);
                write(cluster, leader, "here");
                cluster.advance(Duration::from_secs(20));
                write(cluster, third, "there");
                cluster.heal();
                cluster.advance(Duration::from_secs(30));
                let ended = [HostId::new(original), clone].map(|it| cluster.is_refused_as_copy(it));
                assert_ne!(ended[0], ended[1], "seed {seed}: {}", cluster.describe());
                // Either side may win. The other one keeps its writes aside.
                let sides = [(leader, "here0"), (third, "there0")];
                let won = sides.map(|(node, key)| cluster.get(node, key).is_some());
                assert_ne!(won[0], won[1], "seed {seed}: {}", cluster.describe());
                assert_eq!(
                    sides.map(|(node, _)| cluster.repairs(node).only_copies.is_empty()),
                    won
                );
            },
        );
    }
}

fn damage_that_would_take_the_quorum_is_skipped<E: Engine>() {
    in_cluster::<E, _>(Seed::new(9), Options::none(3), Keep::Last(60), |cluster| {
        let wipe = |cluster: &mut Cluster<'_, E>, number| {
            cluster.damage(Damage::Wiped(HostId::new(number)), Duration::from_secs(1))
        };
        assert_eq!(wipe(cluster, 2), Outcome::Installed);
        assert_eq!(
            wipe(cluster, 3),
            Outcome::Skipped("the voters cannot spare it")
        );
        cluster
            .converge(Duration::from_secs(120))
            .expect("the first one is replaced");
        cluster.advance(Duration::from_secs(60));
        assert_eq!(wipe(cluster, 3), Outcome::Installed);
    });
}

/// The lost writes are of the term that the older image would begin next.
fn standby_keeps_the_writes_that_the_only_voter_has_lost<E: Engine>() {
    in_cluster::<E, _>(Seed::new(59), Options::none(2), Keep::Last(60), |cluster| {
        cluster.advance(Duration::from_secs(10));
        let image = cluster.world().machine(HostId::new(1)).disk().save();
        let _ = cluster.node(1).kill().start();
        cluster.advance(Duration::from_secs(3));
        write(cluster, 1, "lost");
        cluster.advance(Duration::from_secs(3));
        let _ = cluster.node(2).kill();
        cluster.world().put_back(HostId::new(1), image);
        cluster.advance(Duration::from_secs(3));
        assert_eq!(cluster.put_many(1, 30), 30);
        let _ = cluster.node(2).start();
        cluster.advance(Duration::from_secs(10));
        assert_eq!(cluster.repairs(2).only_copies.len(), 1);
    });
}
