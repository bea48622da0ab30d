//! What the page of a run shows. The package `reports` draws the page.
//!
//! | file | what it holds |
//! |---|---|
//! | `document.rs` | everything that is known about a run |
//! | `lanes.rs` | nodes and faults, read from the trace |
//! | `traffic.rs` | calls between nodes, and the paths of requests |

mod document;
pub mod lanes;
mod traffic;

pub use document::document;
