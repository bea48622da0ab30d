//! The state machine from outside: entries as a Raft log would bring them, on a database in a
//! temporary directory.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "these tests use real files, and end where something is not as it must be"
)]

mod auth;
mod driver;
mod etcd_file;
mod golden;
mod held;
mod model;
mod random;
mod replay;
mod scripts;
mod snapshots;
mod sql;
