//! The progress of a soak, on standard error.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use quorate_reports::Verdict;

/// How often the line on a terminal is drawn again.
const ON_TERMINAL: Duration = Duration::from_secs(1);
/// How often a line is written to a log.
const IN_LOG: Duration = Duration::from_secs(30);

/// Counts the runs that have ended, and shows the counts from time to time.
pub(crate) struct Progress {
    counts: Counts,
    started: Instant,
    shown: Instant,
    is_terminal: bool,
}

/// The runs that have ended, in any order.
#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    /// The number of all runs, if the seeds limit it.
    total: Option<u64>,
    /// How long runs are started, if that is limited.
    lasts: Option<Duration>,
    done: u64,
    failed: u64,
    unknown: u64,
    not_run: u64,
}

#[expect(clippy::disallowed_methods, reason = "a person waits in real time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

impl Progress {
    pub(crate) fn new(total: Option<u64>, lasts: Option<Duration>) -> Self {
        let now = now();
        Self {
            counts: Counts {
                total,
                lasts,
                ..Counts::default()
            },
            started: now,
            shown: now,
            is_terminal: io::stderr().is_terminal(),
        }
    }

    /// Counts a run that has ended.
    pub(crate) fn count(&mut self, verdict: Verdict) {
        let counts = &mut self.counts;
        counts.done += 1;
        match verdict {
            Verdict::Pass => {}
            Verdict::Fail => counts.failed += 1,
            Verdict::Unknown => counts.unknown += 1,
            Verdict::NotRun => counts.not_run += 1,
        }
    }

    /// The time until the counts are shown again.
    fn pause(&self) -> Duration {
        let every = if self.is_terminal {
            ON_TERMINAL
        } else {
            IN_LOG
        };
        every.saturating_sub(now() - self.shown)
    }

    /// Shows the counts if it is time to.
    pub(crate) fn show(&mut self) {
        if !self.pause().is_zero() {
            return;
        }
        self.shown = now();
        let line = self.counts.line(self.shown - self.started);
        if self.is_terminal {
            // The next line replaces this one.
            eprint!("\r{line}\x1b[K");
            let _ = io::stderr().flush();
        } else {
            eprintln!("{line}");
        }
    }

    /// Removes the line from a terminal, so that something else can be printed there.
    pub(crate) fn clear(&self) {
        if self.is_terminal {
            eprint!("\r\x1b[K");
        }
    }
}

impl Counts {
    fn line(&self, elapsed: Duration) -> String {
        let Self {
            total,
            lasts,
            done,
            failed,
            unknown,
            not_run,
        } = *self;
        let seconds = elapsed.as_secs_f64().max(0.001);
        let rate = done as f64 / seconds;
        let by_runs = total
            .filter(|_| done > 0)
            .map(|total| total.saturating_sub(done) as f64 / rate);
        let by_time = lasts.map(|lasts| lasts.saturating_sub(elapsed).as_secs_f64());
        let left = by_runs.into_iter().chain(by_time).reduce(f64::min);
        let left = format!(
            "{} left",
            left.map_or_else(|| "unknown time".to_owned(), rough)
        );
        let total = total
            .map(|total| format!(" of {total}"))
            .unwrap_or_default();
        format!(
            "{done}{total} runs, {rate:.1} a second: {failed} failed, {unknown} unknown, {not_run} not run; {left}"
        )
    }
}

/// A time in its two largest units.
fn rough(seconds: f64) -> String {
    let seconds = seconds.round() as u64;
    match (seconds / 3600, seconds / 60 % 60, seconds % 60) {
        (0, 0, seconds) => format!("{seconds} s"),
        (0, minutes, seconds) => format!("{minutes} min {seconds} s"),
        (hours, minutes, _) => format!("{hours} h {minutes} min"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_says_how_fast_runs_end_and_how_long_the_others_take() {
        let mut counts = Counts {
            total: Some(1000),
            ..Counts::default()
        };
        assert_eq!(
            counts.line(Duration::ZERO),
            "0 of 1000 runs, 0.0 a second: 0 failed, 0 unknown, 0 not run; unknown time left"
        );
        (counts.done, counts.failed) = (100, 2);
        assert_eq!(
            counts.line(Duration::from_secs(10)),
            "100 of 1000 runs, 10.0 a second: 2 failed, 0 unknown, 0 not run; 1 min 30 s left"
        );
        (counts.total, counts.lasts) = (None, Some(Duration::from_secs(30)));
        assert_eq!(
            counts.line(Duration::from_secs(10)),
            "100 runs, 10.0 a second: 2 failed, 0 unknown, 0 not run; 20 s left"
        );
        assert_eq!(rough(59.4), "59 s");
        assert_eq!(rough(7_300.0), "2 h 1 min");
    }
}
