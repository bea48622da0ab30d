//! Whole clusters of the production code, unchanged, in one thread and simulated time.
//!
//! [`quorate_simulator`] has the machines, disks, links, clocks and faults, and knows nothing of
//! the datastore. This crate re-exports its modules, and adds what does know the datastore.
//!
//! | file | what it holds |
//! |---|---|
//! | `world.rs` | a simulated world whose events go to the invariants |
//! | `events.rs` | the names of the node's events and fault points |
//! | `intruders/` | strangers and lying members at the ports of the nodes |
//! | `options.rs` | everything that a run varies, from the seed, in one line |
//! | `invariants/` | what must hold at every moment, checked as it happens |
//! | `cluster/` | a handle on a cluster of real nodes |
//! | `liveness.rs` | whether a cluster has converged, or the first reason why not |
//! | `progress.rs` | the rule that nodes serve whenever a quorum is able to |
//! | `storage/` | the log and the state without a cluster, cut at every operation of the disk |
//! | `prelude.rs` | what most tests of clusters import |

pub mod cluster;
pub mod events;
mod intruders;
pub mod invariants;
pub mod liveness;
pub mod options;
pub mod prelude;
pub mod progress;
pub mod storage;
pub mod world;

pub use quorate_simulator::{
    buggify, clock, cpu, determinism, disk, engine, faults, host, log, machine, moments, net,
    outages, seed, slowness, trace,
};
