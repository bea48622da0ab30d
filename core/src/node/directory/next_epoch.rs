//! The commands with which a recovery begins the cluster's next epoch.

use crate::ids::{Epoch, NodeId};
use crate::join::Token;
use crate::proto::store::command::Body;
use crate::proto::store::{
    self, Member, MemberAdmit, MemberRole, Recovery, Role, RoleChange, TokenAdd,
};
use crate::runtime::{self, WallTime};
use crate::tls::PrivateKey;

/// A random number below this is added to the epoch, so that two survivors which are recovered
/// independently reject one another.
const EPOCH_SPREAD: u64 = 1 << 20;

/// The survivor as the only member of the next epoch.
pub(crate) struct Successor {
    pub(crate) node: NodeId,
    pub(crate) key: PrivateKey,
    /// The survivor's new row of the member table, if it has a new id.
    pub(crate) admitted: Option<Member>,
}

fn random_below(limit: u64) -> u64 {
    let mut bytes = [0; 8];
    runtime::secret(&mut bytes);
    u64::from_le_bytes(bytes) % limit
}

/// An epoch after `known`, drawn at random: another survivor of the same cluster draws another one.
pub(crate) fn epoch_after(known: u64) -> Epoch {
    Epoch(known + 1 + random_below(EPOCH_SPREAD))
}

/// Begins the epoch, without all members but `survivor`. The revision grows by `revision_bump`.
pub(crate) fn recovery(
    epoch: Epoch,
    revision_bump: i64,
    survivor: NodeId,
    members: &[Member],
    now: WallTime,
) -> Body {
    let lost = members
        .iter()
        .map(|row| row.id)
        .filter(|id| *id != survivor.0);
    Body::Recovery(Recovery {
        epoch: epoch.0,
        revision_bump,
        lost_nodes: lost.collect(),
        at_ms: now.millis(),
    })
}

/// Makes the survivor a voter, and adds the token with which the others come back.
pub(crate) fn admission(
    successor: &Successor,
    token: &Token,
    others: u32,
    expires: WallTime,
    now: WallTime,
) -> Vec<Body> {
    let id: bytes::Bytes = token.id().0.to_vec().into();
    let own_use = u32::from(successor.admitted.is_some());
    let add = Body::TokenAdd(TokenAdd {
        token: Some(store::Token {
            id: id.clone(),
            public_key: token.public_key().0.to_vec().into(),
            uses_left: others.saturating_add(own_use),
            expires_at_ms: expires.millis(),
            created_by: "recover".to_owned(),
            ..store::Token::default()
        }),
        at_ms: now.millis(),
    });
    let admit = successor.admitted.clone().map(|member| {
        Body::MemberAdmit(MemberAdmit {
            member: Some(member),
            token_id: id,
            at_ms: now.millis(),
        })
    });
    let vote = Body::RoleChange(RoleChange {
        roles: vec![MemberRole {
            id: successor.node.0,
            role: Role::Voter.into(),
        }],
    });
    std::iter::once(add).chain(admit).chain([vote]).collect()
}
