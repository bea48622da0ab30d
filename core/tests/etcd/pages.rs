//! The pages for probes and for Prometheus.

use quorate::etcd::BarrierError;
use quorate::proto::etcdserverpb::AlarmType;
use quorate::runtime;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::node::raised;
use super::*;

/// Requests a page as `curl` does.
pub(crate) async fn page(served: &Served, path: &str) -> (u16, String) {
    let mut stream = runtime::connect(&served.address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let (head, content) = answer.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), content.to_owned())
}

#[tokio::test]
async fn pages_tell_whether_the_node_is_well() {
    let served = Served::start().await;
    let well = r#"{"health":"true","reason":""}"#;
    let verbose = "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\n[+]watch_feed ok\n[+]pools ok\nok\n";
    let version = r#"{"etcdserver":"3.6.6","etcdcluster":"3.6.0","storage":"3.6.0"}"#;
    let table = [
        ("/health", 200, well),
        ("/health?serializable=true", 200, well),
        ("/livez", 200, "ok\n"),
        ("/livez/serializable_read", 200, "ok\n"),
        ("/readyz", 200, "ok\n"),
        ("/readyz?verbose", 200, verbose),
        (
            "/readyz/linearizable_read?verbose",
            200,
            "[+]linearizable_read ok\nok\n",
        ),
        ("/version", 200, version),
        ("/livez/linearizable_read", 404, "404 page not found\n"),
        ("/nothing", 404, "404 page not found\n"),
        ("/livez/", 404, "404 page not found\n"),
        ("/etcdserverpb.KV/Range", 404, "404 page not found\n"),
    ];
    for (path, status, content) in table {
        assert_eq!(
            page(&served, path).await,
            (status, content.to_owned()),
            "{path}"
        );
    }
}

#[tokio::test]
async fn pages_tell_what_is_wrong() {
    let served = Served::start().await;
    served.node.weather().barrier = Some(BarrierError::NoQuorum);
    served.node.weather().alarms = vec![raised(AlarmType::Nospace)];
    let table = [
        (
            "/health",
            503,
            "{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}\n",
        ),
        (
            "/health?exclude=NOSPACE",
            503,
            "{\"health\":\"false\",\"reason\":\"RANGE ERROR:etcdserver: request timed out\"}\n",
        ),
        (
            "/health?exclude=NOSPACE&serializable=true",
            200,
            r#"{"health":"true","reason":""}"#,
        ),
        ("/livez", 200, "ok\n"),
        ("/readyz?exclude=linearizable_read", 200, "ok\n"),
        (
            "/readyz",
            503,
            "[+]data_corruption ok\n[+]serializable_read ok\n[-]linearizable_read failed: etcdserver: request timed out\n[+]non_learner ok\n[+]watch_feed ok\n[+]pools ok\n\n",
        ),
    ];
    for (path, status, content) in table {
        assert_eq!(
            page(&served, path).await,
            (status, content.to_owned()),
            "{path}"
        );
    }
    // Whoever wants no quorum wants no leader either.
    served.node.weather().leader = None;
    served.node.weather().learner = true;
    served.node.weather().unpublished = 3;
    let well = (200, r#"{"health":"true","reason":""}"#.to_owned());
    let local = page(&served, "/health?exclude=NOSPACE&serializable=true").await;
    assert_eq!(local, well);
    let table = [
        (
            "/health?exclude=NOSPACE",
            "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n",
        ),
        (
            "/readyz/non_learner",
            "[-]non_learner failed: not supported for learner\n\n",
        ),
        (
            "/readyz/watch_feed",
            "[-]watch_feed failed: watchers are 3 revisions behind\n\n",
        ),
    ];
    for (path, content) in table {
        let expected = (503, content.to_owned());
        assert_eq!(page(&served, path).await, expected, "{path}");
    }
}

/// The value of a metric, which has the labels in this order.
async fn metric(served: &Served, name: &str) -> Option<f64> {
    let (status, text) = page(served, "/metrics").await;
    assert_eq!(status, 200);
    let value = |line: &str| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok();
    text.lines().find_map(value)
}

#[tokio::test]
async fn metrics_count_calls_bytes_and_watchers() {
    let served = Served::start().await;
    let mut watching = watch::Watching::start(&served).await;
    watching.watch(watch::all_keys()).await;
    kv(&served).put(put("key", "value")).await.unwrap();
    kv(&served).put(put("", "value")).await.unwrap_err();
    watching.next().await;
    let call = |name, kind, service, method| {
        format!(
            "{name}grpc_type=\"{kind}\",grpc_service=\"etcdserverpb.{service}\",grpc_method=\"{method}\"}}"
        )
    };
    let put = |name| call(name, "unary", "KV", "Put");
    let watch = |name| call(name, "bidi_stream", "Watch", "Watch");
    let table = [
        (put("grpc_server_started_total{"), 2.0),
        (put("grpc_server_handled_total{grpc_code=\"OK\","), 1.0),
        (
            put("grpc_server_handled_total{grpc_code=\"InvalidArgument\","),
            1.0,
        ),
        (put("grpc_server_handling_seconds_count{"), 2.0),
        (watch("grpc_server_started_total{"), 1.0),
        (watch("grpc_server_handled_total{grpc_code=\"OK\","), 0.0),
        ("etcd_debugging_mvcc_watcher_total".to_owned(), 1.0),
        ("etcd_debugging_mvcc_events_total".to_owned(), 1.0),
        ("etcd_debugging_mvcc_current_revision".to_owned(), 2.0),
    ];
    for (name, expected) in table {
        assert_eq!(metric(&served, &name).await, Some(expected), "{name}");
    }
    let received = "etcd_network_client_grpc_received_bytes_total";
    assert!(metric(&served, received).await.unwrap() > 20.0);
    let size = "etcd_mvcc_db_total_size_in_bytes";
    assert!(metric(&served, size).await.unwrap() > 0.0);
}
