//! Keeps old pages for their readers.
//!
//! A reader holds no transaction of the store between two pages, because that would make the
//! write-ahead log grow. It takes a [`Pin`] and then reads the database's version. The pages of
//! that version stay until the pin is dropped.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

/// The pins of one store. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Pins(Arc<Mutex<Pinned>>);

#[derive(Debug, Default)]
struct Pinned {
    /// A log index that every new reader sees.
    committed: u64,
    /// The number of pins at each log index.
    counts: BTreeMap<u64, usize>,
}

/// Keeps all pages that a reader can see from now on.
#[derive(Debug)]
pub struct Pin {
    pins: Pins,
    index: u64,
}

impl Pins {
    fn lock(&self) -> MutexGuard<'_, Pinned> {
        self.0.lock()
    }

    /// Takes a pin.
    #[must_use]
    pub fn pin(&self) -> Pin {
        let mut pinned = self.lock();
        let index = pinned.committed;
        *pinned.counts.entry(index).or_default() += 1;
        let pins = self.clone();
        Pin { pins, index }
    }

    /// Notes that readers see the log up to `committed`. Returns the index up to which no reader
    /// needs the pages that were replaced.
    #[must_use]
    pub fn horizon(&self, committed: u64) -> u64 {
        let mut pinned = self.lock();
        pinned.committed = committed;
        let oldest = pinned.counts.keys().next();
        oldest.map_or(committed, |oldest| committed.min(*oldest))
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        let mut pinned = self.pins.lock();
        let count = pinned.counts.entry(self.index).or_insert(1);
        *count -= 1;
        if *count == 0 {
            pinned.counts.remove(&self.index);
        }
    }
}
