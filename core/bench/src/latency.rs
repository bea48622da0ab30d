//! Latencies, counted in an HDR histogram.

use hdrhistogram::Histogram;
use serde::Serialize;
use std::time::Duration;

/// With two significant digits a percentile is off by less than 1 %.
const DIGITS: u8 = 2;
/// 137 seconds. Percentiles count longer latencies as this one.
const LONGEST_NS: u64 = 1 << 37;

/// The latencies of one kind of operation, in nanoseconds.
#[derive(Clone)]
pub(super) struct Latency {
    histogram: Histogram<u64>,
    /// The exact maximum. The histogram rounds its own maximum up.
    max: u64,
}

/// The printed percentiles, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(super) struct Percentiles {
    pub(super) ops: u64,
    pub(super) p50_us: f64,
    pub(super) p90_us: f64,
    pub(super) p99_us: f64,
    pub(super) p999_us: f64,
    pub(super) max_us: f64,
}

impl Latency {
    pub(super) fn new() -> Self {
        let histogram = Histogram::new_with_max(LONGEST_NS, DIGITS).expect("the bounds are valid");
        Self { histogram, max: 0 }
    }

    pub(super) fn record(&mut self, duration: Duration) {
        let nanoseconds = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        self.histogram.saturating_record(nanoseconds);
        self.max = self.max.max(nanoseconds);
    }

    pub(super) fn merge(&mut self, other: &Latency) {
        let added = self.histogram.add(&other.histogram);
        added.expect("all histograms have the same bounds");
        self.max = self.max.max(other.max);
    }

    pub(super) fn count(&self) -> u64 {
        self.histogram.len()
    }

    pub(super) fn percentiles(&self) -> Percentiles {
        let microseconds = |nanoseconds: u64| (nanoseconds as f64 / 100.0).round() / 10.0;
        let at = |share| microseconds(self.histogram.value_at_quantile(share).min(self.max));
        Percentiles {
            ops: self.count(),
            p50_us: at(0.5),
            p90_us: at(0.9),
            p99_us: at(0.99),
            p999_us: at(0.999),
            max_us: microseconds(self.max),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_hundred_values_give_their_percentiles() {
        let mut latency = Latency::new();
        for millisecond in 1..=100 {
            latency.record(Duration::from_millis(millisecond));
        }
        let percentiles = latency.percentiles();
        let near = |got: f64, want: f64| (got / want - 1.0).abs() < 0.01;
        assert!(near(percentiles.p50_us, 50_000.0), "{percentiles:?}");
        assert!(near(percentiles.p99_us, 99_000.0), "{percentiles:?}");
        assert_eq!(percentiles.max_us, 100_000.0);
        assert_eq!(percentiles.ops, 100);
    }

    #[test]
    fn no_values_give_zeros() {
        assert_eq!(Latency::new().percentiles(), Percentiles::default());
    }

    proptest! {
        #[test]
        fn a_percentile_is_within_one_part_in_a_hundred(value in 0u64..1 << 37) {
            let mut latency = Latency::new();
            latency.record(Duration::from_nanos(value));
            latency.record(Duration::MAX);
            let top = latency.histogram.value_at_quantile(0.5);
            prop_assert!(top >= value, "{} < {}", top, value);
            prop_assert!(top - value <= value / 100, "{} for {}", top, value);
        }

        #[test]
        fn merged_halves_equal_the_whole(values in proptest::collection::vec(0u64..1 << 36, 0..50), cut in 0usize..50) {
            let all = |values: &[u64]| {
                let mut latency = Latency::new();
                values.iter().for_each(|&v| latency.record(Duration::from_nanos(v)));
                latency
            };
            let (left, right) = values.split_at(cut.min(values.len()));
            let mut merged = all(left);
            merged.merge(&all(right));
            prop_assert_eq!(merged.percentiles(), all(&values).percentiles());
        }
    }
}
