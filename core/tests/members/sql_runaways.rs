//! Statements that SQLite's own interrupt would not end for minutes.

use serde_json::Value;

use super::sql::{pipeline, shop};
use crate::running::eventually;

#[test]
fn no_statement_keeps_its_thread_after_its_time() {
    let (_world, [port], token) = shop::<1>(&["--sql-transaction-ms=500"]);
    let run = |sql: &str| pipeline(port, &token, &Value::Null, &[sql, "close"]);
    let succeeds = |sql| run(sql)["results"][0]["type"] == "ok";
    for sql in [
        "CREATE VIRTUAL TABLE IF NOT EXISTS f USING fts5(x)",
        "CREATE VIRTUAL TABLE IF NOT EXISTS near USING fts5(x)",
        "INSERT INTO near VALUES (replace(hex(zeroblob(9000)), '00', 'a '))",
        "INSERT INTO f VALUES (replace(hex(zeroblob(300000)), '00', 'a '))",
    ] {
        eventually("the table is filled", || succeeds(sql));
    }
    for (phrases, works) in [(64, true), (65, false)] {
        let reply = run(&format!(
            "SELECT * FROM near('NEAR({})')",
            "b ".repeat(phrases)
        ));
        assert_eq!(reply["code"] != "SQLITE_NOMEM", works, "{reply}");
    }
    let of = |bytes, expression: &str| {
        format!("SELECT {expression} FROM (SELECT printf('%.*c', {bytes}, 'x') AS x)")
    };
    let many = |count, term: &str| format!("-1 IN (0{})", format!(", {term}").repeat(count));
    let keys = "WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 400000)";
    for sql in [
        of(8_000_000, "ltrim(x, printf('%.50000c', 'a') || 'x')"),
        of(8_000_000, "unhex(x, printf('%.50000c', 'a') || 'x')"),
        of(8_000_000, "instr(x, substr(x, 4000000) || 'a')"),
        of(
            8_000_000,
            "length(replace(x, substr(x, 4000000) || 'a', ''))",
        ),
        of(8_000_000, "x GLOB printf('*%.4000cy', 'x')"),
        of(100_000, &many(1000, "x LIKE printf('%%%.1000cy', 'x')")),
        of(8_000_000, &many(30_000, "length(x)")),
        format!("{keys} SELECT length(json_patch('{{}}', json_group_object('' || i, 1))) FROM n"),
        "SELECT snippet(f, 0, '', '', '', 9) FROM f('a')".to_owned(),
        format!("SELECT count(*) FROM near('NEAR({})')", "a ".repeat(2000)),
        format!(
            "CREATE VIRTUAL TABLE g USING fts5(x, tokenize = \"unicode61 separators '{}'\")",
            String::from_iter('一'..'龥').repeat(30)
        ),
    ] {
        // Each of them would keep a thread, and the database has no more.
        for _ in 0..3 {
            let reply = run(&sql).to_string();
            assert!(
                !reply.contains("syntax") && !reply.contains("no such"),
                "{reply}"
            );
        }
        eventually(&format!("a thread is free after {sql:.60}"), || {
            succeeds("SELECT 1")
        });
    }
}
