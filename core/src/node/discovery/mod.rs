//! Who the members are, where they are, and which of them leads.
//!
//! | file | what it holds |
//! |---|---|
//! | `known_members.rs` | the member view: read from the state or received, and kept on disk |
//! | `leader_call.rs` | runs a decision here or at the leader |
//! | `leader_search.rs` | finds leader and members after addresses have changed |
//! | `leader_watch.rs` | notices that the cluster went on without this node |
//! | `unseen_leader.rs` | finds the leader while this node's disk stalls |
//! | `announcer.rs` | brings this node's row of the member table up to date |
//! | `leader_messages.rs` | on the leader: sends the member view and the signing key |

pub(super) mod announcer;
pub(super) mod known_members;
pub(super) mod leader_call;
pub(super) mod leader_messages;
pub(super) mod leader_search;
pub(super) mod leader_watch;
pub(super) mod unseen_leader;
