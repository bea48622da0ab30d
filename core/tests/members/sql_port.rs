//! What the SQL port and the shell add to pipelines: WebSocket, `/v1`, tokens, bursts and dumps.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};
use tungstenite::protocol::Role;
use tungstenite::protocol::frame::Frame;
use tungstenite::protocol::frame::coding::{Data, OpCode};
use tungstenite::{Message, WebSocket};

use super::sql::{bearer, first_value, pipeline, post, shop};

const ADD: &str = "UPDATE counter SET n = n + 1 RETURNING n";
/// More JSON than a pipeline may return.
const MANY_ROWS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 3000)
    SELECT i, hex(zeroblob(2000)) FROM n";

struct Socket(WebSocket<TcpStream>);

impl Socket {
    /// Opens a socket, and returns the type of the response to its hello too.
    fn open(port: u16, header: &str) -> (Self, Value) {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream
            .set_read_timeout(Some(Duration::from_secs(30)))
            .unwrap();
        // The key and its hash are those of RFC 6455.
        let head = "GET / HTTP/1.1\r\nHost: db\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
            Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
            Sec-WebSocket-Protocol: hrana3-protobuf, hrana2, hrana3\r\n\r\n";
        stream.write_all(head.as_bytes()).unwrap();
        let lines = BufReader::new(&stream).lines().map(Result::unwrap);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        for value in ["s3pPLMBiTxaQ9kYGzzhZRbK+xOo=", "hrana3"] {
            assert!(head.iter().any(|line| line.ends_with(value)), "{head:?}");
        }
        let mut socket = Self(WebSocket::from_raw_socket(stream, Role::Client, None));
        let hello = json!({"type": "hello", "jwt": header.split_whitespace().last()});
        let greeting = socket.exchange(&hello)["type"].take();
        (socket, greeting)
    }

    /// Sends a message in two frames with a ping between them, and receives one.
    fn exchange(&mut self, message: &Value) -> Value {
        let mut first = message.to_string();
        let second = first.split_off(5);
        let frame = |text, kind| {
            Message::Frame(Frame::message(
                text,
                OpCode::Data(kind),
                kind == Data::Continue,
            ))
        };
        self.0.write(frame(first, Data::Text)).unwrap();
        self.0.write(Message::Ping("?".into())).unwrap();
        self.0.send(frame(second, Data::Continue)).unwrap();
        assert_eq!(self.0.read().unwrap(), Message::Pong("?".into()));
        serde_json::from_slice(&self.0.read().unwrap().into_data()).unwrap()
    }

    /// Returns the response to a request, or the code of its error.
    fn ask(&mut self, kind: &str, mut request: Value) -> Value {
        (request["type"], request["stream_id"], request["cursor_id"]) =
            (kind.into(), 1.into(), 2.into());
        let mut reply =
            self.exchange(&json!({"type": "request", "request_id": -7, "request": request}));
        assert_eq!(reply["request_id"], -7);
        if reply["type"] == "response_error" {
            return reply["error"]["code"].take();
        }
        assert_eq!(reply["response"]["type"], kind);
        reply["response"].take()
    }

    fn execute(&mut self, sql: &str) -> Value {
        self.ask("execute", json!({"stmt": {"sql": sql}}))
    }
}

#[test]
fn a_socket_has_stored_statements_and_cursors_and_its_end_rolls_back() {
    let (_world, [port], token) = shop::<1>(&["--sql-idle-ms=600000"]);
    assert_eq!(Socket::open(port, "shop.wrong").1, "hello_error");
    let (mut socket, _) = Socket::open(port, &token);
    assert_eq!(socket.execute(ADD), "BAD_REQUEST");
    socket.ask("open_stream", json!({}));
    for (id, sql) in [MANY_ROWS, ADD, "wrong"].iter().enumerate() {
        socket.ask("store_sql", json!({"sql_id": id, "sql": sql}));
    }
    let stored = |id: u32| json!({"stmt": {"sql_id": id}});
    assert_eq!(socket.ask("execute", stored(2)), "SQLITE_ERROR");
    let batch = socket.ask("batch", json!({"batch": {"steps": [stored(2), stored(1)]}}));
    assert_eq!(
        batch["result"]["step_results"][1]["rows"][0][0]["value"],
        "1"
    );

    socket.ask("open_cursor", json!({"batch": {"steps": [stored(0)]}}));
    let (mut entries, mut fetched) = (0, Value::Null);
    while fetched["done"] != true {
        fetched = socket.ask("fetch_cursor", json!({"max_count": 50}));
        let count = fetched["entries"].as_array().unwrap().len();
        assert!(count <= 50);
        entries += count;
    }
    assert_eq!(entries, 3002);
    socket.ask("close_cursor", json!({}));

    socket.execute("BEGIN");
    assert_eq!(socket.execute(ADD)["result"]["rows"][0][0]["value"], "2");
    // The head of a frame of 4 GiB.
    socket
        .0
        .get_mut()
        .write_all(b"\x81\xff\0\0\0\x01\0\0\0\0mask")
        .unwrap();
    assert!(socket.0.read().unwrap().is_close());
    let (mut next, _) = Socket::open(port, &token);
    next.ask("open_stream", json!({}));
    assert_eq!(next.execute(ADD)["result"]["rows"][0][0]["value"], "2");
}

#[test]
fn the_rest_of_an_expired_transaction_does_not_commit_through_a_socket() {
    let (_world, [port], token) = shop::<1>(&["--sql-idle-ms=100"]);
    let add = || first_value(&pipeline(port, &token, &Value::Null, &[ADD]), 0).clone();
    let (mut socket, _) = Socket::open(port, &token);
    socket.ask("open_stream", json!({}));
    socket.execute("BEGIN IMMEDIATE");
    assert_eq!(add(), "1");
    assert_eq!(
        [ADD, ADD].map(|sql| socket.execute(sql)),
        ["STREAM_EXPIRED"; 2]
    );
    assert_eq!(add(), "2");
}

#[test]
fn each_token_has_its_own_right_and_its_own_end() {
    let (world, [port], main) = shop::<1>(&["--sql-idle-ms=600000"]);
    let sql = |line: &str| world.ask("a", &line.split(' ').collect::<Vec<_>>());
    let run = |token: &str, sql: &str| {
        let (status, reply) = post(port, "/v1/execute", token, &json!({"stmt": {"sql": sql}}));
        let value = reply["result"]["rows"][0][0]["value"].as_str();
        format!("{status} {}", value.or(reply["code"].as_str()).unwrap())
    };
    let open = pipeline(port, &main, &Value::Null, &["BEGIN", ADD]);
    let next = bearer(&sql("sql token shop next").done());
    let report = bearer(&sql("sql token shop report --read-only").done());
    pipeline(port, &main, &open["baton"], &["COMMIT"]);
    assert_eq!(run(&report, "SELECT n FROM counter"), "200 1");
    assert_eq!(run(&report, ADD), "400 SQLITE_READONLY");
    sql("sql token shop report").refused(1, "other rights");
    sql("sql revoke shop main").done();
    sql("sql revoke shop main").refused(1, "no token");
    assert_eq!(run(&main, ADD), "401 UNAUTHORIZED");
    assert_eq!(run(&next, ADD), "200 2");
    assert_eq!(sql("sql tokens shop").done(), "next\twrite\nreport\tread\n");
}

#[test]
fn a_burst_waits_for_connections_and_for_memory() {
    let (_world, [port], token) = shop::<1>(&["--max-client-connections=16"]);
    let _silent = [(); 16].map(|()| TcpStream::connect(("127.0.0.1", port)).unwrap());
    let large = json!({"batch": {"steps": [{"stmt": {"sql": ADD}}]}, "x": "x".repeat(1 << 20)});
    std::thread::scope(|scope| {
        for _ in 0..48 {
            scope.spawn(|| assert_eq!(post(port, "/v1/batch", &token, &large).0, 200));
        }
    });
    assert_eq!(
        first_value(&pipeline(port, &token, &Value::Null, &[ADD]), 0),
        "49"
    );
}

#[test]
fn the_shell_prints_any_result_and_its_dump_makes_the_same_database() {
    let (world, _, _) = shop::<1>(&[]);
    let shell = |name: &str, script: &str| world.ask("a", &["sql", "shell", name, script]);
    assert_eq!(shell("shop", MANY_ROWS).done().lines().count(), 3001);
    shell("shop", "BEGIN; DELETE FROM counter").refused(1, "rolled back");
    let script = "CREATE TABLE [a\"'b] (id INTEGER PRIMARY KEY AUTOINCREMENT, x, y AS (id + 1));
        INSERT INTO [a\"'b] (x) VALUES (0.1 + 0.2), (-1e999), (x'00ff'), (NULL), ('it''s;\r\n.dump'),
            (CAST(x'ff0041' AS TEXT)), ('gone');
        DELETE FROM [a\"'b] WHERE x = 'gone';
        CREATE VIEW v AS SELECT y, typeof(x), hex(x), x = 0.1 + 0.2 FROM [a\"'b];
        CREATE INDEX i ON counter (n) -- a comment\n;
        CREATE TRIGGER t AFTER INSERT ON counter BEGIN DELETE FROM [a\"'b]; END;
        CREATE VIRTUAL TABLE words USING fts5(w);
        INSERT INTO words (rowid, w) VALUES (9, 'green tea');
        .tables";
    assert_eq!(shell("shop", script).done(), "a\"'b\ncounter\nv\nwords\n");
    assert_eq!(
        shell("shop", ".schema w%").done(),
        "CREATE VIRTUAL TABLE words USING fts5(w);\n"
    );
    world.ask("a", &["sql", "create", "copy"]).done();
    shell("copy", &shell("shop", ".dump").done()).done();
    let all = ".dump\nSELECT * FROM v, sqlite_sequence; SELECT rowid FROM words('tea')";
    assert_eq!(shell("copy", all).done(), shell("shop", all).done());
}
