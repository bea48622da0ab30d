//! The log and the state of a node without a cluster, on disks that fail.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use quorate::proto::etcdserverpb::{PutRequest, RangeRequest};
use quorate::proto::store::LogId;
use quorate::proto::store::command::Body;
use quorate::runtime::{Disk as _, Open};
use quorate::state::{self, Reader, State, Total, command};
use quorate::storage::sqlite::{DatabaseError, Databases, OpenMode};
use quorate_sim::disk::{Disk, DiskFault, DiskFaults, DiskSpeed, Rate};
use quorate_sim::seed::Seed;
use quorate_sim::storage::{Counts, Subject};

fn disk(seed: u64) -> (Disk, Databases) {
    let disk = Disk::new(Seed::new(seed));
    disk.mount().create_directory("/data".as_ref()).unwrap();
    let place = Databases::new("/data", Some(disk.vfs().to_owned()));
    (disk, place)
}

/// Explores the first seeds, and demands counts of `reached`. A step counts when a fault ends it.
fn explore(subject: Subject, seeds: u64, reached: &str) {
    let (mut counts, mut cpu) = (Counts::new(), 0.0);
    for seed in 0..seeds {
        let explored = subject.explore(Seed::new(seed), None);
        assert_eq!(explored.failure, None, "the model finds a bug: seed {seed}");
        for (name, times) in explored.counts {
            *counts.entry(name).or_default() += times;
        }
        cpu += explored.cpu.as_secs_f64();
    }
    println!("in {cpu:.2} CPU seconds: {counts:?}");
    let faults = "further fault, a start in the same process, a restart with the cache intact";
    let disk = [
        DiskFault::SyncError,
        DiskFault::WriteError,
        DiskFault::OutOfSpace,
        DiskFault::SectorTorn,
        DiskFault::NameLost,
    ];
    let names = reached.split(", ").chain(faults.split(", "));
    for name in names.chain(disk.map(DiskFault::name)) {
        assert!(counts.contains_key(name), "no history reaches: {name}");
    }
}

#[test]
fn log_keeps_its_promises_at_every_cut_point() {
    let reached = "start, append, vote, truncation, purge, purge beyond the end, recycling, \
        giving back, lost write, misdirected write, lost file";
    explore(Subject::Log, 40, reached);
}

#[test]
fn state_keeps_its_promises_at_every_cut_point() {
    let reached = "start, batch, durable point, checkpoint, giving back, transfer, install, swept, \
        commit in parts, change abandoned, snapshot between parts, database shrunk, \
        database dropped";
    explore(Subject::Pages, 150, reached);
}

#[test]
fn tables_keep_their_rules_under_late_commands() {
    for seed in 0..10 {
        let explored = Subject::Tables.explore(Seed::new(seed), None);
        assert_eq!(explored.failure, None, "seed {seed}");
        for name in ["removal", "revocation", "rotation"] {
            assert!(explored.counts.contains_key(name), "no {name}");
        }
    }
}

#[test]
fn seed_repeats_and_finds_a_planted_bug() {
    for subject in Subject::ALL {
        let counts = || subject.explore(Seed::new(1), None).counts;
        assert_eq!(counts(), counts());
    }
    let explored = Subject::Log.explore(Seed::new(1), Some("log.vote-not-written"));
    assert!(explored.failure.unwrap().contains("in its vote"));
}

#[test]
fn nothing_is_settled_under_an_open_connection() {
    let (disk, place) = disk(1);
    let state = State::open(&place, OpenMode::CreateIfMissing).unwrap();
    let reader = Reader::open(&place).unwrap();
    drop(state);
    let refused = place
        .rewrite_wal(&disk.mount(), &state::LAYOUT)
        .unwrap_err();
    assert!(
        matches!(refused, DatabaseError::InUse { open: 1, .. }),
        "{refused}"
    );
    drop(reader);
    place.rewrite_wal(&disk.mount(), &state::LAYOUT).unwrap();
}

/// If the state went on, later batches would be written without the held ones.
#[test]
fn state_whose_read_failed_inside_its_transaction_does_nothing_more() {
    let (disk, place) = disk(1);
    let hold = |state: &mut State, index: u64| {
        let put = command(Body::Put(PutRequest {
            key: index.to_string().into(),
            value: vec![1; 100_000].into(),
            ..PutRequest::default()
        }));
        let mut batch = state.begin().unwrap();
        batch
            .apply(LogId { term: 1, index }, Some(&put), None)
            .unwrap();
        batch.hold(1).unwrap();
    };
    let open = || State::open(&place, OpenMode::CreateIfMissing).unwrap();
    hold(&mut open(), 1);
    // The first value is in no cache now.
    let mut state = open();
    hold(&mut state, 2);
    disk.set_faults(DiskFaults {
        read_error: Rate::ALWAYS,
        ..DiskFaults::none()
    });
    let first = RangeRequest {
        key: "1".into(),
        ..RangeRequest::default()
    };
    state.range_held(&first, Total::Counted).unwrap_err();
    disk.heal();
    assert!(state.is_lost() && state.begin().is_err());
    state.range_held(&first, Total::Counted).unwrap_err();
    drop(state);
    assert_eq!(open().applied().log_id.unwrap().index, 1);
}

#[test]
fn sd_card_takes_time_for_bytes_and_stalls_until_it_is_healed() {
    let (disk, _) = disk(1);
    disk.set_speed(DiskSpeed::sd_card());
    let file = disk
        .mount()
        .open("/data/file".as_ref(), Open::OrCreate)
        .unwrap();
    let millis = |bytes| {
        file.write_at(0, &vec![0; bytes]).unwrap();
        file.sync().unwrap();
        disk.take_owed().as_millis()
    };
    assert!((0..2_000).any(|_| millis(1) >= 1_000));
    disk.heal();
    assert!((0..2_000).all(|_| (10..15).contains(&millis(1))));
    assert!((110..120).contains(&millis(1 << 20)));
}
