//! Notices that this node is cut off from its cluster, in one direction or both, and that the
//! cluster went on without it.
//!
//! A node that was removed ends, as one that has left does. A node of an epoch before a recovery
//! ends Raft, so that old members form no second cluster. That lasts until its process ends: an
//! operator can undo a mistaken recovery, and each start asks again.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use crate::ids::NodeId;
use crate::join::standing::{Expulsion, expulsion, greet_holders};
use crate::membership::MemberView;
use crate::membership::status::ReceivedStatus;
use crate::node::context::NodeContext;
use crate::node::members::member_changes::MemberChanges;
use crate::node::members::role_transition::RoleTransition;
use crate::node::members::status_board::StatusBoard;
use crate::runtime::{self, watch};

/// How often a node checks that its leader responds.
const ROUND: Duration = Duration::from_secs(10);

/// The node logs a warning after this many rounds in which the leader did not reach it. One round
/// proves nothing: the node may have been away until a moment ago.
const ROUNDS_UNREACHED: u32 = 2;

/// Checks the leader once a round, and searches for it while it does not respond.
pub(crate) async fn run(
    node: Arc<NodeContext>,
    status: Arc<StatusBoard>,
    role: Arc<RoleTransition>,
    changes: Arc<MemberChanges>,
) {
    let me = node.identity().node;
    let (mut searching, mut unreached) = (false, 0);
    let mut expelled = ask(&node.members.view(), me).await;
    while expelled.is_none() {
        runtime::sleep(ROUND).await;
        // Raft may name a leader that has long stopped responding to this node.
        if let Ok(response) = status.status().await {
            if std::mem::take(&mut searching) {
                tracing::info!("the leader was found");
            }
            // A node with a failed disk acknowledges nothing, although the leader reaches it.
            let is_unreached =
                ReceivedStatus::parse(&response.json).is_lost(me) && !has_own_problem(&node);
            unreached = count_unreached(&node, unreached, is_unreached);
            if is_unreached {
                // The machine may still have its address, on a network that it has left.
                node.peer_port.follow(&node.members.view(), me).await;
                node.leader.search().await;
            }
            // The leader asks its lost members whether one of them was recovered alone.
            let names = status.lost();
            let mut lost = MemberView::clone(&node.members.view());
            lost.members.retain(|_, row| names.contains(&row.name));
            if let found @ Some(Expulsion::Recovered(_)) = ask(&lost, me).await {
                expelled = found;
            }
        } else if node.members.view().members.len() > 1 {
            if !has_own_problem(&node) && !std::mem::replace(&mut searching, true) {
                let places = places(&node);
                tracing::warn!(
                    "no leader answers; this node looks for {places}. If all of them have moved, start this \
                     node with --find-members and their new addresses"
                );
            }
            node.leader.search().await;
            expelled = ask(&node.members.view(), me).await;
        }
    }
    if let Some(Expulsion::Recovered(epoch)) = expelled {
        node.replica.problem().note_newer_epoch(epoch);
        role.stop_raft().await;
        tracing::error!(
            "the cluster was recovered without this node, and is in epoch {epoch} now: this node takes no writes. See `quorate status`"
        );
    } else {
        changes.note_removal();
    }
}

/// Whether this node's disk explains its silence, so that the network must not be blamed.
fn has_own_problem(node: &NodeContext) -> bool {
    node.record.holds_log() && node.replica.avoids_disk()
}

async fn ask(view: &MemberView, me: NodeId) -> Option<Expulsion> {
    expulsion(view, &greet_holders(view, me).await)
}

/// Counts the consecutive `rounds` in which the leader responded to this node and could not reach
/// it. Logs the beginning and the end of that condition.
fn count_unreached(node: &NodeContext, rounds: u32, is_lost: bool) -> u32 {
    if is_lost && rounds == ROUNDS_UNREACHED - 1 {
        let addresses = node.peer_port.addresses().join(" or ");
        tracing::warn!(
            "the leader answers this node but does not reach it at {addresses}. Is \
             --advertise-peer right, and does a firewall let the other members in?"
        );
    } else if !is_lost && rounds >= ROUNDS_UNREACHED {
        tracing::info!("the leader reaches this node again");
    }
    if is_lost { rounds.saturating_add(1) } else { 0 }
}

/// Sends this node's member view to the other voters, while this node votes and has no leader.
///
/// A voter that was away may know only voters that are gone. It does not vote before it has learned
/// of the new ones ([`RollbackCheck`](crate::raft::rollback::check::RollbackCheck)).
pub(crate) async fn show_view_to_voters(node: Arc<NodeContext>, has_leader: watch::Sender<bool>) {
    let mut has_leader = has_leader.subscribe();
    while has_leader.wait_for(|has_leader| !has_leader).await.is_ok() {
        let round = node.replica.rollback_check().timeout();
        let next = runtime::now() + round;
        let mut voters = node.members.newest_view().voters();
        if voters.remove(&node.identity().node) {
            let shown = join_all(voters.into_iter().map(|to| node.members.show_view(to)));
            let _sent_again = runtime::timeout(round, shown).await;
        }
        runtime::sleep(next.since(runtime::now())).await;
    }
}

/// The members that hold data and the addresses at which this node dials them, as text.
fn places(node: &NodeContext) -> String {
    let peers = node.replica.peers();
    let places = node.members.holders().into_iter().map(|member| {
        let addresses = peers.shared_view().addresses_of(member);
        format!("{} at {}", peers.name(member), addresses.join(" or "))
    });
    places.collect::<Vec<_>>().join(", ")
}
