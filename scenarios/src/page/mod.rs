//! What the page of a run shows. The package `reports` draws the page.
//!
//! | file | what it holds |
//! |---|---|
//! | `document.rs` | everything that is known about a run |
//! | `lanes.rs` | nodes and faults, read from the trace |

mod document;
pub mod lanes;

pub use document::document;
