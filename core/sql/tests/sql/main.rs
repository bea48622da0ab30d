//! Tests of the SQL databases that need no node.
//!
//! * `changes`: versions, parts, old readers, dumps and files
//! * `sessions`: statements, refusals and limits
//! * `dialect`: functions, pragmas, virtual tables and `ALTER COLUMN`
//! * `spills`: temporary files
//! * `replica`: what they share
#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod changes;
mod dialect;
mod replica;
mod sessions;
mod spills;
