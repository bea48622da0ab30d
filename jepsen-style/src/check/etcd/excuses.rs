//! The times in which a fault may explain an error, node by node.
//!
//! Whoever injects the faults lists these windows. Each window includes the time that the cluster
//! may take to recover.

use serde::{Deserialize, Serialize};

use super::recording::Time;

/// What is wrong during a [`Window`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// The node, the link from its clients, or the member to which it forwards as a spare.
    Node,
    /// The disk of a node that forwards. Its calls about keys have to work, but older streams and
    /// calls about the node itself may fail.
    OwnDisk,
    /// The rest of the node's path: the link to the leader, the leader, or its quorum.
    Leader,
    /// A link between the node and any other member.
    Link,
    /// Any machine or link, or an operator acts.
    Fault,
    /// A fault point delays or fails a step inside a node.
    Point,
    /// A fault point fails a proposal of SQL.
    Proposal,
    /// A disk is full or damaged.
    Disk,
    /// A clock is wrong.
    Clock,
    /// The monotonic clock of a node jumps forward.
    Jump,
    /// Sound links and disks are so slow that a call may outlast its client's timeout.
    Distance,
}

/// A time in which something is wrong.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// What is wrong.
    pub cause: Cause,
    /// The node whose calls may fail. `None` means all nodes.
    pub node: Option<String>,
    /// The beginning and the end.
    pub span: (Time, Time),
}

/// All windows of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Excuses {
    /// Nobody knows when faults struck, so every cause may hold at any time.
    #[default]
    Unknown,
    /// Nothing is wrong outside of these windows.
    Only(Vec<Window>),
}

impl Excuses {
    /// The excuses of a run without faults.
    pub const NONE: Self = Self::Only(Vec::new());

    /// Adds a window, or lengthens one that it continues.
    pub fn add(&mut self, cause: Cause, node: Option<String>, span: (Time, Time)) {
        let Self::Only(windows) = self else { return };
        let is_alike = |it: &&mut Window| it.cause == cause && it.node == node;
        match windows.iter_mut().rfind(is_alike) {
            Some(Window { span: last, .. }) if (last.0..=last.1).contains(&span.0) => {
                last.1 = last.1.max(span.1);
            }
            _ => windows.push(Window { cause, node, span }),
        }
    }

    /// Whether one of `causes` may hold at some moment of `span`: for `node`, or else for any node.
    pub fn cover(&self, causes: &[Cause], node: Option<&str>, span: (Time, Time)) -> bool {
        let is_there = |it: &Window| it.node.as_deref().zip(node).is_none_or(|(a, b)| a == b);
        *self == Self::Unknown || self.known(causes, span).any(is_there)
    }

    /// Whether a fault may be on the path of a call: from its client through `node` to a quorum.
    pub fn cover_path(&self, node: &str, span: (Time, Time)) -> bool {
        self.cover(
            &[Cause::Node, Cause::OwnDisk, Cause::Leader],
            Some(node),
            span,
        )
    }

    /// Whether it is certain that nothing disturbs any node during `span`.
    pub fn is_fault_free(&self, span: (Time, Time)) -> bool {
        !self.cover(&DISTURBANCES, None, span)
    }

    /// The end of the last disturbance that has begun by `time`, if that is known.
    pub(super) fn fault_free_from(&self, time: Time) -> Option<Time> {
        let ends = self.known(&DISTURBANCES, (0, time)).map(|it| it.span.1);
        (*self != Self::Unknown).then(|| ends.max().unwrap_or(0))
    }

    /// The first known jump of a clock during `span`.
    pub(super) fn jump(&self, span: (Time, Time)) -> Option<Time> {
        self.known(&[Cause::Jump], span).map(|it| it.span.0).min()
    }

    fn known(&self, causes: &[Cause], (from, to): (Time, Time)) -> impl Iterator<Item = &Window> {
        let windows = match self {
            Self::Unknown => &[][..],
            Self::Only(windows) => windows,
        };
        windows
            .iter()
            .filter(move |it| causes.contains(&it.cause) && it.span.0 <= to && from <= it.span.1)
    }
}

const DISTURBANCES: [Cause; 4] = [Cause::Fault, Cause::Point, Cause::Leader, Cause::Distance];
