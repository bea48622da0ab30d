//! A world performs a run, and leaves evidence. It gives no verdict.
//!
//! | file | what it holds |
//! |---|---|
//! | `simulated.rs` | a run on madsim or turmoil |
//! | `processes/` | a run against real programs in namespaces |
//! | `disturb.rs` | injects the faults, in either world |
//! | `breach.rs` | broken invariants and panics, each with its node and its time |
//! | `evidence.rs` | what a world leaves behind |

pub mod breach;
pub mod disturb;
pub mod evidence;
pub mod processes;
pub(crate) mod simulated;
