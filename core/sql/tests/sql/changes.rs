//! Versions, parts, old readers, dumps and files.

use std::time::Duration;

use prost::Message as _;
use quorate_base::proto::store::sql_command::Action;
use quorate_base::proto::store::{SqlChange, SqlNothing, SqlToken};
use quorate_runtime::{Instant, Open};
use quorate_sql::file::{Import, export};
use quorate_sql::store::{Refusal, abandonment};
use quorate_sql::{Dump, Limits, Pages as _, Scope, Sweep, load};
use rusqlite::Connection;

use crate::replica::{Replica, content, fill, query};

const COUNT: &str = "SELECT count(*) FROM t";

fn with_table() -> Replica {
    let replica = Replica::in_memory();
    replica.commit("CREATE TABLE t (x)");
    replica
}

fn prepared(replica: &Replica, sql: &str) -> Vec<Action> {
    replica.prepare(&mut replica.session(), sql).unwrap()
}

fn only_change(replica: &Replica, sql: &str) -> SqlChange {
    match &prepared(replica, sql)[..] {
        [Action::Change(change)] => change.clone(),
        other => panic!("{} entries", other.len()),
    }
}

fn sweep(replica: &Replica) -> Sweep {
    let mut sweep = Sweep::default();
    while sweep
        .step(&replica.store(), &replica.mvcc)
        .unwrap()
        .is_some()
    {}
    sweep
}

fn stored_pages(replica: &Replica) -> u32 {
    sweep(replica);
    let count = "SELECT count(*) FROM sql_pages";
    replica
        .store()
        .query_row(count, [], |row| row.get(0))
        .unwrap()
}

#[test]
fn a_small_insert_takes_few_bytes_and_applies_only_on_its_version() {
    let replica = with_table();
    let first = only_change(&replica, "INSERT INTO t VALUES ('first')");
    let second = only_change(&replica, "INSERT INTO t VALUES ('second')");
    assert!(first.encoded_len() < 200, "{}", first.encoded_len());
    assert_eq!(
        replica.apply(Action::Change(first.clone())).unwrap(),
        Ok(())
    );
    for late in [first, second] {
        assert_eq!(
            replica.apply(Action::Change(late)).unwrap(),
            Err(Refusal::Outdated)
        );
    }
    assert_eq!(query(replica.view(), "SELECT x FROM t"), "first");
}

#[test]
fn an_impossible_change_is_refused_whole() {
    let replica = with_table();
    let before = content(&*replica.view());
    let lies: [fn(&mut SqlChange); 6] = [
        |change| change.pages += 1,
        |change| change.pages = 0,
        |change| change.patches.reverse(),
        |change| change.patches[1].checksum ^= 1,
        |change| change.patches[1].page = u32::MAX,
        |change| change.patches[1].ranges = vec![0xff, 0xff, 0, 1, 7].into(),
    ];
    for lie in lies {
        let mut change = only_change(&replica, "INSERT INTO t VALUES (1)");
        lie(&mut change);
        let outcome = replica.apply(Action::Change(change)).unwrap();
        assert!(matches!(outcome, Err(Refusal::Malformed(_))), "{outcome:?}");
        assert_eq!(stored_pages(&replica), 2);
        assert_eq!(content(&*replica.view()), before);
    }
}

#[test]
fn the_end_of_a_token_outdates_a_change_and_a_new_token_does_not() {
    let replica = with_table();
    for (hash, outcome) in [
        (&[1; 32][..], Ok(())),
        (&[2; 32], Err(Refusal::Outdated)),
        (&[], Err(Refusal::Outdated)),
    ] {
        let token = Action::Token(SqlToken {
            name: "app".into(),
            hash: hash.into(),
            read_only: false,
        });
        let parts = prepared(&replica, &fill(200));
        replica.apply(parts[0].clone()).unwrap().unwrap();
        replica.apply(token).unwrap().unwrap();
        assert_eq!(replica.apply(parts[1].clone()).unwrap(), outcome);
        assert_eq!(query(replica.view(), COUNT), "200");
    }
}

#[test]
fn parts_are_unseen_and_end_with_their_term() {
    let mut replica = with_table();
    let parts = prepared(&replica, &fill(200));
    assert_eq!(parts.len(), 2);
    replica.apply(parts[0].clone()).unwrap().unwrap();
    assert_eq!(query(replica.view(), COUNT), "0");
    replica.term += 1;
    assert_eq!(
        replica.apply(parts[1].clone()).unwrap(),
        Err(Refusal::Outdated)
    );
    replica.commit("INSERT INTO t VALUES (1)");
    assert_eq!(query(replica.view(), COUNT), "1");
    assert_eq!(stored_pages(&replica), 2);
}

#[test]
fn a_reader_keeps_its_version_and_no_page_outlives_its_readers() {
    let replica = with_table();
    let old = replica.view();
    replica.commit(&fill(200));
    replica.commit("DELETE FROM t WHERE rowid > 5");
    let pages = replica.view().count();
    assert!(stored_pages(&replica) > pages);
    assert_eq!(query(old, COUNT), "0");
    assert_eq!(stored_pages(&replica), pages);
    replica
        .apply(Action::Remove(SqlNothing {}))
        .unwrap()
        .unwrap();
    assert_eq!(stored_pages(&replica), 0);
}

#[test]
fn a_reader_keeps_one_copy_until_room_or_time_runs_out() {
    let replica = with_table();
    replica.commit(&fill(200));
    let rewrite =
        |letter| replica.commit(&format!("UPDATE t SET x = printf('%.4000c', '{letter}')"));
    let expires = |seconds, has_room| {
        let now = Instant::default() + Duration::from_secs(seconds);
        sweep(&replica).expire_pins(&replica.mvcc, now, Duration::from_secs(60), has_room)
    };
    let (oldest, before) = (replica.view(), content(&*replica.view()));
    "abc".chars().for_each(rewrite);
    assert_eq!(stored_pages(&replica), oldest.count() + 201);
    assert!(content(&*oldest) == before);
    let older = replica.view();
    rewrite('d');
    let views = [oldest, older, replica.view()];
    let expired = || views.each_ref().map(|view| view.pin.has_expired());
    assert!(!expires(0, true) && expires(0, false) && !expires(59, false));
    assert_eq!(expired(), [true, false, false]);
    assert!(expires(60, true));
    assert_eq!(expired(), [true, true, false]);
    assert_eq!(stored_pages(&replica), views[2].count());
    assert!(!replica.mvcc.needs_sweep());
}

#[test]
fn abandoned_parts_are_swept_also_after_a_start() {
    let replica = with_table();
    let parts = prepared(&replica, &fill(200));
    replica.apply(parts[0].clone()).unwrap().unwrap();
    assert_eq!(stored_pages(&replica), 130);
    let part = abandonment(&replica.view().database, 7);
    replica.apply(Action::Change(part)).unwrap().unwrap();
    replica.mvcc.reset();
    assert_eq!(stored_pages(&replica), 2);
    assert_eq!(
        replica.apply(parts[1].clone()).unwrap(),
        Err(Refusal::Outdated)
    );
}

#[test]
fn a_dump_between_two_parts_lets_its_receiver_finish_the_change() {
    let (sender, receiver) = (with_table(), Replica::in_memory());
    sender.commit(&fill(60));
    let parts = prepared(&sender, &fill(200));
    sender.apply(parts[0].clone()).unwrap().unwrap();
    let applied = sender.applied().unwrap();
    let mut dump = Dump::new(&sender.store(), &sender.mvcc, || {
        Ok::<_, rusqlite::Error>(applied)
    })
    .unwrap();
    sender.apply(parts[1].clone()).unwrap().unwrap();
    let expected = content(&*sender.view());
    sender.commit("DELETE FROM t");
    sender.commit("INSERT INTO t VALUES (1)");

    assert!(!sweep(&sender).expire_pins(&sender.mvcc, Instant::default(), Duration::ZERO, false));
    while let Some(piece) = dump.next_piece(&sender.store(), Scope::Replica).unwrap() {
        assert!(load(&receiver.store(), "", &piece).unwrap());
    }
    receiver
        .store()
        .execute("UPDATE mark SET applied = ?1", [applied])
        .unwrap();
    assert_eq!(query(receiver.view(), COUNT), "60");
    receiver.apply(parts[1].clone()).unwrap().unwrap();
    assert!(content(&*receiver.view()) == expected);
}

#[test]
fn a_file_goes_out_and_comes_in_unless_it_is_damaged() {
    let (directory, disk) = (tempfile::tempdir().unwrap(), quorate_runtime::disk());
    let path = directory.path().join("plain.db");
    let source = with_table();
    source.commit(&fill(200));
    export(&*source.view(), &*disk, &path).unwrap();
    export(&*source.view(), &*disk, &path).unwrap_err();
    let plain = Connection::open(&path).unwrap();
    plain
        .execute_batch(
            "PRAGMA journal_mode = WAL; INSERT INTO t VALUES (1);
            CREATE VIRTUAL TABLE f USING fts5(x); INSERT INTO f VALUES ('green tea');
            CREATE VIRTUAL TABLE r USING rtree(id, low, high); INSERT INTO r VALUES (7, 1, 2)",
        )
        .unwrap();
    let refusal = || {
        Import::open(&*disk, &path, Limits::default())
            .err()
            .unwrap()
            .message
    };
    assert!(refusal().contains("journal"));
    drop(plain);

    let target = Replica::in_memory();
    let import = Import::open(&*disk, &path, Limits::default()).unwrap();
    let empty = target.view().database.clone();
    for part in 0..2 {
        let part = Action::Change(import.part(&empty, part).unwrap());
        target.apply(part).unwrap().unwrap();
    }
    target.commit("INSERT INTO t VALUES (2)");
    assert_eq!(query(target.view(), COUNT), "202");
    let found = query(target.view(), "SELECT x, id FROM f('tea'), r WHERE low < 2");
    assert_eq!(found, "green tea 7");

    let plain = Connection::open(&path).unwrap();
    let schema = "PRAGMA writable_schema = ON; INSERT INTO sqlite_schema
        VALUES ('table', 'v', 'v', 0, 'CREATE VIRTUAL TABLE v USING fts4(x)')";
    plain.execute_batch(schema).unwrap();
    drop(plain);
    assert!(refusal().contains("v is a virtual table"));
    let plain = Connection::open(&path).unwrap();
    let schema = "PRAGMA writable_schema = ON; DELETE FROM sqlite_schema WHERE name = 'v'";
    plain.execute_batch(schema).unwrap();
    plain
        .execute_batch("CREATE TABLE long AS SELECT zeroblob(9000000)")
        .unwrap();
    drop(plain);
    assert!(refusal().contains("long has a value"));
    let plain = Connection::open(&path).unwrap();
    plain.execute_batch("DROP TABLE long").unwrap();
    drop(plain);

    let file = disk.open(&path, Open::Existing).unwrap();
    file.write_at(4096, &[0xff; 64]).unwrap();
    assert!(!refusal().contains("journal"));
}

#[test]
fn vacuum_shrinks_the_database_and_the_store() {
    let replica = with_table();
    replica.commit(&fill(200));
    replica.commit("DELETE FROM t WHERE rowid > 1");
    replica.commit("VACUUM;");
    assert_eq!(replica.view().count(), 2);
    assert_eq!(stored_pages(&replica), 2);
    assert_eq!(query(replica.view(), COUNT), "1");
    assert_eq!(query(replica.view(), "PRAGMA integrity_check"), "ok");
}
