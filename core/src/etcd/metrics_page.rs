//! The page `/metrics`: what the services count, and the node's own metrics.
//!
//! Names that begin with `etcd_` mean what they mean in etcd, so that its dashboards and alerts
//! work. Names that begin with `quorate_` are ours. `core/docs/dashboard.json` shows both.

use std::sync::Arc;

use http::StatusCode;

use super::backend::Backend;
use super::call_metrics::CallMetrics;
use super::watch_metrics::WatchMetrics;
use super::{ETCD_CLUSTER_VERSION, ETCD_VERSION};
use crate::metrics::{Counter, Exposition, Kind};
use crate::transport::Limits;

/// The metrics of calls and watches.
pub(super) struct ServiceMetrics {
    pub(super) calls: Arc<CallMetrics>,
    pub(super) watches: Arc<WatchMetrics>,
    healthy: Counter,
    unhealthy: Counter,
}

impl ServiceMetrics {
    pub(super) fn new() -> Self {
        Self {
            calls: CallMetrics::new(),
            watches: Arc::default(),
            healthy: Counter::default(),
            unhealthy: Counter::default(),
        }
    }

    /// Counts the response to a request for a page, if that page is `/health`.
    pub(super) fn count_page(&self, path: &str, status: StatusCode) {
        match (path, status) {
            ("/health", StatusCode::OK) => self.healthy.increment(),
            ("/health", StatusCode::SERVICE_UNAVAILABLE) => self.unhealthy.increment(),
            _ => {}
        }
    }

    /// The text of the page.
    pub(super) async fn page<B: Backend>(&self, backend: &B, limits: &Limits) -> String {
        let mut page = Exposition::default();
        write_server(&mut page, backend);
        write_database(&mut page, backend).await;
        let name = "etcd_network_client_grpc_received_bytes_total";
        let help = "Bytes of messages from clients.";
        page.counter(name, help, limits.received_bytes());
        let name = "etcd_network_client_grpc_sent_bytes_total";
        let help = "Bytes of messages to clients.";
        page.counter(name, help, limits.sent_bytes());
        let help = "Requests for /health that found the node healthy.";
        page.counter("etcd_server_health_success", help, self.healthy.get());
        let help = "Requests for /health that found a failure.";
        page.counter("etcd_server_health_failures", help, self.unhealthy.get());
        self.watches.write(&mut page, backend.revision());
        self.calls.write(&mut page);
        backend.write_metrics(&mut page).await;
        page.into_text()
    }
}

/// Writes this node's id and versions.
fn write_server(page: &mut Exposition, backend: &impl Backend) {
    let me = backend.identity().member.to_string();
    let mut id = page.metric("etcd_server_id", Kind::Gauge, "The id of this node.");
    id.add(&[("server_id", &me)], 1);
    let help = "The version of etcd whose API is served.";
    let mut version = page.metric("etcd_server_version", Kind::Gauge, help);
    version.add(&[("server_version", ETCD_VERSION)], 1);
    let help = "The version of etcd that the cluster counts as.";
    let mut version = page.metric("etcd_cluster_version", Kind::Gauge, help);
    let (minor, _patch) = ETCD_CLUSTER_VERSION
        .rsplit_once('.')
        .unwrap_or((ETCD_CLUSTER_VERSION, ""));
    version.add(&[("cluster_version", minor)], 1);
}

/// Writes the size of the database. A node without a database writes nothing.
async fn write_database(page: &mut Exposition, backend: &impl Backend) {
    let Ok(node) = backend.status().await else {
        return;
    };
    let name = "etcd_server_is_learner";
    let help = "Whether this node receives the log and does not vote.";
    page.gauge(name, help, u8::from(node.learner));
    let name = "etcd_mvcc_db_total_size_in_bytes";
    page.gauge(name, "Size of the database's file.", node.database_bytes);
    let name = "etcd_mvcc_db_total_size_in_use_in_bytes";
    let help = "The part of the database's file that holds data, without SQL.";
    page.gauge(name, help, node.database_bytes_in_use);
    let name = "etcd_server_quota_backend_bytes";
    let help = "The largest size that the database may have; 0 for no limit.";
    page.gauge(name, help, node.database_bytes_quota);
    let name = "etcd_debugging_mvcc_current_revision";
    let help = "The revision that this node has applied.";
    page.gauge(name, help, backend.revision().0);
}
