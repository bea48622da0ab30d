//! How long something took, in buckets.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The bounds of etcd's histograms for writes to the disk: 1 ms to 8 s.
pub const DISK_SECONDS: &[Duration] = &doubling::<14>(Duration::from_millis(1));

/// The bounds of etcd's histogram for round trips between members: 0.1 ms to 3 s.
pub const ROUND_TRIP_SECONDS: &[Duration] = &doubling::<16>(Duration::from_micros(100));

/// The bounds of etcd's histogram for gRPC calls, which are Prometheus' default: 5 ms to 10 s.
pub const CALL_SECONDS: &[Duration] = &[
    Duration::from_millis(5),
    Duration::from_millis(10),
    Duration::from_millis(25),
    Duration::from_millis(50),
    Duration::from_millis(100),
    Duration::from_millis(250),
    Duration::from_millis(500),
    Duration::from_millis(1_000),
    Duration::from_millis(2_500),
    Duration::from_secs(5),
    Duration::from_secs(10),
];

const fn doubling<const COUNT: usize>(first: Duration) -> [Duration; COUNT] {
    let mut bounds = [first; COUNT];
    let mut place = 1;
    while place < COUNT {
        bounds[place] = bounds[place - 1].saturating_mul(2);
        place += 1;
    }
    bounds
}

/// Durations, counted by size.
#[derive(Debug)]
pub struct Histogram {
    /// The largest duration of each bucket, in order.
    bounds: &'static [Duration],
    /// How many durations fell into each bucket. The last one has no bound.
    buckets: Box<[AtomicU64]>,
    nanos: AtomicU64,
}

impl Histogram {
    /// An empty histogram with these bounds.
    #[must_use]
    pub fn new(bounds: &'static [Duration]) -> Self {
        Self {
            bounds,
            buckets: (0..=bounds.len()).map(|_| AtomicU64::default()).collect(),
            nanos: AtomicU64::default(),
        }
    }

    /// Counts a duration.
    pub fn observe(&self, took: Duration) {
        let bucket = self.bounds.partition_point(|bound| *bound < took);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    /// How many durations were counted.
    #[must_use]
    pub fn count(&self) -> u64 {
        let buckets = self.buckets.iter();
        buckets.map(|bucket| bucket.load(Ordering::Relaxed)).sum()
    }

    /// The sum of all durations.
    #[must_use]
    pub fn sum(&self) -> Duration {
        Duration::from_nanos(self.nanos.load(Ordering::Relaxed))
    }

    /// For each bound the number of durations up to that bound, followed by the total number.
    pub(super) fn cumulative(&self) -> impl Iterator<Item = (Option<Duration>, u64)> {
        let bounds = self.bounds.iter().copied().map(Some);
        let bounds = bounds.chain(std::iter::once(None));
        bounds.zip(&self.buckets).scan(0, |count, (bound, bucket)| {
            *count += bucket.load(Ordering::Relaxed);
            Some((bound, *count))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_counts_for_every_bound_that_it_does_not_exceed() {
        let histogram = Histogram::new(DISK_SECONDS);
        for micros in [1, 1_000, 1_001, 9_000_000] {
            histogram.observe(Duration::from_micros(micros));
        }
        let counted: Vec<_> = histogram.cumulative().collect();
        assert_eq!(counted.len(), 15);
        assert_eq!(counted[0], (Some(Duration::from_millis(1)), 2));
        assert_eq!(counted[1], (Some(Duration::from_millis(2)), 3));
        assert_eq!(counted[13], (Some(Duration::from_millis(8_192)), 3));
        assert_eq!(counted[14], (None, 4));
        assert_eq!(histogram.sum(), Duration::from_micros(9_002_002));
    }
}
