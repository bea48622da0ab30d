//! The member view: members, roles, addresses, removed ids and trusted CAs as of one log index.
//!
//! Nodes with a state database derive the view from their state. A spare has no state, so the
//! leader sends it the view. Every node keeps its newest view on disk, to find the cluster after a
//! restart. A view takes a few kilobytes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use prost::Message;
use rustls::pki_types::CertificateDer;

use super::address_book::AddressBook;
use super::role::Role;
use crate::ids::{ClusterId, Epoch, LogIndex, NodeId};
use crate::proto::{join, store};
use crate::runtime::watch;

/// The members of a cluster as of one log index.
#[derive(Clone, Debug, PartialEq)]
pub struct MemberView {
    /// The cluster.
    pub cluster: ClusterId,
    /// The epoch of the cluster.
    pub epoch: Epoch,
    /// The view includes all entries up to this log index.
    pub index: LogIndex,
    /// The leader, as the author of the view knew it.
    pub leader: Option<NodeId>,
    /// Every member.
    pub members: BTreeMap<NodeId, store::Member>,
    /// Removed nodes whose certificates may still be valid.
    pub tombstones: BTreeMap<NodeId, store::Tombstone>,
    /// The certificates of the CAs that members trust.
    pub trusted: Vec<CertificateDer<'static>>,
    /// The CAs that sign, their rotation, and the revoked certificates of clients.
    pub keys: store::Keys,
    /// The facts about Kubernetes. `None` in a cluster that is only a datastore.
    pub kubernetes: Option<store::Kubernetes>,
}

/// The reason why a view cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ViewError {
    /// The bytes are not a view.
    #[error("the member view is damaged")]
    Malformed,
    /// The view names no cluster, or no CA to trust.
    #[error("the member view names no {0}")]
    Incomplete(&'static str),
}

impl MemberView {
    /// The name of a member, for people. An unknown member has its id instead.
    #[must_use]
    pub fn name(&self, node: NodeId) -> String {
        let row = self.members.get(&node);
        row.map_or_else(|| node.to_string(), |row| row.name.clone())
    }

    /// The voters.
    #[must_use]
    pub fn voters(&self) -> BTreeSet<NodeId> {
        let voter = i32::from(store::Role::Voter);
        let voters = self.members.values().filter(|row| row.role == voter);
        voters.map(|row| NodeId(row.id)).collect()
    }

    /// The members besides `me` that hold data: the leader first, then voters, then standbys.
    #[must_use]
    pub fn holders(&self, me: NodeId) -> Vec<NodeId> {
        let ranked = self.members.iter().filter_map(|(&node, row)| {
            let role = Role::from_stored(row.role).filter(|role| role.holds_data())?;
            (node != me).then_some((self.leader != Some(node), role, node))
        });
        let ranked: BTreeSet<_> = ranked.collect();
        ranked.into_iter().map(|(_, _, node)| node).collect()
    }

    /// The view of a joiner, which knows only the cluster and its CAs.
    #[must_use]
    pub fn empty(cluster: ClusterId, epoch: Epoch, trusted: Vec<CertificateDer<'static>>) -> Self {
        Self {
            cluster,
            epoch,
            index: LogIndex(0),
            leader: None,
            members: BTreeMap::new(),
            tombstones: BTreeMap::new(),
            trusted,
            keys: store::Keys::default(),
            kubernetes: None,
        }
    }

    /// The first view of a cluster, whose only member has created the CAs.
    #[must_use]
    pub fn first(
        cluster: ClusterId,
        epoch: Epoch,
        cas: store::Authorities,
        member: store::Member,
    ) -> Self {
        let mut view = Self::empty(cluster, epoch, vec![cas.members.to_vec().into()]);
        view.keys.current = Some(cas);
        view.keys.holders.push(member.id);
        view.members.insert(NodeId(member.id), member);
        view
    }

    /// The certificate of the CA that signs for the client port. Empty if it is unknown.
    #[must_use]
    pub fn client_ca(&self) -> bytes::Bytes {
        let current = self.keys.current.as_ref();
        current.map(|cas| cas.clients.clone()).unwrap_or_default()
    }

    /// Whether this view should replace `other`: it is of the same cluster, and newer.
    #[must_use]
    pub fn supersedes(&self, other: &Self) -> bool {
        self.cluster == other.cluster && (self.epoch, self.index) > (other.epoch, other.index)
    }

    /// The members' addresses, the leader's first. A node tries them in this order to find its
    /// cluster.
    #[must_use]
    pub fn peer_addresses(&self) -> Vec<(NodeId, String)> {
        let leader_first = |member: &&store::Member| Some(NodeId(member.id)) != self.leader;
        let mut members: Vec<&store::Member> = self.members.values().collect();
        members.sort_by_key(leader_first);
        let addresses = members.iter().flat_map(|member| {
            member
                .peer_addresses
                .iter()
                .map(|address| (NodeId(member.id), address.clone()))
        });
        addresses.collect()
    }

    /// The message to send.
    #[must_use]
    pub fn to_message(&self) -> join::MemberView {
        join::MemberView {
            cluster: self.cluster.0,
            epoch: self.epoch.0,
            index: self.index.0,
            leader: self.leader.map_or(0, |leader| leader.0),
            members: self.members.values().cloned().collect(),
            tombstones: self.tombstones.values().cloned().collect(),
            trusted_cas: self
                .trusted
                .iter()
                .map(|certificate| certificate.to_vec().into())
                .collect(),
            keys: Some(self.keys.clone()),
            kubernetes: self.kubernetes.clone(),
        }
    }

    /// Reads a received message.
    pub fn from_message(message: join::MemberView) -> Result<Self, ViewError> {
        if message.cluster == 0 {
            return Err(ViewError::Incomplete("cluster"));
        }
        if message.trusted_cas.is_empty() {
            return Err(ViewError::Incomplete("trusted CA"));
        }
        Ok(Self {
            cluster: ClusterId(message.cluster),
            epoch: Epoch(message.epoch),
            index: LogIndex(message.index),
            leader: (message.leader != 0).then_some(NodeId(message.leader)),
            members: message
                .members
                .into_iter()
                .map(|member| (NodeId(member.id), member))
                .collect(),
            tombstones: message
                .tombstones
                .into_iter()
                .map(|tombstone| (NodeId(tombstone.id), tombstone))
                .collect(),
            trusted: message
                .trusted_cas
                .into_iter()
                .map(|der| CertificateDer::from(der.to_vec()))
                .collect(),
            keys: message.keys.unwrap_or_default(),
            kubernetes: message.kubernetes,
        })
    }

    /// The form on disk.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.to_message().encode_to_vec()
    }

    /// Reads the form on disk.
    pub fn decode(bytes: &[u8]) -> Result<Self, ViewError> {
        let message = join::MemberView::decode(bytes).map_err(|_| ViewError::Malformed)?;
        Self::from_message(message)
    }
}

/// The newest view of a node. All parts that authorize or dial share it.
#[derive(Clone)]
pub struct SharedView(watch::Sender<Arc<MemberView>>, AddressBook);

impl fmt::Debug for SharedView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SharedView").field(&self.get()).finish()
    }
}

impl SharedView {
    /// Starts with `view`.
    #[must_use]
    pub fn new(view: MemberView) -> Self {
        Self::with_addresses(view, AddressBook::default())
    }

    /// Starts with `view`, and with a book of addresses that the view does not list.
    #[must_use]
    pub fn with_addresses(view: MemberView, addresses: AddressBook) -> Self {
        Self(watch::channel(Arc::new(view)).0, addresses)
    }

    /// Addresses that the view does not list, although a member may be reached there.
    #[must_use]
    pub fn address_book(&self) -> &AddressBook {
        &self.1
    }

    /// Keeps the address at which `node` has responded, if the view does not list it.
    pub fn note_reached(&self, node: NodeId, address: &str) {
        let view = self.get();
        let row = view.members.get(&node);
        if row.is_some_and(|row| row.peer_addresses.iter().all(|listed| listed != address)) {
            self.1.learn(node, &[address.to_owned()]);
        }
    }

    /// Every address at which `node` may be reached.
    #[must_use]
    pub fn addresses_of(&self, node: NodeId) -> Vec<String> {
        let view = self.get();
        let row = view.members.get(&node);
        let listed = row.map_or(&[][..], |row| &row.peer_addresses);
        self.1.candidates(node, listed)
    }

    /// The newest view.
    #[must_use]
    pub fn get(&self) -> Arc<MemberView> {
        Arc::clone(&self.0.borrow())
    }

    /// Replaces the view if `view` is newer. Returns whether it did.
    pub fn offer(&self, view: MemberView) -> bool {
        self.0.send_if_modified(|current| {
            let newer = view.supersedes(current);
            if newer {
                *current = Arc::new(view);
            }
            newer
        })
    }

    /// Takes the index from a view of a history that the cluster has lost, so that any view of
    /// the cluster replaces it.
    pub fn devalue(&self) {
        self.0.send_if_modified(|current| {
            Arc::make_mut(current).index = LogIndex(0);
            false
        });
    }

    /// A receiver of all newer views.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<MemberView>> {
        self.0.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(epoch: u64, index: u64) -> MemberView {
        let trusted = vec![CertificateDer::from(vec![1, 2, 3])];
        MemberView {
            index: LogIndex(index),
            ..MemberView::empty(ClusterId(1), Epoch(epoch), trusted)
        }
    }

    #[test]
    fn views_only_move_forward() {
        let shared = SharedView::new(view(1, 10));
        assert!(!shared.offer(view(1, 10)));
        assert!(!shared.offer(view(1, 9)));
        assert!(shared.offer(view(1, 11)));
        assert!(
            shared.offer(view(2, 3)),
            "a new life of the cluster counts its own indexes"
        );
        assert!(!shared.offer(view(1, 99)));
        assert!(
            !shared.offer(MemberView {
                cluster: ClusterId(2),
                ..view(9, 9)
            }),
            "another cluster's view"
        );
    }

    #[test]
    fn a_view_survives_the_disk() {
        let mut original = view(3, 7);
        original.leader = Some(NodeId(5));
        original.members.insert(
            NodeId(5),
            store::Member {
                id: 5,
                name: "five".to_owned(),
                ..Default::default()
            },
        );
        original.tombstones.insert(
            NodeId(4),
            store::Tombstone {
                id: 4,
                ..Default::default()
            },
        );
        assert_eq!(MemberView::decode(&original.encode()), Ok(original));
    }

    #[test]
    fn a_view_without_trust_is_refused() {
        assert_eq!(
            MemberView::decode(&[]),
            Err(ViewError::Incomplete("cluster"))
        );
        let untrusting = MemberView {
            trusted: Vec::new(),
            ..view(1, 1)
        };
        assert_eq!(
            MemberView::decode(&untrusting.encode()),
            Err(ViewError::Incomplete("trusted CA"))
        );
        assert_eq!(MemberView::decode(&[0xff]), Err(ViewError::Malformed));
    }

    #[test]
    fn the_leader_is_asked_first() {
        let mut view = view(1, 1);
        for id in [1, 2, 3] {
            let address = format!("10.0.0.{id}:7400");
            view.members.insert(
                NodeId(id),
                store::Member {
                    id,
                    peer_addresses: vec![address],
                    ..Default::default()
                },
            );
        }
        view.leader = Some(NodeId(2));
        let order: Vec<u64> = view
            .peer_addresses()
            .iter()
            .map(|(node, _)| node.0)
            .collect();
        assert_eq!(order, [2, 1, 3]);
    }
}
