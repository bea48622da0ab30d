//! The messages between members. A peer is authenticated, but may be broken or hostile.
//!
//! | file | what it holds |
//! |---|---|
//! | `peers.rs`, `reachability.rs` | channels to the other nodes, and whether these respond |
//! | `client.rs`, `server.rs` | messages out and in |
//! | `append_stream.rs` | a stream of appends that stays open |
//! | `commit_notices.rs` | commit notices, which wait for entries to travel with |
//! | `message_checks.rs` | checks of a message before openraft sees it |
//! | `response_codec.rs` | the response to a forwarded command, as protobuf |

pub mod append_stream;
pub mod client;
pub mod commit_notices;
mod message_checks;
pub mod peers;
mod reachability;
pub mod response_codec;
pub mod server;
