//! Compares what a node tells clients about itself and the members with what is true. A history
//! cannot judge these fields, because clients have no other source for them.

use std::sync::Arc;
use std::time::Duration;

use quorate::node::NodeHandle;
use quorate::proto::etcdserverpb::cluster_client::ClusterClient;
use quorate::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate::proto::etcdserverpb::{self as api, MemberListRequest, StatusRequest};
use quorate::proto::health::HealthCheckRequest;
use quorate::proto::health::health_check_response::ServingStatus;
use quorate::proto::health::health_client::HealthClient;
use quorate::proto::store::{Member, Role};
use quorate::transport::Channel;
use tonic::body::Body;
use tonic::codegen::{Service as _, http};

use super::requests::TIMEOUT;
use super::{Cluster, Dialer, RETRY};
use crate::engine::Engine;
use crate::host::HostId;
use crate::liveness::NotYet;
use crate::world::SimulatedTime as _;

/// A node changes between its response and the comparison, but not in each attempt of this time.
const AGREES_WITHIN: Duration = Duration::from_secs(20);

impl<E: Engine> Cluster<'_, E> {
    /// Checks the status, the list of members and the health of every node that has a log. The
    /// cluster must have converged, and authentication must be off.
    ///
    /// # Errors
    /// With the first node and field that stay wrong.
    pub fn reports_truly(&mut self) -> Result<(), NotYet> {
        let deadline = self.world.now() + AGREES_WITHIN;
        for host in self.nodes.clone() {
            while let Some(node) = self.inner(host).filter(|node| node.holds_log()) {
                let compared = self
                    .world
                    .run(host, TIMEOUT, compare(self.dialer(), host, node));
                match compared.unwrap_or(Err("its status")) {
                    Ok(()) => break,
                    Err(what) if self.world.now() >= deadline => {
                        return Err(NotYet::Misreports(host, what));
                    }
                    Err(_) => self.world.advance(RETRY),
                }
            }
        }
        Ok(())
    }
}

/// Returns the first thing that the node reports wrongly, or not at all.
async fn compare(dialer: Dialer, host: HostId, node: Arc<NodeHandle>) -> Result<(), &'static str> {
    let channel = dialer.client(host, TIMEOUT);
    let mut health = HealthClient::new(channel.clone());
    let health = health.check(HealthCheckRequest::default()).await;
    let health = health.map_err(|_| "its health")?.into_inner();
    let mut cluster = ClusterClient::new(channel.clone());
    let list = cluster.member_list(MemberListRequest { linearizable: true });
    let listed = list.await.map_err(|_| "the members")?.into_inner().members;
    let mut pages = Vec::new();
    for path in ["/livez", "/health", "/readyz"] {
        let status = get(channel.clone(), path).await;
        pages.push(status.ok_or("its pages of health")?.is_success());
    }

    // The status comes last: the calls above take seconds on a long link, and writes go on.
    let mut maintenance = MaintenanceClient::new(channel.clone());
    let status = maintenance.status(StatusRequest {}).await;
    let status = status.map_err(|_| "its status")?.into_inner();

    let (identity, view) = (node.identity(), node.view().get());
    let raft = node.replica().metrics().ok_or("its status")?;
    let header = status.header.unwrap_or_default();
    let votes = view.members.get(&identity.node).map(Member::role) == Some(Role::Voter);
    let is_listed = |row| listed.iter().any(|member| describes(member, row));
    let compared = [
        ("its health", health.status() == ServingStatus::Serving),
        // A learner is not ready.
        ("its pages of health", pages == [true, true, votes]),
        (
            "the members",
            listed.len() == view.members.len() && view.members.values().all(is_listed),
        ),
        ("its id", header.member_id == identity.node.0),
        (
            "the id of its cluster",
            header.cluster_id == identity.cluster.0,
        ),
        (
            "its revision",
            node.replica().revision().map(|revision| revision.0) == Some(header.revision),
        ),
        (
            "its term",
            [header.raft_term, status.raft_term] == [raft.current_term; 2],
        ),
        (
            "its leader",
            raft.current_leader.map(|leader| leader.0) == Some(status.leader),
        ),
        (
            "its last index",
            raft.last_log_index == Some(status.raft_index),
        ),
        (
            "its applied index",
            raft.last_applied.as_ref().map(|id| id.index) == Some(status.raft_applied_index),
        ),
        ("whether it votes", status.is_learner != votes),
        (
            "the size of its database",
            (1..=status.db_size).contains(&status.db_size_in_use),
        ),
    ];
    let wrong = compared.iter().find(|(_, agrees)| !agrees);
    wrong.map_or(Ok(()), |(what, _)| Err(*what))
}

/// The status of a page.
async fn get(mut channel: Channel, path: &str) -> Option<http::StatusCode> {
    let request = http::Request::get(path).body(Body::empty()).ok()?;
    Some(channel.call(request).await.ok()?.status())
}

/// Whether an entry of the list of members has the facts of a row of the member table.
fn describes(member: &api::Member, row: &Member) -> bool {
    let are_at = |urls: &[String], addresses: &[String]| {
        let mut pairs = urls.iter().zip(addresses);
        urls.len() == addresses.len() && pairs.all(|(url, address)| url.ends_with(address))
    };
    (member.id, &member.name) == (row.id, &row.name)
        && member.is_learner == (row.role() != Role::Voter)
        && are_at(&member.peer_ur_ls, &row.peer_addresses)
        && are_at(&member.client_ur_ls, &row.client_addresses)
}
