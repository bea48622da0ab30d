//! Translates between the roles of the member table and Raft's membership.

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::NodeId;
use crate::membership::plan::{RoleChange, Why};
use crate::membership::role::Role;
use crate::proto::store;
use crate::raft::types::StoredMembership;

/// Finds a role in the member table that Raft's membership lacks, and returns the change that makes
/// the membership match the table. This happens when a step was interrupted before it became a log
/// entry, or when the very first node has just been added to the table.
pub(super) fn repair(
    members: &[store::Member],
    membership: &StoredMembership,
) -> Option<RoleChange> {
    // Only a standby can be missing. Voters change in the same entry as the table, so they never
    // differ.
    let in_raft: BTreeSet<NodeId> = membership
        .membership()
        .nodes()
        .map(|(node, _)| *node)
        .collect();
    let voters: BTreeSet<NodeId> = membership.membership().voter_ids().collect();
    let missing = members.iter().find(|member| {
        member.role == i32::from(store::Role::Standby) && !in_raft.contains(&NodeId(member.id))
    })?;
    let roles = BTreeMap::from([(NodeId(missing.id), Role::Standby)]);
    Some(RoleChange {
        roles,
        voters,
        why: Why::FillStandbys,
    })
}

pub(super) fn role_message(roles: &BTreeMap<NodeId, Role>) -> store::RoleChange {
    let role = |(node, role): (&NodeId, &Role)| store::MemberRole {
        id: node.0,
        role: role.to_stored().into(),
    };
    store::RoleChange {
        roles: roles.iter().map(role).collect(),
    }
}

/// The standbys that Raft shall have once `change` is done.
pub(super) fn standbys_after(members: &[store::Member], change: &RoleChange) -> BTreeSet<NodeId> {
    let role_of = |member: &store::Member| {
        let node = NodeId(member.id);
        change
            .roles
            .get(&node)
            .copied()
            .or_else(|| Role::from_stored(member.role))
            .map(|role| (node, role))
    };
    let standbys = members
        .iter()
        .filter_map(role_of)
        .filter(|(_, role)| *role == Role::Standby);
    standbys.map(|(node, _)| node).collect()
}

/// The roles that a joint configuration leads to: its last set are the voters, and all other
/// receivers of the log are standbys.
pub(super) fn roles_after(
    members: &[store::Member],
    membership: &StoredMembership,
    voters: &BTreeSet<NodeId>,
) -> store::RoleChange {
    let in_raft: BTreeSet<NodeId> = membership
        .membership()
        .nodes()
        .map(|(node, _)| *node)
        .collect();
    let role = |node: &NodeId| {
        if voters.contains(node) {
            Role::Voter
        } else {
            Role::Standby
        }
    };
    let known = in_raft
        .into_iter()
        .filter(|node| members.iter().any(|member| member.id == node.0));
    role_message(&known.map(|node| (node, role(&node))).collect())
}
