//! Tests of the SQL databases that need no node.
//!
//! * `power_cuts`: two replicas on simulated disks, beside one plain SQLite
//! * `changes`: versions, parts, old readers, dumps and files
//! * `sessions`: statements, refusals and limits
//! * `replica`: what they share
#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod changes;
mod power_cuts;
mod replica;
mod sessions;
