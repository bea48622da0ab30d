//! Raft assumes that a disk never forgets. These checks notice a disk that has.
//!
//! | file | what it holds |
//! |---|---|
//! | `check.rs` | a starting node asks its peers what they remember of it |
//! | `findings.rs` | the verdict on their responses; pure |
//! | `election_restriction.rs` | what a restarted node demands of a leader |
//! | `divergence.rs` | detects a leader that lacks entries which this node has committed |

pub mod check;
pub mod divergence;
mod election_restriction;
mod findings;
