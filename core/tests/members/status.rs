//! `quorate status` finds problems and asks other machines as a user; the status page's access.

use std::io::{self, Write as _};
use std::net::TcpStream;

use super::world::{Said, World};
use super::{REFUSED, USAGE, clients};
use crate::running::{eventually, quorate};

/// Runs `quorate status --endpoints` against the node `name`.
fn from_afar(world: &World, name: &str, flags: &[&str]) -> Said {
    let endpoint = format!("127.0.0.1:{}", world.client_port(name));
    let mut command = quorate(&["status", "--endpoints", &endpoint]);
    Said::of(&command.args(flags).output().unwrap())
}

#[test]
fn status_asks_as_a_user_while_authentication_is_on() {
    let world = World::cluster(&["a", "b", "c"]);
    // After a linearizable read, b knows that all three vote.
    clients::get(&world, "b", "key");
    let root = ["--user", "root:secret"];
    let text = from_afar(&world, "b", &root).done();
    assert!(text.contains("3 of 3 voters answer"), "{text}");

    clients::enable_authentication(world.channel("a"), "secret");
    let text = from_afar(&world, "b", &root).done();
    assert!(text.contains("3 of 3 voters answer"), "{text}");
    from_afar(&world, "b", &[]).refused(REFUSED, "--user");
    from_afar(&world, "b", &["--user", "root:wrong"]).refused(REFUSED, "invalid user ID");
    from_afar(&world, "b", &["--user", "root"]).refused(USAGE, "QUORATE_PASSWORD");
    world.ask("b", &["status", "--user", "root:secret"]).done();
}

#[test]
fn a_follower_prints_the_leaders_findings_with_advice() {
    let mut world = World::new();
    world.start("a", &["start"]);
    world.join("b", "a", &[]);
    let out = world.path("certificates");
    let out = out.to_str().unwrap();
    world
        .ask("a", &["client-cert", "ann", "--ttl", "2d", "--out", out])
        .done();
    world.until("b", "both are found", |status| {
        let findings = &status["findings"];
        findings[1]["kind"] == "two_members" && findings[0]["kind"] == "certificate"
    });
    let text = world.ask("b", &["status"]).done();
    for advice in ["Add a third machine", "quorate client-cert list"] {
        assert!(text.contains(advice), "{text}");
    }
    eventually("it is also found from another machine", || {
        from_afar(&world, "a", &[])
            .out
            .contains("Add a third machine")
    });
}

/// The head and the content of the response to a request for a page.
fn page(world: &World, name: &str, request: &str) -> (String, String) {
    let mut stream = TcpStream::connect(("127.0.0.1", world.client_port(name))).unwrap();
    write!(stream, "{request}\r\nConnection: close\r\n\r\n").unwrap();
    let response = io::read_to_string(stream).unwrap();
    let (head, content) = response.split_once("\r\n\r\n").unwrap();
    (head.to_owned(), content.to_owned())
}

#[test]
fn every_metric_of_the_alerts_is_served() {
    let rules = include_str!("../../docs/alerts.yml").lines();
    let words = rules
        .filter(|line| line.contains("expr:"))
        .flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_'));
    let mut missing: Vec<_> = words
        .filter(|word| word.starts_with("etcd_") || word.starts_with("quorate_"))
        .collect();
    assert!(missing.len() > 10, "{missing:?}");
    let world = World::cluster(&["a"]);
    eventually("each metric has a sample", || {
        let (_, metrics) = page(&world, "a", "GET /metrics HTTP/1.1\r\nHost: localhost");
        let names = metrics
            .lines()
            .filter_map(|line| line.split([' ', '{']).next());
        missing.retain(|name| !names.clone().any(|served| served == *name));
        missing.is_empty()
    });
}

#[test]
fn every_role_has_a_status_page_with_the_rules_of_metrics_and_without_addresses() {
    let mut world = World::new();
    world.start("a", &["start", "--standbys", "0"]);
    world.join("b", "a", &["--standbys", "0"]);
    world.join("c", "a", &["--role", "spare", "--standbys", "0"]);
    clients::enable_authentication(world.channel("a"), "secret");
    for name in ["a", "b", "c"] {
        let mut content = String::new();
        eventually("the node shows itself and the leader's status", || {
            content = page(&world, name, "GET /status.json HTTP/1.1\r\nHost: localhost").1;
            let data: serde_json::Value = serde_json::from_str(&content).unwrap();
            data["node"]["name"] == name && data["status"]["nodes"][2]["contact"] == "responding"
        });
        assert!(!content.contains("127.0.0.1"), "{content}");
        for (request, code) in [
            ("GET {} HTTP/1.1\r\nHost: localhost", "200"),
            ("PUT {} HTTP/1.1\r\nHost: localhost", "405"),
            ("GET {} HTTP/1.1\r\nHost: page.example", "403"),
            ("GET {} HTTP/1.1\r\nHost: localhost\r\nOrigin: null", "403"),
        ] {
            for path in ["/metrics", "/", "/status.json"] {
                let (head, _) = page(&world, name, &request.replace("{}", path));
                assert_eq!(&head[9..12], code, "{request} for {path} at {name}");
            }
        }
    }
}
