//! Actions of operators while other things fail: members join, leave, are restarted and have to
//! lead.
//!
//! These actions are no failures, and a `World` knows machines but no members. So the simulator
//! only schedules them, and the harness of a system carries them out.

use crate::host::HostId;

/// Something that an operator does to a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberChange {
    /// A machine without a member joins the cluster with a token of its own.
    Join,
    /// A member leaves in order.
    Leave(HostId),
    /// A member dies for good and is removed by force.
    Remove(HostId),
    /// A member is stopped in order and started again, as for a new version.
    Restart(HostId),
    /// Leadership is transferred to a member.
    Lead(HostId),
    /// A member is stopped in order and started again at another address.
    Move(HostId),
    /// The machine of a running member gets a new IP address.
    Renumber(HostId),
    /// The members' machines trade their IP addresses, in an order that follows from the number.
    TradeAddresses(u32),
    /// A copy of a member's disk is started on another machine.
    Clone(HostId),
    /// Two machines join at once, with one token that admits only one of them.
    JoinTwice,
    /// The cluster's certificate authorities are replaced.
    RotateCa,
}
