//! Tests of the checkers of transactions on generated histories.
//!
//! | file | noun |
//! |---|---|
//! | `generate` | histories of simulated stores; the benchmark `cycles` uses them too |
//! | `stores` | the verdicts on each of these stores |
//! | `levels` | every level against a search over all orders of versions |
//! | `reference` | a slow reference, written from the definitions |

#![allow(
    clippy::unwrap_used,
    reason = "a test may panic on an impossible state"
)]

mod generate;
mod levels;
mod reference;
mod stores;
