//! Committed entries and snapshots on their way into the state.
//!
//! | file | what it holds |
//! |---|---|
//! | `state_machine.rs` | openraft's state machine, and the order that durability demands |
//! | `batch.rs` | entries that are applied together |
//! | `deferred_commit.rs` | applied commands that are not yet committed to SQLite |
//! | `snapshot.rs` | the state on its way to a follower |
//! | `observe.rs` | events of applying, for a simulator |

pub(super) mod batch;
pub mod deferred_commit;
mod observe;
pub mod snapshot;
pub mod state_machine;
