//! `/metrics` of a whole node, and the dashboard that reads it.

use std::collections::BTreeSet;

use quorate::node::Node;
use quorate::proto::join::RoleWanted;
use quorate::runtime;
use quorate::storage::data_dir::Beginning;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::cluster::joined;
use crate::nodes::{config, until};

/// Sends an HTTP request and returns the head and the content of the response.
async fn exchange(address: &str, request: &str, body: &str) -> (String, String) {
    let mut stream = runtime::connect(address).await.unwrap();
    let length = body.len();
    let request = format!(
        "{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let (head, content) = answer.split_once("\r\n\r\n").unwrap();
    (head.to_owned(), content.to_owned())
}

/// Like [`exchange`], for a request that has to succeed.
async fn ask(address: &str, request: &str, body: &str) -> (String, String) {
    let (head, content) = exchange(address, request, body).await;
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    (head, content)
}

/// The page of a node that leads its cluster alone and has answered a call.
async fn page() -> String {
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path().join("one"), "one");
    let node = Node::start(config, Beginning::Usual).await.unwrap();
    let handle = node.handle();
    until("it knows its cluster", || handle.own_status().is_some()).await;
    let address = node.client_address();
    ask(address, "POST /v3/kv/range", r#"{"key":"YQ=="}"#).await;
    let (head, page) = ask(address, "GET /metrics", "").await;
    assert!(head.contains("text/plain; version=0.0.4"), "{head}");
    node.stop().await;
    page
}

/// The names of the samples of a page.
fn sampled(page: &str) -> BTreeSet<&str> {
    let samples = page.lines().filter(|line| !line.starts_with('#'));
    samples
        .filter_map(|line| line.split(['{', ' ']).next())
        .collect()
}

/// Every query of a dashboard.
fn queries(value: &serde_json::Value, found: &mut Vec<String>) {
    match value {
        serde_json::Value::Object(fields) => {
            for (name, field) in fields {
                match field.as_str() {
                    Some(query) if ["expr", "definition"].contains(&name.as_str()) => {
                        found.push(query.to_owned());
                    }
                    _ => queries(field, found),
                }
            }
        }
        serde_json::Value::Array(items) => items.iter().for_each(|item| queries(item, found)),
        _ => {}
    }
}

/// The metrics that a query names.
fn named(query: &str) -> impl Iterator<Item = &str> {
    let words = query.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let prefixes = ["etcd_", "quorate_", "process_", "grpc_server_"];
    words.filter(move |word| prefixes.iter().any(|prefix| word.starts_with(prefix)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dashboard_asks_only_for_metrics_that_a_node_has() {
    let page = page().await;
    let sampled = sampled(&page);
    let dashboard = include_str!("../docs/dashboard.json");
    let dashboard: serde_json::Value = serde_json::from_str(dashboard).unwrap();
    let mut found = Vec::new();
    queries(&dashboard, &mut found);
    assert!(found.len() > 20, "{found:?}");
    // A node without others has no heartbeats, and no member that is behind.
    let alone = "etcd_network_peer_round_trip_time_seconds_bucket";
    for query in &found {
        let mut names = named(query).peekable();
        assert!(names.peek().is_some(), "{query}");
        for name in names.filter(|name| *name != alone) {
            assert!(sampled.contains(name), "{name} is not in\n{page}");
        }
    }
    assert!(page.contains("# TYPE etcd_network_peer_round_trip_time_seconds histogram"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alerts_ask_only_for_metrics_that_a_node_has() {
    let page = page().await;
    let sampled = sampled(&page);
    let alerts = include_str!("../docs/alerts.yml").lines();
    let queries = alerts.filter_map(|line| line.trim().strip_prefix("expr: "));
    let names: Vec<_> = queries.flat_map(named).collect();
    assert!(names.len() > 10, "{names:?}");
    for name in names {
        assert!(sampled.contains(name), "{name} is not in\n{page}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_have_the_values_of_a_node_that_is_alone() {
    let page = page().await;
    for line in [
        "etcd_server_has_leader 1",
        "etcd_server_is_leader 1",
        "etcd_server_leader_changes_seen_total 1",
        "quorate_role{role=\"voter\"} 1",
        "quorate_role{role=\"spare\"} 0",
        "quorate_voters 1",
        "quorate_survivable_failures 0",
        "quorate_takes_writes 1",
        "etcd_server_request_duration_seconds_count{success=\"true\",type=\"Range\"} 1",
    ] {
        assert!(
            page.lines().any(|found| found == line),
            "{line} is not in\n{page}"
        );
    }
    // Each name is described once, or Prometheus refuses the page.
    let types: Vec<&str> = page
        .lines()
        .filter(|line| line.starts_with("# TYPE"))
        .collect();
    let distinct: BTreeSet<&str> = types.iter().copied().collect();
    assert_eq!(types.len(), distinct.len(), "{types:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_page_names_the_programs_in_trouble_without_their_logs() {
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path().join("one"), "one");
    let node = Node::start(config, Beginning::Usual).await.unwrap();
    let state = r#"{"troubles": ["one: kubelet: ended: a secret"], "keys_exposed": true,
        "addons": [{"detail": "a secret"}]}"#;
    let handle = node.handle();
    handle.show_kubernetes(move || Box::pin(async move { Some(state.to_owned()) }));
    let (_, data) = ask(node.client_address(), "GET /status.json", "").await;
    let shown = r#""kubernetes":{"troubles":["one: kubelet"]}"#;
    assert!(data.contains(shown), "{data}");
    node.stop().await;
}

/// A spare forwards its clients' requests, but not the question how it is itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spare_has_metrics_of_its_own() {
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path().join("one"), "one");
    let first = Node::start(config, Beginning::Usual).await.unwrap();
    until("it leads", || first.replica().leader().is_some()).await;
    let spare = joined(&first, directory.path(), "two", RoleWanted::Spare).await;
    let expected = [
        "quorate_role{role=\"spare\"} 1",
        "quorate_info{name=\"two\"",
        "etcd_server_has_leader 1",
        "etcd_server_is_leader 0",
    ];
    let mut page = String::new();
    for _ in 0..300 {
        page = ask(spare.client_address(), "GET /metrics", "").await.1;
        if expected.iter().all(|line| page.contains(line)) {
            break;
        }
        // It may not have been shown its own row yet.
        runtime::sleep(std::time::Duration::from_millis(100)).await;
    }
    for line in expected {
        assert!(page.contains(line), "{line} is not in\n{page}");
    }
    spare.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_between_writes_cost_no_commit() {
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path().join("one"), "one");
    let node = Node::start(config, Beginning::Usual).await.unwrap();
    let address = node.client_address();
    let (one, all) = (r#"{"key":"YQ=="}"#, r#"{"key":"YQ==","range_end":"AA=="}"#);
    for version in 1..=100 {
        ask(address, "POST /v3/kv/put", one).await;
        for read in [one, all] {
            let (_, found) = ask(address, "POST /v3/kv/range", read).await;
            assert!(
                found.contains(&format!(r#""version":"{version}""#)),
                "{found}"
            );
        }
    }
    // A pause of the test causes a commit too.
    let commits = commits(address).await;
    assert!(commits < 90, "{commits}");
    node.stop().await;
}

/// How many commits of held batches a node has timed. The request causes the next one.
async fn commits(address: &str) -> u32 {
    let (_, page) = ask(address, "GET /metrics", "").await;
    let name = "etcd_disk_backend_commit_duration_seconds_count ";
    let commits = page.lines().find_map(|line| line.strip_prefix(name));
    commits.unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_and_reads_of_the_past_cost_no_commit() {
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path().join("one"), "one");
    let node = Node::start(config, Beginning::Usual).await.unwrap();
    let address = node.client_address();
    let put = async || ask(address, "POST /v3/kv/put", r#"{"key":"YQ=="}"#).await;
    let past = r#"{"key":"YQ==","range_end":"AA==","revision":"2"}"#;
    put().await;
    for revision in 3..100 {
        put().await;
        ask(address, "POST /v3/maintenance/status", "{}").await;
        let (_, found) = ask(address, "POST /v3/kv/range", past).await;
        let header = format!(r#""revision":"{revision}""#);
        assert!(found.contains(&header), "{found}");
        assert!(found.contains(r#""version":"1""#), "{found}");
    }
    let commits = commits(address).await;
    assert!(commits < 50, "{commits}");
    // A compaction counts before its commit.
    ask(address, "POST /v3/kv/compaction", r#"{"revision":"50"}"#).await;
    let (head, refusal) = exchange(address, "POST /v3/kv/range", past).await;
    assert!(refusal.contains("compacted"), "{head} {refusal}");
    node.stop().await;
}
