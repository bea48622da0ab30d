//! What all clients of a run share: the links, the recording, and what they have learned.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate::runtime::{self, Instant};
use quorate_jepsen_style::check::etcd::{KeyValue, Login, Recording, Time};

use super::link::Link;
use super::plan::Plan;
use crate::scenario::RequestKind as Kind;

/// The parts of a run, in their order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    #[default]
    Faults,
    Healed,
    /// Only the observers go on.
    Ending,
    /// The observers end when they have seen the newest revision.
    Closing,
    Closed,
}

/// A token, and the login that has brought it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Token {
    pub(super) text: String,
    pub(super) login: Login,
}

pub(super) struct Shared {
    pub(super) links: Vec<Link>,
    pub(super) plan: Plan,
    /// How long an unused token lives, if a run is longer.
    pub(super) token_life: Option<Duration>,
    pub(super) started: Instant,
    /// The same moment on the clock of the run.
    pub(super) started_at: Duration,
    pub(super) state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) recording: Recording,
    pub(super) phase: Phase,
    last_time: Time,
    last_number: i64,
    /// How many more requests may be drawn.
    pub(super) draws_left: u64,
    /// The newest revision of any response.
    pub(super) newest: i64,
    /// The observers have seen every revision up to this one. Compaction stays behind it.
    pub(super) observed: i64,
    /// The keys at that revision.
    pub(super) keys: BTreeMap<String, KeyValue>,
    /// The newest revision in which the observers have seen a deletion.
    pub(super) deleted: i64,
    /// The highest revision that a client has tried to compact.
    pub(super) compacted: i64,
    /// The leases that single calls use, newest last. The first one outlives the run.
    pub(super) leases: Vec<i64>,
    /// Whether clients need tokens at present.
    pub(super) needs_tokens: bool,
    pub(super) tokens: BTreeMap<&'static str, Token>,
    /// How many logins have brought each token. Those of one millisecond get the same text.
    pub(super) logins: BTreeMap<String, u32>,
    /// How many sessions of each kind run.
    pub(super) sessions: BTreeMap<Kind, u32>,
    /// Whether a client was refused for lack of space since the operator last looked.
    pub(super) lacks_space: bool,
    /// How many tasks run.
    pub(super) tasks: usize,
}

impl State {
    /// Whether more writes could let automatic compaction overtake the observers.
    pub(super) fn is_far_ahead(&self) -> bool {
        let retention = self.recording.conditions.retention;
        retention.is_some_and(|kept| self.newest - self.observed > kept / 4)
    }

    /// A number that this run has not used yet.
    pub(super) fn number(&mut self) -> i64 {
        self.last_number += 1;
        self.last_number
    }
}

impl Shared {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(super) fn phase(&self) -> Phase {
        self.state().phase
    }

    /// The present time. Each call returns a later one, so that times alone order all events.
    pub(super) fn now(&self) -> Time {
        let mut state = self.state();
        let time = self.started_at + (runtime::now() - self.started);
        state.last_time = nanoseconds(time).max(state.last_time + 1);
        state.last_time
    }

    /// Waits until a condition holds, but no longer than `bound`.
    pub(super) async fn until(&self, bound: Duration, holds: impl Fn(&State) -> bool) {
        let deadline = runtime::now() + bound;
        while !holds(&self.state()) && runtime::now() < deadline {
            runtime::sleep(Duration::from_millis(50)).await;
        }
    }
}

pub(super) fn nanoseconds(time: Duration) -> Time {
    Time::try_from(time.as_nanos()).unwrap_or(Time::MAX)
}
