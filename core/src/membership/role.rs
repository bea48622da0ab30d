//! The roles of a node, what each holds, and the allowed changes.

use std::fmt;

use crate::ids::NodeId;
use crate::proto::store;

/// A node's role in the cluster.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Holds the data and votes.
    Voter,
    /// Holds the data and does not vote. In Raft it is a learner. It can replace a lost voter.
    Standby,
    /// Holds only its identity and the member view, and forwards every request.
    Spare,
    /// Votes and holds log positions but no data. No node has this role yet. It exists so that no
    /// code counts it as a copy of the data.
    Witness,
}

/// A change of role that is not allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a {from} does not become a {to} in one step")]
pub struct IllegalMove {
    /// The present role.
    pub from: Role,
    /// The wanted role.
    pub to: Role,
}

impl Role {
    /// All roles, the most responsible first.
    pub const ALL: [Self; 4] = [Self::Voter, Self::Standby, Self::Spare, Self::Witness];

    /// Whether it counts towards a quorum.
    #[must_use]
    pub fn votes(self) -> bool {
        matches!(self, Self::Voter | Self::Witness)
    }

    /// Whether it holds a copy of the data.
    #[must_use]
    pub fn holds_data(self) -> bool {
        matches!(self, Self::Voter | Self::Standby)
    }

    /// Whether it is in Raft's membership. A spare is not, because Raft would replicate to it.
    #[must_use]
    pub fn receives_log(self) -> bool {
        self != Self::Spare
    }

    /// Checks a change of role. A node gains data one role at a time, so that only a node that can
    /// follow the log ever votes. A node gives data up one role at a time, so that a voter that was
    /// merely slow keeps its data.
    ///
    /// ```text
    ///   spare ⇄ standby ⇄ voter          witness: no change leads to or from it yet
    /// ```
    pub fn check_move(self, to: Self) -> Result<(), IllegalMove> {
        use Role::{Spare, Standby, Voter};
        match (self, to) {
            (Spare, Standby) | (Standby, Voter) | (Voter, Standby) | (Standby, Spare) => Ok(()),
            (from, to) => Err(IllegalMove { from, to }),
        }
    }

    /// The form in the member table.
    #[must_use]
    pub fn to_stored(self) -> store::Role {
        match self {
            Self::Voter => store::Role::Voter,
            Self::Standby => store::Role::Standby,
            Self::Spare => store::Role::Spare,
            Self::Witness => store::Role::Witness,
        }
    }

    /// Reads the form in the member table. `None` for a role that this version does not know.
    #[must_use]
    pub fn from_stored(role: i32) -> Option<Self> {
        match store::Role::try_from(role).ok()? {
            store::Role::Voter => Some(Self::Voter),
            store::Role::Standby => Some(Self::Standby),
            store::Role::Spare => Some(Self::Spare),
            store::Role::Witness => Some(Self::Witness),
            store::Role::Unspecified => None,
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Voter => "voter",
            Self::Standby => "standby",
            Self::Spare => "spare",
            Self::Witness => "witness",
        })
    }
}

/// The roles that the operator allows a node to take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty {
    /// Any role that the planner assigns.
    Any,
    /// Only a spare.
    SpareOnly,
    /// The member gives up its role step by step, and is removed as a spare.
    Leaving,
}

/// Whether a node has the CA's signing key. Every voter needs it, because a leader without it
/// cannot admit members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signer {
    /// The node has confirmed that the key is on its disk.
    Held,
    /// The node has not confirmed the key.
    Missing,
}

/// A member's row of the member table, as the planner uses it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberFacts {
    /// The member's id.
    pub id: NodeId,
    /// The member's role in the member table.
    pub role: Role,
    /// Nodes with equal strings are expected to fail together.
    pub failure_domain: String,
    /// The roles that it may take.
    pub duty: Duty,
    /// Whether it holds the signing key.
    pub signer: Signer,
}

impl MemberFacts {
    /// Reads a row of the member table. `None` when this version does not know the role.
    #[must_use]
    pub fn from_stored(member: &store::Member, signer: Signer) -> Option<Self> {
        Some(Self {
            id: NodeId(member.id),
            role: Role::from_stored(member.role)?,
            failure_domain: member.failure_domain.clone(),
            duty: match (member.leaving, member.spare_only) {
                (true, _) => Duty::Leaving,
                (false, true) => Duty::SpareOnly,
                (false, false) => Duty::Any,
            },
            signer,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_moves_is_a_line_without_shortcuts() {
        let legal: Vec<String> = Role::ALL
            .iter()
            .flat_map(|from| Role::ALL.iter().map(move |to| (from, to)))
            .filter(|(from, to)| from.check_move(**to).is_ok())
            .map(|(from, to)| format!("{from}>{to}"))
            .collect();
        assert_eq!(
            legal,
            [
                "voter>standby",
                "standby>voter",
                "standby>spare",
                "spare>standby"
            ]
        );
    }

    #[test]
    fn a_witness_votes_and_is_no_copy() {
        assert!(Role::Witness.votes());
        assert!(!Role::Witness.holds_data());
    }

    #[test]
    fn stored_roles_come_back_and_unknown_ones_are_refused() {
        for role in Role::ALL {
            assert_eq!(Role::from_stored(role.to_stored() as i32), Some(role));
        }
        assert_eq!(Role::from_stored(0), None);
        assert_eq!(Role::from_stored(77), None);
    }
}
