//! The results of one client, or of all clients together.

use super::latency::Latency;
use std::time::Duration;

/// Counts by kind of operation. `kinds` names them.
pub(super) struct Tally {
    kinds: &'static [&'static str],
    latencies: Vec<Latency>,
    /// Compares that failed. The server responded and wrote nothing.
    pub(super) conflicts: u64,
    pub(super) errors: u64,
    pub(super) first_error: Option<String>,
}

/// What a load counts of a response. The default is a success of the first kind.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Response {
    /// The position of the operation's kind in the kinds of the [`Tally`].
    pub(super) kind: usize,
    /// Whether the compare of a transaction failed.
    pub(super) conflict: bool,
}

impl Tally {
    pub(super) fn new(kinds: &'static [&'static str]) -> Self {
        Self {
            kinds,
            latencies: vec![Latency::new(); kinds.len()],
            conflicts: 0,
            errors: 0,
            first_error: None,
        }
    }

    pub(super) fn record(&mut self, response: Response, latency: Duration) {
        self.latencies[response.kind].record(latency);
        self.conflicts += u64::from(response.conflict);
    }

    pub(super) fn failed(&mut self, error: &(impl ToString + ?Sized)) {
        self.errors += 1;
        self.first_error.get_or_insert_with(|| error.to_string());
    }

    pub(super) fn merge(&mut self, other: Tally) {
        for (mine, theirs) in self.latencies.iter_mut().zip(&other.latencies) {
            mine.merge(theirs);
        }
        self.conflicts += other.conflicts;
        self.errors += other.errors;
        self.first_error = self.first_error.take().or(other.first_error);
    }

    /// Operations of every kind together.
    pub(super) fn all(&self) -> Latency {
        let mut all = Latency::new();
        self.latencies.iter().for_each(|latency| all.merge(latency));
        all
    }

    /// Each kind with its latencies. Empty if there is only one kind, because [`Tally::all`] covers
    /// it.
    pub(super) fn by_kind(&self) -> impl Iterator<Item = (&'static str, &Latency)> {
        let several = self.kinds.len() > 1;
        let kinds = self.kinds.iter().copied().zip(&self.latencies);
        kinds.filter(move |_| several)
    }
}
