//! Tasks that keep a node safe when its disk fills or fails.
//!
//! | file | what it holds |
//! |---|---|
//! | `space_guard.rs` | stops writes before the disk is full |
//! | `quota_guard.rs` | refuses writes beyond the quota, and raises and ends an alarm |
//! | `sql_guard.rs` | keeps SQL within its budget, and deletes its old pages |
//! | `alarm_note.rs` | remembers that the node has raised that alarm itself |
//! | `shrinker.rs` | gives free pages back |
//! | `probation.rs` | lets a node serve from its disk again after Raft has ended |
//! | `compactor.rs` | compacts history without a client |

mod alarm_note;
pub(super) mod compactor;
pub(super) mod probation;
pub(super) mod quota_guard;
pub(super) mod shrinker;
pub(super) mod space_guard;
pub(super) mod sql_guard;
