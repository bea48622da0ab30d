//! The order that a node's log and its state always keep.
//!
//! purged ≤ durable point ≤ applied ≤ committed ≤ last
//!
//! * The log is purged only up to a durable point of the state, or a crash would lose entries that
//!   neither the log nor the state has.
//! * Only committed entries are applied, or a client would be shown what never happened.
//! * A committed entry is never truncated.
//!
//! The order is checked after each change of the log and after each apply, in release builds too. A
//! violation is a bug. It ends the Raft instance before a client gets a response from the bad
//! state.

use std::sync::Arc;

use parking_lot::Mutex;

use super::convert;
use super::types::LogId;
use crate::state::Applied;

/// The progress of the state. The state updates it under its own lock, and the log reads it.
#[derive(Clone)]
pub(super) struct StateProgress(Arc<Mutex<StatePositions>>);

struct StatePositions {
    /// The last entry of the state as it was found at the start, or of the last installed snapshot.
    installed: Option<LogId>,
    applied: Option<LogId>,
    /// The last durable point, which openraft is told is the current snapshot.
    durable_point: Applied,
}

impl StateProgress {
    /// Begins with a state that is durable as it is.
    pub(super) fn found(state: Applied) -> Self {
        let applied = log_id(&state);
        Self(Arc::new(Mutex::new(StatePositions {
            installed: applied,
            applied,
            durable_point: state,
        })))
    }

    /// Notes that entries up to `last` are applied.
    pub(super) fn note_applied(&self, last: LogId) {
        let before = self.0.lock().applied.replace(last);
        assert!(
            before < Some(last),
            "the applied id only grows: {last} after {before:?}"
        );
    }

    /// Notes a durable point.
    pub(super) fn note_durable(&self, point: Applied) {
        let mut positions = self.0.lock();
        let (before, now) = (log_id(&positions.durable_point), log_id(&point));
        assert!(
            before <= now,
            "the durable point only grows: {now:?} after {before:?}"
        );
        // The state may have been made durable before its last apply was noted.
        positions.applied = positions.applied.max(now);
        positions.durable_point = point;
    }

    /// Notes that the state was replaced by a snapshot, which is durable.
    pub(super) fn note_installed(&self, snapshot: Applied) {
        let mut positions = self.0.lock();
        positions.installed = log_id(&snapshot);
        positions.applied = positions.installed;
        positions.durable_point = snapshot;
    }

    /// The last durable point.
    pub(super) fn durable_point(&self) -> Applied {
        self.0.lock().durable_point.clone()
    }

    /// The last entry that was installed, that was applied, and that is durable.
    pub(super) fn get(&self) -> (Option<LogId>, Option<LogId>, Option<LogId>) {
        let positions = self.0.lock();
        let durable = log_id(&positions.durable_point);
        (positions.installed, positions.applied, durable)
    }
}

fn log_id(state: &Applied) -> Option<LogId> {
    state.log_id.as_ref().map(convert::log_id_in)
}

/// The positions whose order is checked, lowest first.
#[derive(Debug)]
pub(super) struct Positions {
    pub(super) purged: Option<LogId>,
    pub(super) durable_point: Option<LogId>,
    pub(super) applied: Option<LogId>,
    pub(super) committed: Option<LogId>,
    pub(super) last: Option<LogId>,
}

impl Positions {
    /// Checks the order.
    ///
    /// # Panics
    /// When it does not hold.
    pub(super) fn check(&self) {
        assert!(
            self.purged <= self.durable_point,
            "purged ≤ durable point does not hold: {self:?}"
        );
        assert!(
            self.durable_point <= self.applied,
            "durable point ≤ applied does not hold: {self:?}"
        );
        assert!(
            self.applied <= self.committed,
            "applied ≤ committed does not hold: {self:?}"
        );
        assert!(
            self.committed <= self.last,
            "committed ≤ last does not hold: {self:?}"
        );
    }
}
