//! Raft by openraft, with the log in files of its own and the state in SQLite.
//!
//! openraft decides. This room stores, sends and applies for it. `core/docs/raft.md` has the fault
//! model, and every departure from the Raft paper and from openraft's defaults.
//!
//! Durability demands this order:
//!
//! 1. A vote and an entry are on this node's disk before this node acknowledges them ([`log`]).
//! 2. An entry is applied after a majority has it *and* this node's own log has it on disk
//!    ([`apply::state_machine`]).
//! 3. A client gets its response when its command is applied. The command is committed to SQLite
//!    before another connection reads the state ([`apply::deferred_commit`]).
//! 4. The log is purged up to a durable point of the state, never up to what is merely applied
//!    (`invariants.rs`).
//!
//! | file | what it holds |
//! |---|---|
//! | `types.rs` | the only place that spells out openraft's generics |
//! | `runtime.rs` | openraft's runtime over ours |
//! | `convert.rs` | conversions to our protobuf, for disk and wire |
//! | `timing/` | times and limits, which follow the measured links |
//! | `log/` | openraft's log store: queue, group commit, segments on disk |
//! | `apply/` | openraft's state machine: entries and snapshots onto the state |
//! | `invariants.rs` | the order of log and state that is always checked |
//! | `rpc/` | the messages between members |
//! | `proposer.rs` | writes from any node |
//! | `read_index.rs` | linearizable reads from any node |
//! | `failover.rs` | when a write or a read stops waiting for a former leader |
//! | `local_barrier.rs` | what a read waits for when it asks no other node |
//! | `rollback/` | what a node does about disks that forget |
//! | `dropped_batches.rs` | what follows when a start drops the last batch of the log |
//! | `integrity/` | scans the files, and compares the members' states |
//! | `leadership.rs` | the leader, and how leadership is transferred |
//! | `reconfigure.rs` | changes of the membership |
//! | `instance.rs` | the running openraft instance |
//! | `stores.rs` | log and state of a replica, and how they are opened |
//! | `upkeep.rs` | removes from log and state what is no longer needed |
//! | `problem.rs` | why a node takes no writes |
//! | `replica/` | all of it together, as something that can end and start again |

pub mod apply;
pub mod convert;
pub mod dropped_batches;
mod failover;
mod instance;
pub mod integrity;
mod invariants;
pub mod leadership;
mod local_barrier;
pub mod log;
pub mod problem;
pub mod proposer;
pub mod read_index;
pub mod reconfigure;
pub mod replica;
pub mod rollback;
pub mod rpc;
pub mod runtime;
pub mod stores;
pub mod timing;
pub mod types;
pub mod upkeep;
