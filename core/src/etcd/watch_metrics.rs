//! How many watchers there are, and how far behind.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::ids::Revision;
use crate::metrics::{Counter, Exposition, Gauge};

/// The watch streams of a node.
#[derive(Default)]
pub(super) struct WatchMetrics {
    open: Mutex<Open>,
    events: Counter,
}

#[derive(Default)]
struct Open {
    streams: BTreeMap<u64, Arc<Progress>>,
    /// The number of the next stream.
    next: u64,
}

/// The gauges of one watch stream.
#[derive(Default)]
struct Progress {
    watchers: Gauge,
    reached: Gauge,
}

impl WatchMetrics {
    /// Counts a new stream for as long as the returned value lives.
    pub(super) fn stream(self: &Arc<Self>) -> StreamMetrics {
        let progress = Arc::new(Progress::default());
        let mut open = self.open.lock();
        let number = open.next;
        open.next += 1;
        open.streams.insert(number, Arc::clone(&progress));
        StreamMetrics {
            all: Arc::clone(self),
            number,
            progress,
        }
    }

    /// Writes the metrics of a node that has applied `head`.
    pub(super) fn write(&self, page: &mut Exposition, head: Revision) {
        let (mut watchers, mut lag) = (0, 0);
        let streams = {
            let open = self.open.lock();
            for stream in open.streams.values() {
                let count = stream.watchers.get();
                watchers += count;
                if count > 0 {
                    lag = lag.max(head.0 - stream.reached.get());
                }
            }
            open.streams.len()
        };
        let name = "etcd_debugging_mvcc_watch_stream_total";
        page.gauge(name, "Watch streams.", streams);
        let name = "etcd_debugging_mvcc_watcher_total";
        page.gauge(name, "Watchers on all streams.", watchers);
        let name = "etcd_debugging_mvcc_events_total";
        page.counter(name, "Events sent to watchers.", self.events.get());
        let name = "quorate_watch_lag_revisions";
        let help = "How many revisions the slowest watch stream is behind this node.";
        page.gauge(name, help, lag);
    }
}

/// A stream's part in the metrics.
pub(super) struct StreamMetrics {
    all: Arc<WatchMetrics>,
    number: u64,
    progress: Arc<Progress>,
}

impl StreamMetrics {
    /// Notes that `watchers` were sent everything up to `reached`.
    pub(super) fn note_progress(&self, watchers: usize, reached: Revision) {
        // The revision is set before the count, so that no watcher appears to lag by all revisions.
        self.progress.reached.set(reached.0);
        self.note_watchers(watchers);
    }

    /// Notes how many watchers the stream has.
    pub(super) fn note_watchers(&self, watchers: usize) {
        let watchers = i64::try_from(watchers).unwrap_or(i64::MAX);
        self.progress.watchers.set(watchers);
    }

    /// Counts events that are sent.
    pub(super) fn count_events(&self, events: usize) {
        self.all.events.add(events as u64);
    }
}

impl Drop for StreamMetrics {
    fn drop(&mut self) {
        self.all.open.lock().streams.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(metrics: &WatchMetrics, name: &str) -> String {
        let mut page = Exposition::default();
        metrics.write(&mut page, Revision(10));
        let text = page.into_text();
        let mut lines = text.lines().filter_map(|line| line.strip_prefix(name));
        lines.next().expect("it is there").trim().to_owned()
    }

    #[test]
    fn slowest_stream_with_watchers_gives_the_lag() {
        let metrics = Arc::new(WatchMetrics::default());
        let lag = || value(&metrics, "quorate_watch_lag_revisions");
        let (fast, slow, _empty) = (metrics.stream(), metrics.stream(), metrics.stream());
        assert_eq!(lag(), "0");
        fast.note_progress(2, Revision(10));
        slow.note_progress(1, Revision(4));
        assert_eq!(lag(), "6");
        assert_eq!(value(&metrics, "etcd_debugging_mvcc_watcher_total"), "3");
        drop(slow);
        assert_eq!(lag(), "0");
        let streams = value(&metrics, "etcd_debugging_mvcc_watch_stream_total");
        assert_eq!(streams, "2");
    }
}
