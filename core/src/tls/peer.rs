//! Authorization of a peer by the member view. The peer's certificate was verified before.
//!
//! # Who may lead
//!
//! A node has to follow a leader that it does not know yet, because only that leader sends the
//! entries that name it. So the certificate says whether its owner may vote and lead. Before a
//! standby is promoted, the leader hands it the signing key and issues it a new certificate with
//! that right. A spare never gets such a certificate.
//!
//! The right ends at each node when that node has applied the entry that makes the member a spare
//! or removes it. A node that does not apply this entry keeps accepting the old certificate. A
//! demoted voter also deletes the signing key and asks for a certificate without the right. This
//! gives no protection from a voter that lies. Such a voter could sign any certificate itself, and
//! Raft does not tolerate lying voters either.

use super::key::KeyHash;
use super::name::PeerIdentity;
use crate::ids::{ClusterId, Epoch, LogIndex, NodeId};
use crate::membership::{MemberView, Role};

/// The standing of an authenticated peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// A member in the member table. Its role says what it may do.
    Member,
    /// The peer was admitted at a log index that this node has not applied. A possible leader is
    /// let in, so that it can replicate its own admission.
    AheadOfUs,
}

/// The reason to reject a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerRefusal {
    /// The peer belongs to another cluster.
    #[error("node {node} belongs to cluster {theirs}, not to {ours}")]
    WrongCluster {
        /// The peer.
        node: NodeId,
        /// The peer's cluster.
        theirs: ClusterId,
        /// This node's epoch.
        ours: ClusterId,
    },
    /// The peer belongs to another epoch of the cluster.
    #[error("node {node} is of epoch {theirs}, the cluster is in {ours}")]
    WrongEpoch {
        /// The peer.
        node: NodeId,
        /// The peer's epoch.
        theirs: Epoch,
        /// This node's epoch.
        ours: Epoch,
    },
    /// The peer was removed from the cluster.
    #[error("node {0} was removed from the cluster")]
    Removed(NodeId),
    /// The peer is not in the member table, although this node has applied the index of its
    /// admission. So its row was deleted.
    #[error("node {0} is no member of the cluster")]
    Unknown(NodeId),
    /// The key of its certificate is not the one that it was admitted with.
    #[error("node {0} shows another key than the one it was admitted with")]
    WrongKey(NodeId),
    /// The peer joined with `--role spare`, which gives no access to the etcd API.
    #[error("node {0} joined with `--role spare`, which gives no access to the etcd API")]
    SpareOnly(NodeId),
}

/// Judges a peer by the member view.
///
/// A node that was cut off can come back only because it accepts peers that it does not know.
/// Without that, this could happen:
/// 1. A, B, C are voters; C is cut off.
/// 2. A and B admit D and make it a voter; A is removed; D leads.
/// 3. C returns. It knows only A, B, C. If it rejects D, it never receives the entries that name D.
pub fn judge(view: &MemberView, peer: &PeerIdentity) -> Result<Standing, PeerRefusal> {
    let node = peer.node;
    if peer.cluster != view.cluster {
        return Err(PeerRefusal::WrongCluster {
            node,
            theirs: peer.cluster,
            ours: view.cluster,
        });
    }
    if peer.epoch != view.epoch {
        return Err(PeerRefusal::WrongEpoch {
            node,
            theirs: peer.epoch,
            ours: view.epoch,
        });
    }
    if view.tombstones.contains_key(&node) {
        return Err(PeerRefusal::Removed(node));
    }
    match view.members.get(&node) {
        Some(member) if member.key_hash == peer.key.hash().0[..] => Ok(Standing::Member),
        Some(_) => Err(PeerRefusal::WrongKey(node)),
        None if peer.admitted > view.index => Ok(Standing::AheadOfUs),
        None => Err(PeerRefusal::Unknown(node)),
    }
}

/// Whether the open connection of a peer may stay. `is_trusted` says whether the view still trusts
/// the CA of the peer's certificate.
///
/// A stolen CA key can forge any claim, so a rotation ends the connections that rest on claims
/// alone. A member that may hold data has proved its admitted key, and its calls go on.
#[must_use]
pub fn may_stay(view: &MemberView, peer: &PeerIdentity, is_trusted: bool) -> bool {
    let row = view.members.get(&peer.node);
    judge(view, peer).is_ok() && (is_trusted || row.is_some_and(|row| !row.spare_only))
}

/// Whether a peer may use the etcd API. Only members in the table may. A spare-only member may not,
/// because its credentials must not change the control plane's keys.
pub fn judge_api_client(view: &MemberView, peer: &PeerIdentity) -> Result<(), PeerRefusal> {
    match (judge(view, peer)?, view.members.get(&peer.node)) {
        (Standing::Member, Some(row)) if row.spare_only => Err(PeerRefusal::SpareOnly(peer.node)),
        (Standing::Member, _) => Ok(()),
        (Standing::AheadOfUs, _) => Err(PeerRefusal::Unknown(peer.node)),
    }
}

/// Whether a peer that [`judge`] accepts may make the calls of a candidate and a leader.
#[must_use]
pub fn may_lead(view: &MemberView, peer: &PeerIdentity) -> bool {
    let row = view.members.get(&peer.node);
    match row.and_then(|row| Role::from_stored(row.role)) {
        Some(role) if role.votes() => true,
        // A standby gets the right before its promotion, and this node may not have applied the
        // promotion yet.
        Some(Role::Standby) => peer.votes > LogIndex(0),
        _ => peer.votes > view.index,
    }
}

/// The form of a key's hash in the member table.
#[must_use]
pub fn stored_hash(hash: KeyHash) -> bytes::Bytes {
    hash.0.to_vec().into()
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::CertificateDer;

    use super::*;
    use crate::proto::store;
    use crate::tls::PrivateKey;

    fn peer(node: u64, admitted: u64) -> PeerIdentity {
        PeerIdentity {
            cluster: ClusterId(1),
            epoch: Epoch(2),
            node: NodeId(node),
            admitted: LogIndex(admitted),
            votes: LogIndex(0),
            key: PrivateKey::from_seed([u8::try_from(node).unwrap(); 32]).public(),
        }
    }

    /// At index 50, with members 1 and 2 and a tombstone of 3.
    fn view() -> MemberView {
        let mut view =
            MemberView::empty(ClusterId(1), Epoch(2), vec![CertificateDer::from(vec![0])]);
        view.index = LogIndex(50);
        for id in [1, 2] {
            let key_hash = stored_hash(peer(id, 0).key.hash());
            view.members.insert(
                NodeId(id),
                store::Member {
                    id,
                    key_hash,
                    ..Default::default()
                },
            );
        }
        view.tombstones.insert(
            NodeId(3),
            store::Tombstone {
                id: 3,
                ..Default::default()
            },
        );
        view
    }

    #[test]
    fn members_are_welcome() {
        assert_eq!(judge(&view(), &peer(1, 5)), Ok(Standing::Member));
    }

    #[test]
    fn the_removed_are_refused_whatever_their_certificate_says() {
        for admitted in [5, 60] {
            assert_eq!(
                judge(&view(), &peer(3, admitted)),
                Err(PeerRefusal::Removed(NodeId(3)))
            );
        }
    }

    #[test]
    fn a_stranger_is_welcome_only_if_it_comes_from_the_future() {
        assert_eq!(
            judge(&view(), &peer(4, 50)),
            Err(PeerRefusal::Unknown(NodeId(4)))
        );
        assert_eq!(judge(&view(), &peer(4, 51)), Ok(Standing::AheadOfUs));
    }

    #[test]
    fn a_node_leads_by_its_role_or_by_a_promotion_that_is_not_applied_here() {
        let mut view = view();
        let leads = |view: &MemberView, node, votes| {
            let votes = LogIndex(votes);
            may_lead(
                view,
                &PeerIdentity {
                    votes,
                    ..peer(node, 51)
                },
            )
        };
        // The view is of index 50, and node 4 is not in it.
        assert!(!leads(&view, 4, 0), "it was never promoted");
        assert!(leads(&view, 4, 51), "it was promoted since");
        let mut set_role = |role: Role| {
            view.members.get_mut(&NodeId(1)).unwrap().role = role.to_stored().into();
            [0, 50, 51].map(|votes| leads(&view, 1, votes))
        };
        assert_eq!(set_role(Role::Voter), [true, true, true]);
        assert_eq!(set_role(Role::Standby), [false, true, true]);
        // Demoted as of this view. The old certificate's right has ended, but a later certificate's
        // right has not.
        assert_eq!(set_role(Role::Spare), [false, false, true]);
    }

    #[test]
    fn certificate_of_a_spare_only_member_does_not_open_the_etcd_api() {
        let mut view = view();
        assert_eq!(judge_api_client(&view, &peer(1, 5)), Ok(()));
        view.members.get_mut(&NodeId(1)).unwrap().spare_only = true;
        let refused = Err(PeerRefusal::SpareOnly(NodeId(1)));
        assert_eq!(judge_api_client(&view, &peer(1, 5)), refused);
    }

    #[test]
    fn a_dropped_ca_ends_the_connections_of_all_but_admitted_keys_that_may_hold_data() {
        let mut view = view();
        view.members.get_mut(&NodeId(2)).unwrap().spare_only = true;
        let stays =
            |node, admitted| [true, false].map(|ca| may_stay(&view, &peer(node, admitted), ca));
        assert_eq!(stays(1, 5), [true, true]);
        assert_eq!(stays(2, 5), [true, false]);
        assert_eq!(stays(3, 5), [false, false]);
        assert_eq!(stays(4, 51), [true, false]);
    }

    #[test]
    fn another_cluster_epoch_or_key_is_refused() {
        let elsewhere = PeerIdentity {
            cluster: ClusterId(9),
            ..peer(1, 5)
        };
        assert!(matches!(
            judge(&view(), &elsewhere),
            Err(PeerRefusal::WrongCluster { .. })
        ));
        for epoch in [1, 3] {
            let other = PeerIdentity {
                epoch: Epoch(epoch),
                ..peer(1, 5)
            };
            assert!(matches!(
                judge(&view(), &other),
                Err(PeerRefusal::WrongEpoch { .. })
            ));
        }
        let impostor = PeerIdentity {
            key: peer(2, 0).key,
            ..peer(1, 5)
        };
        assert_eq!(
            judge(&view(), &impostor),
            Err(PeerRefusal::WrongKey(NodeId(1)))
        );
    }
}
