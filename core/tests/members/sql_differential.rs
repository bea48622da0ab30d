//! Drawn statements on two connections, through the SQL port and in a plain SQLite with a
//! write-ahead log. The responses have to be equal, but for the differences that `sql.md` lists.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use rusqlite::types::{Value as Stored, ValueRef};
use rusqlite::{Connection, MAIN_DB, TransactionState, ffi};
use serde_json::{Value, json};

use super::sql::{post, shop};

const SCHEMA: &str = "\
    CREATE TABLE t (id INTEGER PRIMARY KEY, i INTEGER, r REAL, s TEXT, b BLOB UNIQUE, n NUMERIC)
    CREATE TABLE child (id REFERENCES t ON DELETE CASCADE, x NOT NULL CHECK (x IS NOT 3))
    CREATE TABLE late (id REFERENCES t DEFERRABLE INITIALLY DEFERRED)
    CREATE TABLE typed (k INT PRIMARY KEY, v ANY, root REAL AS (sqrt(k))) STRICT, WITHOUT ROWID
    CREATE VIRTUAL TABLE words USING fts5(body)
    CREATE VIRTUAL TABLE boxes USING rtree(id, low, high)
    CREATE VIEW found AS SELECT highlight(words, 0, '[', ']') FROM words WHERE words MATCH 'a'
    CREATE TRIGGER g AFTER INSERT ON child BEGIN INSERT INTO words VALUES ('a ' || new.id); END";

/// `?1` is a small integer, and the other parameters are any values.
const WRITES: &str = "\
    BEGIN IMMEDIATE
    INSERT INTO t VALUES (?1, ?2, ?2, ?2, ?3, ?2)
    INSERT OR ROLLBACK INTO t (id, b) VALUES (?1, ?2)
    INSERT OR FAIL INTO t (b) VALUES (?2), (?1), (?3)
    REPLACE INTO t (id, s) VALUES (?1, ?2) RETURNING id, hex(s)
    INSERT INTO typed VALUES (?2, ?3) ON CONFLICT DO UPDATE SET v = ?1
    WITH one AS (SELECT ?1, ?2) INSERT INTO child SELECT * FROM one
    INSERT INTO late VALUES (?1)
    INSERT INTO words VALUES (?2)
    REPLACE INTO boxes VALUES (?1, ?1, ?2 % 100)
    UPDATE t SET n = n + ?2, s = s || ?3 WHERE id > ?1
    UPDATE t SET id = ?2 WHERE id = ?1 AND ?2 < 100
    DELETE FROM t WHERE id % 6 = ?1
    DELETE FROM words WHERE rowid % 6 = ?1
    DELETE FROM late
    CREATE INDEX by_text ON t (trim(s, 'a'))
    DROP INDEX by_text
    ALTER TABLE late ADD extra
    ALTER TABLE late DROP extra
    PRAGMA user_version = 7
    VACUUM";

const OTHERS: &str = "\
    BEGIN
    BEGIN
    COMMIT
    COMMIT
    ROLLBACK
    SAVEPOINT s
    RELEASE s
    ROLLBACK TO s
    SELECT ?1, ?2, ?3
    SELECT * FROM t
    SELECT * FROM typed ORDER BY k LIMIT 9
    SELECT * FROM child FULL JOIN late USING (id) ORDER BY 1, 2
    SELECT id, total(i) OVER (ORDER BY id), hex(s), quote(n) FROM t
    SELECT snippet(words, 0, '[', ']', '…', 2), rank FROM words('a OR b') ORDER BY rank, rowid
    SELECT * FROM found
    SELECT * FROM boxes WHERE high > ?1
    SELECT instr(?2, ?3), hex(replace(?2, ?3, ?1)), hex(trim(?2, ?3)), ?2 LIKE ?3, floor(?2)
    SELECT json_array(?2), datetime(?1), pow(?3, ?1)
    SELECT CAST(?2 AS TEXT)
    SELECT changes(), total_changes(), last_insert_rowid()
    SELEC 1
    PRAGMA foreign_keys = OFF
    PRAGMA foreign_keys = ON
    PRAGMA foreign_keys
    PRAGMA user_version
    PRAGMA integrity_check";

/// These bind a connection to its session, so only the second one runs them.
const TEMPORARY: &str = "\
    CREATE TEMP TABLE notes (x)
    INSERT INTO notes VALUES (?2)
    SELECT * FROM notes";

fn any_value() -> impl Strategy<Value = Stored> {
    use proptest::num::f64::{NEGATIVE, NORMAL, POSITIVE, SUBNORMAL, ZERO};
    prop_oneof![
        Just(Stored::Null),
        prop_oneof![0..6_i64, any::<i64>(), Just(i64::MIN)].prop_map(Stored::Integer),
        (POSITIVE | NEGATIVE | NORMAL | SUBNORMAL | ZERO).prop_map(Stored::Real),
        "[ab %]{0,9}|[0-9.]{1,3}|(?s:.{0,9})".prop_map(Stored::Text),
        prop::collection::vec(any::<u8>(), 0..4).prop_map(Stored::Blob),
    ]
}

/// `None` for a value that JSON cannot carry.
fn encoded(value: ValueRef<'_>) -> Option<Value> {
    Some(match value {
        ValueRef::Null => json!({"type": "null"}),
        ValueRef::Integer(it) => json!({"type": "integer", "value": it.to_string()}),
        ValueRef::Real(it) => json!({"type": "float", "value": it.is_finite().then_some(it)?}),
        ValueRef::Text(it) => json!({"type": "text", "value": str::from_utf8(it).ok()?}),
        ValueRef::Blob(it) => json!({"type": "blob", "base64": STANDARD_NO_PAD.encode(it)}),
    })
}

/// The columns and the rows that SQLite gives.
fn result(plain: &Connection, sql: &str, values: &[Stored]) -> rusqlite::Result<Value> {
    let mut statement = plain.prepare(sql)?;
    let (mut rows, mut all) = (
        statement.query(rusqlite::params_from_iter(values))?,
        Vec::new(),
    );
    while let Some(row) = rows.next()? {
        let values = (0..row.as_ref().column_count()).map(|it| encoded(row.get_ref_unwrap(it)));
        let Some(values) = values.collect::<Option<Vec<_>>>() else {
            return Ok(json!(["VALUE_UNSUPPORTED"]));
        };
        all.push(values);
    }
    drop(rows);
    let column = |it: rusqlite::Column<'_>| json!({"name": it.name(), "decltype": it.decl_type()});
    Ok(json!([
        "ok",
        Vec::from_iter(statement.columns().map(column)),
        all
    ]))
}

fn failure(error: rusqlite::Error) -> Value {
    let (error, message) = match error {
        rusqlite::Error::SqliteFailure(error, Some(msg))
        | rusqlite::Error::SqlInputError { error, msg, .. } => (error, msg),
        other => panic!("{other}"),
    };
    let code = match error.extended_code.get() {
        ffi::SQLITE_BUSY => return json!(["SQLITE_BUSY"]),
        ffi::SQLITE_BUSY_SNAPSHOT => return json!(["SQLITE_BUSY_SNAPSHOT"]),
        ffi::SQLITE_CONSTRAINT => "CONSTRAINT",
        ffi::SQLITE_CONSTRAINT_CHECK => "CONSTRAINT_CHECK",
        ffi::SQLITE_CONSTRAINT_DATATYPE => "CONSTRAINT_DATATYPE",
        ffi::SQLITE_CONSTRAINT_FOREIGNKEY => "CONSTRAINT_FOREIGNKEY",
        ffi::SQLITE_CONSTRAINT_NOTNULL => "CONSTRAINT_NOTNULL",
        ffi::SQLITE_CONSTRAINT_PRIMARYKEY => "CONSTRAINT_PRIMARYKEY",
        ffi::SQLITE_CONSTRAINT_UNIQUE => "CONSTRAINT_UNIQUE",
        ffi::SQLITE_MISMATCH => "MISMATCH",
        _ => "ERROR",
    };
    json!([format!("SQLITE_{code}"), message])
}

/// Our response in the form of [`result`] and [`failure`].
fn outcome(reply: &Value) -> Value {
    let first = &reply["results"][0];
    let result = &first["response"]["result"];
    let error = first.get("error").unwrap_or(reply);
    match error["extended_code"].as_str().or(error["code"].as_str()) {
        None => json!(["ok", result["cols"], result["rows"]]),
        Some(code @ ("SQLITE_BUSY" | "SQLITE_BUSY_SNAPSHOT" | "VALUE_UNSUPPORTED")) => {
            json!([code])
        }
        Some(code) => json!([code, error["message"]]),
    }
}

#[test]
fn drawn_statements_get_the_responses_of_a_plain_sqlite() {
    let (world, [port], token) = shop::<1>(&["--sql-idle-ms=600000"]);
    let connect = || {
        let plain = Connection::open(world.path("plain.db")).unwrap();
        let settings = "PRAGMA journal_mode = WAL; PRAGMA synchronous = 0; PRAGMA busy_timeout = 0";
        plain.execute_batch(settings).unwrap();
        plain
    };
    // The shop has this table, and `VACUUM` shows the size of the schema in `last_insert_rowid()`.
    connect().execute_batch("CREATE TABLE counter (n)").unwrap();
    let (mut plains, mut batons) = ([connect(), connect()], [Value::Null, Value::Null]);
    let of = |side: usize, texts: &[&'static str]| {
        (
            Just(side),
            select(Vec::from_iter(texts.iter().flat_map(|it| it.lines()))),
        )
    };
    let statements = prop_oneof![
        of(0, &[WRITES, OTHERS]),
        of(1, &[WRITES, OTHERS, TEMPORARY])
    ];
    let draws = (
        statements,
        (0..6_i64).prop_map(Stored::Integer),
        any_value(),
        any_value(),
    );
    let (mut runner, mut schema) = (TestRunner::deterministic(), SCHEMA.lines());
    let mut kinds = std::collections::BTreeSet::new();
    for _ in 0..4000 {
        let ((side, drawn), small, second, third) = draws.new_tree(&mut runner).unwrap().current();
        let sql = schema.next().unwrap_or(drawn).trim();
        let state = |side: usize| plains[side].transaction_state(Some(MAIN_DB)).unwrap();
        let is_locked =
            (state(side), state(1 - side)) == (TransactionState::None, TransactionState::Write);
        // Such a writer waits for its turn.
        if is_locked && WRITES.lines().any(|it| it.trim() == sql) {
            continue;
        }
        // A session always has the newest schema. SQLite may reject a statement by an old one.
        if state(side) == TransactionState::None {
            plains[side]
                .execute_batch("PRAGMA writable_schema = RESET")
                .unwrap();
        }
        let count = (1..=3).rfind(|number| sql.contains(&format!("?{number}")));
        let values = &[small, second, third][..count.unwrap_or(0)];
        let args = Vec::from_iter(values.iter().map(|it| encoded(it.into())));
        let requests = json!([{"type": "execute", "stmt": {"sql": sql, "args": args}}, {"type": "get_autocommit"}]);
        let (status, reply) = post(
            port,
            "/v3/pipeline",
            &token,
            &json!({"baton": batons[side], "requests": requests}),
        );
        let was_open = !plains[side].is_autocommit();
        let expected = result(&plains[side], sql, values).unwrap_or_else(failure);
        println!("{side}: {sql} with {values:?}: {}", expected[0]);
        // As texts, because 0.0 equals -0.0.
        assert_eq!(outcome(&reply).to_string(), expected.to_string());
        if status == 200 {
            assert_eq!(
                reply["results"][1]["response"]["is_autocommit"],
                plains[side].is_autocommit()
            );
        } else {
            // A rollback that no client has asked for ends the stream.
            assert!(was_open && plains[side].is_autocommit(), "{reply}");
            plains[side] = connect();
        }
        batons[side] = reply["baton"].clone();
        kinds.insert(expected[0].to_string());
    }
    for kind in [
        "BUSY\"",
        "BUSY_SNAPSHOT",
        "FOREIGNKEY",
        "UNIQUE",
        "MISMATCH",
        "UNSUPPORTED",
    ] {
        assert!(
            kinds.iter().any(|it| it.contains(kind)),
            "no statement has met {kind}"
        );
    }
}
