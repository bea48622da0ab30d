//! All tests of core that can share a process, in one binary: linking the node takes longer than
//! compiling most of them.
//!
//! * `etcd` the API over a node without Raft
//! * `membership` the planner, `join` how a machine becomes a member
//! * `metrics` what a node tells Prometheus
//! * `cluster`, `recovery`, `restore` and `operator` whole nodes in this process
//! * `processes`, `members`, `fetch` and `kubernetes_node` the program itself, as processes
//!
//! `dialling`, `disk_images`, `nodes`, `ports`, `running` and `scripting` are what they share.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "these tests run real nodes on real files, and end where something is not as it must be"
)]

mod cluster;
mod dialling;
mod disk_images;
mod etcd;
mod fetch;
mod join;
mod kubernetes_node;
mod members;
mod membership;
mod metrics;
mod nodes;
mod operator;
mod ports;
mod processes;
mod recovery;
mod restore;
mod running;
mod scripting;
