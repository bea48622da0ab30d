//! Brings this node's row of the member table up to date: after a start, and whenever the machine
//! gets another address.

use std::sync::Arc;
use std::time::Duration;

use tonic::Code;

use crate::node::context::NodeContext;
use crate::node::members::member_changes::MemberChanges;
use crate::proto::join::Description;
use crate::proto::store::Member;
use crate::runtime;

/// How often a node checks that the machine still has its address.
const ROUND: Duration = Duration::from_secs(1);

/// Announces this node, and does so again after each change of its peer addresses.
pub(crate) async fn run(node: Arc<NodeContext>, changes: Arc<MemberChanges>) {
    while announce(&node, &changes).await {
        // The row changes too, if the announcement of an earlier address commits late.
        while is_listed(&node) {
            runtime::next_round(ROUND).await;
            follow_address(&node).await;
        }
    }
}

fn is_listed(node: &NodeContext) -> bool {
    let view = node.members.view();
    let row = view.members.get(&node.identity().node);
    row.is_none_or(|row| row.peer_addresses == node.peer_port.addresses())
}

async fn follow_address(node: &NodeContext) {
    if node.peer_port.is_gone().await {
        node.peer_port
            .follow(&node.members.view(), node.identity().node)
            .await;
    }
}

/// Sends this node's configuration to the leader until the member table agrees with it. Returns
/// false if the cluster will never take that configuration.
async fn announce(node: &NodeContext, changes: &MemberChanges) -> bool {
    let timing = node.replica.timing();
    let mut has_failed = false;
    loop {
        follow_address(node).await;
        let view = node.members.view();
        let Some(row) = view.members.get(&node.identity().node) else {
            runtime::sleep(timing.request_timeout()).await;
            continue;
        };
        let wanted = changes.description(changes.failure_domain(), row.leaving);
        if is_announced(&wanted, row) {
            return true;
        }
        // The leader cannot reach a node that has moved, and the node may know an old leader.
        if has_failed || wanted.peer_addresses != row.peer_addresses {
            node.leader.search().await;
        }
        // A deposed leader waits for its own proposal, until a search finds its successor.
        let searches = async {
            loop {
                runtime::sleep(ROUND).await;
                node.leader.search().await;
            }
        };
        let described = tokio::select! {
            biased;
            described = changes.describe(wanted) => described,
            never = searches => never,
        };
        has_failed = described.is_err();
        match described {
            Ok(()) => {}
            // A retry with the same configuration would fail again.
            Err(status) if status.code() == Code::InvalidArgument => {
                tracing::warn!(
                    status = status.message(),
                    "the cluster does not take what this node says of itself"
                );
                return false;
            }
            Err(status) => tracing::debug!(status = status.message(), "an announcement failed"),
        }
        runtime::sleep(timing.floor() * 10).await;
    }
}

/// Whether the client addresses differ. The member table has none for a spare-only member.
fn has_moved(wanted: &Description, row: &Member) -> bool {
    !row.spare_only && row.client_addresses != wanted.client_addresses
}

fn is_announced(wanted: &Description, row: &Member) -> bool {
    row.peer_addresses == wanted.peer_addresses
        && !has_moved(wanted, row)
        && row.failure_domain == wanted.failure_domain
        && row.feature_level == wanted.feature_level
}
