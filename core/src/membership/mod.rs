//! Members and their roles, and the planner that assigns the roles.
//!
//! A cluster that manages itself has to know the role of each node, the state of each node, and the
//! next change. These three are kept apart, and each is a pure function: time is an argument, and
//! nothing is sent or waited for.
//!
//! | file | what it holds |
//! |---|---|
//! | `role.rs` | which roles exist, what each holds, and which changes of role are allowed |
//! | `health.rs` | what the leader has observed of each node |
//! | `policy.rs` | the operator's settings: how many voters and standbys, and how long to wait |
//! | `assessment.rs` | members and health at one moment, as the planner counts them |
//! | `planner/` | the next step, or the reason why there is none |
//! | `plan.rs` | the types of that plan |
//! | `rotation.rs` | the next step of a rotation of the CAs |
//! | `status.rs` | the cluster's status for operators |
//! | `findings.rs` | the problems that a status shows, by urgency |
//! | `advice.rs` | what an operator can do about each, in the present state |
//! | `view.rs` | [`MemberView`]: the members as of one log index, for nodes without a state too |
//! | `address.rs` | addresses of nodes |
//! | `address_book.rs` | addresses of members that moved and are not in the member table yet |
//!
//! `node/members/role_controller.rs` carries the planner's steps out.
//!
//! # Safe changes of voters
//!
//! A change of voters is one *joint* change of Raft's configuration, `voters → voters'`. For a
//! moment both sets must agree, so every change is correct. The planner has to guard
//! *availability*: a change must not lead to a set that cannot afford the next failure. So it
//! allows a change only if
//!
//! 1. a quorum of the old **and** of the new set is available, counting only nodes that respond and
//!    are caught up;
//! 2. the new set survives as many further failures as `min(what the old one survives now, what the
//!    target survives)`;
//! 3. while some voter is down, the new set survives no fewer failures than the old one does now.
//!
//! So a lost voter is *swapped* for a standby in one step, without four voters in between. One
//! voter becomes three in one step, because two are worse than one. A shrinking cluster goes from
//! five to four to three, or from three to one.

pub mod address;
pub mod address_book;
pub mod advice;
pub mod assessment;
pub mod findings;
pub mod health;
pub mod plan;
pub mod planner;
pub mod policy;
pub mod role;
pub mod rotation;
pub mod status;
pub mod view;

pub use address::{Address, AddressError, addresses, are_local, may_be_claimed};
pub use address_book::AddressBook;
pub use assessment::{AssessedMember, Assessment};
pub use health::{Arrival, Contact, Health, NodeHealth, SaidOfLog};
pub use plan::{Plan, Reason, RoleChange, Step, Why};
pub use planner::{Configuration, OwnTerm, RaftFacts, plan, plan_assessed};
pub use policy::{CleanUp, Policy};
pub use role::{Duty, MemberFacts, Role, Signer};
pub use status::{Availability, Status};
pub use view::{MemberView, SharedView, ViewError};
