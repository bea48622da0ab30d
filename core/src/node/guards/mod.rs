//! Tasks that keep a node safe when its disk fills or fails.
//!
//! | file | what it holds |
//! |---|---|
//! | `space_guard.rs` | stops writes before the disk is full |
//! | `quota_guard.rs` | refuses writes beyond the quota, and raises an alarm |
//! | `probation.rs` | lets a node serve from its disk again after Raft has ended |
//! | `compactor.rs` | compacts history without a client |

pub(super) mod compactor;
pub(super) mod probation;
pub(super) mod quota_guard;
pub(super) mod space_guard;
