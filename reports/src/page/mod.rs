//! Documents as HTML files. Each page is one file, which opens from a disk and needs no network.
//!
//! | file | noun |
//! |---|---|
//! | [`pack`] | the JSON of a document inside its page, and back |
//! | `circumstances` | who led and which faults were active at the moment of a failure |
//! | `evidence` | the operations that prove a failure, on one axis of time |
//! | `log` | log lines around a failure, with the responses of clients |
//! | `sequence` | the messages just before a failure |
//! | [`run`](mod@run) | the page of a run |
//! | [`soak`](mod@soak) | the page of a soak |
//!
//! The text of a page is HTML, which a browser shows before it runs the script. The script draws
//! the timeline on a canvas. Templates escape every text. In addition the page allows only this
//! script, by its hash, so that no other script can run even if a text were not escaped.

mod circumstances;
mod evidence;
mod log;
pub mod pack;
pub mod run;
mod sequence;
pub mod soak;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256};

use crate::document::Clock;

pub use run::run;
pub use soak::soak;

/// Why there is no page.
#[derive(Debug, thiserror::Error)]
pub enum PageError {
    /// The document cannot be written as JSON.
    #[error("the document cannot be written: {0}")]
    Data(#[from] serde_json::Error),
    /// The template failed.
    #[error("the page cannot be made: {0}")]
    Template(#[from] askama::Error),
}

/// The look of all pages.
const CSS: &str = include_str!("../../templates/page.css");

/// The content security policy of a page: a browser runs only `script` and loads nothing.
fn policy(script: &str) -> String {
    let hash = STANDARD.encode(Sha256::digest(script));
    format!(
        "default-src 'none'; img-src data:; style-src 'unsafe-inline'; script-src 'sha256-{hash}'; base-uri 'none'; \
         form-action 'none'"
    )
}

/// A time as people read it.
fn moment(clock: Clock, at: u64) -> String {
    match clock {
        Clock::Events => format!("event {}", at / 1000),
        Clock::Simulated | Clock::Real => format!("{:.3}", at as f64 / 1e6),
    }
}

/// The node and the time of a failure in words, such as `on n2 at 9.600 s`. Parts that are not
/// known are left out.
fn whereabouts(clock: Clock, node: Option<&str>, at: Option<u64>, until: Option<u64>) -> String {
    let unit = if clock == Clock::Events { "" } else { " s" };
    let time = |at| format!("{}{unit}", moment(clock, at));
    let when = at.map(|at| match until {
        Some(until) => format!("from {} to {}", time(at), time(until)),
        None => format!("at {}", time(at)),
    });
    let parts = node.map(|node| format!("on {node}")).into_iter();
    parts.chain(when).collect::<Vec<_>>().join(" ")
}
