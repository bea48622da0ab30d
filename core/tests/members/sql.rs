//! SQL through the SQL ports of real processes.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::{Value, json};

use super::world::{World, node};
use crate::ports::free_ports;
use crate::running::eventually;

const NAMES: [&str; 3] = ["a", "b", "c"];

/// Sends one request over HTTP/1.1. Returns the status and the first line of the body as JSON.
fn post(port: u16, path: &str, headers: &str, body: &Value) -> (u16, Value) {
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
    let line = body.lines().next().unwrap_or_default();
    (
        head[9..12].parse().unwrap(),
        serde_json::from_str(line).unwrap_or_default(),
    )
}

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {}\r\n", token.trim())
}

/// Runs statements on the stream of `baton`. The word `close` closes it.
fn pipeline(port: u16, headers: &str, baton: &Value, statements: &[&str]) -> Value {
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

fn first_value(reply: &Value, place: usize) -> &Value {
    &reply["results"][place]["response"]["result"]["rows"][0][0]["value"]
}

/// Starts `N` nodes with SQL ports, and creates `shop` with a counter. Returns its header too.
fn shop<const N: usize>() -> (World, [u16; N], String) {
    let (mut world, ports) = (World::new(), free_ports::<N>());
    for (name, port) in NAMES.into_iter().zip(ports) {
        let flag = format!("--listen-sql=127.0.0.1:{port}");
        match name {
            "a" => world.start(name, &["start", &flag]),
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
    let (mut world, ports, token) = shop::<3>();
    std::thread::scope(|scope| {
        for port in ports.into_iter().cycle().take(9) {
            let token = &token;
            scope.spawn(move || {
                for _ in 0..10 {
                    let read = pipeline(
                        port,
                        token,
                        &Value::Null,
                        &["BEGIN", "SELECT n FROM counter"],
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
fn a_token_opens_one_database_and_nothing_else() {
    let (world, [port], token) = shop::<1>();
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
    let (world, _, _) = shop::<1>();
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
