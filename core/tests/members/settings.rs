//! The settings with etcd's names, and what an operator sees of them.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::world::World;
use crate::running::eventually;

/// Sends a JSON request, and returns the response after its headers.
fn open(
    world: &World,
    name: &str,
    path: &str,
    version: &str,
    body: &Value,
) -> impl std::io::BufRead + use<> {
    let mut stream = TcpStream::connect(("127.0.0.1", world.client_port(name))).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    let body = body.to_string();
    let head = format!(
        "POST {path} HTTP/{version}\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all((head + &body).as_bytes()).unwrap();
    let mut response = BufReader::new(stream);
    (&mut response)
        .lines()
        .find(|line| line.as_ref().unwrap().is_empty());
    response
}

pub(super) fn call(world: &World, name: &str, path: &str, body: &Value) -> Value {
    serde_json::from_reader(open(world, name, &format!("/v3/{path}"), "1.0", body)).unwrap()
}

/// Reads the next HTTP chunk as one JSON object.
fn chunk(response: &mut impl std::io::BufRead) -> Value {
    let mut length = String::new();
    response.read_line(&mut length).unwrap();
    let mut content = vec![0; usize::from_str_radix(length.trim(), 16).unwrap() + 2];
    response.read_exact(&mut content).unwrap();
    serde_json::from_slice(&content).unwrap()
}

fn put(key: usize, bytes: usize) -> Value {
    let key = STANDARD.encode(key.to_string());
    json!({"key": key, "value": STANDARD.encode(vec![b'v'; bytes])})
}

#[test]
fn larger_limits_of_one_node_are_replicated_to_nodes_with_the_usual_ones() {
    let mut world = World::new();
    world.start("a", &["start"]);
    world.join("b", "a", &[]);
    let limits = ["--max-request-bytes=10000000", "--max-txn-ops=5000"];
    world.join("c", "a", &limits);
    world.until("c", "all vote", |status| {
        status["high_availability"] == true
    });
    let puts = (0..5_000).map(|key| json!({"request_put": put(key, 1)}));
    let txn = json!({"success": puts.collect::<Vec<_>>()});
    let refused = call(&world, "b", "kv/txn", &txn);
    assert_eq!(
        refused["message"],
        "etcdserver: too many operations in txn request"
    );
    assert_eq!(call(&world, "c", "kv/txn", &txn)["succeeded"], true);
    let written = call(&world, "c", "kv/put", &put(0, 9_000_000));
    assert_eq!(written["header"]["revision"], "3", "{written}");
    let hashes = ["a", "b", "c"].map(|name| {
        call(&world, name, "kv/range", &json!({"key": "eA=="}));
        call(&world, name, "maintenance/hashkv", &json!({"revision": 3}))["hash"].as_u64()
    });
    assert!(
        hashes[0].is_some() && hashes == [hashes[0]; 3],
        "{hashes:?}"
    );
}

#[test]
fn a_json_watch_has_one_chunk_for_each_message_also_at_a_spare() {
    let mut world = World::new();
    let flags = [
        "--standbys=0",
        "--max-request-bytes=3000000",
        "--experimental-watch-progress-notify-interval=200ms",
    ];
    world.start("a", &[&["start"][..], &flags].concat());
    world.join("b", "a", &flags);
    for name in ["a", "b"] {
        let create = json!({"create_request": {"key": "MA==", "progress_notify": true}});
        let mut watch = open(&world, name, "/v3/watch", "1.1", &create);
        assert_eq!(chunk(&mut watch)["result"]["created"], true);
        assert!(chunk(&mut watch)["result"]["events"].is_null(), "progress");
        assert!(call(&world, name, "kv/put", &put(0, 2_400_000))["header"].is_object());
        let mut messages = std::iter::repeat_with(|| chunk(&mut watch)).take(500);
        let length = messages.find_map(|message| {
            Some(
                message["result"]["events"][0]["kv"]["value"]
                    .as_str()?
                    .len(),
            )
        });
        assert_eq!(length, Some(3_200_000));
    }
    let mut page = TcpStream::connect(("127.0.0.1", world.client_port("b"))).unwrap();
    page.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    let mut metrics = String::new();
    page.read_to_string(&mut metrics).unwrap();
    let count = |code: &str| {
        let labels = format!("grpc_server_handled_total{{grpc_code=\"{code}\"");
        let mut lines = metrics.lines().filter(|line| line.starts_with(&labels));
        lines
            .find(|line| line.contains("\"Put\""))?
            .rsplit(' ')
            .next()
    };
    assert_eq!([count("OK"), count("Internal")], [Some("1"), Some("0")]);
}

#[test]
fn automatic_compaction_continues_under_the_next_leader() {
    let mut world = World::new();
    let flag = "--auto-compaction-retention=1s";
    world.start("a", &["start", flag]);
    world.join("b", "a", &[flag]);
    world.join("c", "a", &[flag]);
    world.until("c", "all vote", |status| {
        status["high_availability"] == true
    });
    for stopped in ["a", "b"] {
        let mut old = Value::Null;
        eventually("a write", || {
            old = call(&world, "c", "kv/put", &put(0, 1))["header"]["revision"].take();
            !old.is_null()
        });
        eventually("the revision is compacted", || {
            call(&world, "c", "kv/put", &put(0, 1));
            let read = call(
                &world,
                "c",
                "kv/range",
                &json!({"key": "MA==", "revision": old}),
            );
            read["message"] == "etcdserver: mvcc: required revision has been compacted"
        });
        assert_eq!(world.stop(stopped), Some(0));
    }
}

#[test]
fn status_names_an_alarm_and_fails_until_it_ends() {
    let mut world = World::new();
    world.start("a", &["start", "--quota-backend-bytes=1000000"]);
    world.ask("a", &["status", "--wait-ready"]).done();
    let refused = call(&world, "a", "kv/put", &put(0, 1_000_000));
    assert_eq!(
        refused["message"],
        "etcdserver: mvcc: database space exceeded"
    );
    let said = world.ask("a", &["status"]);
    said.refused(8, "an alarm is raised");
    assert!(said.out.contains("alarm NOSPACE of a"), "{said:?}");
    let endpoint = format!("--endpoints=127.0.0.1:{}", world.client_port("a"));
    world.ask("a", &["status", &endpoint]).refused(8, "alarm");
    let mut alarm = call(&world, "a", "maintenance/alarm", &json!({}))["alarms"][0].take();
    alarm["action"] = "DEACTIVATE".into();
    call(&world, "a", "maintenance/alarm", &alarm);
    world.ask("a", &["status"]).done();
}

#[test]
fn refusals_name_the_cause_and_what_to_use_instead() {
    let world = World::new();
    let said = world.ask(
        "a",
        &[
            "start",
            "--listen-peer-urls=http://a:1",
            "--initial-cluster",
            "a",
        ],
    );
    said.refused(2, "use --listen-peer HOST:PORT");
    said.refused(2, "quorate add-node");
    let file = world.path("settings.toml");
    std::fs::write(&file, "force-new-cluster = true").unwrap();
    let said = world.ask("a", &["start", "--config", file.to_str().unwrap()]);
    said.refused(2, "quorate recover");
    world
        .ask("a", &["restore", "."])
        .refused(1, "is a directory");
}

#[test]
fn a_larger_quota_ends_the_alarm_of_an_earlier_run() {
    let mut world = World::new();
    world.start("a", &["start", "--quota-backend-bytes=1000000"]);
    world.ask("a", &["status", "--wait-ready"]).done();
    call(&world, "a", "kv/put", &put(0, 1_000_000));
    world.ask("a", &["status"]).refused(8, "an alarm is raised");
    world.stop("a");
    world.start("a", &["start", "--quota-backend-bytes=2000000"]);
    world.ask("a", &["status", "--wait-ready"]).done();
}

#[test]
fn every_command_about_members_keys_and_rights_passes_on_a_full_disk() {
    // No disk has so much room.
    const FULL: &str = "--min-free-mib=1000000000";
    let mut world = World::cluster(&["a"]);
    world.ask("a", &["sql", "create", "shop"]).done();
    world.stop("a");
    world.start("a", &["start", FULL]);
    world.until("a", "the disk is full", |status| {
        status["availability"] == "read_only"
    });
    world.join("b", "a", &["--role", "spare"]);
    world.join("c", "a", &["--role", "spare"]);
    world.kill("c");
    let token: Value =
        serde_json::from_str(&world.ask("a", &["add-node", "-o", "json"]).done()).unwrap();
    let revoke = format!("token revoke {}", token["token_id"].as_str().unwrap());
    let issue = format!("client-cert thief --out {}", world.path("out").display());
    let lines = [
        &revoke,
        &issue,
        "client-cert revoke thief",
        "remove-node c --force",
        "rotate-ca --now",
        "set-failure-domain cellar",
        "auth disable",
        "sql token shop",
        "sql drop shop",
    ];
    for line in lines {
        world.ask("a", &line.split(' ').collect::<Vec<_>>()).done();
    }
    world.ask("b", &["leave"]).done();
    let permission = json!({"name": "r", "perm": {"key": "MA=="}});
    for (path, request) in [
        ("user/add", json!({"name": "u", "password": "old"})),
        ("user/changepw", json!({"name": "u", "password": "new"})),
        ("role/add", json!({"name": "r"})),
        ("role/grant", permission),
        ("user/grant", json!({"user": "u", "role": "r"})),
        ("user/revoke", json!({"name": "u", "role": "r"})),
        ("role/revoke", json!({"role": "r", "key": "MA=="})),
        ("role/delete", json!({"role": "r"})),
        ("user/delete", json!({"name": "u"})),
    ] {
        let response = call(&world, "a", &format!("auth/{path}"), &request);
        assert!(response["header"].is_object(), "{path}: {response}");
    }
    let refused = call(&world, "a", "kv/put", &put(0, 1));
    assert_eq!(
        refused["message"],
        "etcdserver: mvcc: database space exceeded"
    );

    // A new command has to be typed above, or to be named here.
    let typed_too = "start join add-node leave status";
    let propose_nothing = "recover restore reset kubernetes kubectl ctr kubeconfig demo help";
    let needs_kubernetes = "rotate-kubernetes-keys enable disable";
    let known = [
        &lines.join(" "),
        typed_too,
        propose_nothing,
        needs_kubernetes,
    ]
    .join(" ");
    let help = world.ask("a", &["--help"]).done();
    let listed = help
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    for command in listed.filter(|word| word.starts_with(char::is_alphabetic)) {
        assert!(known.split(' ').any(|word| word == command), "{command}");
    }
}
