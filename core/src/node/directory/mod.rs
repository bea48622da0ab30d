//! The ways in which a data directory gets its content: first start, join, recovery and restore.
//!
//! Each of them builds its files in a [staging directory](crate::storage::staging), which replaces
//! the old content as a whole. So none has a crash protocol of its own.
//!
//! | file | what it holds |
//! |---|---|
//! | `first_start.rs` | creates a cluster with an empty keyspace |
//! | `restore.rs` | creates a cluster with the keyspace of a snapshot file |
//! | `revision_jump.rs` | the revision at which a restored or recovered cluster begins |
//! | `join.rs` | [`join()`](super::join()): gives a directory the identity of a new member |
//! | `recover.rs` | a survivor of a lost quorum continues alone |
//! | `survivor.rs` | decides whether a survivor may do so |
//! | `surviving_log.rs` | the log of a survivor, as far as it can be read |
//! | `next_epoch.rs` | the commands that begin the cluster's next epoch |
//! | `own_entries.rs` | writes a new log without Raft |
//! | `identity.rs` | loads the node's identity from its directory, and replaces lost parts |
//! | `rebuild.rs` | rebuilds a damaged state from a whole log |
//! | `stored_view.rs` | the member view that the tables of a state describe |
//! | `node_record.rs` | `identity.json` of a running node |

pub(super) mod first_start;
pub(super) mod identity;
pub(super) mod join;
pub(super) mod next_epoch;
pub(super) mod node_record;
pub(super) mod own_entries;
pub(super) mod rebuild;
pub mod recover;
pub mod restore;
pub(super) mod revision_jump;
pub(super) mod stored_view;
pub(super) mod surviving_log;
pub(super) mod survivor;
