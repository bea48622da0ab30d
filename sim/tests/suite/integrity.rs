//! Damage that no request meets: changed rows, unread pages, and the last batch of a log.
#![expect(clippy::unwrap_used, reason = "these functions are tests")]

use std::path::Path;

use quorate::raft::timing::config::Trimming;
use quorate::runtime::{Disk as _, Open};
use quorate::state::LAYOUT;
use quorate::storage::sqlite::{OpenMode, Synchronous};
use quorate_sim::disk::CrashMode;
use quorate_sim::engine::Engine;
use quorate_sim::prelude::*;

use super::secs;

over_both_engines![
    quiet_cluster_is_compared_without_a_write,
    member_with_a_changed_row_is_mended_also_if_it_leads,
    difference_without_a_majority_discards_nothing,
    member_is_compared_soon_after_its_start,
    copy_of_a_wrong_state_overrules_nobody,
    deleted_state_of_a_running_node_is_mended,
    scan_finds_a_flipped_bit_that_nobody_reads,
    only_voter_never_repeats_a_revision_of_a_dropped_batch,
    only_voter_rebuilds_its_state_whenever_the_power_fails,
];

const LOG: &str = "/data/log.00000001.wal";
const STATE: &str = "/data/state.db-wal";

/// Runs `story` on a cluster that has the key `key`, and has been compared.
fn with_key<E: Engine>(nodes: u16, story: impl FnOnce(&mut Cluster<'_, E>) + Send) {
    in_cluster::<E, _>(
        Seed::new(3),
        Options::none(nodes),
        Keep::Last(60),
        |cluster| {
            cluster.put(1, "key", "first value").unwrap();
            cluster.advance(secs(10));
            story(cluster);
        },
    );
}

fn told<E: Engine>(cluster: &mut Cluster<'_, E>, event: &str) -> u64 {
    cluster
        .world()
        .observer()
        .told()
        .get(event)
        .copied()
        .unwrap_or(0)
}

fn is_highly_available<E: Engine>(cluster: &Cluster<'_, E>) -> bool {
    cluster
        .status_text()
        .unwrap()
        .contains("high-availability: yes")
}

/// Changes a row behind the back of a node. All checksums stay valid.
fn lose_key<E: Engine>(cluster: &mut Cluster<'_, E>, number: u16) {
    let changed = cluster.on(number, |replica| async move {
        let other = replica
            .databases()
            .writer(&LAYOUT, Synchronous::Full, OpenMode::MustExist);
        other
            .unwrap()
            .execute("DELETE FROM keys WHERE key = CAST('key' AS BLOB)", [])
            .unwrap()
    });
    assert_eq!((changed, cluster.get(number, "key")), (Ok(1), None));
}

/// Flips a bit wherever a file has `text`.
fn flip<E: Engine>(cluster: &mut Cluster<'_, E>, number: u16, path: &str, text: &str) {
    let disk = cluster.world().machine(HostId::new(number)).disk().mount();
    let bytes = disk.read(Path::new(path)).unwrap().unwrap();
    let file = disk.open(Path::new(path), Open::Existing).unwrap();
    let places =
        Vec::from_iter((0..bytes.len()).filter(|at| bytes[*at..].starts_with(text.as_bytes())));
    assert!(!places.is_empty(), "{path} lacks {text}");
    for at in places {
        file.write_at(at as u64, &[bytes[at] ^ 1]).unwrap();
    }
    file.sync().unwrap();
}

/// Starts the first node. It loses its power at this operation of its disk, and starts again.
/// Returns whether it has come so far.
fn start_twice<E: Engine>(cluster: &mut Cluster<'_, E>, operation: u64) -> bool {
    cluster
        .world()
        .machine(HostId::new(1))
        .disk()
        .set_fuse(Some(operation));
    cluster.node(1).start();
    cluster.advance(secs(2));
    let has_blown = cluster.world().fired().contains_key("disk-fuse-blown");
    cluster
        .world()
        .machine(HostId::new(1))
        .disk()
        .set_fuse(None);
    cluster.node(1).crash_with(CrashMode::Torn).start();
    cluster.advance(secs(3));
    has_blown
}

fn quiet_cluster_is_compared_without_a_write<E: Engine>() {
    with_key::<E>(3, |cluster| {
        let writes = |cluster: &mut Cluster<'_, E>| {
            [1, 2, 3].map(|number| {
                let used = cluster.world().machine(HostId::new(number)).disk().used();
                (used.writes, used.syncs)
            })
        };
        let (before, scans) = (writes(cluster), told(cluster, "scanned"));
        cluster.advance(secs(130));
        assert_eq!(
            (writes(cluster), told(cluster, "scanned")),
            (before, scans + 2 * 3)
        );
        cluster.assert_sound();
    });
}

fn member_with_a_changed_row_is_mended_also_if_it_leads<E: Engine>() {
    for behind in 0..2 {
        with_key::<E>(3, |cluster| {
            let changed = 1 + (cluster.leader().unwrap() - 1 + behind) % 3;
            lose_key(cluster, changed);
            cluster.advance(secs(75));
            assert_eq!(cluster.get(changed, "key").as_deref(), Some("first value"));
            assert_eq!(told(cluster, "files set aside"), 1);
            assert!(is_highly_available(cluster));
        });
    }
}

fn difference_without_a_majority_discards_nothing<E: Engine>() {
    with_key::<E>(3, |cluster| {
        lose_key(cluster, 2);
        // The next put counts the versions anew there, so all three states differ.
        cluster.put(1, "key", "second value").unwrap();
        cluster.advance(secs(5));
        lose_key(cluster, 3);
        cluster.advance(secs(130));
        assert!(!is_highly_available(cluster));
        assert_eq!(told(cluster, "scan-found-damage"), 0);
    });
}

fn member_is_compared_soon_after_its_start<E: Engine>() {
    with_key::<E>(3, |cluster| {
        lose_key(cluster, 3);
        cluster.node(3).kill().start();
        cluster.advance(secs(8));
        assert_eq!(told(cluster, "scan-found-damage"), 1);
        cluster.advance(secs(10));
        cluster.put(1, "other", "value").unwrap();
        cluster.advance(secs(5));
        // This member is beyond the index of the last round.
        lose_key(cluster, 2);
        cluster.node(2).kill().start();
        cluster.advance(secs(8));
        assert_eq!(told(cluster, "scan-found-damage"), 2);
    });
}

fn scan_finds_a_flipped_bit_that_nobody_reads<E: Engine>() {
    for path in [LOG, STATE] {
        with_key::<E>(3, |cluster| {
            flip(cluster, 3, path, "first value");
            cluster.advance(secs(75));
            assert_eq!(told(cluster, "files set aside"), 1, "{path}");
            assert!(is_highly_available(cluster));
        });
    }
}

fn only_voter_never_repeats_a_revision_of_a_dropped_batch<E: Engine>() {
    let revisions = |cluster: &mut Cluster<'_, E>| {
        let feed = cluster.on(1, |replica| async move {
            replica.feed().map(|it| (it.head(), it.compacted()))
        });
        feed.unwrap().unwrap()
    };
    let (mut operation, mut has_blown) = (0, true);
    while has_blown {
        with_key::<E>(1, |cluster| {
            cluster.put(1, "key", "lost value").unwrap();
            let (used, compacted) = revisions(cluster);
            cluster.node(1).kill();
            flip(cluster, 1, LOG, "lost value");
            has_blown = start_twice(cluster, operation);
            assert_eq!(cluster.get(1, "key").as_deref(), Some("first value"));
            cluster.put(1, "key", "next value").unwrap();
            let now = revisions(cluster);
            assert!(
                now.0 > used && now.1 == compacted,
                "{now:?} at operation {operation}"
            );
        });
        operation += 1;
    }
    assert!(operation > 10);
}

fn only_voter_rebuilds_its_state_whenever_the_power_fails<E: Engine>() {
    let (mut operation, mut has_blown) = (0, true);
    while has_blown {
        with_key::<E>(1, |cluster| {
            cluster.node(1).kill();
            flip(cluster, 1, STATE, "CREATE TABLE keys");
            has_blown = start_twice(cluster, operation);
            assert_eq!(
                cluster.get(1, "key").as_deref(),
                Some("first value"),
                "{operation}"
            );
            assert!(has_blown || told(cluster, "state rebuilt from the log") == 1);
            cluster.assert_sound();
        });
        operation += 1 + operation / 30;
    }
    assert!(operation > 10);
}

fn copy_of_a_wrong_state_overrules_nobody<E: Engine>() {
    let options = Options {
        trimming: Trimming {
            snapshot_every: 20,
            keep: 0,
        },
        ..Options::none(3)
    };
    in_cluster::<E, _>(Seed::new(3), options, Keep::Last(60), |cluster| {
        cluster.advance(secs(10));
        let wrong = cluster.leader().unwrap();
        let [behind, sound] = [0, 1].map(|step| 1 + (wrong + step) % 3);
        cluster.node(behind).kill();
        assert_eq!(cluster.put_many(wrong, 100), 100);
        cluster.advance(secs(5));
        cluster.node(sound).kill();
        let changed = cluster.on(wrong, |replica| async move {
            let other = replica
                .databases()
                .writer(&LAYOUT, Synchronous::Full, OpenMode::MustExist);
            other
                .unwrap()
                .execute("INSERT INTO leases (id, ttl) VALUES (77, 1000000)", [])
                .unwrap()
        });
        assert_eq!(changed, Ok(1));
        cluster.node(behind).start();
        cluster.advance(secs(20));
        cluster.node(behind).crash().start();
        cluster.node(sound).start();
        cluster.advance(secs(75));
        assert_eq!(
            (told(cluster, "installed"), told(cluster, "files set aside")),
            (1, 0)
        );
        let status = cluster.with_node(wrong, |node| async move { node.status_text() });
        let status = status.unwrap().unwrap();
        assert!(status.contains("Nothing is discarded"), "{status}");
        assert!(!is_highly_available(cluster));
    });
}

fn deleted_state_of_a_running_node_is_mended<E: Engine>() {
    with_key::<E>(3, |cluster| {
        let disk = cluster.world().machine(HostId::new(2)).disk().mount();
        disk.remove(Path::new("/data/state.db")).unwrap();
        cluster.advance(secs(75));
        assert_eq!(cluster.repairs(2).count, 1);
        assert!(is_highly_available(cluster));
    });
}
