//! What a node does for the clients of the etcd API.
//!
//! | file | what it holds |
//! |---|---|
//! | `client_gateway.rs` | the client port: a spare forwards to a member that holds data |
//! | `pages_only.rs` | the metrics port: the pages of the client port, and no keys |
//! | `forwarding_slots.rs` | how many requests a spare forwards at a time |
//! | `index_stamps.rs` | the log index behind a forwarded response |
//! | `etcd_backend.rs` | the node behind the etcd services |
//! | `user_tokens.rs` | tokens of users who have shown their password |
//! | `lease_keeper.rs` | on the leader: counts the time of leases and revokes those that expire |
//! | `renewal_relay.rs` | on a follower: passes renewals to the leader in batches |
//! | `node_metrics.rs`, `process_metrics.rs` | the node's part of `/metrics` |
//! | `overview.rs`, `recent.rs` | the data of the status page, and the last ten minutes for it |

pub(super) mod client_gateway;
pub(super) mod etcd_backend;
pub(super) mod forwarding_slots;
pub(super) mod index_stamps;
pub(super) mod lease_keeper;
pub(super) mod node_metrics;
pub(super) mod overview;
pub(super) mod pages_only;
pub(super) mod process_metrics;
mod recent;
mod renewal_relay;
pub(super) mod user_tokens;
