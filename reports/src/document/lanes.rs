//! Nodes, faults, messages and log lines, by time.

use serde::{Deserialize, Serialize};

/// Something that was done to the system for a while.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    /// When it began.
    pub from: u64,
    /// When it was taken back; `None` if it lasted to the end.
    pub to: Option<u64>,
    /// The fault in a few words.
    pub what: String,
}

/// One node from the beginning to the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// The name of the node, as in the column of nodes.
    pub name: String,
    /// The roles of the node, by time. Each role lasts until the next one.
    pub roles: Vec<Span>,
    /// Impairments of the node, by the time of their beginning.
    pub impairments: Vec<Impairment>,
}

/// A role with the time of its beginning.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Span {
    /// The beginning.
    pub from: u64,
    /// The role.
    pub role: Role,
    /// The term, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
}

/// The role of a node in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// The node regards itself as the leader.
    Leader,
    /// The process runs and does not lead.
    Follower,
    /// Its process does not run.
    Down,
}

/// An impairment of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Impairment {
    /// When it began.
    pub from: u64,
    /// When it ended; `None` if it lasted to the end.
    pub to: Option<u64>,
    /// The part of the node that has the impairment.
    pub of: Component,
    /// The impairment in a few words.
    pub what: String,
}

/// A part of a node that can fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Component {
    /// The process is paused or slow.
    Process,
    /// The disk.
    Disk,
    /// The clock.
    Clock,
}

/// A line of a node's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogLine {
    /// The time of the line.
    pub at: u64,
    /// The node that logged the line; empty for the harness.
    pub node: String,
    /// The line.
    pub text: String,
}

/// A message that a node accepted from another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Message {
    /// When it was accepted.
    pub at: u64,
    /// The sender, as an index into the nodes.
    pub from: u32,
    /// The receiver, as an index into the nodes.
    pub to: u32,
    /// The kind of the message.
    pub what: String,
}
