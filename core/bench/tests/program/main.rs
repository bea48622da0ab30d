//! `quorate-bench` against real nodes. `cargo test --workspace` builds both programs.
//!
//! * `loads`: each load; `access`: TLS and users; `compare`: the comparison
//! * `node`: the node that they measure
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "these tests run real processes on real files, and end where something is wrong"
)]

mod access;
mod compare;
mod loads;
mod node;
#[path = "../../../tests/ports/mod.rs"]
mod ports;
#[path = "../../../tests/running/mod.rs"]
mod running;
