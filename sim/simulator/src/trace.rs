//! The events of a run in order, so that two runs of one seed can be compared line by line.
//!
//! An event has the simulated time, a number, the place, its kind and a detail: a length, a count,
//! or a digest of plain text. A trace never holds ciphertext. The keys of a TLS connection do not
//! come from the seed, so that the bytes on the wire differ from run to run, and only their length
//! repeats.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::host::HostId;

/// A running digest: FNV-1a over 64 bits. It guards against accidents, and not against adversaries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Digest(u64);

impl Digest {
    /// The digest of nothing.
    #[must_use]
    pub const fn new() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }

    /// Adds bytes and their number, so that two pieces do not look like one.
    pub fn update(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
        self.number(bytes.len() as u64);
    }

    /// Adds a number.
    pub fn number(&mut self, number: u64) {
        for byte in number.to_le_bytes() {
            self.0 = (self.0 ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }

    /// The digest so far.
    #[must_use]
    pub const fn value(self) -> u64 {
        self.0
    }

    /// The digest of one piece.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        let mut digest = Self::new();
        digest.update(bytes);
        digest
    }
}

impl Default for Digest {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Where an event happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// In the world as a whole, such as a fault of several links or a heal.
    World,
    /// On one machine.
    Host(HostId),
    /// On the way from one machine to another.
    Link(HostId, HostId),
}

impl Place {
    fn number(self) -> u64 {
        match self {
            Self::World => 0,
            Self::Host(host) => 1 << 32 | u64::from(host.number()),
            Self::Link(from, to) => {
                2 << 32 | u64::from(from.number()) << 16 | u64::from(to.number())
            }
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::World => f.write_str("world"),
            Self::Host(host) => write!(f, "{host}"),
            Self::Link(from, to) => write!(f, "{from}>{to}"),
        }
    }
}

/// The detail of an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Detail {
    /// A length, a count or a digest. This is cheap enough for every message.
    Number(u64),
    /// A number with a word for readers. Only the number enters the digest.
    Labelled(u64, &'static str),
    /// Any text.
    Text(String),
}

impl fmt::Display for Detail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{number}"),
            Self::Labelled(number, label) => write!(f, "{number} {label}"),
            Self::Text(text) => f.write_str(text),
        }
    }
}

#[derive(Debug, Clone)]
struct Event {
    time: Duration,
    number: u64,
    place: Place,
    kind: &'static str,
    detail: Detail,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            time,
            number,
            place,
            kind,
            detail,
        } = self;
        write!(
            f,
            "{:>14.9} {number:>7} {place} {kind} {detail}",
            time.as_secs_f64()
        )
    }
}

/// How much of a trace is kept beside its digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// The last events, for the report of a failure.
    Last(usize),
    /// Every event, to be compared with those of another run.
    All,
}

/// The trace of a run. All clones write to the same trace.
#[derive(Clone)]
pub struct Trace {
    inner: Arc<Mutex<Inner>>,
}

struct Inner {
    digest: Digest,
    events: u64,
    keep: Keep,
    kept: VecDeque<Event>,
}

impl Trace {
    /// An empty trace.
    #[must_use]
    pub fn new(keep: Keep) -> Self {
        let inner = Inner {
            digest: Digest::new(),
            events: 0,
            keep,
            kept: VecDeque::new(),
        };
        Self {
            inner: Arc::new(Mutex::new(inner)),
        }
    }

    /// Adds an event.
    pub fn record(&self, time: Duration, place: Place, kind: &'static str, detail: Detail) {
        let mut inner = self.inner.lock();
        inner.events += 1;
        let number = inner.events;
        let digest = &mut inner.digest;
        digest.number(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
        digest.number(place.number());
        digest.update(kind.as_bytes());
        match &detail {
            Detail::Number(number) | Detail::Labelled(number, _) => digest.number(*number),
            Detail::Text(text) => digest.update(text.as_bytes()),
        }
        if let Keep::Last(count) = inner.keep
            && inner.kept.len() >= count.max(1)
        {
            inner.kept.pop_front();
        }
        inner.kept.push_back(Event {
            time,
            number,
            place,
            kind,
            detail,
        });
    }

    /// The digest of all events so far.
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.inner.lock().digest
    }

    /// The number of events so far.
    #[must_use]
    pub fn events(&self) -> u64 {
        self.inner.lock().events
    }

    /// The events that were kept, a line each, from the oldest to the newest.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        self.inner
            .lock()
            .kept
            .iter()
            .map(Event::to_string)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_covers_events_that_are_no_longer_kept() {
        let trace = |first: &'static str| {
            let trace = Trace::new(Keep::Last(2));
            for kind in [first, "b", "c"] {
                trace.record(
                    Duration::from_millis(5),
                    Place::World,
                    kind,
                    Detail::Number(7),
                );
            }
            trace
        };
        assert_eq!(trace("a").digest(), trace("a").digest());
        assert_ne!(trace("a").digest(), trace("x").digest());
        assert_eq!(trace("a").lines(), trace("x").lines());
        assert_eq!(trace("a").lines().len(), 2);
        assert_eq!(trace("a").events(), 3);
    }

    #[test]
    fn pieces_are_told_from_their_concatenation() {
        let mut split = Digest::new();
        split.update(b"ab");
        split.update(b"c");
        assert_ne!(split, Digest::of(b"abc"));
    }
}
