//! SQL through the SQL ports of real processes.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::clients::put;
use super::machine_users::backup;
use super::world::{Said, World, node};
use crate::ports::free_ports;
use crate::running::eventually;

const NAMES: [&str; 3] = ["a", "b", "c"];

/// Sends one request over HTTP/1.1. Returns the status and the body as JSON; several lines are
/// an array.
pub(super) fn post(port: u16, path: &str, headers: &str, body: &Value) -> (u16, Value) {
    let body = body.to_string();
    let request = format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    // A server that has not read the body may reset the connection behind its response.
    let _ = stream.read_to_string(&mut response);
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    let lines = body
        .lines()
        .map(|line| serde_json::from_str(line).unwrap_or_default());
    let mut lines: Vec<Value> = lines.collect();
    let body = match lines.len() {
        1 => lines.remove(0),
        _ => lines.into(),
    };
    (head[9..12].parse().unwrap(), body)
}

pub(super) fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {}\r\n", token.trim())
}

/// Runs statements on the stream of `baton`. The word `close` closes it.
pub(super) fn pipeline(port: u16, headers: &str, baton: &Value, statements: &[&str]) -> Value {
    let request = |sql: &&str| match *sql {
        "close" => json!({"type": "close"}),
        sql => json!({"type": "execute", "stmt": {"sql": sql}}),
    };
    let requests: Vec<_> = statements.iter().map(request).collect();
    post(
        port,
        "/v2/pipeline",
        headers,
        &json!({"baton": baton, "requests": requests}),
    )
    .1
}

pub(super) fn first_value(reply: &Value, place: usize) -> &Value {
    &reply["results"][place]["response"]["result"]["rows"][0][0]["value"]
}

/// Starts `N` nodes with SQL ports, and creates `shop` with a counter. Returns its header too.
pub(super) fn shop<const N: usize>(flags: &[&str]) -> (World, [u16; N], String) {
    let (mut world, ports) = (World::new(), free_ports::<N>());
    for (name, port) in NAMES.into_iter().zip(ports) {
        let flag = format!("--listen-sql=127.0.0.1:{port}");
        match name {
            "a" => world.start(name, &[&["start", &flag], flags].concat()),
            _ => world.join(name, "a", &[&flag]),
        }
    }
    world.until("a", "everyone votes", |status| {
        status["voters"]["alive"] == N
    });
    let token = world.ask("a", &["sql", "create", "shop"]).done();
    let schema = "CREATE TABLE counter (n); INSERT INTO counter VALUES (0)";
    world.ask("a", &["sql", "shell", "shop", schema]).done();
    (world, ports, bearer(&token))
}

#[test]
fn writers_at_all_nodes_wait_their_turn_and_a_commit_survives_the_leader() {
    let (mut world, ports, token) = shop::<3>(&[]);
    std::thread::scope(|scope| {
        for port in ports.into_iter().cycle().take(9) {
            let token = &token;
            scope.spawn(move || {
                for _ in 0..10 {
                    let read = pipeline(
                        port,
                        token,
                        &Value::Null,
                        &["BEGIN IMMEDIATE", "SELECT n FROM counter"],
                    );
                    let old = first_value(&read, 1)
                        .as_str()
                        .unwrap_or_else(|| panic!("{read}"));
                    let update = format!("UPDATE counter SET n = {old} + 1");
                    let done = pipeline(port, token, &read["baton"], &[&update, "COMMIT", "close"]);
                    assert_eq!(done["results"][1]["type"], "ok", "{done}");
                }
            });
        }
    });
    let named = |id: &str| format!("{token}Quorate-Transaction-Id: {id}\r\n");
    let add = ["UPDATE counter SET n = n + 10", "close"];
    pipeline(ports[0], &named("once"), &Value::Null, &add);

    let status = world.status("a");
    let leader = NAMES
        .iter()
        .position(|name| node(&status, name)["id"] == status["leader"]);
    let leader = leader.unwrap();
    let port = ports[(leader + 1) % 3];
    let open = pipeline(
        port,
        &token,
        &Value::Null,
        &["BEGIN", "DELETE FROM counter"],
    );
    world.kill(NAMES[leader]);
    let count = || {
        pipeline(
            port,
            &token,
            &Value::Null,
            &["SELECT n FROM counter", "close"],
        )
    };
    eventually("a new leader serves", || {
        !first_value(&count(), 0).is_null()
    });
    assert_eq!(
        pipeline(port, &token, &open["baton"], &["COMMIT"])["code"],
        "STREAM_EXPIRED"
    );
    assert_eq!(
        pipeline(port, &named("once"), &Value::Null, &add)["code"],
        "ALREADY_COMMITTED"
    );
    for (id, committed) in [("once", true), ("never", false)] {
        let asked = json!({"requests": [{"type": "outcome", "id": id}, {"type": "close"}]});
        let (_, reply) = post(port, "/v3/pipeline", &token, &asked);
        assert_eq!(
            reply["results"][0]["response"]["committed"], committed,
            "{reply}"
        );
    }
    assert_eq!(
        pipeline(port, &named("never"), &Value::Null, &add)["code"],
        "GIVEN_UP"
    );
    assert_eq!(first_value(&count(), 0), "100");
}

#[test]
fn a_reader_lets_a_writer_pass_and_then_cannot_write() {
    let (world, [port], token) = shop::<1>(&["--sql-idle-ms=60000"]);
    let run = |last: &Value, sql: &[&str]| pipeline(port, &token, &last["baton"], sql);
    let code = |reply: &Value| reply["results"][0]["error"]["code"].clone();
    let (read, add) = (
        "SELECT n FROM counter",
        "UPDATE counter SET n = n + 1 RETURNING n",
    );
    let unread = run(&Value::Null, &["BEGIN", "SELECT 1"]);
    let reader = run(&Value::Null, &["BEGIN", read]);
    let writer = run(&Value::Null, &["BEGIN", read, add]);
    let reader = run(&reader, &[add]);
    assert_eq!(code(&reader), "SQLITE_BUSY");
    let guest = world
        .ask("a", &["sql", "token", "shop", "guest", "--read-only"])
        .done();
    assert_eq!(
        pipeline(port, &bearer(&guest), &writer["baton"], &[add])["code"],
        "STREAM_EXPIRED"
    );
    run(&writer, &["COMMIT"]);
    let reader = run(&reader, &[add, read]);
    assert_eq!(code(&reader), "SQLITE_BUSY_SNAPSHOT");
    assert_eq!(first_value(&reader, 1), "0");
    assert_eq!(first_value(&run(&unread, &[add, "COMMIT"]), 0), "2");
}

#[test]
fn a_connection_keeps_its_settings_and_counters_through_a_restart() {
    let (mut world, [port], token) = shop::<1>(&[]);
    let first = [
        "PRAGMA foreign_keys = OFF",
        "INSERT INTO counter VALUES (1), (2)",
    ];
    let baton = pipeline(port, &token, &Value::Null, &first)["baton"].take();
    world.kill("a");
    world.start(
        "a",
        &[
            "start",
            "--existing",
            &format!("--listen-sql=127.0.0.1:{port}"),
        ],
    );
    let sql =
        "SELECT concat(last_insert_rowid(), changes(), foreign_keys) FROM pragma_foreign_keys";
    let seen = |baton| first_value(&pipeline(port, &token, baton, &[sql]), 0).clone();
    eventually("the connection goes on", || seen(&baton) == "320");
    assert_eq!(seen(&Value::Null), "001");
}

/// The node cannot know whether another leader has added the row meanwhile.
#[test]
fn a_write_that_changes_nothing_needs_a_quorum() {
    let (mut world, ports, token) = shop::<3>(&[]);
    let status = world.status("a");
    let leads = |name: &&str| node(&status, name)["id"] == status["leader"];
    let port = ports[NAMES.iter().position(leads).unwrap()];
    let delete = || {
        pipeline(
            port,
            &token,
            &Value::Null,
            &["DELETE FROM counter WHERE n = 7"],
        )
    };
    assert_eq!(delete()["results"][0]["type"], "ok");
    for name in NAMES.into_iter().filter(|name| !leads(name)) {
        world.kill(name);
    }
    assert_eq!(delete()["code"], "UNAVAILABLE");
}

#[test]
fn a_token_opens_one_database_and_nothing_else() {
    let (world, [port], token) = shop::<1>(&[]);
    let other = bearer(&world.ask("a", &["sql", "create", "other"]).done());
    let status = |path: &str, headers: &str| post(port, path, headers, &json!({})).0;
    assert_eq!(status("/v2/pipeline", &token), 200);
    assert_eq!(status("/v2/pipeline", ""), 401);
    assert_eq!(
        status("/v2/pipeline", &other.replace("other.", "shop.")),
        401
    );
    assert_eq!(
        status(
            "/v2/pipeline",
            &format!("{token}Origin: https://page.example\r\n")
        ),
        403
    );
    for path in ["/v3/kv/range", "/metrics", "/quorate.admin.v1.Admin/Sql"] {
        assert_eq!(status(path, &token), 404, "{path}");
    }
    let open = pipeline(port, &token, &Value::Null, &["SELECT 1"]);
    assert_eq!(
        pipeline(port, &other, &open["baton"], &["SELECT 1"])["code"],
        "STREAM_EXPIRED"
    );
    world.ask("a", &["sql", "token", "shop"]).done();
    assert_eq!(
        pipeline(port, &token, &open["baton"], &["SELECT 1"])["code"],
        "UNAUTHORIZED"
    );
}

#[test]
fn a_database_goes_to_a_file_and_comes_back() {
    let (world, _, _) = shop::<1>(&[]);
    let sql = |arguments: &[&str]| world.ask("a", &[&["sql"][..], arguments].concat());
    let file = world.path("shop.db");
    let file = file.to_str().unwrap();
    sql(&[
        "shell",
        "shop",
        "CREATE TABLE t AS SELECT 'a,b' AS x, randomblob(900000) AS y",
    ])
    .done();
    sql(&["export", "shop", file]).done();
    sql(&["drop", "shop"]).done();
    sql(&["import", "copy", file]).done();
    let select = |format: &str| {
        sql(&[
            "shell",
            "copy",
            "SELECT x, length(y) AS n FROM t",
            "--stale",
            "-o",
            format,
        ])
        .done()
    };
    assert_eq!(select("table"), "x    n\na,b  900000\n");
    assert_eq!(select("csv"), "x,n\n\"a,b\",900000\n");
    assert_eq!(select("json"), "{\"x\":\"a,b\",\"n\":900000}\n");
    sql(&["shell", "copy", "DELETE FROM t", "--stale"]).refused(1, "may only read");
    std::fs::write(file, [7; 8192]).unwrap();
    sql(&["import", "damaged", file]).refused(1, "no SQLite file");
    assert_eq!(sql(&["list"]).done().lines().count(), 1);
}

#[test]
fn the_tour_of_the_readme_survives_the_leader() {
    let readme = include_str!("../../../README.md");
    let mut blocks = readme.split("```").filter_map(|it| it.strip_prefix("sh\n"));
    let tour = blocks.find(|block| block.contains("quorate sql create"));
    let (before, rest) = tour.unwrap().split_once("\nkill ").unwrap();
    let (_, after) = rest.split_once('\n').unwrap();

    let mut world = World::cluster(&NAMES);
    let programs = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().unwrap();
    let directory = world.path("");
    let typed = |lines: &str| {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-ec", lines]).current_dir(&directory);
        Said::of(&shell.env_clear().env("PATH", programs).output().unwrap()).done()
    };
    typed(before);
    world.kill("a");
    eventually("a new leader serves", || {
        let said = world.ask("c", &["sql", "shell", "shop", "SELECT 1"]);
        said.code == Some(0)
    });
    let said = typed(after);
    assert!(said.contains("tea") && said.contains("cake"), "{said}");
}

#[test]
fn batches_cursors_and_stored_texts_follow_the_protocol() {
    let (_world, [port], token) = shop::<1>(&[]);
    let step = |sql: &str, condition: Value| json!({"stmt": {"sql": sql}, "condition": condition});
    let batch = json!({"steps": [
        step("SELECT n, CAST(1e999 AS TEXT) FROM counter", Value::Null),
        step("SELECT nothing_known", json!({"type": "ok", "step": 0})),
        step("DELETE FROM counter", json!({"type": "ok", "step": 1})),
        step("SELECT 3", json!({"type": "and", "conds": [
            {"type": "error", "step": 1},
            {"type": "not", "cond": {"type": "ok", "step": 2}},
            {"type": "is_autocommit"},
        ]})),
    ]});
    let (_, lines) = post(port, "/v3/cursor", &token, &json!({ "batch": batch }));
    let entries = lines.as_array().unwrap()[1..].iter();
    let kinds: Vec<_> = entries
        .map(|entry| entry["type"].as_str().unwrap())
        .collect();
    assert_eq!(
        kinds.join(" "),
        "step_begin row step_end step_error step_begin row step_end"
    );
    assert_eq!(lines[2]["row"][1], json!({"type": "text", "value": "Inf"}));

    let requests = json!([
        {"type": "store_sql", "sql_id": 7, "sql": "UPDATE counter SET n = :n RETURNING n"},
        {"type": "describe", "sql_id": 7},
        {"type": "sequence", "sql": "UPDATE counter SET n = 1; UPDATE counter SET n = n + 1"},
        {"type": "execute", "stmt": {"sql": "SELECT n FROM counter"}},
        {"type": "close"},
    ]);
    let call = json!({"baton": lines[0]["baton"], "requests": requests});
    let (_, reply) = post(port, "/v3/pipeline", &token, &call);
    let described = &reply["results"][1]["response"]["result"];
    assert_eq!(described["params"], json!([{"name": ":n"}]), "{reply}");
    assert_eq!(described["is_readonly"], false);
    assert_eq!(first_value(&reply, 3), "2");
    // The next client gets the same session, and none of its texts.
    let call = json!({"requests": [{"type": "describe", "sql_id": 7}]});
    let (_, reply) = post(port, "/v3/pipeline", &token, &call);
    assert_eq!(reply["results"][0]["error"]["code"], "BAD_REQUEST");
}

#[test]
fn an_idle_or_endless_transaction_is_rolled_back_and_the_next_writer_goes_on() {
    let flags = [
        "--sql-idle-ms=100",
        "--sql-transaction-ms=3000",
        "--sql-max-steps=1000000000000",
    ];
    let (world, [port], token) = shop::<1>(&flags);
    let run = |baton: &Value, statements: &[&str]| pipeline(port, &token, baton, statements);
    let add = || {
        let added = run(&Value::Null, &["UPDATE counter SET n = n + 1 RETURNING n"]);
        first_value(&added, 0).clone()
    };
    let idle = run(&Value::Null, &["BEGIN", "DELETE FROM counter"]);
    assert_eq!(add(), "1");
    assert_eq!(run(&idle["baton"], &["COMMIT"])["code"], "STREAM_EXPIRED");

    // Two statements that went on would hold all threads that the database may use.
    let endless =
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT max(i) FROM n";
    std::thread::scope(|scope| {
        for first in ["BEGIN READONLY", "BEGIN"] {
            scope.spawn(move || {
                let reply = run(&Value::Null, &[first, "DELETE FROM counter", endless]);
                assert_eq!(reply["code"], "TRANSACTION_TIMEOUT", "{reply}");
            });
        }
        put(&world, "a", "key", "value");
    });
    assert_eq!(add(), "2");
    let said = world.ask("b", &["start", "--sql-idle-ms=0"]);
    said.refused(2, "--sql-idle-ms is 1 to");
}

#[test]
fn no_statement_exhausts_the_heap_or_the_stack_of_a_node() {
    let (_world, [port], token) = shop::<1>(&[]);
    let nested = |levels, wrap: fn(&str) -> String| {
        (0..levels).fold("SELECT n AS x FROM counter".to_owned(), |inner, _| {
            wrap(&inner)
        })
    };
    let doubling = nested(40, |inner| format!("SELECT x + x AS x FROM ({inner})"));
    let deep = nested(40, |inner| {
        format!(
            "SELECT * FROM ({inner} LIMIT 9){}",
            " UNION ALL SELECT 1".repeat(499)
        )
    });
    let large = |number| format!("max(printf('%.999999c', n + {number}))");
    let wide: Vec<_> = (0..200).map(large).collect();
    let wide = format!("SELECT length({}) FROM counter", wide.join("), length("));
    let savepoint = format!("SAVEPOINT {}", "s".repeat(900_000));
    let view = format!(
        "CREATE VIEW v AS SELECT n IN (0{}) FROM counter",
        ",n".repeat(100_000)
    );
    for (sql, times) in [
        (doubling, 1),
        (deep, 1),
        (wide, 1),
        (savepoint, 100),
        (view, 1),
    ] {
        let mut requests = vec![json!({"type": "store_sql", "sql_id": 1, "sql": sql})];
        requests.resize(1 + times, json!({"type": "execute", "stmt": {"sql_id": 1}}));
        let (_, reply) = post(
            port,
            "/v3/pipeline",
            &token,
            &json!({ "requests": requests }),
        );
        assert_eq!(
            reply["code"],
            "SQLITE_NOMEM",
            "{sql:.50}: {:.300}",
            reply.to_string()
        );
    }
    let views = pipeline(
        port,
        &token,
        &Value::Null,
        &["SELECT count(*) FROM sqlite_schema"],
    );
    assert_eq!(first_value(&views, 0), "1");
}

#[test]
fn neither_waiting_writers_nor_strangers_keep_a_transaction_from_its_commit() {
    let (_world, [port], token) = shop::<1>(&["--sql-idle-ms=30000"]);
    let open = pipeline(
        port,
        &token,
        &Value::Null,
        &["BEGIN", "UPDATE counter SET n = 1"],
    );
    let begun = |headers: &str, length: usize, body: &str| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        let head = "POST /v2/pipeline HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n";
        write!(
            stream,
            "{head}{headers}Content-Length: {length}\r\n\r\n{body}"
        )
        .unwrap();
        stream
    };
    let _silent: Vec<_> = (0..60).map(|_| begun(&bearer("x"), 9, "")).collect();
    let add = json!({"type": "execute", "stmt": {"sql": "UPDATE counter SET n = n + 1"}});
    let add = json!({"requests": [add, {"type": "close"}]}).to_string();
    let writers: Vec<_> = (0..150).map(|_| begun(&token, add.len(), &add)).collect();
    let done = pipeline(port, &token, &open["baton"], &["COMMIT", "close"]);
    assert_eq!(done["results"][0]["type"], "ok", "{done}");
    for mut writer in writers {
        let mut response = String::new();
        writer.read_to_string(&mut response).unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    }
    let count = pipeline(port, &token, &Value::Null, &["SELECT n FROM counter"]);
    assert_eq!(first_value(&count, 0), "151");
}

#[test]
fn a_database_and_its_token_survive_a_recovery_and_a_restore() {
    let (mut world, [port], token) = shop::<1>(&[]);
    let listen = format!("--listen-sql=127.0.0.1:{port}");
    let add = || {
        eventually("the node serves SQL", || {
            let read = pipeline(port, &token, &Value::Null, &["SELECT 1", "close"]);
            first_value(&read, 0) == "1"
        });
        let sql = "UPDATE counter SET n = n + 1 RETURNING n";
        first_value(&pipeline(port, &token, &Value::Null, &[sql]), 0).clone()
    };
    assert_eq!(add(), "1");
    let file = world.path("backup.db");
    std::fs::write(&file, backup(&world, "a")).unwrap();
    assert_eq!(add(), "2");

    world.stop("a");
    world.ask("a", &["recover", "--yes"]).done();
    world.start("a", &["start", "--existing", &listen]);
    assert_eq!(add(), "3");

    world.stop("a");
    let mut restore = world.command("b", &["restore", file.to_str().unwrap()]);
    Said::of(&restore.output().unwrap()).done();
    world.start("b", &["start", "--existing", &listen]);
    assert_eq!(add(), "2");
}

#[test]
fn a_spare_passes_statements_on() {
    let (mut world, _, token) = shop::<1>(&["--standbys=0"]);
    let [port] = free_ports();
    world.join("b", "a", &[&format!("--listen-sql=127.0.0.1:{port}")]);
    let count = || {
        pipeline(
            port,
            &token,
            &Value::Null,
            &["SELECT n FROM counter", "close"],
        )
    };
    eventually("the spare knows the leader", || {
        first_value(&count(), 0) == "0"
    });
    world.until("a", "b is a spare", |status| {
        node(status, "b")["role"] == "spare"
    });
}
