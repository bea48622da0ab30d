//! Raft by openraft, with the log in files of its own and the state in SQLite.
//!
//! openraft decides. This room stores, sends and applies for it. `core/docs/raft.md` has the fault
//! model, and every departure from the Raft paper and from openraft's defaults.
//!
//! Durability demands this order:
//!
//! 1. A vote and an entry are on this node's disk before this node acknowledges them ([`log`]).
//! 2. An entry is applied after a majority has it *and* this node's own log has it on disk
//!    ([`state_machine`]).
//! 3. A client gets its response when its command is applied. The command is committed to SQLite
//!    before another connection reads the state ([`deferred_commit`]).
//! 4. The log is purged up to a durable point of the state, never up to what is merely applied
//!    (`invariants.rs`).
//!
//! | file | what it holds |
//! |---|---|
//! | `types.rs` | the only place that spells out openraft's generics |
//! | `runtime.rs` | openraft's runtime over ours |
//! | `config.rs` | times and limits |
//! | `links.rs` | measured round trips and fsyncs, and the rule for the heartbeat interval |
//! | `pace.rs`, `pacer.rs` | the interval of the moment, openraft's clock, and the task that moves them |
//! | `convert.rs`, `response_codec.rs` | conversions to our protobuf, for disk and wire |
//! | `message_checks.rs` | checks of messages from peers |
//! | `journal` | the log in its segments on disk, synchronous |
//! | `log.rs`, `log_memory.rs`, `log_writer.rs` | openraft's log store: queue, group commit, memory |
//! | `log_size.rs` | the bytes of the log, and where it is cut |
//! | `full_disk.rs` | writes that a nearly full disk still takes, and how it gets space back |
//! | `state_machine.rs`, `apply_batch.rs` | openraft's state machine: batches of entries onto the state |
//! | `invariants.rs` | the order of log and state that is always checked |
//! | `observe.rs` | events of applying, for a simulator |
//! | `snapshot.rs` | the state on its way to a follower |
//! | `deferred_commit.rs` | applied commands that are not yet committed to SQLite |
//! | `peers.rs`, `reachability.rs` | channels to the other nodes, and whether these respond |
//! | `rpc_client.rs`, `rpc_server.rs` | messages out and in |
//! | `append_stream.rs` | a stream of appends that stays open |
//! | `commit_notices.rs` | commit notices, which wait for entries to travel with |
//! | `proposer.rs` | writes from any node |
//! | `read_index.rs` | linearizable reads from any node |
//! | `local_barrier.rs` | what a read waits for when it asks no other node |
//! | `rollback_check.rs`, `rollback_findings.rs` | detects a disk that was rolled back to an older state |
//! | `divergence.rs` | detects a leader that lacks entries which this node has committed |
//! | `election_restriction.rs` | what a restarted node demands of a leader |
//! | `leadership.rs` | the leader, and how leadership is transferred |
//! | `reconfigure.rs` | changes of the membership |
//! | `instance.rs` | the running openraft instance |
//! | `stores.rs` | log and state of a replica, and how they are opened |
//! | `upkeep.rs` | removes from log and state what is no longer needed |
//! | `problem.rs` | why a node takes no writes |
//! | `replica.rs` | all of it together, as something that can end and start again |

pub mod append_stream;
mod apply_batch;
pub mod commit_notices;
pub mod config;
pub mod convert;
pub mod deferred_commit;
pub mod divergence;
mod election_restriction;
pub mod full_disk;
mod instance;
mod invariants;
pub mod journal;
pub mod leadership;
mod links;
mod local_barrier;
pub mod log;
mod log_memory;
pub mod log_size;
mod log_writer;
mod message_checks;
mod observe;
pub mod pace;
pub mod pacer;
pub mod peers;
pub mod problem;
pub mod proposer;
mod reachability;
pub mod read_index;
pub mod reconfigure;
pub mod replica;
pub mod response_codec;
pub mod rollback_check;
mod rollback_findings;
pub mod rpc_client;
pub mod rpc_server;
pub mod runtime;
pub mod snapshot;
pub mod state_machine;
pub mod stores;
pub mod types;
pub mod upkeep;
