//! A disk that loses writes may bring back the member view with which a node has joined.

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use quorate::raft::log::segments::{Piggyback, SegmentLog};
use quorate::raft::types::log_id;
use quorate::runtime;
use quorate::state::State;
use quorate::storage::data_dir::{Beginning, Directory};
use quorate::storage::sqlite::{Databases, OpenMode};

use super::world::{World, node};

/// Sets the commit index in the log of a stopped node back to the first entry.
pub(super) fn forget_commit_index(directory: &Path) {
    let record = Directory::new(runtime::disk(), directory.to_owned()).look(Beginning::Existing);
    let id = record.unwrap().unwrap().identity.node;
    let databases = Databases::new(directory, None);
    let opened = SegmentLog::open(runtime::disk(), &databases, OpenMode::MustExist, id);
    let forgotten = Piggyback {
        committed: Some(log_id(0, 0)),
        ..Piggyback::default()
    };
    opened.unwrap().0.write(&[], &forgotten).unwrap();
}
use crate::running::eventually;

#[test]
fn a_view_from_its_time_as_a_spare_takes_no_log_from_a_node() {
    let mut world = World::new();
    world.start("a", &["start", "--standbys", "0"]);
    world.join("b", "a", &[]);
    let directory = world.path("b");
    let as_spare = fs::read(directory.join("members.view")).unwrap();
    world.stop("a");
    world.start("a", &["start", "--existing"]);
    eventually("it has a log", || world.logged("b", &["holds data"]) == 1);
    world.until("a", "it is a standby", |status| {
        node(status, "b")["role"] == "standby"
    });
    super::put(&world, "b", "key", "value");
    world.stop("b");
    world.stop("a");

    // Neither the state nor the commit index was synced, so nothing corrects the view.
    for name in ["state.db", "state.db-wal", "state.db-shm"] {
        let _ = fs::remove_file(directory.join(name));
    }
    let databases = Databases::new(&directory, None);
    drop(State::open(&databases, OpenMode::CreateIfMissing).unwrap());
    forget_commit_index(&directory);
    fs::write(directory.join("members.view"), as_spare).unwrap();

    world.start("b", &["start", "--existing"]);
    // A node takes up its role as soon as it runs.
    sleep(Duration::from_secs(1));
    assert!(directory.join("log.head").exists(), "{}", world.log("b"));
    world.start("a", &["start", "--existing"]);
    assert_eq!(super::get(&world, "b", "key").as_deref(), Some("value"));
}
