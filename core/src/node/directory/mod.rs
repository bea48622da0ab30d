//! The ways in which a data directory gets its content: first start, join, recovery and restore.
//!
//! | file | what it holds |
//! |---|---|
//! | `identity.rs` | loads the node's identity from its directory, or creates it for a new cluster |
//! | `node_record.rs` | `identity.json` of a running node |
//! | `join.rs` | [`join()`](super::join()): makes a directory the home of a new member |
//! | `join_staging.rs` | where a join writes while the directory still holds another node's data |
//! | `recover.rs` | a survivor of a lost quorum goes on alone |
//! | `next_epoch.rs` | the commands that begin the cluster's next epoch |
//! | `surviving_log.rs` | the log of a survivor, as far as it can be read |
//! | `survivor.rs` | decides whether a survivor may do so |
//! | `restore.rs` | a new cluster begins with the keyspace of a snapshot file |
//! | `own_entries.rs` | writes log entries without Raft, for these two |

pub(super) mod identity;
pub(super) mod join;
pub(super) mod join_staging;
pub(super) mod next_epoch;
pub(super) mod node_record;
pub(super) mod own_entries;
pub mod recover;
pub mod restore;
pub(super) mod surviving_log;
pub(super) mod survivor;
