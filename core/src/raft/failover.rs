//! When a follower stops waiting for a call to its leader.
//!
//! A dead machine sends no reset, and keepalive needs three times as long as an election. So a
//! call ends with its leader's term, and not with its connection.

use super::rpc::peers::Peers;
use super::types::NodeRaft;
use crate::ids::NodeId;
use crate::proto::peer::RecallRequest;
use crate::runtime;

/// A call is slow after this many heartbeat intervals.
const SLOW: u32 = 2;
/// A node is silent if a probe takes this many heartbeat intervals.
const SILENT: u32 = 8;

/// Completes when another node than `leader` leads. A read may then be sent again.
pub(super) async fn replaced(raft: &NodeRaft, peers: &Peers, leader: NodeId) {
    while raft.current_leader().await.is_none_or(|it| it == leader) {
        runtime::sleep(peers.pace().timing().heartbeat()).await;
    }
}

/// Completes when `leader` is replaced and silent. A write waits for both, because a leader that
/// has handed its role over still tells the outcome.
pub(super) async fn lost(raft: &NodeRaft, peers: &Peers, leader: NodeId) {
    loop {
        let heartbeat = peers.pace().timing_to(leader).heartbeat();
        runtime::sleep(heartbeat * SLOW).await;
        let is_lost = async {
            runtime::sleep(heartbeat * SILENT).await;
            replaced(raft, peers, leader).await;
        };
        let (mut client, route) = (peers.client(leader), Some(peers.route(leader)));
        tokio::select! {
            biased;
            _ = Box::pin(client.recall(RecallRequest { route, memory: None })) => {}
            () = is_lost => return,
        }
    }
}
