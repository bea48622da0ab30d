//! HTTP/2 over any runtime's streams, for clients and between nodes.
//!
//! tonic's own transport uses the real tokio for time, tasks and sockets, so it cannot run in a
//! simulation. This folder drives the connections itself and takes over the duties of tonic's
//! transport: limits on connections, streams, headers and messages, timeouts for handshakes, calls
//! and idle connections, and GOAWAY at shutdown. *Nothing that a stranger sends is unbounded.*
//!
//! | file | what it holds |
//! |---|---|
//! | `server.rs` | [`serve`]: accepts connections and tells them when to end |
//! | `connection_registry.rs` | the open connections of a listener, and which of them makes room |
//! | `throttle.rs` | [`Throttled`]: a port's share of the thread |
//! | `session.rs` | the life of one connection |
//! | `http2.rs` | its requests and responses over HTTP/2 |
//! | `websocket.rs` | [`WebSocket`]: its messages after an upgrade |
//! | `inbox.rs` | the bytes of a request that its handler has not read yet |
//! | `write_buffer.rs` | sends the frames of several requests in one system call, and paces reads |
//! | `pool.rs` | [`Pool`]: a resource of which each [`Holder`] gets a share |
//! | `shortages.rs` | [`Shortages`]: the pools that a node reports on |
//! | `tracked.rs` | what a response keeps and counts until it is sent |
//! | `handler.rs` | [`Handler`]: serves requests |
//! | `grpc.rs` | [`grpc::Call`]: the server's side of a gRPC call |
//! | `messages.rs` | receives request messages; [`Messages`]: a stream of them |
//! | `gzip.rs` | compressed request messages |
//! | `request_budget.rs` | [`Limits`]: memory of request messages |
//! | `response_budget.rs` | memory of responses that clients have not read yet |
//! | `client_memory.rs` | one client's share of both budgets; [`handle_forwarded`]: clients behind a spare |
//! | `outgoing.rs` | what is counted and sent at once: a message, [`Fragmented`] ones, or a [`Part`] of one |
//! | `body.rs` | [`Body`]: what is sent |
//! | `deadline.rs` | the `grpc-timeout` header |
//! | `protocol_sniff.rs` | HTTP/2 or HTTP/1.1, by the first bytes |
//! | `secure.rs` | [`Secure`] and [`Dial`]: where TLS comes in |
//! | `authority.rs` | clients that send a path or a URL as `:authority` |
//! | `channel.rs` | [`Channel`]: the client half |
//! | `hyper_rt.rs` | hyper's executor and timer, from the runtime |
//!
//! A request's future is polled once on the connection's own task. It becomes a task of its own
//! only if it has to wait (`hyper_rt.rs` says why).

mod authority;
mod body;
mod channel;
mod client_memory;
mod connection_registry;
pub mod deadline;
pub mod grpc;
mod gzip;
mod handler;
mod http2;
mod hyper_rt;
mod inbox;
mod messages;
mod outgoing;
mod pool;
mod protocol_sniff;
mod request_budget;
mod response_budget;
mod secure;
mod server;
mod session;
mod shortages;
#[cfg(test)]
mod tests;
mod throttle;
mod tracked;
mod websocket;
mod write_buffer;

pub use body::Body;
pub use channel::{Channel, ChannelBody, ChannelOptions, LongLived, ResponseTimeout, was_not_sent};
use client_memory::ClientMemory;
pub use client_memory::{UserMemory, handle_forwarded, name_client};
pub use handler::{
    Connection, FORWARDED_INDEX, FORWARDED_USER, Handler, Request, RequestBody, Response,
    forwarded_index,
};
pub use messages::Messages;
pub use outgoing::{Fragmented, Outgoing, Part};
pub use pool::{Holder, Permit, Pool};
pub use request_budget::{Bounds, Limits, UNCOUNTED_BYTES};
pub use response_budget::ResponseBudget;
pub use secure::{Dial, PlainDial, Secure};
pub use server::{Http1, ServerOptions, Strangers, Windows, serve};
pub use shortages::{Audience, Shortages};
pub use throttle::Throttled;
pub use tracked::{call_weight, hold_until_sent};
pub use websocket::WebSocket;

/// The paths of our own services begin with this. All others belong to the etcd API.
pub const OWN_SERVICES: &str = "/quorate.";

/// The largest message of a stranger: a certificate request and at most 16 addresses of 255 bytes.
pub const JOIN_MESSAGE_BYTES: usize = 16 * 1024;

/// The largest message between nodes. Appends are cut at 1 MiB, but hold at least one entry of any
/// size. A request of a client has at most 32 MiB.
pub const PEER_MESSAGE_BYTES: usize = 33 * 1024 * 1024;

/// The largest response of a leader to commands. A small command may return everything that it
/// deleted. A response that cannot be received is an unknown outcome for every command of its
/// batch.
pub const RESPONSE_BYTES: usize = 1 << 30;
