//! The trace, the counts and the log of a run. All threads write to the same tracer.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::runtime::{self, Instant};
use quorate_jepsen_style::check::Report;
use quorate_sim::determinism::Recording;
use quorate_sim::host::HostId;
use quorate_sim::log::LogLine;
use quorate_sim::trace::{Detail, Keep, Place, Trace};

use crate::worlds::evidence::Evidence;

/// The most log lines that are kept.
const MOST_LINES: usize = 20_000;
/// The most characters of a log line.
const LONGEST_LINE: usize = 500;

#[derive(Clone)]
pub(super) struct Tracer {
    started: Instant,
    trace: Trace,
    notes: Arc<Mutex<Notes>>,
}

#[derive(Default)]
struct Notes {
    fired: BTreeMap<String, u64>,
    told: BTreeMap<String, u64>,
    log: VecDeque<LogLine>,
    breaches: Vec<Report>,
}

impl Tracer {
    pub(super) fn new(keep: Keep) -> Self {
        Self {
            started: runtime::now(),
            trace: Trace::new(keep),
            notes: Arc::default(),
        }
    }

    /// The time since the run began.
    pub(super) fn now(&self) -> Duration {
        runtime::now() - self.started
    }

    /// Adds an event to the trace. [`Lanes`](crate::page::lanes::Lanes) reads its kind and its
    /// detail.
    pub(super) fn record(&self, place: Place, kind: &'static str, detail: String) {
        let detail = Detail::Text(detail);
        self.trace.record(self.now(), place, kind, detail);
    }

    /// Records and counts a fault that has struck.
    pub(super) fn count(&self, place: Place, fault: &'static str, detail: String) {
        self.record(place, fault, detail);
        *self.notes.lock().fired.entry(fault.to_owned()).or_default() += 1;
    }

    /// Records and counts something that a node did by itself.
    pub(super) fn tell(&self, host: HostId, event: &'static str, detail: String) {
        self.record(Place::Host(host), event, detail);
        *self.notes.lock().told.entry(event.to_owned()).or_default() += 1;
    }

    /// Sets the count of a fault that is counted elsewhere.
    pub(super) fn set_count(&self, fault: &str, times: u64) {
        if times > 0 {
            self.notes.lock().fired.insert(fault.to_owned(), times);
        }
    }

    pub(super) fn has_fired(&self, fault: &str) -> bool {
        self.notes.lock().fired.contains_key(fault)
    }

    /// Notes something that fails the run.
    pub(super) fn breach(&self, host: HostId, reason: String) {
        let report = Report::fail(reason).at(self.now()).on(host);
        self.notes.lock().breaches.push(report);
    }

    pub(super) fn add_line(&self, host: HostId, line: &str) {
        let log = &mut self.notes.lock().log;
        if log.len() >= MOST_LINES {
            log.pop_front();
        }
        log.push_back(LogLine {
            time: self.now(),
            host,
            text: line.chars().take(LONGEST_LINE).collect(),
        });
    }

    pub(super) fn last_line(&self, host: HostId) -> String {
        let log = &self.notes.lock().log;
        let last = log.iter().rfind(|line| line.host == host);
        last.map(|line| line.text.clone()).unwrap_or_default()
    }

    pub(super) fn log(&self) -> Vec<LogLine> {
        self.notes.lock().log.iter().cloned().collect()
    }

    pub(super) fn recording(&self) -> Recording {
        Recording::of(&self.trace)
    }

    /// Adds the counts and the breaches to the evidence.
    pub(super) fn add_to(&self, evidence: &mut Evidence) {
        let notes = self.notes.lock();
        evidence.ended = self.now();
        evidence.fired.extend(notes.fired.clone());
        evidence.told.clone_from(&notes.told);
        evidence.breaches.clone_from(&notes.breaches);
    }
}
