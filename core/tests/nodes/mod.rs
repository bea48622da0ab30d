//! Whole nodes in the process of the test: their configuration, and waiting for them.

use std::path::PathBuf;
use std::time::Duration;

use quorate::etcd::ApiSettings;
use quorate::membership::Policy;
use quorate::node::config::{ClientAccess, NodeConfig, SqlConfig};
use quorate::raft::timing::config::Timing;
use quorate::runtime;

use crate::ports::free_ports;

/// Configures a node on loopback.
pub(crate) fn config(data_dir: PathBuf, name: &str) -> NodeConfig {
    let [port] = free_ports();
    let peer = format!("127.0.0.1:{port}");
    NodeConfig {
        data_dir,
        name: name.to_owned(),
        listen_client: "127.0.0.1:0".to_owned(),
        listen_metrics: Vec::new(),
        sql: SqlConfig::default(),
        listen_peer: peer.clone(),
        advertise_peer: vec![peer],
        find_address: None,
        find_members: vec![],
        advertise_client: vec![],
        failure_domain: String::new(),
        timing: Timing::default(),
        client_access: ClientAccess::Anyone,
        closes_under_kubernetes: true,
        policy: Policy::production(),
        jwt: None,
        max_client_connections: 64,
        quota_bytes: None,
        retention: None,
        api: ApiSettings::default(),
        min_free_bytes: 0,
        reserve_bytes: 4096,
        drain: Duration::from_secs(1),
    }
}

/// Waits until a condition holds, far longer than any step takes on an idle machine.
pub(crate) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    for _ in 0..3_000 {
        if holds() {
            return;
        }
        runtime::sleep(Duration::from_millis(10)).await;
    }
    panic!("not within 30 s: {what}");
}
