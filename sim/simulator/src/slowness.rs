//! A processor that has too much to do: a task that is ready waits before it is polled.
//!
//! Each poll waits for a time of its own, so that tasks also overtake one another. Clocks and the
//! kernel are not affected. Both engines share this code. Under madsim a wait ends when it is due.
//! Under turmoil it ends with the next millisecond.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;

use crate::seed::Seed;

/// The number of a slowness that has begun, by which it is ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProcessorImpairmentId(u64);

/// How slow a processor is, and how many polls have come late.
#[derive(Debug)]
pub(crate) struct Slowness {
    rng: SmallRng,
    /// The longest wait of each slowness. The longest of all counts, and each ends on its own.
    longest: BTreeMap<ProcessorImpairmentId, Duration>,
    begun: u64,
    late: u64,
}

impl Slowness {
    pub(crate) fn new(seed: Seed) -> Self {
        Self {
            rng: seed.rng(),
            longest: BTreeMap::new(),
            begun: 0,
            late: 0,
        }
    }

    pub(crate) fn reseed(&mut self, seed: Seed) {
        self.rng = seed.rng();
    }

    /// From now on a task waits for up to `longest`.
    pub(crate) fn begin(&mut self, longest: Duration) -> ProcessorImpairmentId {
        self.begun += 1;
        let begun = ProcessorImpairmentId(self.begun);
        self.longest.insert(begun, longest);
        begun
    }

    pub(crate) fn end(&mut self, begun: ProcessorImpairmentId) {
        self.longest.remove(&begun);
    }

    pub(crate) fn heal(&mut self) {
        self.longest.clear();
    }

    pub(crate) fn is_over(&self) -> bool {
        self.longest.is_empty()
    }

    /// How long the next task has to wait. `None` if it runs at once.
    pub(crate) fn next_wait(&mut self) -> Option<Duration> {
        let longest = *self.longest.values().max()?;
        self.late += 1;
        Some(longest.mul_f64(self.rng.random_range(0.0..1.0)))
    }

    /// How many polls have come late.
    pub(crate) fn late(&self) -> u64 {
        self.late
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_wait_counts_until_its_own_end() {
        let mut slowness = Slowness::new(Seed::new(1));
        assert_eq!(slowness.next_wait(), None);
        let long = slowness.begin(Duration::from_secs(10));
        let short = slowness.begin(Duration::from_millis(10));
        let longest = |slowness: &mut Slowness| (0..100).filter_map(|_| slowness.next_wait()).max();
        assert!(longest(&mut slowness) > Some(Duration::from_secs(5)));
        slowness.end(long);
        assert!(longest(&mut slowness) <= Some(Duration::from_millis(10)));
        slowness.end(short);
        assert!(slowness.is_over() && longest(&mut slowness).is_none());
        assert_eq!(slowness.late(), 200);
    }
}
