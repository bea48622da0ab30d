//! How a node learns addresses that the member table lacks: from probes and their responses, and by
//! asking who is at the known addresses.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use crate::ids::NodeId;
use crate::membership::SharedView;
use crate::proto::join::NodeAddresses;
use crate::raft::rpc::peers::Peers;
use crate::raft::timing::config::LONGEST_ROUND_TRIP;
use crate::runtime;

/// The most nodes whose addresses are read from one message: more than a cluster has voters and
/// standbys.
const MOST_NODES: usize = 128;

/// The addresses that this node tells: its `own`, then those of the members that hold data.
pub(super) fn known(shared: &SharedView, own: &NodeAddresses) -> Vec<NodeAddresses> {
    let view = shared.get();
    let others = view.holders(NodeId(own.node)).into_iter().map(|node| {
        let learned = shared.address_book().learned_of(node);
        let row = view.members.get(&node).filter(|_| learned.is_empty());
        NodeAddresses {
            node: node.0,
            peer_addresses: row.map_or(learned, |row| row.peer_addresses.clone()),
        }
    });
    std::iter::once(own.clone()).chain(others).collect()
}

/// Learns which member is at each known address, because machines may have traded them. The `own`
/// addresses are left out. Returns the members that were found.
pub(super) async fn survey(peers: &Peers, own: &[String]) -> Vec<NodeId> {
    let (shared, view) = (peers.shared_view(), peers.view());
    let all = view
        .members
        .keys()
        .flat_map(|node| shared.addresses_of(*node));
    let all: BTreeSet<String> = all.filter(|address| !own.contains(address)).collect();
    let asked = all.into_iter().map(|address| async move {
        let node = runtime::timeout(LONGEST_ROUND_TRIP, peers.tls().identify(&address))
            .await
            .ok()??;
        shared.note_reached(node, &address);
        Some(node)
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Keeps the addresses that `from` has told the node `me` and that the member table lacks. A spare
/// is believed only about its own addresses.
pub(super) fn learn(shared: &SharedView, me: NodeId, from: NodeId, told: &[NodeAddresses]) {
    let view = shared.get();
    let holds_data = view.holders(me).contains(&from);
    for told in told.iter().take(MOST_NODES) {
        let node = NodeId(told.node);
        let row = view.members.get(&node);
        let is_news = row.is_some_and(|row| row.peer_addresses != told.peer_addresses);
        if is_news && node != me && (node == from || holds_data) {
            shared.address_book().learn(node, &told.peer_addresses);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::leader_table::tests::view;
    use super::*;

    fn at(node: u64, host: &str) -> NodeAddresses {
        NodeAddresses {
            node,
            peer_addresses: vec![format!("{host}:{node}")],
        }
    }

    #[test]
    fn a_spare_moves_only_itself_and_nobody_moves_the_receiver_or_a_stranger() {
        let told = [1, 2, 5, 6].map(|node| at(node, "moved"));
        for (from, believed) in [(3, vec![2, 5]), (4, vec![2, 5]), (5, vec![5]), (6, vec![])] {
            let shared = SharedView::new(view());
            learn(&shared, NodeId(1), NodeId(from), &told);
            let has_moved = |node: &u64| shared.address_book().learned_of(NodeId(*node)).len() == 1;
            let moved: Vec<u64> = (1..=6).filter(has_moved).collect();
            assert_eq!(moved, believed, "told by {from}");
        }
    }

    #[test]
    fn a_node_passes_on_learned_addresses_in_place_of_listed_ones() {
        let shared = SharedView::new(view());
        learn(&shared, NodeId(1), NodeId(2), &[at(2, "moved")]);
        let own = at(1, "own");
        let told = known(&shared, &own);
        assert_eq!(
            told,
            [own, at(2, "moved"), at(3, "listed"), at(4, "listed")]
        );
    }
}
