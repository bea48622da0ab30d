//! Whether a fault explains an error: one on the path of the call, at the time of the call.

use quorate_jepsen_style::check::etcd::{Cause, SECOND, Time};

use super::record::{Call, NO_RESPONSE, NOT_SENT, PARTLY_COMMITTED, Record};
use super::stream::TIMEOUT;

/// The longest pause inside a transaction that a simulated node allows.
const IDLE: Time = SECOND;

impl Record {
    /// Whether a fault may have failed a call with this code.
    pub(super) fn is_excused(&self, call: &Call, code: &str) -> bool {
        let (began, ended) = call.span();
        let since = |from, causes: &[Cause]| {
            call.nodes.iter().any(|node| {
                self.excuses
                    .cover(causes, Some(&node.to_string()), (from, ended))
            })
        };
        let on_path = |from| {
            since(from, &[Cause::Node, Cause::Leader])
                || call.is_stale && since(from, &[Cause::OwnDisk])
        };
        // A change waits for room on every member, and the writers behind it wait too.
        if [NO_RESPONSE, PARTLY_COMMITTED].contains(&code)
            && call.takes_turn
            && self.is_excused(call, "SQLITE_FULL")
        {
            return true;
        }
        match code {
            NOT_SENT => since(began, &[Cause::Node]),
            NO_RESPONSE => {
                on_path(began) || since(began, &[Cause::Distance]) || self.was_queued(call)
            }
            "OUTCOME_UNKNOWN" | "UNAVAILABLE" | PARTLY_COMMITTED => {
                on_path(began) || since(began, &[Cause::Proposal])
            }
            "STREAM_EXPIRED" | "TRANSACTION_TIMEOUT" => {
                // A stream lives on the leader, and a stale one on the node that has opened it.
                on_path(call.stream_used.unwrap_or(began))
                    || call.is_stale && call.nodes.len() > 1
                    || ended - began > IDLE && since(began, &[Cause::Point, Cause::Distance])
            }
            // The disk of any member limits SQL, and the leader remembers that of a silent one.
            "SQLITE_FULL" => {
                let silence = if self.excuses.cover(&[Cause::Fault], None, (began, ended)) {
                    60 * SECOND
                } else {
                    0
                };
                self.excuses
                    .cover(&[Cause::Disk], None, (began.saturating_sub(silence), ended))
            }
            "TOO_MANY_REQUESTS" => on_path(began),
            _ => false,
        }
    }

    /// Whether a stale read may find a state from before the database or its tables.
    pub(super) fn may_lag(&self, call: &Call) -> bool {
        let is_early = call.span().0 < self.calls[0].span().0 + SECOND;
        call.is_stale && (is_early || self.is_excused(call, "UNAVAILABLE"))
    }

    /// Whether another transaction may have had the turn, or may have committed, during a call.
    pub(super) fn had_rival(&self, call: &Call) -> bool {
        let (began, ended) = call.span();
        let is_rival = |other: &Call| {
            let (from, to) = other.span();
            other.takes_turn && from < ended && (to > began || other.is_lost)
        };
        self.calls
            .iter()
            .any(|other| other.number() != call.number() && is_rival(other))
    }

    /// Whether other transactions may have had the write turn until the client's timeout. A lost
    /// transaction keeps the turn for [`IDLE`]. Two timeouts never excuse each other.
    fn was_queued(&self, call: &Call) -> bool {
        let (began, ended) = call.span();
        let timeout = TIMEOUT.as_nanos() as Time;
        let is_ahead = |other: &Call| {
            let (from, to) = other.span();
            // A script waits for the turn once for each of its transactions.
            let is_earlier = from
                < if call.is("script") {
                    ended
                } else {
                    began + IDLE
                };
            match &other.error {
                Some(error) if error.code == NO_RESPONSE => to < ended && to + timeout > began,
                _ if other.is_lost => is_earlier && to + timeout > began,
                _ => is_earlier && to + IDLE > ended,
            }
        };
        call.takes_turn
            && ended - began >= timeout
            && self
                .calls
                .iter()
                .any(|other| other.takes_turn && is_ahead(other))
    }
}
