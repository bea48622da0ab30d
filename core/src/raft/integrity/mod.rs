//! Finds damaged files, and members whose states differ, before a client meets them.
//!
//! 1. The leader begins a *round*, and names the last index of its log in every append. No member
//!    can learn of a later commit without that request, so a round needs no log entry.
//! 2. Each member opens a view of its state at that index. It reads the view, all pages and its log
//!    beside the writes, and reports the digest in its responses.
//! 3. The leader adds the digest of a majority of the voters to its request. A member with another
//!    digest reports damage, which begins its repair.
//!
//! | file | what it holds |
//! |---|---|
//! | `comparison.rs` | the leader's rounds and verdicts; pure |
//! | `copy_mark.rs` | a received state is no witness until it is confirmed |
//! | `own_digest.rs` | a member's part in a round |
//! | `scanner.rs` | the task that reads the files, and how often it does so |

pub mod comparison;
pub(super) mod copy_mark;
pub(super) mod own_digest;
pub mod scanner;
