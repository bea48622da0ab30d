//! Compares what a node holds in memory with its database. Equal digests of the databases say
//! nothing about the copies from which a node serves.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate::ids::{LeaseId, NodeId};
use quorate::node::NodeHandle;
use quorate::proto::store::{Member, Role};
use quorate::state::{Reader, StateError};

use super::Cluster;
use super::requests::TIMEOUT;
use crate::engine::Engine;
use crate::liveness::NotYet;

impl<E: Engine> Cluster<'_, E> {
    /// Checks every node that has a database. Memory may lag for a moment, so only a cluster at
    /// rest has to pass.
    pub(super) fn memory_agrees(&mut self) -> Result<(), NotYet> {
        for host in self.nodes.clone() {
            let Some(node) = self.inner(host) else {
                continue;
            };
            let compared = self.world.run(host, TIMEOUT, difference(node));
            if let Some(what) = compared.unwrap_or(Some("its state")) {
                return Err(NotYet::MemoryDiffers(host, what));
            }
        }
        Ok(())
    }
}

/// The first thing in a node's memory that its database does not confirm.
async fn difference(node: Arc<NodeHandle>) -> Option<&'static str> {
    let view = node.view().get();
    let role = view.members.get(&node.identity().node).map(Member::role);
    if node.holds_log() != matches!(role, Some(Role::Voter | Role::Standby)) {
        return Some("its own role");
    }
    if !node.holds_log() {
        return None;
    }
    let leases = match node.replica().leads() {
        true => Some(BTreeSet::from_iter(
            node.counted_leases().await.unwrap_or_default(),
        )),
        false => None,
    };
    match node.replica().readers().await {
        Ok(Some(readers)) => readers
            .with(|reader| compare(&node, leases, reader))
            .unwrap_or(Some("its state")),
        _ => Some("its state"),
    }
}

/// `leases` are those whose time the node counts, if it leads.
fn compare(
    node: &NodeHandle,
    leases: Option<BTreeSet<LeaseId>>,
    database: &Reader,
) -> Result<Option<&'static str>, StateError> {
    let (replica, view, roster) = (node.replica(), node.view().get(), database.roster()?);
    let members = roster
        .members
        .iter()
        .map(|row| (NodeId(row.id), row.clone()));
    let removed = roster
        .tombstones
        .iter()
        .map(|row| (NodeId(row.id), row.clone()));
    let standbys = roster
        .members
        .iter()
        .filter(|row| row.role() == Role::Standby);
    let standbys: BTreeSet<NodeId> = standbys.map(|row| NodeId(row.id)).collect();
    let learners = replica
        .membership()
        .map(|raft| raft.membership().learner_ids().collect());
    let stored = database.leases()?.iter().map(|lease| lease.id).collect();
    let own = view.members.get(&node.identity().node);
    let compared = [
        ("its leases", leases.is_none_or(|leases| leases == stored)),
        (
            "its addresses",
            own.is_some_and(|row| row.peer_addresses == node.peer_addresses()),
        ),
        (
            "its revision",
            replica.revision() == Some(database.revisions()?.current),
        ),
        (
            "its users and their rights",
            *replica.auth() == database.auth()?,
        ),
        ("its view of the members", view.members == members.collect()),
        (
            "its view of removed members",
            view.tombstones == removed.collect(),
        ),
        ("the learners of its Raft", learners == Some(standbys)),
    ];
    Ok(compared
        .iter()
        .find(|(_, agrees)| !agrees)
        .map(|(what, _)| *what))
}
