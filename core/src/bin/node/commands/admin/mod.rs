//! The Unix socket through which commands reach the node on the same machine.
//!
//! * `path`: where the socket is
//! * `server`: serves the admin service on it
//! * `client`: calls the node
//! * `last_failure`: why no node serves the socket
//! * `cluster`: commands that change the cluster
//! * `client_cert`: issues, lists and revokes the certificates of clients
//! * `rotate_ca`: replaces the CAs

pub(crate) mod client;
pub(crate) mod client_cert;
pub(crate) mod cluster;
pub(crate) mod last_failure;
mod path;
pub(crate) mod rotate_ca;
mod server;

pub(crate) use server::serve;
