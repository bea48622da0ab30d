//! The services that members and operators call. Each passes a call on to a part of the node.
//!
//! | file | what it holds |
//! |---|---|
//! | `access.rs` | authorization: which node may call which service |
//! | `admin_service.rs` | the operator's commands |
//! | `membership_service.rs` | what members ask of one another beside Raft |

pub mod access;
pub mod admin_service;
pub(super) mod membership_service;
