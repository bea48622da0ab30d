//! Tasks that keep a node safe when its disk fills.
//!
//! | file | what it holds |
//! |---|---|
//! | `space_guard.rs` | stops writes before the disk is full |
//! | `quota_guard.rs` | refuses writes beyond the quota, and raises an alarm |
//! | `compactor.rs` | compacts history without a client |

pub(super) mod compactor;
pub(super) mod quota_guard;
pub(super) mod space_guard;
