//! The log lines of programs, with the simulated time.
//!
//! Programs log through `tracing`, as in production. While a simulation keeps its whole trace, a
//! subscriber on its thread keeps the last lines as well. They are not part of the trace, so that a
//! changed text does not change a run.

use std::collections::VecDeque;
use std::fmt::{Debug, Write};
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

use crate::engine::Engine;
use crate::host::HostId;
use crate::observer::Observer;
use crate::process::with_current;

/// The most lines that are kept.
const MOST: usize = 50_000;
/// The longest line, in bytes. A longer one is cut.
const LONGEST: usize = 1000;

/// A line of a program's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// How long the world had run.
    pub time: Duration,
    /// The machine.
    pub host: HostId,
    /// The level, the message and the fields, as in a log file.
    pub text: String,
}

/// The last log lines of all machines. All clones are the same log.
#[derive(Debug, Clone, Default)]
pub struct NodeLog {
    lines: Arc<Mutex<VecDeque<LogLine>>>,
}

impl NodeLog {
    /// The lines that were kept, from the oldest to the newest.
    #[must_use]
    pub fn lines(&self) -> Vec<LogLine> {
        self.lines.lock().iter().cloned().collect()
    }

    fn push(&self, line: LogLine) {
        let mut lines = self.lines.lock();
        if lines.len() >= MOST {
            lines.pop_front();
        }
        lines.push_back(line);
    }

    /// Keeps what programs log on this thread while `body` runs.
    pub(crate) fn keeping<E: Engine, T>(
        &self,
        observer: Arc<dyn Observer>,
        body: impl FnOnce() -> T,
    ) -> T {
        let subscriber = Keeper::<E> {
            log: self.clone(),
            observer,
            engine: PhantomData,
        };
        tracing::subscriber::with_default(subscriber, body)
    }
}

/// Writes events to a log. It keeps no spans.
struct Keeper<E> {
    log: NodeLog,
    observer: Arc<dyn Observer>,
    engine: PhantomData<fn() -> E>,
}

impl<E: Engine> Subscriber for Keeper<E> {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let crate_name = metadata.target().split("::").next().unwrap_or_default();
        let least = self.observer.log_level(crate_name).min(LevelFilter::INFO);
        metadata.is_event() && *metadata.level() <= least
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::INFO)
    }

    fn event(&self, event: &Event<'_>) {
        // A line from outside the tasks of a machine has no host.
        let Some(host) = with_current(|process| process.machine.id()) else {
            return;
        };
        let mut line = Text(event.metadata().level().to_string());
        event.record(&mut line);
        self.log.push(LogLine {
            time: E::elapsed(),
            host,
            text: line.cut(),
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

/// A line while its fields are written.
struct Text(String);

impl Text {
    fn cut(mut self) -> String {
        if self.0.len() > LONGEST {
            self.0.truncate(self.0.floor_char_boundary(LONGEST));
            self.0.push('…');
        }
        self.0
    }
}

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        // Writing to a string cannot fail.
        let _ = match field.name() {
            "message" => write!(self.0, " {value:?}"),
            name => write!(self.0, " {name}={value:?}"),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{Madsim, Turmoil};
    use crate::seed::Seed;
    use crate::trace::Keep;
    use crate::world::{World, simulate_with};

    const ONE: HostId = HostId::new(1);

    /// Keeps only the errors of the crate `library`.
    struct QuietLibrary;

    impl Observer for QuietLibrary {
        fn log_level(&self, crate_name: &str) -> LevelFilter {
            match crate_name {
                "library" => LevelFilter::ERROR,
                _ => LevelFilter::TRACE,
            }
        }
    }

    fn logged<E: Engine>(keep: Keep) -> Vec<LogLine> {
        simulate_with::<E, _, _>(Seed::new(1), keep, QuietLibrary, |world| {
            world.plug(ONE, Arc::new(|| Box::pin(async {})));
            let _ = world.start(ONE);
            let task = async {
                E::wait(Duration::from_secs(2)).await;
                tracing::info!(target: "program::node", term = 3, "the leader was found");
                tracing::debug!(target: "program::node", "a detail");
                tracing::warn!(target: "library::core", "a heartbeat failed");
            };
            world.run(ONE, Duration::from_secs(5), task);
            tracing::info!(target: "program::node", "said by the harness");
            world.log().lines()
        })
    }

    #[test]
    fn a_node_logs_with_its_name_and_the_simulated_time() {
        for lines in [logged::<Madsim>(Keep::All), logged::<Turmoil>(Keep::All)] {
            let [line] = &lines[..] else {
                panic!("{lines:?}")
            };
            assert_eq!(line.text, "INFO the leader was found term=3");
            assert_eq!((line.host, line.time.as_secs()), (ONE, 2));
        }
        assert_eq!(logged::<Madsim>(Keep::Last(1)), []);
    }

    #[test]
    fn the_oldest_lines_go_first() {
        let log = NodeLog::default();
        for number in 0..=MOST as u64 {
            log.push(LogLine {
                time: Duration::from_secs(number),
                host: ONE,
                text: String::new(),
            });
        }
        let lines = log.lines();
        assert_eq!(lines.len(), MOST);
        assert_eq!(lines[0].time, Duration::from_secs(1));
    }
}
