//! Keeps old pages for their readers.
//!
//! A reader holds no transaction of the store between two pages, because that would make the
//! write-ahead log grow. It has a [`Pin`] on one version of one database. Only the rows of that
//! version stay for it, so a reader keeps at most one copy of its database.
//!
//! A pin can expire. Its reader may then find a row of another version, so it has to check
//! [`Pin::has_expired`] *after* each read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::proto::store::SqlDatabase;
use quorate_runtime::Instant;

/// The rows that a reader sees: of each of the first `pages` pages, the newest one up to `index`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Version {
    pub(crate) index: u64,
    pub(crate) pages: u32,
}

impl Version {
    pub(crate) fn of(database: &SqlDatabase) -> Self {
        Self {
            index: database.version,
            pages: database.pages,
        }
    }
}

/// Who holds a pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// A transaction or an export. The pin expires when it is too old or keeps too much.
    Client,
    /// A snapshot, a backup or a digest. The pin never expires, so no client can make these fail.
    Dump,
}

/// The pins of one store. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pins(Arc<Mutex<Pinned>>);

#[derive(Debug, Default)]
struct Pinned {
    taken: u64,
    /// By the id of the database and the number of the pin.
    all: BTreeMap<(u64, u64), Entry>,
}

#[derive(Debug)]
struct Entry {
    version: Version,
    owner: Owner,
    /// When a sweep first found that the database has a newer version.
    outdated: Option<Instant>,
}

/// Keeps the pages of one version of a database.
#[derive(Debug)]
pub struct Pin {
    pins: Pins,
    key: (u64, u64),
}

impl Pins {
    pub(crate) fn pin(&self, database: u64, version: Version, owner: Owner) -> Pin {
        let mut pinned = self.0.lock();
        pinned.taken += 1;
        let key = (database, pinned.taken);
        pinned.all.insert(
            key,
            Entry {
                version,
                owner,
                outdated: None,
            },
        );
        Pin {
            pins: self.clone(),
            key,
        }
    }

    /// The pinned versions of a database.
    pub(crate) fn versions(&self, database: u64) -> BTreeSet<Version> {
        let pinned = self.0.lock();
        let own = pinned.all.range((database, 0)..=(database, u64::MAX));
        own.map(|(_, entry)| entry.version).collect()
    }

    /// Ends the clients' pins before the version `newest` that have been outdated for `longest`.
    /// If they keep `too_much`, those on the older half of their versions end too. Returns whether
    /// a pin has ended.
    pub(crate) fn expire(
        &self,
        (database, newest): (u64, u64),
        (now, longest): (Instant, Duration),
        too_much: bool,
    ) -> bool {
        let all = &mut self.0.lock().all;
        let is_outdated = |id: u64, entry: &Entry| {
            id == database && entry.owner == Owner::Client && entry.version.index < newest
        };
        let outdated = all.iter().filter(|(key, entry)| is_outdated(key.0, entry));
        let versions = BTreeSet::from_iter(outdated.map(|(_, entry)| entry.version));
        let middle = versions
            .iter()
            .rev()
            .nth(versions.len() / 2)
            .filter(|_| too_much);
        let before = all.len();
        all.retain(|key, entry| {
            !is_outdated(key.0, entry)
                || Some(&entry.version) > middle
                    && now.since(*entry.outdated.get_or_insert(now)) < longest
        });
        all.len() < before
    }

    /// Ends the pins of all clients.
    pub(crate) fn expire_all(&self) {
        self.0
            .lock()
            .all
            .retain(|_, entry| entry.owner == Owner::Dump);
    }
}

impl Pin {
    /// Whether the store may have deleted pages of the pinned version.
    #[must_use]
    pub fn has_expired(&self) -> bool {
        !self.pins.0.lock().all.contains_key(&self.key)
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.pins.0.lock().all.remove(&self.key);
    }
}
