//! A client of etcd v3 endpoints, for the commands that talk to nodes.
//!
//! * `endpoint`: the address of a server
//! * `channel`: one connection, and etcd's clients on it
//! * `leader`: finds the leader among several endpoints

mod channel;
mod endpoint;
mod leader;

pub(crate) use channel::Channel;
pub(crate) use endpoint::{Endpoint, is_loopback};
pub(crate) use leader::leader;
