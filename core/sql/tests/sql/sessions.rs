//! Statements, refusals and limits.

use proptest::prelude::*;
use quorate_sql::hrana::{Statement, Value};
use quorate_sql::script::{self, Intent};
use quorate_sql::{Limits, Mode, Portable, Risk, Session};
use serde_json::json;

use crate::replica::{Replica, fill, run};

fn session(limits: Limits, mode: Mode) -> Session {
    let replica = Replica::in_memory();
    replica.commit("CREATE TABLE t (x UNIQUE ON CONFLICT FAIL); CREATE TABLE u (x)");
    let mut session = Session::open(replica.view(), limits).unwrap();
    session.begin(replica.view(), mode);
    session
}

#[test]
fn a_client_reaches_nothing_but_its_tables() {
    let mut session = session(Limits::default(), Mode::Write);
    session.record("id", true).unwrap();
    let refused = [
        "ATTACH ':memory:' AS other",
        "VACUUM INTO 'copy.db'",
        "SELECT load_extension('x')",
        "SELECT * FROM sqlite_dbpage",
        "PRAGMA writable_schema = ON",
        "SELECT count(*) FROM pragma_optimize",
        "CREATE INDEX _quorate_transactions_2 ON t (x)",
        "PRAGMA schema_version = 1",
        "PRAGMA hard_heap_limit = 1",
        "PRAGMA temp_store_directory = '/'",
        "UPDATE sqlite_schema SET sql = ''",
        "CREATE TEMP TABLE _quorate_transactions (x)",
        "CREATE TEMP TRIGGER g AFTER INSERT ON _quorate_transactions BEGIN SELECT 1; END",
        "VACUUM main INTO 'copy.db'",
        "DELETE FROM _QUORATE_transactions",
        "DROP TABLE _quorate_transactions",
    ];
    // It is the only statement that may attach a database.
    run(&mut session, "VACUUM").unwrap();
    for sql in refused {
        assert!(run(&mut session, sql).is_err(), "{sql}");
    }
    let allowed = "PRAGMA foreign_keys = OFF; ALTER TABLE u RENAME TO v; ANALYZE;
        SELECT name FROM pragma_table_info('v')";
    assert_eq!(run(&mut session, allowed).unwrap(), "x");
}

#[test]
fn each_limit_has_an_error_that_names_it() {
    let small = Limits {
        steps: 100_000,
        transaction_bytes: 1 << 20,
        ..Limits::default()
    };
    let tiny = Limits {
        database_bytes: 64 << 10,
        ..small
    };
    let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)";
    let into_u = |rows| fill(rows).replace("INTO t", "INTO u");
    let cases = [
        (
            small,
            format!("{endless} SELECT count(*) FROM n"),
            "--sql-max-steps",
        ),
        (
            small,
            format!("{endless} SELECT zeroblob(9999) FROM n"),
            "fewer rows",
        ),
        (
            small,
            format!("{endless} SELECT zeroblob(99999) FROM n ORDER BY -i"),
            "temporary",
        ),
        (small, into_u(400), "--sql-max-transaction-mib"),
        (tiny, into_u(40), "--sql-max-database-mib"),
    ];
    for (limits, sql, words) in cases {
        let error = run(&mut session(limits, Mode::Write), &sql).unwrap_err();
        assert!(error.message.contains(words), "{sql}: {error}");
        assert!(error.is_fatal, "{sql}");
    }
}

/// Returns whether the error of a statement inside a transaction is fatal, and whether the
/// transaction is still open.
fn after_failure(sql: &str) -> (bool, bool) {
    let limits = Limits {
        steps: 10_000,
        ..Limits::default()
    };
    let mut session = session(limits, Mode::Write);
    let begin = "BEGIN; CREATE TABLE ids (id INTEGER PRIMARY KEY AUTOINCREMENT);
        INSERT INTO ids VALUES (9223372036854775807); INSERT INTO t VALUES (1)";
    run(&mut session, begin).unwrap();
    let error = run(&mut session, sql).unwrap_err();
    (error.is_fatal, !session.is_autocommit())
}

#[test]
fn a_rollback_that_no_client_has_asked_for_is_fatal() {
    let (ends_the_stream, fails_alone, as_asked) = ((true, false), (false, true), (false, false));
    let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)
        INSERT INTO u SELECT i FROM n WHERE i < 0";
    for (sql, expected) in [
        (endless, ends_the_stream),
        ("INSERT OR IGNORE INTO ids VALUES (NULL)", ends_the_stream),
        ("INSERT INTO u VALUES (zeroblob(9000000))", ends_the_stream),
        ("SELECT zeroblob(9000000)", fails_alone),
        ("INSERT INTO t VALUES (1)", fails_alone),
        ("INSERT OR ROLLBACK INTO t VALUES (1)", as_asked),
    ] {
        assert_eq!(after_failure(sql), expected, "{sql}");
    }
}

/// SQLite also counts the steps that follow the commit of a statement.
#[test]
fn a_statement_that_meets_the_limit_of_steps_never_commits() {
    let limits = Limits {
        steps: 0,
        ..Limits::default()
    };
    let mut failures = 0;
    for rows in 1..200 {
        let mut session = session(limits, Mode::Write);
        let sql = format!("INSERT INTO u VALUES (0){}", ", (0)".repeat(rows));
        if let Err(error) = run(&mut session, &sql) {
            assert!(
                error.is_fatal || session.end().unwrap().is_none(),
                "{rows} rows"
            );
            failures += 1;
        }
    }
    assert!((1..199).contains(&failures), "{failures}");
}

fn any_value() -> impl Strategy<Value = Value> {
    use proptest::num::f64::{NEGATIVE, NORMAL, POSITIVE, SUBNORMAL, ZERO};
    let finite = POSITIVE | NEGATIVE | NORMAL | SUBNORMAL | ZERO;
    let digits = any::<i64>().prop_map(|number| number.to_string());
    prop_oneof![
        Just(Value::Null),
        digits.prop_map(|value| Value::Integer { value }),
        finite.prop_map(|value| Value::Float { value }),
        (-90.0..90.0).prop_map(|value| Value::Float { value }),
        "(?s).*".prop_map(|value| Value::Text { value }),
        "([A-Za-z0-9+/]{4})*(/w|//8)?".prop_map(|base64| Value::Blob { base64 }),
    ]
}

proptest! {
    /// The texts are compared, because a float has one shortest text, and because 0.0 equals -0.0.
    #[test]
    fn a_bound_value_comes_back_bit_for_bit(value in any_value()) {
        let sent = json!([value]).to_string();
        let bound = serde_json::from_str(&format!(r#"{{"args": {sent}}}"#)).unwrap();
        let mut session = session(Limits::default(), Mode::Write);
        session.run("INSERT INTO u VALUES (?)", &bound, &mut 9999).unwrap();
        let read = session.run("SELECT x FROM u", &Statement::default(), &mut 9999).unwrap();
        prop_assert_eq!(json!(read.rows[0]).to_string(), sent);
    }
}

#[test]
fn only_a_commit_leaves_changes() {
    let rolled_back = format!("BEGIN; {}; ROLLBACK", fill(300).replace("INTO t", "INTO u"));
    let cases = [
        (Mode::Write, rolled_back.as_str(), true, false),
        (Mode::Write, "INSERT INTO t VALUES (1), (1)", false, true),
        (
            Mode::Read,
            "WITH a AS (SELECT 1) INSERT INTO t SELECT * FROM a",
            false,
            false,
        ),
    ];
    for (mode, sql, succeeds, changes) in cases {
        let mut session = session(Limits::default(), mode);
        assert_eq!(run(&mut session, sql).is_ok(), succeeds, "{sql}");
        assert_eq!(session.end().unwrap().is_some(), changes, "{sql}");
    }
}

#[test]
fn an_id_has_one_outcome() {
    let mut session = session(Limits::default(), Mode::Write);
    assert_eq!(session.outcome("a"), Ok(None));
    session.record("a", false).unwrap();
    assert_eq!(session.outcome("a"), Ok(Some(false)));
    assert!(session.record("a", true).unwrap_err().is_fatal);
}

#[test]
fn arguments_and_values_keep_their_types() {
    let values = json!([
        {"type": "integer", "value": "-9223372036854775808"},
        {"type": "float", "value": 1.5},
        {"type": "null"},
        {"type": "blob", "base64": "AAE"},
    ]);
    let statement: Statement = serde_json::from_value(json!({
        "args": values.as_array().unwrap()[..3],
        "named_args": [{"name": "b", "value": {"type": "blob", "base64": "AAE="}}],
    }))
    .unwrap();
    let mut session = session(Limits::default(), Mode::Read);
    let mut run = |sql: &str| session.run(sql, &statement, &mut 1000);
    assert_eq!(
        json!(run("SELECT ?, ?, ?, :b").unwrap().rows),
        json!([values])
    );
    assert_eq!(
        run("SELECT ?, ?, ?, ?, :b").unwrap_err().code,
        "ARGS_INVALID"
    );
    assert_eq!(
        run(&"SELECT 1;".repeat(100_000)).unwrap_err().code,
        "SQL_MANY_STATEMENTS"
    );
}

#[test]
fn a_script_is_cut_only_between_statements() {
    let trigger = "create trigger g after insert on t begin select case when 1 then 2 end; end;";
    let text = format!("-- a;\n; SELECT 'é;''', [;] /* ; */; {trigger} SELECT 'open;");
    let whole = vec!["SELECT 'é;''', [;] /* ; */;", trigger];
    assert_eq!(script::split(&text), (whole, "SELECT 'open;"));
    assert_eq!(script::intent("/**/ select 1"), Intent::Read);
    assert_eq!(
        script::intent("BEGIN TRANSACTION READONLY"),
        Intent::BeginReadOnly
    );
    assert_eq!(script::intent("BEGIN"), Intent::Begin);
}

#[test]
fn temporary_tables_change_no_page_and_stay_small_without_a_disk() {
    let mut session = session(Limits::default(), Mode::Write);
    let script = "CREATE TEMP TABLE kept (x);
        CREATE TEMP TRIGGER g AFTER INSERT ON kept WHEN new.x = 1 BEGIN INSERT INTO kept VALUES (2); END;
        INSERT INTO kept VALUES (1); SELECT sum(x) FROM kept";
    assert_eq!(run(&mut session, script).unwrap(), "3");
    assert!(session.end().unwrap().is_none());

    let mut session = self::session(Limits::default(), Mode::Write);
    run(
        &mut session,
        &format!("CREATE TEMP TABLE t (x); {}", fill(1500)),
    )
    .unwrap();
    assert!(session.end().unwrap_err().message.contains("temporary"));
}

#[test]
fn a_session_serves_another_client_only_if_its_state_can_travel() {
    let after = |sql| {
        let mut session = session(Limits::default(), Mode::Write);
        run(&mut session, sql).unwrap();
        session.portable().unwrap().map(|state| (session, state))
    };
    for sql in [
        "PRAGMA case_sensitive_like = 1",
        "PRAGMA temp.user_version = 1",
        "CREATE TEMP VIEW v AS SELECT 1",
        "CREATE TABLE temp.kept (x)",
        "CREATE TEMP TRIGGER g AFTER INSERT ON u BEGIN SELECT 1; END",
    ] {
        assert!(after(sql).is_none(), "{sql}");
    }
    let script =
        "PRAGMA foreign_keys = 0; PRAGMA temp.table_info(u); INSERT INTO u VALUES (1), (2), (3);
        DELETE FROM u WHERE x = 1";
    let (mut next, state) = after(script).unwrap();
    let mut seen = |state, sql| {
        next.adopt(&state).unwrap();
        let all =
            "SELECT last_insert_rowid(), changes(), total_changes(), * FROM pragma_foreign_keys";
        run(&mut next, &format!("{sql}; {all}")).unwrap()
    };
    assert_eq!(seen(Portable::default(), ""), "0 0 0 1");
    assert_eq!(seen(state, "DELETE FROM u WHERE 0"), "3 0 4 0");
    assert_eq!(seen(state, "UPDATE u SET x = 5"), "3 2 6 0");
    assert_eq!(seen(state, "CREATE TABLE v (x)"), "3 1 4 0");
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test needs a real thread")]
fn a_paused_statement_goes_on_in_another_thread() {
    let mut session = session(Limits::default(), Mode::Read);
    let first = session.start("VALUES (1), (2), (3)", &Statement::default(), &mut 999, 999);
    assert_eq!((first.unwrap().rows.len(), session.is_paused()), (1, true));
    let rest = move || {
        (
            session.resume(&mut 999, 0).unwrap().rows.len(),
            session.is_paused(),
        )
    };
    assert_eq!(std::thread::spawn(rest).join().unwrap(), (2, false));
}

#[test]
fn only_a_write_to_the_database_itself_needs_the_turn() {
    let mut session = session(Limits::default(), Mode::Read);
    let script = "BEGIN; CREATE TEMP TABLE own (x); INSERT INTO own VALUES (1); SELECT 1";
    run(&mut session, script).unwrap();
    for sql in [
        "INSERT INTO u SELECT * FROM own",
        "PRAGMA user_version = 1",
        "ANALYZE",
        "DROP TABLE u",
    ] {
        let error = run(&mut session, sql).unwrap_err();
        assert_eq!(
            (error.code, error.is_fatal),
            ("SQLITE_READONLY", false),
            "{sql}"
        );
    }
    assert!(!session.has_snapshot());
    run(
        &mut session,
        "CREATE TABLE IF NOT EXISTS u (x); SELECT * FROM u",
    )
    .unwrap();
    assert!(session.has_snapshot());
}

/// Tries all pipelines of three statements, on a stream with and without open changes.
#[test]
fn a_request_that_commits_is_never_called_harmless() {
    let texts = [
        "BEGIN",
        "BEGIN nonsense",
        "; COMMIT",
        "ROLLBACK",
        "SAVEPOINT a",
        "RELEASE a",
        "SELECT 1",
        "INSERT OR ROLLBACK INTO t VALUES (1), (1)",
        "WITH a AS (SELECT 1) REPLACE INTO u VALUES (1)",
    ];
    let mut harmless = 0;
    for number in 0..2 * 729 {
        let (drawn, is_open) = (
            [1, 9, 81].map(|unit| texts[number / unit % 9]),
            number >= 729,
        );
        let requests = drawn.map(|sql| json!({"type": "execute", "stmt": {"sql": sql}}));
        let call = serde_json::from_value(json!({"requests": requests})).unwrap();
        if (Risk {
            is_open,
            has_changes: is_open,
        })
        .may_commit(&call)
        {
            continue;
        }
        harmless += 1;
        let mut session = session(Limits::default(), Mode::Write);
        for sql in is_open
            .then_some("SAVEPOINT a; INSERT INTO u VALUES (0)")
            .into_iter()
            .chain(drawn)
        {
            let _ = run(&mut session, sql);
        }
        assert!(!session.has_commit().unwrap(), "{is_open} {drawn:?}");
    }
    assert!(harmless > 200, "{harmless}");
}

#[test]
fn a_session_follows_a_schema_that_another_has_changed() {
    let replica = Replica::in_memory();
    replica.commit("CREATE TABLE t (x)");
    let mut old = replica.session();
    replica.prepare(&mut old, "SELECT * FROM t").unwrap();
    replica.commit("ALTER TABLE t ADD y");
    replica
        .prepare(&mut old, "INSERT INTO t VALUES (1, 2)")
        .unwrap();
}

#[test]
fn an_interrupt_ends_a_statement_that_has_not_begun() {
    let limits = Limits {
        steps: u64::MAX,
        ..Limits::default()
    };
    let mut session = session(limits, Mode::Read);
    session.interrupter().interrupt();
    let endless =
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT max(i) FROM n";
    run(&mut session, endless).unwrap_err();
}

#[test]
fn a_changed_parent_key_neither_changes_nor_orphans_its_children() {
    let mut session = session(Limits::default(), Mode::Write);
    let schema = "CREATE TABLE p (k TEXT COLLATE NOCASE UNIQUE); CREATE TABLE c (k REFERENCES p (k) ON UPDATE SET NULL);
        INSERT INTO p VALUES ('01'), ('a'); INSERT INTO c VALUES ('01'), ('A')";
    run(&mut session, schema).unwrap();
    let refused = run(
        &mut session,
        "ALTER TABLE p ALTER COLUMN k TO k TEXT UNIQUE",
    );
    assert_eq!(refused.unwrap_err().code, "SQLITE_CONSTRAINT");
    let changed = "ALTER TABLE p ALTER COLUMN k TO k INT COLLATE NOCASE UNIQUE; SELECT * FROM c, pragma_foreign_keys";
    assert_eq!(run(&mut session, changed).unwrap(), "01 1 A 1");

    run(&mut session, "PRAGMA defer_foreign_keys = 1").unwrap();
    assert_eq!(session.portable(), Ok(None));
    run(&mut session, "BEGIN; INSERT INTO c VALUES ('later')").unwrap();
}
