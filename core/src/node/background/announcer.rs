//! Brings this node's row of the member table up to date after a start: its addresses may have
//! changed since it last ran.

use std::sync::Arc;

use tonic::Code;

use crate::node::context::NodeContext;
use crate::node::members::member_changes::MemberChanges;
use crate::proto::join::Description;
use crate::proto::store::Member;
use crate::runtime;

/// Sends this node's configuration to the leader until the member table agrees with it.
pub(crate) async fn run(node: Arc<NodeContext>, changes: Arc<MemberChanges>) {
    let timing = node.replica.timing();
    let mut has_failed = false;
    loop {
        let view = node.members.view();
        let Some(row) = view.members.get(&node.identity().node) else {
            runtime::sleep(timing.request_timeout()).await;
            continue;
        };
        let wanted = changes.description(changes.failure_domain(), row.leaving);
        if is_announced(&wanted, row) {
            return;
        }
        // The leader cannot reach a node that has moved, and the node may know an old leader.
        if has_failed || wanted.peer_addresses != row.peer_addresses {
            node.leader.search().await;
        }
        let described = changes.describe(wanted).await;
        has_failed = described.is_err();
        match described {
            Ok(()) => {}
            // A retry with the same configuration would fail again.
            Err(status) if status.code() == Code::InvalidArgument => {
                return tracing::warn!(
                    status = status.message(),
                    "the cluster does not take what this node says of itself"
                );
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
