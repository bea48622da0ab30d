//! A client of etcd v3 endpoints, for the commands that talk to nodes.
//!
//! * `endpoint`: the address of a server
//! * `channel`: one connection, and etcd's clients on it
//! * `login`: a user, and its token

mod channel;
mod endpoint;
mod login;

pub use channel::{Channel, leads};
pub use endpoint::{Endpoint, is_loopback};
pub use login::{Login, log_in};
