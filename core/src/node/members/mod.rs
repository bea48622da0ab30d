//! How members are admitted, given roles and removed.
//!
//! | file | what it holds |
//! |---|---|
//! | `admission.rs` | tokens and admissions |
//! | `certificates.rs` | a member's own certificates and their renewal |
//! | `client_certificates.rs` | certificates of clients: issued, listed and revoked |
//! | `rotation.rs` | replaces the cluster's CAs |
//! | `signing_key.rs` | the keys of the cluster's CAs, on voters |
//! | `own_clock.rs` | whether this machine's clock is known to be wrong |
//! | `member_clocks.rs` | the time by the members' clocks, for tokens and certificates |
//! | `member_changes.rs` | how a member changes its row, leaves, and is removed |
//! | `role_controller.rs` | on the leader: carries out the planner's steps |
//! | `role_changes.rs` | translates between the member table and Raft's membership |
//! | `leader_observations.rs` | what the leader has seen of the members in its term |
//! | `member_reports.rs` | the leader's status requests to the members |
//! | `role_transition.rs` | creates and removes log and state as the node's role asks for |
//! | `fencing.rs` | how a node gets the leader's consent to an empty log |
//! | `repair.rs` | sets flawed files aside, when the cluster does not need them |
//! | `status_board.rs` | the status of the cluster, and this node's own report |
//! | `token_bucket.rs` | a limit on the rate of requests |

pub(super) mod admission;
pub(super) mod certificates;
pub(super) mod client_certificates;
pub(super) mod fencing;
mod leader_observations;
pub(super) mod member_changes;
pub(super) mod member_clocks;
mod member_reports;
mod own_clock;
pub(super) mod repair;
mod role_changes;
pub(super) mod role_controller;
pub(super) mod role_transition;
pub(super) mod rotation;
pub(super) mod signing_key;
pub(super) mod status_board;
mod token_bucket;
