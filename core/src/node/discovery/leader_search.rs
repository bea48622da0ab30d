//! Finds the leader and the other members when addresses or leaders have changed while this node
//! was away.
//!
//! Normally the leader contacts every member. It cannot reach a node that came back at another
//! address, and that node may know neither the leader nor the leader's address. So the node
//! contacts every member that it can reach: both sides tell the addresses that they know, and
//! voters say whom they follow.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::future::join_all;
use tonic::Request;

use super::known_members::KnownMembers;
use crate::ids::{LogIndex, NodeId};
use crate::membership::Role;
use crate::proto::join::{KnownAddresses, NodeAddresses};
use crate::raft::replica::Replica;

/// The most nodes whose addresses are read from one message: more than a cluster has voters and
/// standbys.
const MOST_NODES: usize = 128;

/// The leader that a voter named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Named {
    leader: NodeId,
    term: u64,
    /// The member view of this node at that time.
    view: LogIndex,
}

/// The leader as other voters name it.
///
/// Raft here keeps the leader of the last term that this node took part in. A node that is behind,
/// or that no other node can reach, takes no part in later terms, so it needs this second source.
pub(crate) struct LeaderHint {
    replica: Arc<Replica>,
    members: Arc<KnownMembers>,
    named: Mutex<Option<Named>>,
}

impl LeaderHint {
    pub(crate) fn new(replica: Arc<Replica>, members: Arc<KnownMembers>) -> Self {
        Self {
            replica,
            members,
            named: Mutex::default(),
        }
    }

    fn named(&self) -> MutexGuard<'_, Option<Named>> {
        self.named.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, leader: NodeId, term: u64) {
        let view = self.members.view().index;
        *self.named() = Some(Named { leader, term, view });
    }

    /// The leader: `known` to this node, unless a voter has named one of a later term.
    pub(crate) fn correct(&self, known: Option<NodeId>) -> Option<NodeId> {
        let term = self.replica.raft().map(|_| self.replica.term());
        newest(known, term, self.members.view().index, *self.named())
    }
}

/// Chooses between the leader that a node knows and the one that a voter named. A node without Raft
/// has no term, and knows the leader from its member view.
fn newest(
    known: Option<NodeId>,
    term: Option<u64>,
    view: LogIndex,
    named: Option<Named>,
) -> Option<NodeId> {
    let is_newer = |named: &Named| match term {
        _ if known.is_none() => true,
        Some(term) => named.term > term,
        None => named.view == view,
    };
    let named = named.filter(is_newer).map(|named| named.leader);
    named.or(known)
}

/// Contacts the other members.
pub(crate) struct LeaderSearch {
    replica: Arc<Replica>,
    members: Arc<KnownMembers>,
    hint: Arc<LeaderHint>,
    /// Where this node can be reached.
    own_addresses: Vec<String>,
}

impl LeaderSearch {
    pub(crate) fn new(
        replica: Arc<Replica>,
        members: Arc<KnownMembers>,
        hint: Arc<LeaderHint>,
        own_addresses: Vec<String>,
    ) -> Self {
        Self {
            replica,
            members,
            hint,
            own_addresses,
        }
    }

    fn me(&self) -> NodeId {
        self.replica.peers().identity().node
    }

    /// Tells every member that holds data where this node is, and learns where the others are.
    pub(crate) async fn exchange_addresses(&self) {
        let (peers, limit) = (
            self.replica.peers(),
            self.replica.timing().request_timeout(),
        );
        let asked = self.members.holders().into_iter().map(|node| async move {
            let mut request = Request::new(self.known_addresses());
            request.set_timeout(limit);
            let answer = peers.membership(node).exchange_addresses(request).await;
            if let Ok(answer) = answer {
                self.learn(node, answer.into_inner());
            }
        });
        join_all(asked).await;
    }

    /// Answers another node's question.
    pub(crate) fn answer(&self, from: NodeId, told: KnownAddresses) -> KnownAddresses {
        self.learn(from, told);
        self.known_addresses()
    }

    /// This node's addresses, and those of the members that hold data.
    fn known_addresses(&self) -> KnownAddresses {
        let own = NodeAddresses {
            node: self.me().0,
            peer_addresses: self.own_addresses.clone(),
        };
        let view = self.members.view();
        let others = self.members.holders().into_iter().map(|node| {
            let learned = self.members.shared().address_book().learned_of(node);
            let row = view.members.get(&node).filter(|_| learned.is_empty());
            NodeAddresses {
                node: node.0,
                peer_addresses: row.map_or(learned, |row| row.peer_addresses.clone()),
            }
        });
        KnownAddresses {
            nodes: std::iter::once(own).chain(others).collect(),
        }
    }

    /// Keeps addresses that the member table does not have. A spare is believed only what it says
    /// of itself.
    fn learn(&self, from: NodeId, told: KnownAddresses) {
        let view = self.members.view();
        let role = view.members.get(&from).map(|row| row.role);
        let holds_data = role
            .and_then(Role::from_stored)
            .is_some_and(Role::holds_data);
        for told in told.nodes.into_iter().take(MOST_NODES) {
            let node = NodeId(told.node);
            let Some(row) = view.members.get(&node) else {
                continue;
            };
            let is_news = row.peer_addresses != told.peer_addresses && node != self.me();
            if is_news && (node == from || holds_data) {
                let book = self.members.shared().address_book();
                book.learn(node, &told.peer_addresses);
            }
        }
    }

    /// Shows the member view of this node to the other voters, if it votes itself.
    ///
    /// A voter that was away may know only voters that are gone. It does not vote before it has
    /// learned of the new ones ([`RollbackCheck`](crate::raft::rollback_check::RollbackCheck)).
    pub(crate) async fn show_members(&self) {
        let view = self.members.newest_view();
        let voters = view.voters();
        if !voters.contains(&self.me()) {
            return;
        }
        let (peers, limit) = (
            self.replica.peers(),
            self.replica.timing().request_timeout(),
        );
        let others = voters.into_iter().filter(|node| *node != self.me());
        let shown = others.map(|node| {
            let mut request = Request::new(view.to_message());
            request.set_timeout(limit);
            async move { peers.membership(node).show(request).await }
        });
        let _taken = join_all(shown).await;
    }

    /// Asks the other voters whom they follow, and keeps the leader of the highest term.
    ///
    /// By an old view the leader may be a spare, from which this node accepts nothing, so that its
    /// view would stay old.
    pub(crate) async fn ask_who_leads(&self) {
        let (peers, limit) = (self.replica.peers(), self.replica.timing().election().1);
        let voters = self.members.view().voters();
        let others = voters.into_iter().filter(|node| *node != self.me());
        let asked = others.map(|node| peers.report(node, limit));
        let reports = join_all(asked).await.into_iter().flatten();
        let leaders = reports.map(|report| (report.term, NodeId(report.leader)));
        let others = leaders.filter(|(_, leader)| *leader != NodeId(0) && *leader != self.me());
        if let Some((term, leader)) = others.max() {
            self.hint.set(leader, term);
        }
    }

    /// Where this node says that it can be reached, for people.
    pub(crate) fn own_addresses(&self) -> String {
        self.own_addresses.join(" or ")
    }

    /// The other members and the addresses at which this node looks for them, for people.
    pub(crate) fn describe(&self) -> String {
        let view = self.members.view();
        let places = self.members.holders().into_iter().filter_map(|node| {
            let name = &view.members.get(&node)?.name;
            let addresses = self.members.shared().addresses_of(node).join(" or ");
            Some(format!("{name} at {addresses}"))
        });
        places.collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_a_voter_named_counts_until_this_node_knows_better() {
        let (old, new) = (NodeId(1), NodeId(2));
        let named = Some(Named {
            leader: new,
            term: 5,
            view: LogIndex(70),
        });
        let leader = |known, term| newest(known, term, LogIndex(70), named);
        assert_eq!(leader(None, Some(9)), Some(new));
        assert_eq!(leader(Some(old), Some(4)), Some(new));
        assert_eq!(leader(Some(old), Some(5)), Some(old));
        // A spare learns of a later leader with a later view.
        assert_eq!(leader(Some(old), None), Some(new));
        assert_eq!(newest(Some(old), None, LogIndex(71), named), Some(old));
        assert_eq!(newest(Some(old), Some(4), LogIndex(70), None), Some(old));
    }
}
