//! The member view that the tables of a state describe.

use crate::ids::{Epoch, NodeId};
use crate::membership::MemberView;
use crate::proto::store::IssuedCertificate;
use crate::state::Roster;

/// The view that a roster describes, for a node that knew `known`. `None` before the cluster's
/// first command.
pub(crate) fn view_of(
    roster: Roster,
    known: &MemberView,
    leader: Option<NodeId>,
) -> Option<MemberView> {
    let cluster = roster.cluster?;
    let mut keys = cluster.keys.unwrap_or_else(|| known.keys.clone());
    // Every member gets the view, and needs only the serial numbers that it has to refuse.
    let revoked = keys.issued.into_iter().filter(|issued| issued.revoked);
    let revoked = revoked.map(|issued| IssuedCertificate {
        serial: issued.serial,
        revoked: true,
        ..IssuedCertificate::default()
    });
    keys.issued = revoked.collect();
    let trusted = roster.trusted.iter().map(|der| der.to_vec().into());
    let members = roster.members.into_iter();
    let tombstones = roster.tombstones.into_iter();
    Some(MemberView {
        epoch: Epoch(cluster.epoch),
        index: roster.applied,
        leader,
        members: members.map(|row| (NodeId(row.id), row)).collect(),
        tombstones: tombstones.map(|row| (NodeId(row.id), row)).collect(),
        // With a view that trusts no CA, the node could never receive a better one.
        trusted: match roster.trusted.is_empty() {
            true => known.trusted.clone(),
            false => trusted.collect(),
        },
        keys,
        kubernetes: cluster.kubernetes,
        cluster: known.cluster,
    })
}
