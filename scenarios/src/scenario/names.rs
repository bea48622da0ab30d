//! The names of events and counts that a scenario may use.

use std::collections::BTreeSet;

use quorate_sim::buggify::event_name;
use quorate_sim::events::{self, EVENTS, Source};
use quorate_sim::faults::Kind;

/// The count of the branches that a run has taken.
pub const BRANCHED: &str = "branched";
/// The count of the faults that an event has triggered.
pub const TRIGGERED: &str = "triggered";

/// The counts that are no event, and not the first sign of a kind of fault.
pub const OTHER_COUNTS: &str = "branched calls-held cut-bridge cut-groups cut-one-way cut-ring \
    damage-found disk-errors disk-full disk-loses-writes disk-misdirects-writes disk-name-lost \
    disk-power-cut disk-sector-torn disk-slow disk-stalled disk-unsynced-lost disk-wiped fuse-lit \
    knock-refused liar-comes lie-heard machine-slow member-replaced overload-refused page-refused \
    power-lost recovered restored role-changed stolen-key-tried stranger-comes triggered \
    minority-asked returned-quietly void-certificate-refused \
    void-line-refused wipe aged-running aged-sql aged-switched-off histories sql-long sql-script \
    sql-script-rows sql-partly-committed sql-sqlite-full sql-sqlite-busy sql-sqlite-busy-snapshot \
    sql-already-committed sql-audit sql-create sql-drop sql-given-up sql-no-response sql-not-sent \
    sql-outcome sql-outcome-unknown sql-read sql-sqlite-constraint sql-stale-read sql-stale-txn \
    sql-stream-expired sql-token sql-transfer sql-txn sql-unauthorized sql-unavailable sql-use sql-withdrawn";

/// Checks the name of a count.
///
/// # Errors
/// With a sentence without its subject, which names the most similar count.
pub fn count(name: &str) -> Result<(), String> {
    let struck = Kind::all().flat_map(Kind::strikes).copied();
    let of_nodes = EVENTS.iter().map(|event| event.0);
    among(
        name,
        "count",
        struck.chain(of_nodes).chain(OTHER_COUNTS.split(' ')),
    )
}

pub(crate) fn event(name: &str) -> Result<(), String> {
    among(name, "event", events::names().map(|(name, _)| name))
}

pub(super) fn point(name: &str, source: Source) -> Result<(), String> {
    among(
        name,
        "point with this effect",
        events::counts(&[source]).map(event_name),
    )
}

fn among(name: &str, noun: &str, known: impl Iterator<Item = &'static str>) -> Result<(), String> {
    let known = BTreeSet::from_iter(known);
    if known.contains(name) {
        return Ok(());
    }
    let nearest = known
        .into_iter()
        .min_by_key(|it| strsim::levenshtein(it, name));
    Err(format!(
        "names {name:?}, which is no {noun}; the nearest is {:?}, and scenarios/REFERENCE.md lists all",
        nearest.unwrap_or_default()
    ))
}
