//! The state machine from outside: entries as a Raft log would bring them, on a database in a
//! temporary directory.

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
