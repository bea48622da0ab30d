//! `quorate`: a small, highly available datastore behind the etcd v3 API.
//!
//! SQLite replicated by Raft. Everything is written against the abstract [`runtime`], so that the
//! very same code runs in production and inside deterministic simulators.
//!
//! Each room imports only from the rooms above it in this table; `core/tests/tidy.rs` checks that.
//! The rooms down to `etcd_file` are in crates of their own: `core/base`, `core/runtime`,
//! `core/sql` and `core/store`.
//!
//! | module | what it holds |
//! |---|---|
//! | [`proto`] | the generated protobuf types |
//! | [`ids`] | identifiers and counters as types |
//! | [`etcd_error`] | etcd's codes and texts for errors |
//! | [`metrics`] | counters, and the text in which Prometheus reads them |
//! | [`event`] | what a node reports to a simulator |
//! | [`runtime`] | what a node needs of the world: time, randomness, tasks, network, disk |
//! | [`sql`] | SQL databases: SQLite on an overlay, and changes of pages |
//! | [`storage`] | SQLite databases and the data directory |
//! | [`bbolt`] | the file format of etcd's database |
//! | [`state`] | the replicated state machine, pure and synchronous |
//! | [`etcd_file`] | the state as a snapshot file of etcd, and back |
//! | [`membership`] | members, their roles, and the planner that assigns them |
//! | [`tls`] | keys, certificates and handshakes |
//! | [`transport`] | HTTP/2 over any runtime's streams |
//! | [`paths`] | every path of both ports, and who may call it |
//! | [`etcd`] | the etcd v3 services over any node |
//! | [`join`] | how a machine becomes a member |
//! | [`raft`] | openraft, its log, and the state under it |
//! | [`node`] | all of it together |
//! | [`kubernetes`] | supervises the programs of Kubernetes beside a node |

pub mod etcd;
pub mod join;
pub mod kubernetes;
pub mod membership;
pub mod node;
pub mod paths;
pub mod raft;
pub mod tls;
pub mod transport;

pub use quorate_base::{etcd_error, event, ids, metrics, proto};
pub use quorate_runtime as runtime;
pub use quorate_sql as sql;
pub use quorate_store::{bbolt, etcd_file, state, storage};
