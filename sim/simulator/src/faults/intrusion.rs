//! Hostile or broken peers at the ports of a program.
//!
//! The simulator only schedules an intrusion. The harness of a system carries it out, because only
//! the harness knows the ports and the protocol.

use crate::host::HostId;
use crate::seed::Seed;

/// A hostile or broken peer. Its messages are drawn from its seed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Intrusion {
    /// A machine that has no certificate of the cluster, at the ports for members and for clients.
    Stranger(Seed),
    /// A member that lies to other members.
    Liar(Liar),
    /// Clients that send more to this machine than it can take.
    Overload(HostId),
}

/// A member that lies. It joins, lies, is removed by an operator, and goes on lying.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Liar {
    /// Whether it joins as a member that never gets a vote, or as an ordinary one.
    pub is_worker: bool,
    /// A node that is cut off from the others while the liar joins, and so does not know it. The
    /// liar speaks to that node first.
    pub unknown_to: Option<HostId>,
    /// The seed from which its messages are drawn.
    pub seed: Seed,
}
