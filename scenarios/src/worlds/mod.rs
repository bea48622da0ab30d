//! A world performs a run, and leaves evidence. It gives no verdict.
//!
//! | file | what it holds |
//! |---|---|
//! | `simulated.rs` | a run on madsim or turmoil |
//! | `processes/` | a run against real programs in namespaces |
//! | `disturb.rs` | injects the faults, in either world |
//! | `aim.rs` | draws faults that wait for events, and sequences of faults |
//! | `reached.rs` | the steps and pairs of steps that a run has reached |
//! | `breach.rs` | broken invariants and panics, each with its node and its time |
//! | `excuses.rs` | when a fault was on the path of each node |
//! | `evidence.rs` | what a world leaves behind |

mod aim;
pub mod breach;
pub mod disturb;
pub mod evidence;
mod excuses;
pub mod processes;
pub mod reached;
pub(crate) mod simulated;
