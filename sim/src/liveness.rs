//! Whether a cluster has converged after the heal, or the first reason why not.
//!
//! It is not enough that all nodes are equal, because they can be equally old. A cluster has
//! converged when all of this is true: every node runs and knows the same leader and the same
//! members, no node reports a problem, no joint configuration is left, every node has applied what
//! was ever applied, all states are equal, memory agrees with them, and a new write succeeds.

use std::fmt;

use quorate::proto::store::Role;

use crate::host::HostId;

/// The state of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    /// The machine of the node.
    pub host: HostId,
    /// Whether the node is up.
    pub presence: Presence,
    /// Whether the node keeps a log and a state. A spare does not.
    pub keeps_log: bool,
    /// The term of the node.
    pub term: u64,
    /// The id of the leader that the node follows.
    pub leader: Option<u64>,
    /// The index of the last entry that the node has applied.
    pub applied: u64,
    /// How many voters the node knows.
    pub voters: usize,
    /// Whether the node is in a joint configuration.
    pub joint: bool,
    /// The members that the node knows, each with its role.
    pub members: Vec<(u64, i32)>,
    /// Why the node does not write, if it does not.
    pub problem: Option<String>,
    /// The digest of the node's state, with the index up to which it covers the log. Nothing if the
    /// node was not asked or did not respond.
    pub digest: Option<(u64, String)>,
}

impl fmt::Display for NodeStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = self.host;
        if self.presence != Presence::Up {
            return write!(f, "{host} {}", self.presence);
        }
        let Self {
            term,
            applied,
            voters,
            ..
        } = self;
        let leader = self
            .leader
            .map_or_else(|| "none".to_owned(), |id| format!("{id:x}"));
        write!(
            f,
            "{host} is up: term {term}, leader {leader}, applied {applied}, {voters} voters"
        )?;
        if self.joint {
            f.write_str(", joint configuration")?;
        }
        if !self.keeps_log {
            f.write_str(", no log")?;
        }
        f.write_str(", members")?;
        for (id, role) in &self.members {
            let role = Role::try_from(*role).unwrap_or_default().as_str_name();
            let role = role.trim_start_matches("ROLE_").to_lowercase();
            write!(f, " {id:x} {role}")?;
        }
        match &self.problem {
            Some(problem) => write!(f, ", problem: {problem}"),
            None => Ok(()),
        }
    }
}

/// Whether a node is up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Presence {
    /// No process runs on the machine.
    Down,
    /// A process runs and its node is not up yet. The text is the reason, or empty if there is
    /// none.
    Starting(String),
    /// The node is up.
    Up,
}

/// Why a node with this presence does not serve.
impl fmt::Display for Presence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Down => f.write_str("is down"),
            Self::Starting(why) => write!(f, "does not start: {why}"),
            Self::Up => f.write_str("is not ready"),
        }
    }
}

/// Why a cluster has not converged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotYet {
    /// A node is not up.
    #[error("{0} {1}")]
    NotUp(HostId, Presence),
    /// A node knows no leader.
    #[error("{0} knows no leader")]
    NoLeader(HostId),
    /// Two nodes follow different leaders.
    #[error("{0} and {1} know different leaders")]
    LeadersDiffer(HostId, HostId),
    /// Two nodes know different members or roles. For example, one was cut off while members
    /// changed.
    #[error("{0} and {1} know different members")]
    MembersDiffer(HostId, HostId),
    /// A node does not write, for this reason.
    #[error("{0} does not write: {1}")]
    Problem(HostId, String),
    /// The programs or the Nodes of Kubernetes are not as they should be, for this reason.
    #[error("Kubernetes: {0}")]
    Kubernetes(String),
    /// This went wrong when the cluster outlived what expires.
    #[error("ageing: {0}")]
    Aged(String),
    /// A node is in a joint configuration.
    #[error("{0} is in a joint configuration")]
    Joint(HostId),
    /// A node has not applied an entry that another node has applied.
    #[error("{host} has applied {applied} of {wanted}")]
    Behind {
        /// The machine of the node.
        host: HostId,
        /// The last index that the node has applied.
        applied: u64,
        /// The highest index that any node has applied.
        wanted: u64,
    },
    /// A node did not respond with a digest of its state.
    #[error("{0} does not answer with a digest of its state")]
    NoDigest(HostId),
    /// Two digests cover different entries, so that the states could not be compared.
    #[error("{0} and {1} never had states after the same entries to compare")]
    NotLevel(HostId, HostId),
    /// Two states differ after the same entries.
    #[error("the states of {0} and {1} differ")]
    StatesDiffer(HostId, HostId),
    /// A node's database does not confirm this part of what the node holds in memory.
    #[error("the database of {0} does not confirm {1}")]
    MemoryDiffers(HostId, &'static str),
    /// A node tells clients something else about this than is true.
    #[error("{0} misreports {1} to clients")]
    Misreports(HostId, &'static str),
    /// A node at rest stores other pages of SQL than those of its databases.
    #[error("{0} keeps old pages of SQL at rest")]
    KeepsOldPages(HostId),
    /// A leader has admitted a machine by a line with this flaw.
    #[error("{0} admits a machine by a void line ({1})")]
    AdmitsVoidLine(HostId, String),
    /// A change of the members is not done.
    #[error("{0} has not {1} yet")]
    Unchanged(HostId, &'static str),
    /// A new write does not succeed.
    #[error("a new write fails: {0}")]
    WriteFails(String),
}

/// Whether the nodes have converged, given that some node has applied the entry `wanted`. The
/// caller tries a new write itself.
///
/// # Errors
/// Returns the first reason why the nodes have not converged.
pub fn converged(nodes: &[NodeStatus], wanted: u64) -> Result<(), NotYet> {
    let Some(first) = nodes.first() else {
        return Ok(());
    };
    for node in nodes {
        let host = node.host;
        if node.presence != Presence::Up {
            return Err(NotYet::NotUp(host, node.presence.clone()));
        }
        if let Some(problem) = &node.problem {
            return Err(NotYet::Problem(host, problem.clone()));
        }
        if node.leader.is_none() {
            return Err(NotYet::NoLeader(host));
        }
        if node.leader != first.leader {
            return Err(NotYet::LeadersDiffer(first.host, host));
        }
        if node.members != first.members {
            return Err(NotYet::MembersDiffer(first.host, host));
        }
        if node.joint {
            return Err(NotYet::Joint(host));
        }
        if node.keeps_log && node.applied < wanted {
            return Err(NotYet::Behind {
                host,
                applied: node.applied,
                wanted,
            });
        }
    }
    Ok(())
}

/// Whether all states are equal. Each node that keeps a state must have responded with a digest
/// that covers the same entries: states that were not compared do not count as equal.
///
/// # Errors
/// Returns the first reason why the states are not equal.
pub fn states_equal(nodes: &[NodeStatus]) -> Result<(), NotYet> {
    let mut first: Option<(HostId, &(u64, String))> = None;
    for node in nodes.iter().filter(|node| node.keeps_log) {
        let digest = node.digest.as_ref().ok_or(NotYet::NoDigest(node.host))?;
        let (host, expected) = *first.get_or_insert((node.host, digest));
        if digest.0 != expected.0 {
            return Err(NotYet::NotLevel(host, node.host));
        }
        if digest != expected {
            return Err(NotYet::StatesDiffer(host, node.host));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u16) -> NodeStatus {
        NodeStatus {
            host: HostId::new(number),
            presence: Presence::Up,
            keeps_log: true,
            term: 3,
            leader: Some(7),
            applied: 50,
            voters: 3,
            joint: false,
            members: vec![(1, 1), (2, 1), (3, 1)],
            problem: None,
            digest: Some((50, "d".to_owned())),
        }
    }

    #[test]
    fn first_reason_is_named() {
        let with = |change: fn(&mut NodeStatus)| {
            let mut nodes = [node(1), node(2), node(3)];
            change(&mut nodes[2]);
            converged(&nodes, 50)
        };
        let third = HostId::new(3);
        assert_eq!(with(|_| ()), Ok(()));
        assert_eq!(
            with(|node| node.presence = Presence::Down),
            Err(NotYet::NotUp(third, Presence::Down))
        );
        assert_eq!(
            with(|node| node.leader = None),
            Err(NotYet::NoLeader(third))
        );
        assert_eq!(
            with(|node| node.leader = Some(8)),
            Err(NotYet::LeadersDiffer(HostId::new(1), third))
        );
        assert_eq!(
            with(|node| node.members.truncate(2)),
            Err(NotYet::MembersDiffer(HostId::new(1), third))
        );
        assert_eq!(with(|node| node.joint = true), Err(NotYet::Joint(third)));
        assert_eq!(
            with(|node| node.applied = 49),
            Err(NotYet::Behind {
                host: third,
                applied: 49,
                wanted: 50
            })
        );
        assert!(
            with(|node| node.problem = Some("full".to_owned()))
                .unwrap_err()
                .to_string()
                .contains("full")
        );
    }

    #[test]
    fn status_is_one_readable_line() {
        let mut status = node(2);
        assert_eq!(
            status.to_string(),
            "n2 is up: term 3, leader 7, applied 50, 3 voters, members 1 voter 2 voter 3 voter"
        );
        status.presence = Presence::Starting("no log".to_owned());
        assert_eq!(status.to_string(), "n2 does not start: no log");
    }

    #[test]
    fn what_was_not_compared_is_not_equal() {
        let with = |digest: Option<(u64, &str)>| {
            let mut nodes = [node(1), node(2), node(3)];
            nodes[2].digest = digest.map(|(index, digest)| (index, digest.to_owned()));
            states_equal(&nodes)
        };
        let (first, third) = (HostId::new(1), HostId::new(3));
        assert_eq!(with(Some((50, "d"))), Ok(()));
        assert_eq!(
            with(Some((50, "e"))),
            Err(NotYet::StatesDiffer(first, third))
        );
        assert_eq!(with(Some((51, "e"))), Err(NotYet::NotLevel(first, third)));
        assert_eq!(with(None), Err(NotYet::NoDigest(third)));
        let silent = [1, 2, 3].map(|number| NodeStatus {
            digest: None,
            ..node(number)
        });
        assert_eq!(states_equal(&silent), Err(NotYet::NoDigest(first)));
    }

    #[test]
    fn spare_need_not_have_applied_anything() {
        let mut nodes = [node(1), node(2), node(3)];
        nodes[2] = NodeStatus {
            keeps_log: false,
            applied: 0,
            digest: None,
            ..node(3)
        };
        assert_eq!(converged(&nodes, 50), Ok(()));
        nodes[2].keeps_log = true;
        assert!(matches!(converged(&nodes, 50), Err(NotYet::Behind { .. })));
    }
}
