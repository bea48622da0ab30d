//! All timeouts between members derive from one heartbeat interval, which follows the links.
//!
//! | file | what it holds |
//! |---|---|
//! | `config.rs` | times and limits |
//! | `links.rs` | measured round trips and fsyncs, and the rule for the heartbeat interval |
//! | `quorum_contact.rs` | when a leader last had a quorum |
//! | `pace.rs` | the interval of the moment, and openraft's clock |
//! | `pacer.rs` | the task that moves both |

pub mod config;
pub(super) mod links;
pub mod pace;
pub mod pacer;
mod quorum_contact;
