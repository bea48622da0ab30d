//! The state of a node on a disk whose syncs fail. Promises after a failed sync have to survive a
//! loss of power, although the process still sees bytes that the disk never got.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use quorate::proto::etcdserverpb::{PutRequest, RangeRequest};
use quorate::proto::store::LogId;
use quorate::proto::store::command::Body;
use quorate::runtime::Disk as _;
use quorate::state::{self, Durability, Reader, State, Total, command};
use quorate::storage::sqlite::{DatabaseError, Databases, Layout, OpenMode};
use quorate_sim::disk::{CrashMode, Disk, DiskFaults, Rate};
use quorate_sim::seed::Seed;

fn disk(seed: u64) -> (Disk, Databases) {
    let disk = Disk::new(Seed::new(seed));
    disk.mount().create_directory("/data".as_ref()).unwrap();
    let place = Databases::new("/data", Some(disk.vfs().to_owned()));
    (disk, place)
}

const FAILING: DiskFaults = DiskFaults {
    sync_error: Rate::ALWAYS,
    ..DiskFaults::none()
};

/// The time between a failed sync and the next opening of the databases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Between {
    /// All connections are closed, and the same process goes on.
    Closing,
    /// The process dies and another one starts.
    Death,
}

impl Between {
    const BOTH: [Self; 2] = [Self::Closing, Self::Death];

    /// Prepares the databases to be opened again, once all connections have been closed.
    fn pass(self, disk: &Disk, place: &Databases, layout: &Layout) -> Databases {
        let place = match self {
            Self::Closing => place.clone(),
            Self::Death => {
                disk.end_process();
                Databases::new("/data", Some(disk.vfs().to_owned()))
            }
        };
        place.rewrite_wal(&disk.mount(), layout).unwrap();
        place
    }
}

/// Cuts the power and turns it on again. Nothing unsynced survives.
fn lose_power(disk: &Disk) -> Databases {
    disk.restart(CrashMode::Nothing);
    Databases::new("/data", Some(disk.vfs().to_owned()))
}

fn apply(state: &mut State, indexes: std::ops::Range<u64>) {
    for index in indexes {
        let put = Body::Put(PutRequest {
            key: format!("key {index}").into(),
            value: vec![b'x'; 500].into(),
            ..PutRequest::default()
        });
        let mut batch = state.begin().unwrap();
        batch
            .apply(LogId { term: 1, index }, Some(&command(put)), None)
            .unwrap();
        batch.commit(Durability::Lazy).unwrap();
    }
}

#[test]
fn state_keeps_its_durable_points_after_a_sync_that_failed() {
    for between in Between::BOTH {
        let (disk, place) = disk(1);
        let mut state = State::open(&place, OpenMode::CreateIfMissing).unwrap();
        apply(&mut state, 1..20);
        state.make_durable().unwrap();
        apply(&mut state, 20..40);

        disk.set_faults(FAILING);
        state.make_durable().unwrap_err();
        disk.heal();
        state.make_durable().unwrap_err();
        assert!(state.begin().is_err());
        drop(state);

        let place = between.pass(&disk, &place, &state::LAYOUT);
        let mut state = State::open(&place, OpenMode::MustExist).unwrap();
        let durable = state.make_durable().unwrap().unwrap().index;
        apply(&mut state, durable + 1..durable + 10);
        assert_eq!(state.make_durable().unwrap().unwrap().index, durable + 9);
        drop(state);

        let place = lose_power(&disk);
        let state = State::open(&place, OpenMode::MustExist).unwrap();
        let found = state.applied().log_id.unwrap().index;
        assert_eq!(found, durable + 9, "{between:?}");
        state.quick_check().unwrap();
        let reader = Reader::open(&place).unwrap();
        for index in 1..=found {
            let request = RangeRequest {
                key: format!("key {index}").into(),
                ..RangeRequest::default()
            };
            assert_eq!(reader.range(&request).unwrap().count, 1, "key {index}");
        }
    }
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
