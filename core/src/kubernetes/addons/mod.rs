//! Add-ons: manifests that the cluster keeps applied.
//!
//! Each add-on has a *record*, which is a Secret in `kube-system`. So a manifest is replicated,
//! encrypted and backed up as every Secret is. Commands change only the record. The leader applies
//! it, and then deletes the objects that its earlier revisions had.
//!
//! | file | what it holds |
//! |---|---|
//! | `catalog.rs` | the built-in add-ons, whose text is in `manifests` |
//! | `record.rs` | the record, and how it is stored |
//! | `commands.rs` | `enable` and `disable` |
//! | `reconciler.rs` | a task that applies and prunes |
//! | `restart.rs` | new pods after new keys |
//! | `health.rs` | whether the objects work, for `status` |

pub mod catalog;
pub(super) mod commands;
pub(super) mod health;
pub(super) mod reconciler;
mod record;
mod restart;

pub use health::{Condition, Health};
