//! The JSON gateway as `curl` uses it.

use quorate::etcd::BarrierError;
use quorate::runtime::{self, Stream};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use super::*;

/// Sends a request and returns the connection.
async fn ask(served: &Served, head: &str, body: &[u8]) -> Box<dyn Stream> {
    let mut stream = runtime::connect(&served.address).await.unwrap();
    let length = body.len();
    let head =
        format!("{head}\r\nHost: node\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    // A server that has answered may refuse the rest.
    let _ = stream.write_all(body).await;
    stream
}

/// Sends a request and returns the status and the content of the response.
async fn answer(served: &Served, head: &str, body: &[u8]) -> (u16, String) {
    let mut answer = Vec::new();
    let mut stream = ask(served, head, body).await;
    // As above, the connection may end in a reset after the response.
    let _ = stream.read_to_end(&mut answer).await;
    let answer = String::from_utf8(answer).unwrap();
    let (head, content) = answer.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), content.to_owned())
}

pub(super) async fn post(served: &Served, path: &str, body: &str) -> (u16, Value) {
    // In this version a large answer is not cut into chunks.
    let head = format!("POST {path} HTTP/1.0");
    let (status, content) = answer(served, &head, body.as_bytes()).await;
    let value = serde_json::from_str(&content);
    (
        status,
        value.unwrap_or_else(|error| panic!("{error}: {content}")),
    )
}

#[tokio::test]
async fn keys_are_written_and_read_as_json() {
    let served = Served::start().await;
    let body = r#"{"key":"Zm9v","value":"YmFy","prev_kv":true,"unknown":[1,{}]}"#;
    let (status, put) = post(&served, "/v3/kv/put", body).await;
    let header = json!({
        "cluster_id": "193", "member_id": "161", "revision": "2", "raft_term": "7"
    });
    assert_eq!((status, put), (200, json!({ "header": header })));
    let (_, range) = post(&served, "/v3/kv/range", r#"{"key":"Zm9v"}"#).await;
    let kv = json!({
        "key": "Zm9v", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "YmFy"
    });
    let expected = json!({ "header": header, "kvs": [kv], "count": "1" });
    assert_eq!(range, expected);
    let body = r#"{"compare":[{"key":"Zm9v","target":"VALUE","value":"YmFy"}],
        "success":[{"requestDeleteRange":{"key":"Zm9v"}}]}"#;
    let (_, txn) = post(&served, "/v3beta/kv/txn", body).await;
    assert_eq!(txn["succeeded"], true);
    assert_eq!(txn["responses"][0]["response_delete_range"]["deleted"], "1");
    let (_, leases) = post(&served, "/v3/lease/leases", "").await;
    assert_eq!(leases["leases"], Value::Null);
    let (_, members) = post(&served, "/v3/cluster/member/list", "{}").await;
    assert_eq!(members["members"][1]["ID"], "162");
}

#[tokio::test]
async fn events_come_one_to_a_line() {
    let served = Served::start().await;
    let body = br#"{"create_request":{"key":"Zm9v"}}"#;
    let mut stream = ask(&served, "POST /v3/watch HTTP/1.1", body).await;
    let mut seen = String::new();
    for expected in ["\"created\":true}}\n", "\"value\":\"YmFy\"}}]}}\n"] {
        while !seen.contains(expected) {
            let mut part = [0; 1024];
            let length = stream.read(&mut part).await.unwrap();
            assert!(length > 0, "{seen}");
            seen += std::str::from_utf8(&part[..length]).unwrap();
        }
        kv(&served).put(put("foo", "bar")).await.unwrap();
    }
    assert!(seen.starts_with("HTTP/1.1 200"), "{seen}");
    assert!(seen.contains("{\"result\":{\"header\""), "{seen}");
}

#[tokio::test]
async fn each_fragment_has_a_line() {
    let served = Served::start().await;
    for _ in 0..2 {
        let large = PutRequest {
            value: vec![0; 600_000].into(),
            ..put("foo", "")
        };
        kv(&served).put(large).await.unwrap();
    }
    let body = br#"{"create_request":{"key":"Zm9v","start_revision":2,"fragment":true}}"#;
    let stream = ask(&served, "POST /v3/watch HTTP/1.0", body).await;
    let (mut lines, mut results) = (BufReader::new(stream).lines(), Vec::new());
    while results.len() < 3 {
        let line = lines.next_line().await.unwrap().unwrap();
        if line.starts_with('{') {
            results.push(serde_json::from_str::<Value>(&line).unwrap()["result"].take());
        }
    }
    assert_eq!(results[1]["fragment"], true);
    assert_eq!(results[2]["events"][0]["kv"]["mod_revision"], "3");
}

#[tokio::test]
async fn errors_have_the_status_and_the_words_of_etcd() {
    let served = Served::start().await;
    let table = [
        (
            "/v3/kv/range",
            "{}",
            400,
            3,
            "etcdserver: key is not provided",
        ),
        (
            "/v3/kv/range",
            r#"{"key":"YQ==","revision":"9"}"#,
            400,
            11,
            "etcdserver: mvcc: required revision is a future revision",
        ),
        (
            "/v3/lease/revoke",
            r#"{"ID":"7"}"#,
            404,
            5,
            "etcdserver: requested lease not found",
        ),
        ("/v3/kv/nothing", "{}", 404, 5, "Not Found"),
        ("/v3/kv/put", "[]", 400, 3, "the request is no JSON object"),
        (
            "/v3/kv/put",
            r#"{"key":"#,
            400,
            3,
            "unexpected end of the JSON object",
        ),
        (
            "/v3/watch",
            r#"{"create_request":7}"#,
            400,
            3,
            "invalid value for create_request: 7 at line 1 column 19",
        ),
    ];
    for (path, body, status, code, message) in table {
        let (answered, value) = post(&served, path, body).await;
        // A stream wraps its error, because others may follow its first line.
        let error = if path == "/v3/watch" {
            &value["error"]
        } else {
            &value
        };
        let found = (answered, error["code"].as_i64(), error["message"].as_str());
        assert_eq!(found, (status, Some(code), Some(message)), "{path} {body}");
    }
    served.node.weather().barrier = Some(BarrierError::NoLeader);
    let (status, value) = post(&served, "/v3/kv/range", r#"{"key":"YQ=="}"#).await;
    let message = "etcdserver: no leader";
    let expected = json!({ "error": message, "code": 14, "message": message });
    assert_eq!((status, value), (503, expected));
    for (head, expected) in [
        ("GET /v3/kv/range HTTP/1.1", 501),
        ("POST /health HTTP/1.1", 405),
        ("POST /nothing HTTP/1.1", 404),
    ] {
        assert_eq!(answer(&served, head, b"").await.0, expected, "{head}");
    }
}

#[tokio::test]
async fn users_are_known_by_the_token_in_the_authorization_header() {
    let served = auth::guarded().await;
    let body = r#"{"key":"c2VjcmV0"}"#;
    let (status, error) = post(&served, "/v3/kv/range", body).await;
    let expected = json!("etcdserver: user name is empty");
    assert_eq!((status, &error["message"]), (400, &expected));
    let head = format!(
        "POST /v3/kv/range HTTP/1.1\r\nAuthorization: {}",
        auth::ROOT
    );
    let (status, content) = answer(&served, &head, body.as_bytes()).await;
    assert_eq!(status, 200, "{content}");
}

#[tokio::test]
async fn bodies_that_are_too_large_or_too_deep_are_refused_and_the_node_goes_on() {
    let served = Served::start().await;
    let value = "A".repeat(4_000_000);
    let (status, error) = post(&served, "/v3/kv/put", &format!("{{\"value\":\"{value}\"}}")).await;
    assert_eq!((status, error["code"].as_i64()), (429, Some(8)), "{error}");
    let value = "A".repeat(2_200_000);
    let body = format!("{{\"key\":\"YQ==\",\"value\":\"{value}\"}}");
    let (status, error) = post(&served, "/v3/kv/put", &body).await;
    assert_eq!(
        (status, &error["message"]),
        (400, &json!("etcdserver: request is too large"))
    );
    let deep = "{\"x\":".repeat(100_000) + &"}".repeat(100_000);
    let (status, _) = post(&served, "/v3/kv/put", &deep).await;
    assert_eq!(status, 400);
    let value = "A".repeat(1_000_000);
    let body = format!("{{\"key\":\"YQ==\",\"value\":\"{value}\"}}");
    assert_eq!(post(&served, "/v3/kv/put", &body).await.0, 200);
    let (_, range) = post(&served, "/v3/kv/range", r#"{"key":"YQ=="}"#).await;
    assert_eq!(
        range["kvs"][0]["value"].as_str().map(str::len),
        Some(1_000_000)
    );
}
