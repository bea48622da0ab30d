//! The named events of a run, and triggers that wait for them.
//!
//! An event is what a program reports to its observer, or a fault point that it passes. When a
//! trigger meets its event, the machine is held still and the world returns to its caller. A fault
//! that the caller injects then strikes before the machine's next task runs.
//!
//! A trigger draws no number and sets no timer. So a run is the same with and without it, until the
//! trigger trips.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::host::HostId;

/// An event of a program, or the beginning of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    /// How long the world had run.
    pub time: Duration,
    /// The machine. A fault of links has none.
    pub host: Option<HostId>,
    /// The name of the event or fault. A fault point is named without `buggify/`.
    pub name: &'static str,
}

/// Waits for the first event that fits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trigger {
    /// The name of the event. `None` means any event.
    pub event: Option<String>,
    /// The machine of the event. `None` means any machine.
    pub host: Option<HostId>,
    /// Events before the world has run for this time do not count.
    pub from: Duration,
}

/// The number of an armed trigger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TriggerId(u64);

/// The triggers of a world, and its record of moments. All clones are the same.
#[derive(Clone, Default)]
pub struct Moments(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    armed: BTreeMap<TriggerId, Trigger>,
    numbered: u64,
    tripped: VecDeque<(TriggerId, HostId)>,
    record: Option<Vec<Moment>>,
}

impl Moments {
    /// Arms a trigger. It trips at most once.
    #[must_use]
    pub fn arm(&self, trigger: Trigger) -> TriggerId {
        let mut inner = self.0.lock();
        inner.numbered += 1;
        let id = TriggerId(inner.numbered);
        inner.armed.insert(id, trigger);
        id
    }

    /// Removes a trigger, also if it has tripped.
    pub fn disarm(&self, id: TriggerId) {
        let mut inner = self.0.lock();
        inner.armed.remove(&id);
        inner.tripped.retain(|(tripped, _)| *tripped != id);
    }

    /// Whether a trigger has tripped and was not taken yet.
    #[must_use]
    pub fn has_tripped(&self) -> bool {
        !self.0.lock().tripped.is_empty()
    }

    /// Takes the trigger that has tripped first, with the machine of its event.
    #[must_use]
    pub fn take_tripped(&self) -> Option<(TriggerId, HostId)> {
        self.0.lock().tripped.pop_front()
    }

    /// Records all moments from now on.
    pub fn begin_record(&self) {
        self.0.lock().record = Some(Vec::new());
    }

    /// Ends the record, and returns its moments in the order in which they were noted.
    #[must_use]
    pub fn end_record(&self) -> Vec<Moment> {
        self.0.lock().record.take().unwrap_or_default()
    }

    /// Notes a moment that trips no trigger.
    pub(crate) fn note(&self, moment: Moment) {
        if let Some(record) = &mut self.0.lock().record {
            record.push(moment);
        }
    }

    /// Notes an event of a program. Returns whether it has tripped a trigger.
    pub(crate) fn trips(&self, time: Duration, source: HostId, name: &'static str) -> bool {
        let host = Some(source);
        self.note(Moment { time, host, name });
        let Inner { armed, tripped, .. } = &mut *self.0.lock();
        let before = tripped.len();
        let fitting = armed.extract_if(.., |_, trigger| {
            trigger.from <= time
                && trigger.event.as_ref().is_none_or(|event| event == name)
                && trigger.host.is_none_or(|host| host == source)
        });
        tripped.extend(fitting.map(|(id, _)| (id, source)));
        tripped.len() > before
    }
}
