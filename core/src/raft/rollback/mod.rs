//! Raft assumes that a disk never forgets. These checks notice a disk that has.
//!
//! | file | what it holds |
//! |---|---|
//! | `check.rs` | a starting node asks its peers what they remember of it |
//! | `findings.rs` | the verdict on their responses; pure |
//! | `election_restriction.rs` | what a restarted node demands of a leader |
//! | `divergence.rs` | detects a leader that lacks entries which this node has committed |
//! | `fence.rs` | what a node with an empty log demands in place of all that it has forgotten |
//! | `incarnations.rs` | tells a restarted member from a second copy of it |

pub mod check;
pub mod divergence;
pub mod election_restriction;
pub mod fence;
pub mod findings;
pub mod incarnations;
