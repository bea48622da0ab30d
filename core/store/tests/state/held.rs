//! Held batches are applied, and no reader sees them before they are committed.

use quorate_base::proto::etcdserverpb::RangeRequest;
use quorate_base::proto::store::{Command, Membership};
use quorate_store::state::{self, Durability, State, StateError, Sweep, Total};
use quorate_store::storage::sqlite::{Checkpointer, Databases, OpenMode};

use super::driver::{Driver, compact, delete, log_id, put};

/// Applies one entry and holds it.
fn hold(driver: &mut Driver, body: quorate_base::proto::store::command::Body) {
    driver.index += 1;
    let mut batch = driver.state.begin().unwrap();
    batch
        .apply(log_id(driver.index), Some(&state::command(body)), None)
        .unwrap();
    batch.hold(10).unwrap();
}

#[test]
fn a_reader_sees_held_batches_when_they_are_committed() {
    let mut driver = Driver::new();
    hold(&mut driver, put("a", "1"));
    hold(&mut driver, put("b", "2"));
    assert!(driver.state.is_holding());
    assert_eq!(driver.state.held_weight(), 20);
    assert_eq!(driver.state.revision().0, 3);
    assert_eq!(driver.everything(), []);
    driver.state.commit_held().unwrap();
    assert!(!driver.state.is_holding());
    assert_eq!(driver.everything().len(), 2);
    assert_eq!(driver.reader.revisions().unwrap().current.0, 3);
}

#[test]
fn a_committed_batch_brings_those_held_before_it() {
    let mut driver = Driver::new();
    hold(&mut driver, put("a", "1"));
    driver.apply(put("b", "2"));
    assert!(!driver.state.is_holding());
    assert_eq!(driver.everything().len(), 2);
}

#[test]
fn what_the_cluster_knows_of_itself_is_never_held() {
    let mut driver = Driver::new();
    hold(&mut driver, put("a", "1"));
    let mut batch = driver.state.begin().unwrap();
    batch
        .apply(log_id(2), None, Some(&Membership::default()))
        .unwrap();
    batch.hold(10).unwrap();
    assert!(!driver.state.is_holding());
    assert_eq!(
        driver.reader.applied().unwrap().membership,
        Some((log_id(2), Membership::default()))
    );
}

#[test]
fn everything_else_that_writes_commits_what_is_held_first() {
    let mut driver = Driver::new();
    hold(&mut driver, put("a", "1"));
    assert_eq!(driver.state.make_durable().unwrap(), Some(log_id(1)));
    assert_eq!(driver.everything().len(), 1);

    hold(&mut driver, delete("a"));
    hold(&mut driver, compact(3));
    driver.state.compact_step(100).unwrap();
    assert_eq!(driver.everything(), []);

    hold(&mut driver, put("b", "1"));
    driver.state.discard_staged().unwrap();
    assert_eq!(driver.everything().len(), 1);

    hold(&mut driver, put("c", "1"));
    let driver = driver.reopen();
    assert_eq!(driver.everything().len(), 2, "an orderly end loses nothing");
}

#[test]
fn periodic_work_commits_nothing() {
    let mut driver = Driver::new();
    hold(&mut driver, put("a", "1"));
    assert_eq!(driver.state.compact_step(100).unwrap(), Sweep::Done);
    let usage = driver.state.usage().unwrap();
    assert!((1..=usage.file_bytes).contains(&usage.bytes), "{usage:?}");
    assert!(driver.state.is_holding());
}

#[test]
fn a_state_that_lost_held_batches_does_nothing_more() {
    let mut driver = Driver::new();
    driver.apply(put("a", "1"));
    hold(&mut driver, put("a", "2"));
    let mut batch = driver.state.begin().unwrap();
    let from_the_future = Command {
        body: None,
        ..state::command(put("a", "3"))
    };
    assert!(
        batch
            .apply(log_id(3), Some(&from_the_future), None)
            .is_err()
    );
    drop(batch);
    assert!(driver.state.is_lost());
    assert!(matches!(driver.state.begin(), Err(StateError::Lost)));
    assert!(matches!(driver.state.commit_held(), Err(StateError::Lost)));
    assert!(matches!(driver.state.make_durable(), Err(StateError::Lost)));
    assert_eq!(driver.everything(), [("a".into(), "1".into())]);

    // The file is intact, and the log continues from its last commit.
    let mut driver = driver.reopen();
    assert_eq!(driver.state.applied().log_id, Some(log_id(1)));
    driver.index = 1;
    driver.apply(put("a", "2"));
    assert_eq!(driver.everything(), [("a".into(), "2".into())]);
}

#[test]
fn held_or_committed_one_by_one_the_state_is_the_same() {
    let bodies = |round: u32| {
        let key = format!("key{}", round % 7);
        if round % 5 == 4 {
            delete(&key)
        } else {
            put(&key, &round.to_string())
        }
    };
    let mut one_by_one = Driver::new();
    let mut held = Driver::new();
    for round in 0..100 {
        one_by_one.apply(bodies(round));
        hold(&mut held, bodies(round));
        if round % 13 == 12 {
            held.state.commit_held().unwrap();
        }
    }
    let mut batch = held.state.begin().unwrap();
    let last = state::command(put("last", ""));
    batch.apply(log_id(101), Some(&last), None).unwrap();
    batch.commit(Durability::Lazy).unwrap();
    one_by_one.apply(put("last", ""));
    assert_eq!(
        one_by_one.state.snapshots().digest().unwrap(),
        held.state.snapshots().digest().unwrap()
    );
}

#[test]
fn the_same_reader_is_told_another_size_when_the_database_has_grown() {
    let mut driver = Driver::new();
    driver.apply(put("a", "1"));
    let (bytes, in_use) = driver.reader.size().unwrap();
    assert_eq!(driver.reader.size().unwrap(), (bytes, in_use));
    driver.apply(put("b", &"2".repeat(1 << 20)));
    let grown = driver.reader.size().unwrap();
    assert!(
        grown.0 >= bytes + (1 << 20) && grown.1 >= in_use + (1 << 20),
        "{grown:?}, {bytes} and {in_use} before"
    );
}

fn range(key: &'static str, end: &'static str, limit: i64) -> RangeRequest {
    RangeRequest {
        key: key.into(),
        range_end: end.into(),
        limit,
        ..RangeRequest::default()
    }
}

#[test]
fn a_short_read_of_held_batches_answers_as_after_their_commit() {
    let mut driver = Driver::new();
    driver.apply(put("a", "1"));
    driver.apply(put("b", "1"));
    for body in [put("a", "2"), delete("b"), put("c", "1"), put("d", "1")] {
        hold(&mut driver, body);
    }
    let requests = [
        range("a", "", 0),
        range("b", "", 0),
        range("a", "z", 0),
        range("a", "\0", 1),
    ];
    let read = |request| driver.state.range_held(request, Total::Counted).unwrap();
    let held = requests.each_ref().map(read);
    assert!(driver.state.is_holding());
    driver.state.commit_held().unwrap();
    let committed = requests.map(|request| Some(driver.reader.range(&request).unwrap()));
    assert_eq!(held, committed);
}

#[test]
fn a_long_read_is_left_to_a_reader() {
    let mut driver = Driver::new();
    for number in 0..3_000 {
        hold(&mut driver, put(&format!("many{number}"), ""));
    }
    for key in ["large1", "large2"] {
        hold(&mut driver, put(key, &"x".repeat(1 << 20)));
    }
    let past = RangeRequest {
        revision: 2,
        ..range("many0", "", 0)
    };
    for request in [
        range("m", "n", 0),
        range("m", "n", 1),
        range("l", "m", 0),
        past,
    ] {
        let answer = driver.state.range_held(&request, Total::Counted).unwrap();
        assert!(answer.is_none(), "{request:?}");
    }
    assert!(driver.state.is_holding());
}

#[test]
fn log_that_ends_before_its_checkpoint_is_damage() {
    let (mut driver, copy) = (Driver::new(), tempfile::tempdir().unwrap());
    let place = driver.place();
    let keep = |file| std::fs::copy(place.path(file), copy.path().join(file)).unwrap();
    let open = || State::open(&Databases::new(copy.path(), None), OpenMode::MustExist).err();
    driver.apply(put("a", "1"));
    keep("state.db-wal");
    driver.apply(put("b", "2"));
    Checkpointer::new(&place, &state::LAYOUT).run().unwrap();
    keep("state.db");
    assert!(open().is_some_and(|error| error.is_damage()));
    keep("state.db-wal");
    assert!(open().is_none());
}
