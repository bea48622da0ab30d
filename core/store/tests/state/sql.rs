//! SQL databases in the state: its snapshots, its backups and its digest.

use std::io::Cursor;
use std::sync::Arc;

use prost::Message as _;
use quorate_base::ids::Revision;
use quorate_base::proto::store::command::Body;
use quorate_base::proto::store::snapshot_chunk::Content;
use quorate_base::proto::store::sql_command::Action;
use quorate_base::proto::store::{
    SnapshotChunk, SqlChange, SqlCommand, SqlCreate, SqlDatabase, SqlNothing, SqlPage, SqlPatch,
    SqlPiece, SqlStaged, SqlToken,
};
use quorate_sql::hrana::{Statement, Value};
use quorate_sql::{Limits, Mode, Session, patch};
use quorate_store::etcd_file::{Export, Import, Sealing};
use quorate_store::state::reader_pool::Readers;
use quorate_store::state::{LAYOUT, Response, SqlView, SystemResponse, command};
use quorate_store::storage::sqlite::{OpenMode, Synchronous};

use super::driver::{Driver, log_id, put};

/// The messages about SQL, with every field set. `golden.rs` pins their bytes.
pub(super) fn messages() -> Vec<(&'static str, Vec<u8>)> {
    let hash = || b"h".to_vec().into();
    let change = SqlChange {
        database_id: 1,
        base: 2,
        id: 3,
        part: 4,
        more: true,
        pages: 5,
        patches: vec![SqlPatch {
            page: 6,
            ranges: b"r".to_vec().into(),
            checksum: 7,
        }],
    };
    let token = SqlToken {
        name: "t".into(),
        hash: hash(),
        read_only: true,
    };
    let actions = [
        (
            "Create",
            Action::Create(SqlCreate {
                id: 1,
                token_hash: hash(),
            }),
        ),
        ("Remove", Action::Remove(SqlNothing {})),
        ("Change", Action::Change(change)),
        ("TokenHash", Action::TokenHash(hash())),
        ("Sweep", Action::Sweep(SqlNothing {})),
        ("Token", Action::Token(token.clone())),
    ];
    let piece = SqlPiece {
        databases: vec![SqlDatabase {
            name: "d".into(),
            id: 1,
            token_hash: hash(),
            tokens: vec![token],
            version: 2,
            change_id: 3,
            pages: 4,
            staged: Some(SqlStaged {
                id: 5,
                term: 6,
                parts: 7,
                last_page: 8,
            }),
        }],
        pages: vec![SqlPage {
            database_id: 1,
            page: 2,
            since: 3,
            body: b"b".to_vec().into(),
        }],
    };
    let chunk = SnapshotChunk {
        sequence: 1,
        content: Some(Content::Sql(piece)),
    };
    let commands = actions.into_iter().map(|(name, action)| {
        let (database, action) = ("d".to_owned(), Some(action));
        (
            name,
            command(Body::Sql(SqlCommand { database, action })).encode_to_vec(),
        )
    });
    commands.chain([("Piece", chunk.encode_to_vec())]).collect()
}

fn apply(driver: &mut Driver, action: Action) {
    let response = driver.apply(Body::Sql(SqlCommand {
        database: "db".to_owned(),
        action: Some(action),
    }));
    assert_eq!(response, Response::System(SystemResponse::Done));
}

/// Runs a statement, applies its changes, and returns its values.
fn run(driver: &mut Driver, sql: &str) -> Vec<Value> {
    let readers = Arc::new(Readers::open(&driver.place()).unwrap());
    let view = Arc::new(SqlView::open(&readers, "db").unwrap().unwrap());
    let mut session = Session::open(view.clone(), Limits::default()).unwrap();
    session.begin(view.clone(), Mode::Write);
    let result = session.run(sql, &Statement::default(), &mut 1000).unwrap();
    if let Some(layer) = session.end().unwrap() {
        for part in patch::parts(view.database(), &*view, &layer, driver.index).unwrap() {
            apply(driver, Action::Change(part));
        }
    }
    result.rows.concat()
}

fn text(value: &str) -> [Value; 1] {
    let value = value.to_owned();
    [Value::Text { value }]
}

/// A state whose database takes several pieces.
fn sender() -> Driver {
    let mut driver = Driver::new();
    driver.apply(put("key", "value"));
    apply(&mut driver, Action::Create(SqlCreate::default()));
    run(
        &mut driver,
        "CREATE TABLE t AS SELECT 'old' AS x, randomblob(700000) AS y",
    );
    driver
}

#[test]
fn a_snapshot_has_the_databases_of_its_entry() {
    let (mut sender, mut receiver) = (sender(), Driver::new());
    let digest = sender.state.snapshots().digest().unwrap();
    let mut snapshot = sender.state.snapshots().open().unwrap();
    for value in ["new", "newer", "newest"] {
        run(&mut sender, &format!("UPDATE t SET x = '{value}'"));
    }
    sweep(&mut sender);
    assert_ne!(sender.state.snapshots().digest().unwrap().hash, digest.hash);
    while let Some(message) = snapshot.next_message().unwrap() {
        receiver.state.stage(&message).unwrap();
    }
    receiver.state.install().unwrap();
    assert_eq!(receiver.state.snapshots().digest().unwrap(), digest);
    assert!(receiver.state.usage().unwrap().bytes < 200_000);
    assert_eq!(run(&mut receiver, "SELECT x FROM t"), text("old"));
}

#[test]
fn a_backup_has_the_databases_and_they_fit_a_new_log() {
    let (sender, mut restored) = (sender(), Driver::new());
    let mut export = Export::new(sender.state.snapshots().versions().unwrap());
    let mut file = Vec::new();
    while let Some(bytes) = export.advance().unwrap() {
        file.extend_from_slice(&bytes);
    }
    let mut import = Import::open(Cursor::new(file), Sealing::Hashed).unwrap();
    let sent = import.send(log_id(1), Revision(100), |message| {
        restored.state.stage(message).map(drop)
    });
    sent.unwrap();
    restored.state.install().unwrap();
    restored.index = 1;
    run(&mut restored, "UPDATE t SET x = x || 'er'");
    assert_eq!(run(&mut restored, "SELECT x FROM t"), text("older"));
    assert_eq!(run(&mut restored, "PRAGMA integrity_check"), text("ok"));
}

fn sweep(driver: &mut Driver) {
    let mut sweep = quorate_sql::Sweep::default();
    while driver.state.sweep_sql(&mut sweep).unwrap() {}
}

#[test]
fn the_quota_does_not_count_the_databases() {
    let (keys, mut driver) = (Driver::new().state.usage().unwrap().bytes, sender());
    for sql in [
        "CREATE TABLE u AS WITH RECURSIVE s(n) AS (SELECT 2 UNION ALL SELECT n + 1 FROM s WHERE n < 1500) SELECT n, zeroblob(3000) FROM s",
        "UPDATE u SET n = n + 1 WHERE rowid % 8 < 5",
        "DELETE FROM u WHERE rowid % 3 = 0",
    ] {
        run(&mut driver, sql);
        assert_eq!(driver.state.usage().unwrap().bytes, keys, "{sql}");
        sweep(&mut driver);
        driver.state.give_back().unwrap();
        assert_eq!(driver.reader.usage().unwrap().bytes, keys, "{sql}");
    }

    // An older program keeps no count, and lists old pages in its place.
    let older = driver
        .place()
        .writer(&LAYOUT, Synchronous::Normal, OpenMode::MustExist);
    older
        .unwrap()
        .execute_batch("UPDATE sql_garbage SET until = 5")
        .unwrap();
    let mut driver = driver.reopen();
    assert_eq!(driver.state.usage().unwrap().bytes, keys);

    apply(&mut driver, Action::Remove(SqlNothing {}));
    sweep(&mut driver);
    let usage = driver.state.usage().unwrap();
    assert_eq!((usage.bytes, usage.sql.stored), (keys, 0));
}
