//! The asynchronous half of the SQL databases. `core/docs/sql.md` has the guarantees.
//!
//! | file | what it holds |
//! |---|---|
//! | `port/` | the SQL port: HTTP and WebSocket, and nothing but libSQL's protocol |
//! | `router.rs` | finds the node that serves a request |
//! | `service.rs` | checks a request's token, finds its stream, and keeps its deadline |
//! | `unsent.rs` | counts large responses until they have left for another member |
//! | `baton.rs` | the texts by which a client continues its stream |
//! | `streams.rs` | the streams that wait for their client's next request |
//! | `exchange.rs` | runs the statements of one request |
//! | `transaction.rs` | the base, the turn and the commit of a transaction |
//! | `cursor.rs` | a batch whose results leave in pieces |
//! | `writer.rs` | the write turn of a database, and the commits that share a log entry |
//! | `engine.rs` | what all of them need of the replica |
//! | `credit.rs` | lets a change wait until every member has room for it |
//! | `staged.rs` | gives up the parts of changes that will not commit |
//! | `operator.rs` | creates, lists, drops, exports and imports databases |
//!
//! No thread or connection exists before the first request.

mod baton;
mod credit;
mod cursor;
mod engine;
mod exchange;
mod operator;
mod port;
mod router;
mod service;
mod staged;
mod streams;
mod transaction;
mod unsent;
mod writer;

pub(super) use port::SqlListener;
pub(crate) use service::SqlService;
pub(super) use unsent::Unsent;
