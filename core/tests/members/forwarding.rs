//! A node that forwards requests does not lend its identity to its clients.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use http_body_util::Full;
use quorate::paths::{self, Callers, PATHS};
use quorate::proto::etcdserverpb::AuthUserListRequest;
use quorate::proto::etcdserverpb::auth_client::AuthClient;
use quorate::transport::Channel;
use tonic::body::Body;
use tonic::{Code, Status};
use tower_service::Service as _;

use super::clients;
use super::world::{World, block_on, node};
use super::{get, put};

/// The path of every method of our own services.
fn own_methods() -> Vec<String> {
    let files = [
        ("join", include_str!("../../proto/join.proto")),
        ("peer", include_str!("../../proto/peer.proto")),
        ("admin", include_str!("../../proto/admin.proto")),
    ];
    let mut paths = Vec::new();
    for (package, text) in files {
        let mut service = "";
        for line in text.lines() {
            let mut words = line.trim().split([' ', '(']);
            match (words.next(), words.next()) {
                (Some("service"), Some(name)) => service = name,
                (Some("rpc"), Some(name)) => {
                    paths.push(format!("/quorate.{package}.v1.{service}/{name}"));
                }
                _ => {}
            }
        }
    }
    assert!(paths.len() > 20, "{paths:?}");
    paths
}

/// Calls a method with an empty message. Returns the gRPC status of a trailers-only response.
fn refusal(channel: &Channel, path: &str) -> impl Future<Output = Option<Status>> + use<> {
    let request = http::Request::post(path).header("content-type", "application/grpc");
    let request = request
        .body(Body::new(Full::new(bytes::Bytes::from_static(&[0; 5]))))
        .unwrap();
    let response = channel.clone().call(request);
    async { Status::from_header_map(response.await.unwrap().headers()) }
}

/// Sends a request over HTTP/1.1 and returns the status code of the response.
fn status_code(port: u16, head: &str, body: &[u8]) -> u16 {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let timeout = Some(Duration::from_secs(30));
    stream.set_read_timeout(timeout).unwrap();
    let head = format!("{head}\r\nContent-Length: {}\r\n\r\n", body.len());
    stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
    let mut line = [0; 12];
    stream.read_exact(&mut line).unwrap();
    std::str::from_utf8(&line[9..]).unwrap().parse().unwrap()
}

/// A voter `a`, a spare `b` and a worker `c`.
fn voter_spare_and_worker() -> World {
    let mut world = World::new();
    world.start("a", &["start", "--standbys", "0"]);
    world.join("b", "a", &["--standbys", "0"]);
    world.join("c", "a", &["--role", "spare", "--standbys", "0"]);
    put(&world, "b", "kept", "value");
    world
}

#[test]
fn every_method_of_members_has_a_row_and_the_admin_socket_has_none() {
    for path in own_methods() {
        let (row, is_admin) = (paths::callers(&path), path.starts_with("/quorate.admin."));
        let is_for_peers = matches!(row, Some(Callers::Nodes(_) | Callers::Strangers));
        assert!(
            if is_admin {
                row.is_none()
            } else {
                is_for_peers
            },
            "{path}: {row:?}"
        );
    }
    let mut own = PATHS
        .iter()
        .filter(|(path, _)| path.starts_with("/quorate."));
    assert!(own.all(|(path, _)| own_methods().contains(&(*path).to_owned())));
}

/// The methods that need no user. The test keeps its own list, so that a wrong row fails it.
const OPEN_TO_ANYONE: [&str; 5] = [
    "/etcdserverpb.Auth/AuthStatus",
    "/etcdserverpb.Auth/Authenticate",
    "/etcdserverpb.Watch/Watch",
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
];

/// Calls every gRPC and JSON path of the table without a user, while authentication is on.
#[track_caller]
fn assert_no_user_gets_in(world: &World, name: &str) {
    let channel = world.channel(name);
    let guarded = PATHS.iter().filter_map(|(path, callers)| match callers {
        Callers::Api(_, json) if !OPEN_TO_ANYONE.contains(path) => Some((path, json)),
        _ => None,
    });
    block_on(async {
        for (path, json) in guarded {
            let refused = refusal(&channel, path).await;
            let text = refused.as_ref().map_or("served", Status::message);
            // Some methods validate the request first. A node that changes role may be unavailable.
            let reasons = ["user name is empty", "key is not provided", "--role spare"];
            let is_refused = reasons.iter().any(|reason| text.contains(reason))
                || refused
                    .as_ref()
                    .is_some_and(|it| it.code() == Code::Unavailable);
            assert!(is_refused, "{path} at {name}: {text}");
            for json in *json {
                let head = format!("POST /v3/{json} HTTP/1.1");
                let code = status_code(world.client_port(name), &head, br#"{"key": "AA=="}"#);
                assert_ne!(code, 200, "{json} at {name}");
            }
        }
    });
}

#[test]
fn no_path_serves_a_client_without_a_user_at_any_role() {
    let world = voter_spare_and_worker();
    clients::enable_authentication(world.channel("a"), "secret");
    for name in ["a", "b", "c"] {
        assert_no_user_gets_in(&world, name);
    }
}

#[track_caller]
fn assert_no_own_service(world: &World, name: &str) {
    block_on(async {
        let channel = world.channel(name);
        for path in own_methods() {
            let code = refusal(&channel, &path).await.map(|status| status.code());
            assert_eq!(code, Some(Code::Unimplemented), "{path} at {name}");
        }
    });
}

#[test]
fn no_client_port_leads_to_the_services_of_members() {
    let world = voter_spare_and_worker();
    for name in ["a", "b", "c"] {
        assert_no_own_service(&world, name);
        for path in own_methods() {
            let head = format!("POST {path} HTTP/1.1\r\nContent-Type: application/grpc");
            let code = status_code(world.client_port(name), &head, &[0; 5]);
            assert_eq!(code, 404, "{path} at {name}");
        }
    }
}

#[test]
fn a_node_that_is_being_promoted_does_not_lend_its_rights() {
    let mut world = World::cluster(&["a"]);
    clients::enable_authentication(world.channel("a"), "secret");
    world.join("b", "a", &[]);
    world.until("a", "the second node holds data", |status| {
        assert_no_own_service(&world, "b");
        assert_no_user_gets_in(&world, "b");
        node(status, "b")["role"] == "standby"
    });
    assert_no_own_service(&world, "b");
    assert_no_user_gets_in(&world, "b");
}

#[test]
fn a_connection_for_forwarding_does_not_reach_the_services_of_members() {
    let world = voter_spare_and_worker();
    block_on(async {
        let channel = clients::forwarding_channel(&world, "b", "a");
        let served = refusal(&channel, "/etcdserverpb.Maintenance/Status").await;
        assert!(served.is_none(), "{served:?}");
        for path in own_methods() {
            let code = refusal(&channel, &path).await.map(|status| status.code());
            assert_eq!(code, Some(Code::PermissionDenied), "{path}");
        }
    });
}

#[test]
fn the_key_of_a_spare_counts_as_root_and_that_of_a_worker_does_not() {
    let world = voter_spare_and_worker();
    clients::enable_authentication(world.channel("a"), "secret");
    for (name, expected) in [("b", Code::Ok), ("c", Code::PermissionDenied)] {
        let mut request = tonic::Request::new(AuthUserListRequest {});
        let root = "root".parse().unwrap();
        request.metadata_mut().insert("quorate-user", root);
        let mut client = AuthClient::new(clients::forwarding_channel(&world, name, "a"));
        let listed = block_on(client.user_list(request));
        assert_eq!(
            listed.map_or_else(|status| status.code(), |_| Code::Ok),
            expected
        );
    }
}

#[test]
fn a_spare_that_reaches_no_member_does_not_tell_http_clients_of_success() {
    let mut world = voter_spare_and_worker();
    world.kill("a");
    for (line, expected) in [
        ("POST /v3/kv/put", 503),
        ("GET /readyz", 503),
        ("GET /health", 503),
        ("GET /livez", 200),
    ] {
        let head = format!("{line} HTTP/1.1");
        let code = status_code(world.client_port("b"), &head, br#"{"key": "AA=="}"#);
        assert_eq!(code, expected, "{line}");
    }
}

#[test]
fn a_web_page_neither_reads_nor_writes_at_any_role() {
    const DELETE: &str = "POST /etcdserverpb.KV/DeleteRange HTTP/1.1";
    const ORIGIN: &str = "Origin: https://page.example";
    let all_keys = b"\0\0\0\0\x06\x0a\x01\0\x12\x01\0";
    let as_json = br#"{"key": "AA==", "range_end": "AA=="}"#;
    let table: [(&str, &str, &[u8], u16); 10] = [
        (DELETE, ORIGIN, all_keys, 403),
        (DELETE, "Content-Type: text/plain", all_keys, 404),
        (DELETE, "Content-Type: application/grpc", all_keys, 404),
        ("POST /v3/kv/deleterange HTTP/1.1", ORIGIN, as_json, 403),
        ("GET /metrics HTTP/1.1", ORIGIN, b"", 403),
        ("GET /metrics HTTP/1.1", "Host: page.example", b"", 403),
        ("GET /metrics HTTP/1.1", "Host: localhost", b"", 200),
        ("GET /metrics HTTP/1.1", "Host: store", b"", 403),
        ("POST /metrics HTTP/1.1", "Host: a.example", b"", 403),
        ("POST /metrics HTTP/1.1", "Host: store", b"", 405),
    ];
    let world = voter_spare_and_worker();
    for name in ["a", "b", "c"] {
        for (line, header, body, expected) in table {
            let head = format!("{line}\r\n{header}");
            let code = status_code(world.client_port(name), &head, body);
            assert_eq!(code, expected, "{head} at {name}");
        }
    }
    assert_eq!(get(&world, "a", "kept").as_deref(), Some("value"));
}
