//! Who the members are, where they are, and which of them leads.
//!
//! Normally the leader contacts every member. A node that has moved, has fallen behind or has a
//! stalled disk may not hear of the leader that way. Such a node sends a *probe* to the members
//! that hold data. Both sides tell the addresses that they know, and the response names a term and
//! a leader. If no leader responds, a *survey* asks every known address which member is there.
//!
//! | file | what it holds |
//! |---|---|
//! | `known_members.rs` | the member view: read from the state or received, and kept on disk |
//! | `leader.rs` | the one source for who leads; sends probes and responds to them |
//! | `leader_table.rs` | chooses between this node's leader and the leaders that probes found |
//! | `addresses.rs` | the addresses that a probe carries, which of them are believed, and the survey |
//! | `peer_port.rs` | this node's own addresses; follows the machine's if none is configured |

mod addresses;
pub(super) mod known_members;
pub(super) mod leader;
mod leader_table;
pub(super) mod peer_port;
