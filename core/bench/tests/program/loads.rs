//! The loads, without TLS and users.

use crate::node::Node;

/// Loads of 150 operations each.
pub(crate) const LOADS: [&str; 12] = [
    "put --total 150",
    "put --total 150 --keys random",
    "get --total 150 --preload 30",
    "get --total 150 --preload 30 --serializable",
    "range --total 150 --preload 30",
    "range --total 150 --preload 330 --limit 0 --stream",
    "txn --total 150 --kind create --prefix /create/",
    "txn --total 150 --kind update --prefix /update/",
    "mixed --total 150 --objects 20 --watches 2",
    "watch --total 75 --watchers 2 --rate 0",
    "watch --total 15 --watchers 10 --streams 5 --rate 1000",
    "lease --total 150",
];

#[test]
fn each_load_measures_a_node() {
    let node = Node::new();
    for load in LOADS {
        node.measures(load, 150);
    }
    assert_eq!(node.stop(), Some(0));
}

#[test]
fn a_load_tells_what_each_watcher_and_the_peak_of_a_list_took() {
    let node = Node::new();
    let pid = node.process.0.id();
    let bench = |load: &str| node.report(&format!("{load} --server-pids {pid}"));
    let watch = bench("watch --total 1 --watchers 2000 --streams 10");
    let each = watch["bytes_per_watcher"].as_u64().expect("a number");
    assert!(each < 100_000, "{watch}");
    let list = bench("range --total 1 --limit 0 --preload 2000 --value-size 4096");
    let servers = &list["servers"];
    let bytes = |name: &str| servers[name].as_u64().expect("a number");
    assert!(
        bytes("peak_bytes_max") >= bytes("resident_bytes_max"),
        "{list}"
    );
    assert_eq!(node.stop(), Some(0));
}
