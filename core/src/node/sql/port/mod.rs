//! The SQL port. Every variant of libSQL's protocol becomes calls of `SqlService::route`.
//!
//! | file | what it holds |
//! |---|---|
//! | `listener.rs` | the paths of HTTP |
//! | `socket.rs` | the messages of a WebSocket |
//! | `socket_stream.rs` | one stream of a WebSocket, with its baton and its cursor |
//! | `client.rs` | a token, and its database's share of calls and memory |
//! | `json.rs` | cuts parts out of messages without parsing their values |

mod client;
mod json;
mod listener;
mod socket;
mod socket_stream;

pub(crate) use listener::SqlListener;
