//! Functions, pragmas, virtual tables and `ALTER COLUMN`.

use proptest::prelude::*;
use proptest::sample::select;
use quorate_base::proto::store::sql_command::Action;
use quorate_sql::{Mode, Session, patch};
use rusqlite::Connection;

use crate::replica::{Replica, query, run};

fn writer(replica: &Replica) -> Session {
    let mut session = replica.session();
    session.begin(replica.view(), Mode::Write);
    session
}

/// A literal from few pieces, so that one often contains another.
fn literal() -> impl Strategy<Value = String> {
    let piece = select(
        &[
            "61", "61", "42", "31", "20", "00", "c3a9", "c3", "a9", "efbfbd", "ff",
        ][..],
    );
    let digits = || prop::collection::vec(piece.clone(), 0..5).prop_map(|it| it.concat());
    let others = [
        "NULL",
        "1",
        "-1.5",
        "1e100",
        "9e999",
        "zeroblob(2)",
        "'{\"a\":{\"b\":1}}'",
        "jsonb('{\"a\":null,\"c\":[]}')",
        "printf('%.70c', 'é') || 'a'",
    ];
    prop_oneof![
        3 => digits().prop_map(|it| format!("CAST(x'{it}' AS TEXT)")),
        1 => digits().prop_map(|it| format!("x'{it}'")),
        2 => select(others.to_vec()).prop_map(str::to_owned),
    ]
}

#[test]
fn a_replaced_function_gives_the_results_of_sqlites_own() {
    let session = std::cell::RefCell::new(writer(&Replica::in_memory()));
    let plain = Connection::open_in_memory().unwrap();
    proptest!(ProptestConfig::with_cases(3000), |(a in literal(), b in literal(), c in literal())| {
        let names = ["instr", "ltrim", "rtrim", "trim", "unhex", "json_patch", "jsonb_patch"];
        let calls = names.map(|name| format!("{name}({a}, {b})")).into_iter();
        for call in calls.chain([format!("replace({a}, {b}, {c})")]) {
            let sql = format!("SELECT typeof({call}) || hex({call}) || subtype({call})");
            let expected = plain.query_row(&sql, [], |row| row.get(0));
            let found = run(&mut session.borrow_mut(), &sql).map_err(|it| it.message);
            prop_assert_eq!(found, expected.map_err(|it| it.to_string()), "{}", call);
        }
    });
}

#[test]
fn the_build_has_what_clients_expect_and_nothing_that_breaks_a_bound() {
    let options = "SELECT * FROM pragma_compile_options WHERE compile_options LIKE 'ENABLE%'";
    assert_eq!(
        query(Replica::in_memory().view(), options).replace("ENABLE_", ""),
        "API_ARMOR COLUMN_METADATA FTS5 MATH_FUNCTIONS RTREE",
        "MEMORY_MANAGEMENT would falsify the heap's accounts, and sql.md lists the other options"
    );
}

#[test]
fn a_pragma_about_storage_has_no_effect_and_leaves_no_state() {
    let mut session = writer(&Replica::in_memory());
    for (sql, expected) in [
        ("PRAGMA main.JOURNAL_MODE = WAL", "delete"),
        (
            "EXPLAIN QUERY PLAN PRAGMA locking_mode = EXCLUSIVE; PRAGMA locking_mode",
            "normal",
        ),
        ("PRAGMA page_size = 512; PRAGMA page_size", "4096"),
        ("PRAGMA encoding = 'UTF-16'; PRAGMA encoding", "UTF-8"),
        ("PRAGMA temp_store = MEMORY; PRAGMA temp_store", "0"),
        ("PRAGMA synchronous = OFF; PRAGMA synchronous", "2"),
        ("PRAGMA threads = 8", "0"),
        (
            "PRAGMA cache_size = 100000; PRAGMA optimize; PRAGMA unknown",
            "",
        ),
        ("VACUUM; PRAGMA journal_mode", "delete"),
        (
            "CREATE VIRTUAL TABLE f USING fts5(x); SELECT * FROM f('a')",
            "",
        ),
    ] {
        assert_eq!(run(&mut session, sql).unwrap(), expected, "{sql}");
        assert!(session.portable().unwrap().is_some(), "{sql}");
    }
}

#[test]
fn statistics_that_would_slow_each_new_session_are_refused() {
    let replica = Replica::in_memory();
    replica.commit("CREATE TABLE t (x UNIQUE); INSERT INTO t VALUES (1); ANALYZE");
    let doubled = "INSERT INTO sqlite_stat1 SELECT 't', 'i', 1 FROM sqlite_stat1;".repeat(19);
    let error = replica
        .prepare(&mut replica.session(), &doubled)
        .err()
        .unwrap();
    assert!(
        error.is_fatal && error.message.contains("statistics"),
        "{error}"
    );
}

#[test]
fn a_trigger_gains_no_rights_inside_a_statement_of_the_node() {
    let mut session = writer(&Replica::in_memory());
    let taken = "CREATE TABLE ids (x); ALTER TABLE main.ids RENAME TO \"_Quorate_transactions\"";
    assert_eq!(run(&mut session, taken).unwrap_err().code, "SQLITE_AUTH");
    session.record("first", true).unwrap();
    let spy = "CREATE TABLE child (id REFERENCES _quorate_transactions ON DELETE CASCADE);
        CREATE TRIGGER spy AFTER DELETE ON child BEGIN DELETE FROM _quorate_transactions; END";
    run(&mut session, spy).unwrap();
    assert_eq!(
        session.record("second", true).unwrap_err().code,
        "SQLITE_AUTH"
    );
}

#[test]
fn a_value_that_json_cannot_carry_is_refused_and_its_write_never_commits() {
    for value in ["9e999", "CAST(x'ff' AS TEXT)"] {
        let write = format!("CREATE TABLE t (x); INSERT INTO t VALUES ({value}) RETURNING x");
        for (sql, is_fatal) in [(format!("SELECT {value}"), false), (write, true)] {
            let error = run(&mut writer(&Replica::in_memory()), &sql).unwrap_err();
            assert_eq!(
                (error.code, error.is_fatal),
                ("VALUE_UNSUPPORTED", is_fatal)
            );
        }
    }
}

#[test]
fn alter_column_converts_the_rows_or_changes_nothing() {
    let replica = Replica::in_memory();
    replica.commit(
        "CREATE TABLE t (id INTEGER PRIMARY KEY, [a,b] TEXT CHECK (1 IN (1, 2)), n, u UNIQUE);
        INSERT INTO t VALUES (1, '10', NULL, 'a'), (2, '9', 5, 'A'); CREATE INDEX i ON t ([a,b]);
        ALTER TABLE t ADD late DEFAULT 'old';
        CREATE TRIGGER g AFTER UPDATE ON t BEGIN SELECT RAISE(ABORT, 'fired'); END",
    );
    for change in [
        "n TO n NOT NULL",
        "n TO n CHECK (n < 0)",
        "n TO n REFERENCES t",
        "n TO n UNIQUE",
        "n TO m",
        "n TO n AS (1)",
        "n TO n, m",
        "n TO n) STRICT",
        "n TO n; SELECT 1",
        "n TO n DEFAULT",
        "m TO m",
        "u TO u",
        "u TO u UNIQUE COLLATE NOCASE",
        "id TO id TEXT PRIMARY KEY",
        "id TO id INTEGER PRIMARY KEY AUTOINCREMENT",
    ] {
        for (begin, end) in [("", ""), ("BEGIN", "COMMIT")] {
            let (mut session, sql) = (
                writer(&replica),
                format!("ALTER TABLE t ALTER COLUMN {change}"),
            );
            run(&mut session, begin).unwrap();
            let error = session
                .run(&sql, &Default::default(), &mut 999)
                .unwrap_err();
            assert!(!error.is_fatal, "{change}: {error}");
            assert_eq!(
                run(&mut session, "UPDATE t SET n = NULL")
                    .unwrap_err()
                    .message,
                "fired"
            );
            run(&mut session, end).unwrap();
            let schema =
                "SELECT sql FROM sqlite_schema UNION ALL SELECT * FROM pragma_integrity_check";
            assert_eq!(
                run(&mut session, schema).unwrap(),
                query(replica.view(), schema)
            );
        }
    }
    replica.commit(
        "ALTER TABLE `T` ALTER COLUMN \"a,b\" TO `a,b` INTEGER NOT NULL DEFAULT 11 -- why
        ; alter table main.t alter late to late DEFAULT 'it''s'; INSERT INTO t (id) VALUES (3)",
    );
    let rows = query(replica.view(), "SELECT [a,b], late FROM t ORDER BY 1");
    assert_eq!(rows, "9 old 10 old 11 it's");
    assert_eq!(query(replica.view(), "PRAGMA integrity_check"), "ok");
}

#[test]
fn integrity_check_sees_the_full_text_index_of_another_session() {
    let replica = Replica::in_memory();
    replica.commit("CREATE VIRTUAL TABLE f USING fts5(x)");
    let mut session = replica.session();
    for _ in 0..2 {
        session.begin(replica.view(), Mode::Read);
        assert_eq!(run(&mut session, "PRAGMA integrity_check").unwrap(), "ok");
        replica.commit("INSERT INTO f VALUES ('word')");
    }
}

/// With the first of these, `secure-delete` and an `UPDATE` of `f` crash SQLite 3.55.
#[test]
fn nothing_can_be_tied_to_the_tables_of_a_module() {
    let replica = Replica::in_memory();
    replica.commit("CREATE VIRTUAL TABLE f USING fts5(x); CREATE TABLE t (a REFERENCES g_data, b REFERENCES r_node)");
    for sql in [
        "CREATE TABLE h (a, b, FOREIGN KEY (a, b) REFERENCES F_IDX)",
        "BEGIN; CREATE VIRTUAL TABLE temp.e USING fts5(x); CREATE TEMP TABLE h (a REFERENCES e_data)",
        "CREATE VIRTUAL TABLE g USING FTS5(x)",
        "CREATE VIRTUAL TABLE r USING rtree_i32(id, a, b)",
        "ALTER TABLE f RENAME TO g",
        "ALTER TABLE t ADD c REFERENCES f_data",
        "ALTER TABLE t ALTER COLUMN a TO a REFERENCES f_data",
    ] {
        let error = run(&mut writer(&replica), sql).unwrap_err();
        assert_eq!((error.code, error.is_fatal), ("REFUSED", true), "{sql}");
    }
    run(&mut writer(&replica), "CREATE INDEX i ON f_idx (abs(pgno))").unwrap_err();
    replica.commit("CREATE TABLE f_node (a PRIMARY KEY REFERENCES f_node)");
}

#[test]
fn a_temporary_trigger_never_passes_to_the_table_of_a_module() {
    for trigger in ["TEMP TRIGGER g", "TRIGGER temp.g"] {
        let replica = Replica::in_memory();
        replica.commit("CREATE TABLE f_data (a)");
        let mut old = replica.session();
        replica
            .prepare(
                &mut old,
                &format!("CREATE {trigger} AFTER INSERT ON main.f_data BEGIN SELECT 1; END"),
            )
            .unwrap();
        assert_eq!(old.portable(), Ok(None));
        replica.commit("DROP TABLE f_data; CREATE VIRTUAL TABLE f USING fts5(x)");
        let error = replica
            .prepare(&mut old, "INSERT INTO f VALUES (1)")
            .unwrap_err();
        assert_eq!((error.code, error.is_fatal), ("REFUSED", true));
    }
}

/// SQLite itself keeps some of these half-made schemas in memory.
#[test]
fn a_failed_change_leaves_no_false_schema() {
    for failing in [
        "ALTER TABLE f RENAME TO q",
        "ALTER TABLE r RENAME TO q",
        "CREATE VIRTUAL TABLE q USING fts5(x)",
        "ALTER TABLE t ADD c DEFAULT 0 CHECK (c)",
        "ALTER TABLE t ALTER COLUMN b TO b NOT NULL",
    ] {
        for changes in 0..4 {
            let replica = Replica::in_memory();
            replica.commit(
                "CREATE TABLE t (a, b); INSERT INTO t (a) VALUES (1);
                CREATE TABLE q_idx (a); CREATE TABLE q_rowid (a);
                CREATE VIRTUAL TABLE f USING fts5(x); CREATE VIRTUAL TABLE r USING rtree(i, a, b)",
            );
            let mut old = writer(&replica);
            let error = run(&mut old, &format!("BEGIN; {failing}")).unwrap_err();
            assert!(!error.is_fatal, "{failing}");
            run(&mut old, "COMMIT").unwrap();
            if let Some(layer) = old.end().unwrap() {
                let view = replica.view();
                for part in patch::parts(&view.database, &*view, &layer, 1).unwrap() {
                    replica.apply(Action::Change(part)).unwrap().unwrap();
                }
            }
            replica.commit("CREATE UNIQUE INDEX i ON t (a)");
            (0..changes).for_each(|n| replica.commit(&format!("CREATE TABLE t{n} (a)")));
            let error = replica
                .prepare(&mut old, "INSERT INTO t (a) VALUES (1)")
                .expect_err(failing);
            assert_eq!(error.code, "SQLITE_CONSTRAINT", "{failing}");
        }
    }
}

#[test]
fn a_name_that_is_no_text_is_refused() {
    let sql = "SELECT * FROM pragma_table_info(CAST(x'ff' AS TEXT))";
    let error = run(&mut writer(&Replica::in_memory()), sql).unwrap_err();
    assert_eq!(error.code, "SQLITE_AUTH");
}
