//! Temporary files.

use std::path::Path;
use std::sync::Arc;

use quorate_runtime::{Open, disk};
use quorate_sql::{Layer, Limits, Mode, Pages, SCRATCH_FILE, Scratch, Session, Stack, patch};

use crate::replica::{Replica, content, fill, query, run};

fn prepared(directory: &Path) -> (Replica, Scratch) {
    let replica = Replica::in_memory();
    replica.commit("CREATE TABLE t (x)");
    (replica, Scratch::new(disk(), directory))
}

fn session(pages: Arc<dyn Pages>, scratch: &Scratch, database: u64, mode: Mode) -> Session {
    let share = Some(scratch.share(database, &Limits::default()));
    let mut session = Session::open_with(pages.clone(), Limits::default(), share).unwrap();
    session.begin(pages, mode);
    session
}

#[test]
fn layers_in_files_give_the_pages_of_layers_in_memory() {
    let directory = tempfile::tempdir().unwrap();
    let ((replica, scratch), (in_memory, _)) =
        (prepared(directory.path()), prepared(directory.path()));
    let (mut group, mut pages): (_, Arc<dyn Pages>) = (Layer::default(), replica.view());
    for sql in [
        &fill(1200),
        "UPDATE t SET x = 'short' WHERE rowid < 9",
        "BEGIN; UPDATE t SET x = rowid || x; SAVEPOINT s; UPDATE t SET x = upper(x); ROLLBACK TO s; COMMIT",
        "CREATE INDEX i ON t (x)",
        "DROP INDEX i; DELETE FROM t WHERE rowid % 2; VACUUM",
        &fill(700),
    ] {
        in_memory.commit(sql);
        let mut session = session(pages, &scratch, 1, Mode::Write);
        run(&mut session, sql).unwrap();
        group.absorb(session.end().unwrap().unwrap());
        pages = Arc::new(Stack {
            below: replica.view(),
            layer: Arc::new(group.clone()),
        });
        assert!(
            scratch.used() > 0 && content(&*pages) == content(&*in_memory.view()),
            "{sql}"
        );
    }
    let view = replica.view();
    let parts = patch::parts(&view.database, &*view, &group, 1).unwrap();
    let numbers = parts
        .iter()
        .flat_map(|part| &part.patches)
        .map(|it| it.page);
    assert!(numbers.eq(1..=pages.count()));
    assert!(disk().list(directory.path()).unwrap().is_empty());
    assert_eq!(query(pages, "PRAGMA integrity_check"), "ok");
    drop(group);
    assert_eq!(scratch.used(), 0);
}

#[test]
fn a_damaged_temporary_file_commits_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let (replica, scratch) = prepared(directory.path());
    // The session takes this file for its layer.
    let file = disk()
        .open(&directory.path().join(SCRATCH_FILE), Open::OrCreate)
        .unwrap();
    let view = replica.view();
    let mut session = session(view.clone(), &scratch, 1, Mode::Write);
    run(&mut session, &fill(700)).unwrap();
    let layer = session.end().unwrap().unwrap();
    file.write_at(1_000_000, b"y").unwrap();
    let error = patch::parts(&view.database, &*view, &layer, 1)
        .err()
        .unwrap();
    assert!(error.is_fatal && error.message.contains("damaged"));
}

#[test]
fn a_database_leaves_room_for_others_and_can_delete_without_room() {
    let directory = tempfile::tempdir().unwrap();
    let (replica, scratch) = prepared(directory.path());
    scratch.set_room(24 << 20);
    let temporary = |rows| format!("CREATE TEMP TABLE t (x); {}", fill(rows));
    let [mut first, mut second, mut other] =
        [1, 1, 2].map(|id| session(replica.view(), &scratch, id, Mode::Read));
    run(&mut first, &temporary(4400)).unwrap();
    assert_eq!(
        run(&mut second, &temporary(1400)).unwrap_err().code,
        "SQLITE_FULL"
    );
    drop(second);
    run(&mut other, &temporary(1400)).unwrap();

    scratch.set_room(0);
    replica.commit(&fill(2000));
    let mut writer = session(replica.view(), &scratch, 1, Mode::Write);
    run(&mut writer, "DELETE FROM t WHERE rowid % 2; VACUUM").unwrap();
    assert!(writer.end().unwrap().is_some());
}
