//! The asynchronous half of the SQL databases. `core/docs/sql.md` has the guarantees.
//!
//! | file | what it holds |
//! |---|---|
//! | `listener.rs` | the SQL port: HTTP, and nothing but libSQL's protocol |
//! | `service.rs` | finds the node that serves a request, checks its token, and finds its stream |
//! | `streams.rs` | the streams that wait for their client's next request |
//! | `exchange.rs` | runs the statements of one request |
//! | `writer.rs` | the write turn of a database, and the commits that share a log entry |
//! | `engine.rs` | what all of them need of the replica |
//! | `operator.rs` | creates, lists, drops, exports and imports databases |
//!
//! No task, thread or connection exists before the first request.

mod engine;
mod exchange;
mod listener;
mod operator;
mod service;
mod streams;
mod writer;

pub(super) use listener::SqlListener;
pub(crate) use service::SqlService;
