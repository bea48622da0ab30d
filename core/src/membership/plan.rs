//! The planner's response: one step, or the reason why there is none.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use super::role::Role;
use crate::ids::NodeId;
use crate::proto::store::Member;

/// The planner's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// Take this step, then ask again.
    Step(Step),
    /// There is nothing to do now.
    Wait(Reason),
}

/// One step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Finish a joint configuration that an earlier leader left behind.
    FinishJoint,
    /// Change the member table and Raft's membership in one log entry.
    ChangeRoles(RoleChange),
    /// Transfer leadership to another voter, because the leader is to lose its vote or lacks the
    /// signing key.
    TransferLeadership {
        /// The voter that should lead.
        to: NodeId,
        /// The change that the transfer prepares.
        why: Why,
    },
    /// Give this node the signing key. A standby needs it before it is promoted.
    HandOverSigner {
        /// The node.
        to: NodeId,
    },
    /// Remove these spares from the cluster in one batch.
    Remove {
        /// The nodes, in ascending order.
        nodes: Vec<NodeId>,
    },
}

/// Roles that change together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleChange {
    /// The new role of each node whose role changes.
    pub roles: BTreeMap<NodeId, Role>,
    /// All voters after the change.
    pub voters: BTreeSet<NodeId>,
    /// The reason for the change.
    pub why: Why,
}

/// The reason for a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Why {
    /// A voter is lost, far behind, or leaving, and a standby takes its place.
    Replace(NodeId),
    /// There are fewer voters than wanted.
    Grow,
    /// There are more voters than wanted.
    Shrink,
    /// A lost voter without a replacement is dropped, because it only raises the quorum.
    DropLost(NodeId),
    /// Voters share a failure domain although a standby is in another one.
    SpreadVoters,
    /// There are fewer standbys than wanted.
    FillStandbys,
    /// A standby has been gone for long, and a spare takes its place.
    ReplaceStandby(NodeId),
    /// A failure domain has no copy of the data.
    SpreadCopies,
    /// There are more standbys than wanted, or one that should not hold data.
    RetireStandby(NodeId),
    /// Another voter holds the signing key, and the leader does not.
    SignerElsewhere,
}

/// The reason why there is no step. Its details are for people.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(tag = "reason", rename_all = "snake_case")]
pub enum Reason {
    /// Everything is as it should be.
    Settled,
    /// This leader has not applied an entry of its own term yet. So it cannot know what its
    /// predecessor committed.
    LeaderIsNew,
    /// Too few voters are available, so no change can be committed.
    NoQuorum {
        /// Voters that respond and are caught up.
        alive: usize,
        /// Voters needed.
        needed: usize,
    },
    /// A voter is silent, but not long enough to count as lost.
    ConfirmingLoss {
        /// The voter.
        node: NodeId,
        /// How long until it counts as lost.
        #[serde(rename = "remaining_ms", serialize_with = "as_millis")]
        remaining: Duration,
    },
    /// A node that is wanted for a role has not been stable for long enough.
    Stabilising {
        /// The node.
        node: NodeId,
        /// How much longer the node must stay without a loss.
        #[serde(rename = "remaining_ms", serialize_with = "as_millis")]
        remaining: Duration,
        /// Earlier losses that lengthen the wait.
        flaps: u32,
    },
    /// A standby that is wanted as a voter has not caught up yet.
    CatchingUp {
        /// The standby.
        node: NodeId,
        /// Log entries behind.
        lag: Option<u64>,
    },
    /// A voter should be replaced, and no node can take its place.
    NoReplacement {
        /// The voter.
        node: NodeId,
        /// Whether it is lost. Otherwise it leaves, or is far behind.
        is_lost: bool,
    },
    /// A role has fewer nodes than wanted, and no node can take it.
    TooFewNodes {
        /// The role.
        role: Role,
        /// How many have it.
        have: usize,
        /// How many should.
        want: usize,
    },
    /// While a voter is down, the next step would lower the number of failures that the cluster
    /// survives.
    WouldWeaken {
        /// Failures survived now.
        now: usize,
        /// Failures that would be survived.
        then: usize,
    },
    /// The leader should give up its vote, but no other voter can lead.
    NobodyToLead,
}

fn as_millis<S: serde::Serializer>(span: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(u64::try_from(span.as_millis()).unwrap_or(u64::MAX))
}

fn seconds(span: Duration) -> String {
    format!("{:.1} s", span.as_secs_f64())
}

/// Formats a node for a text: by its name for people, by its id elsewhere.
type Naming<'a> = dyn Fn(NodeId) -> String + 'a;

fn by_id(node: NodeId) -> String {
    node.to_string()
}

/// Names nodes by the member table. A node that is not in the table is named by its id.
pub fn by_name(members: &[Member]) -> impl Fn(NodeId) -> String {
    move |node| {
        let row = members.iter().find(|row| row.id == node.0);
        row.map_or_else(|| node.to_string(), |row| row.name.clone())
    }
}

impl Why {
    /// The reason in words.
    #[must_use]
    pub fn text(&self, name: &Naming<'_>) -> String {
        match self {
            Self::Replace(node) => format!("replace voter {}", name(*node)),
            Self::Grow => "more voters".to_owned(),
            Self::Shrink => "fewer voters".to_owned(),
            Self::DropLost(node) => {
                format!("voter {} is lost and only raises the quorum", name(*node))
            }
            Self::SpreadVoters => "spread the voters over failure domains".to_owned(),
            Self::FillStandbys => "more standbys".to_owned(),
            Self::ReplaceStandby(node) => format!("replace standby {}", name(*node)),
            Self::SpreadCopies => "a copy in another failure domain".to_owned(),
            Self::RetireStandby(node) => format!("standby {} gives its copy up", name(*node)),
            Self::SignerElsewhere => "it holds the signing key".to_owned(),
        }
    }
}

impl Step {
    /// The step in words.
    #[must_use]
    pub fn text(&self, name: &Naming<'_>) -> String {
        match self {
            Self::FinishJoint => "finish the joint configuration".to_owned(),
            Self::ChangeRoles(change) => {
                let roles = change.roles.iter();
                let roles = roles.map(|(node, role)| format!("{} becomes {role}", name(*node)));
                let roles = roles.collect::<Vec<_>>().join(", ");
                format!("{roles} ({})", change.why.text(name))
            }
            Self::TransferLeadership { to, why } => {
                let then = match why {
                    Why::SignerElsewhere => "",
                    _ => "then: ",
                };
                format!(
                    "leadership goes to {} ({then}{})",
                    name(*to),
                    why.text(name)
                )
            }
            Self::HandOverSigner { to } => format!("the signing key goes to {}", name(*to)),
            Self::Remove { nodes } => {
                let nodes = nodes.iter().map(|node| name(*node));
                format!("remove {}", nodes.collect::<Vec<_>>().join(" "))
            }
        }
    }
}

impl Reason {
    /// The reason in words.
    #[must_use]
    pub fn text(&self, name: &Naming<'_>) -> String {
        match self {
            Self::Settled => "nothing to do".to_owned(),
            Self::LeaderIsNew => {
                "waiting until this leader has applied an entry of its own term".to_owned()
            }
            Self::NoQuorum { alive, needed } => {
                format!("no quorum: {alive} of the {needed} voters needed answer")
            }
            Self::ConfirmingLoss { node, remaining } => format!(
                "voter {} is silent; it counts as lost in {}",
                name(*node),
                seconds(*remaining)
            ),
            Self::Stabilising {
                node,
                remaining,
                flaps,
            } => {
                let lost = match flaps {
                    0 => String::new(),
                    flaps => format!("was lost {flaps} time(s) lately and "),
                };
                let (node, remaining) = (name(*node), seconds(*remaining));
                format!("node {node} {lost}has to be stable for another {remaining}")
            }
            Self::CatchingUp { node, lag } => match lag {
                Some(lag) => format!(
                    "standby {} is catching up, {lag} entries behind",
                    name(*node)
                ),
                None => format!(
                    "standby {} has not answered with its position yet",
                    name(*node)
                ),
            },
            Self::NoReplacement { node, is_lost } => format!(
                "voter {} {} and no node can take its place",
                name(*node),
                if *is_lost {
                    "is lost"
                } else {
                    "should give up its vote"
                }
            ),
            Self::TooFewNodes { role, have, want } => {
                format!("{have} of {want} {role}s: no node can take the role")
            }
            Self::WouldWeaken { now, then } => format!(
                "the next step would survive {then} failure(s) where the cluster now survives {now}, while a voter is down"
            ),
            Self::NobodyToLead => {
                "the leader should step aside and no other voter is fit to lead".to_owned()
            }
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text(&by_id))
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text(&by_id))
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Step(step) => write!(f, "step: {step}"),
            Self::Wait(reason) => write!(f, "wait: {reason}"),
        }
    }
}
