//! The data of the status page: the cluster as its leader sees it, and this node's recent past.
//!
//! The page needs no user, like `/metrics`. So its data leave out addresses, the state of the keys
//! and what programs have logged. All requests of one second share one round of calls to members.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::recent::{Reading, Recent, Roles, SAMPLE_INTERVAL};
use crate::membership::Role;
use crate::membership::advice::for_command;
use crate::node::context::NodeContext;
use crate::node::members::status_board::StatusBoard;
use crate::runtime::{self, Instant};
use crate::storage::file_names::LOG_HEAD;

/// How often leader and roles are compared. A change that is undone sooner may be missed.
const ROLE_INTERVAL: Duration = Duration::from_secs(1);

/// How long the leader's status is used again.
const STATUS_LIFE: Duration = Duration::from_secs(1);

/// How long the leader may take. The page waits longer for this node.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// Collects what the status page shows.
pub(crate) struct Overview {
    node: Arc<NodeContext>,
    board: Arc<StatusBoard>,
    recent: Mutex<Recent>,
    /// The last results of [`Self::cluster`], and when they arrived. Locked during the calls, so
    /// that callers share them.
    cluster: tokio::sync::Mutex<Option<(Instant, (Value, Value))>>,
}

impl Overview {
    pub(crate) fn new(node: Arc<NodeContext>, board: Arc<StatusBoard>) -> Self {
        Self {
            node,
            board,
            recent: Mutex::default(),
            cluster: tokio::sync::Mutex::default(),
        }
    }

    /// The content of `/status.json`.
    pub(crate) async fn json(&self) -> String {
        let (status, kubernetes) = self.cluster().await;
        let name = self.node.members.view().name(self.node.identity().node);
        let (recent, now) = (self.recent.lock(), runtime::now());
        let data = json!({
            "node": { "name": name, "version": env!("CARGO_PKG_VERSION") },
            "status": status,
            "kubernetes": kubernetes,
            "samples": recent.samples(now),
            "changes": recent.changes(now),
        });
        let command = self.board.command.get().map_or("quorate", String::as_str);
        for_command(&data.to_string(), command)
    }

    /// Records the recent past for as long as the node runs. `requests` counts the clients' calls.
    pub(crate) async fn record(self: Arc<Self>, requests: impl Fn() -> u64 + Sync) {
        // A reading may wait for the disk, which must not hide a change of leader.
        tokio::select! {
            biased;
            never = self.record_roles() => match never {},
            never = self.record_readings(&requests) => match never {},
        }
    }

    async fn record_roles(&self) -> Infallible {
        loop {
            let roles = self.roles();
            self.recent.lock().note_roles(runtime::now(), roles);
            runtime::next_round(ROLE_INTERVAL).await;
        }
    }

    async fn record_readings(&self, requests: &(impl Fn() -> u64 + Sync)) -> Infallible {
        let replica = &self.node.replica;
        loop {
            let bytes = replica.report().await.map(|report| report.database_bytes);
            let syncs = replica.databases().commit_times(LOG_HEAD);
            let reading = Reading {
                at: runtime::now(),
                requests: requests(),
                syncs: syncs.count(),
                sync_time: syncs.sum(),
                database_bytes: bytes.ok().filter(|bytes| *bytes > 0),
            };
            self.recent.lock().note_reading(reading);
            runtime::sleep(SAMPLE_INTERVAL).await;
        }
    }

    fn roles(&self) -> Roles {
        let view = self.node.members.view();
        let members = view
            .members
            .iter()
            .filter_map(|(id, row)| Some((*id, (row.name.clone(), Role::from_stored(row.role)?))));
        Roles {
            leader: self.node.leader.get().map(|leader| view.name(leader)),
            members: members.collect(),
        }
    }

    /// The leader's status, and the state of Kubernetes or null.
    async fn cluster(&self) -> (Value, Value) {
        let mut last = self.cluster.lock().await;
        if let Some((at, both)) = &*last
            && runtime::now().since(*at) < STATUS_LIFE
        {
            return both.clone();
        }
        let (status, kubernetes) = join(self.status(), self.kubernetes()).await;
        let both = (status, kubernetes.unwrap_or_default());
        *last = Some((runtime::now(), both.clone()));
        both
    }

    /// The state of Kubernetes. Of each problem only member and program are kept, because the rest
    /// may quote the program's log.
    async fn kubernetes(&self) -> Option<Value> {
        let json = self.board.kubernetes.get()?().await?;
        let mut state: Value = serde_json::from_str(&json).ok()?;
        state.as_object_mut()?.remove("keys_exposed");
        state.as_object_mut()?.remove("addons");
        for problem in state.get_mut("troubles")?.as_array_mut()? {
            let parts: Vec<&str> = problem.as_str()?.split(": ").take(2).collect();
            *problem = parts.join(": ").into();
        }
        Some(state)
    }

    async fn status(&self) -> Value {
        let status = match runtime::timeout(LEADER_TIMEOUT, self.board.status()).await {
            Ok(Ok(reply)) => public(&reply.json),
            Ok(Err(error)) => Err(error.message().to_owned()),
            Err(_elapsed) => Err("the leader does not respond".to_owned()),
        };
        match status {
            Ok(status) => status,
            Err(reason) => self.without_leader(&reason).await,
        }
    }

    /// The status while no leader responds: the members by this node's own view.
    async fn without_leader(&self, reason: &str) -> Value {
        let reply = self.board.without_leader(reason).await;
        let view = self.node.members.view();
        let nodes = view.members.values().map(|row| {
            let role = Role::from_stored(row.role);
            json!({ "name": row.name, "role": role, "failure_domain": row.failure_domain })
        });
        let mut status = public(&reply.json).unwrap_or_default();
        status["nodes"] = nodes.collect();
        status
    }
}

/// The leader's status without what only operators may know.
fn public(json: &str) -> Result<Value, String> {
    let status = serde_json::from_str::<serde_json::Map<String, Value>>(json);
    let mut status = status.map_err(|_| "the leader's status cannot be read")?;
    status.remove("keys");
    if let Some(Value::Array(findings)) = status.get_mut("findings") {
        findings.retain(|found| found["kind"] != "rotation" && found["kind"] != "exposed_key");
    }
    let nodes = status.get_mut("nodes").and_then(Value::as_array_mut);
    for node in nodes.into_iter().flatten().filter_map(Value::as_object_mut) {
        node.remove("peer_addresses");
        node.remove("client_addresses");
    }
    Ok(Value::Object(status))
}
