//! How a machine becomes a member, from the line that `add-node` prints to the certificate on its
//! disk.
//!
//! | file | what it holds |
//! |---|---|
//! | `clock_skew.rs` | [`clock_skew::Gap`]: how far a joiner's clock is off |
//! | `token.rs` | [`Token`]: minted, named, and proven without being sent |
//! | `line.rs` | [`JoinLine`]: the one word that is copied from machine to machine |
//! | `joiner.rs` | [`joiner::Joiner`]: the side that wants to join, as a pure machine |
//! | `bootstrap.rs` | what the first node makes instead of joining |
//! | `inviter.rs` | [`inviter::Inviter`]: the side that decides, as a pure machine |
//! | `signed_response.rs` | certificate and member view, which a relay cannot change |
//! | `identity_files.rs` | what a join leaves on the disk |
//! | `driver.rs` | carries the joiner's effects out over a runtime |
//! | `standing.rs` | asks as a stranger whether a node was removed, or left out of a recovery |
//! | `service.rs` | the service for strangers, which lets the leader decide |
//!
//! # The conversation
//!
//! ```text
//!   joiner                                     any member                leader
//!     │ draws node id and key, saves both           │                       │
//!     │ ── TLS: trusts only the CA with the pin ───▶│                       │
//!     │ ── hello ──────────────────────────────────▶│                       │
//!     │ ◀── cluster, epoch, feature level ──────────│                       │
//!     │ ── submit: CSR, name, addresses, proof ────▶│ ── same, exporter ───▶│ checks
//!     │                                             │                       │ proposes
//!     │                                             │                       │ signs the CSR
//!     │ ◀── certificate, member view ───────────────│ ◀─────────────────────│
//!     │ stores both, forgets line and attempt       │                       │
//! ```
//!
//! The proof is the token's signature over `label ‖ cluster ‖ TLS exporter ‖ SHA-256(CSR) ‖ node id
//! ‖ role`. No secret crosses the wire, and the cluster stores none. A member that relays the
//! request cannot swap the CSR. A proof is valid for one exporter only, so it cannot be replayed.
//! Both ends authenticate the connection: the joiner by the pinned CA, and the leader by the
//! exporter, which the proof covers.
//!
//! After any failure, the joiner asks again *as the same node with the same key* and gets the same
//! response as the first time. A refusal changes nothing on either side.

pub mod bootstrap;
pub mod clock_skew;
pub mod driver;
pub mod identity_files;
pub mod inviter;
pub mod joiner;
pub mod line;
pub mod service;
pub mod signed_response;
pub mod standing;
pub mod token;

pub use line::{JoinLine, LineError};
pub use token::{Claim, Token, TokenId};
