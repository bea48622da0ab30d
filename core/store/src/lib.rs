//! The synchronous half of a node. Nothing here waits for a task or for the network, so its tests
//! need no node.
//!
//! | module | what it holds |
//! |---|---|
//! | [`storage`] | SQLite databases and the data directory |
//! | [`bbolt`] | the file format of etcd's database |
//! | [`state`] | the replicated state machine, which is deterministic |
//! | [`etcd_file`] | the state as a snapshot file of etcd, and back |

pub mod bbolt;
pub mod etcd_file;
pub mod state;
pub mod storage;

use quorate_base::{etcd_error, ids, metrics, proto};
use quorate_runtime as runtime;
