//! What the writer of a store and its readers share in memory.
//!
//! The store's transaction stays open over many entries, and other connections do not see it. So
//! the rows that it has added are also kept here until its commit. A reader looks here first.
//!
//! A row may be deleted when no reader sees it and no new reader could. A new view takes the
//! version that was last *shown*, and a new dump takes the one that was last committed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quorate_base::proto::store::SqlDatabase;
use rusqlite::Connection;

use crate::pins::{Owner, Pin, Pins, Version};
use crate::store;
use crate::sweep::Marks;

/// The id of a database, the number of a page, and the log index that has written it.
pub(crate) type RowKey = (u64, u32, u64);

/// The longest wait for the reads of pages. Their threads may have lost the processor.
const READS_WAIT: Duration = Duration::from_millis(50);

/// Multi-version concurrency control for the databases of one store.
#[derive(Debug, Default)]
pub struct Mvcc {
    pub(crate) pins: Pins,
    /// Readers share this lock from reading a version until they have pinned it.
    pub(crate) pinning: RwLock<()>,
    /// Readers share this lock while they read a page from the store.
    reading: RwLock<()>,
    /// The databases that the open transaction has touched, by name.
    touched: Mutex<BTreeMap<String, Touched>>,
    /// The rows that the open transaction has added.
    pub(crate) added: Mutex<BTreeMap<RowKey, Bytes>>,
    pub(crate) marks: Mutex<Marks>,
}

/// A database at three moments. `None` if it does not exist then.
#[derive(Debug)]
struct Touched {
    committed: Option<SqlDatabase>,
    shown: Option<SqlDatabase>,
    applied: Option<SqlDatabase>,
}

impl Mvcc {
    /// Pins the newest version of the database `name` that was shown or committed.
    ///
    /// # Errors
    /// When `store` cannot be read.
    pub fn open(
        &self,
        store: &Connection,
        name: &str,
    ) -> rusqlite::Result<Option<(SqlDatabase, Pin)>> {
        let _pinning = self.pinning.read();
        let shown = self.touched.lock().get(name).map(|it| it.shown.clone());
        let found = shown.map_or_else(|| store::database(store, name), Ok)?;
        Ok(found.map(|database| {
            let pin = self
                .pins
                .pin(database.id, Version::of(&database), Owner::Client);
            (database, pin)
        }))
    }

    /// All databases, as [`Self::open`] finds them.
    ///
    /// # Errors
    /// When `store` cannot be read.
    pub fn databases(&self, store: &Connection) -> rusqlite::Result<Vec<SqlDatabase>> {
        let shown = |(name, it): (&String, &Touched)| (name.clone(), it.shown.clone());
        let mut all = BTreeMap::from_iter(self.touched.lock().iter().map(shown));
        for database in store::databases(store)? {
            all.entry(database.name.clone()).or_insert(Some(database));
        }
        Ok(all.into_values().flatten().collect())
    }

    /// A page of a pinned `database`. `None` if the store does not have that version any more.
    ///
    /// # Errors
    /// When `store` cannot be read.
    pub fn page(
        &self,
        store: &Connection,
        database: &SqlDatabase,
        number: u32,
    ) -> rusqlite::Result<Option<Bytes>> {
        let _reading = self.reading.read();
        match self.uncommitted_page(database, number) {
            None => store::page(store, database, number),
            found => Ok(found),
        }
    }

    /// Waits a moment for the end of the reads of pages that have begun.
    ///
    /// Busy statements leave no instant without a read. The write-ahead log could then never start
    /// over, and the writes of keys would fill the disk. So a checkpoint waits at its start, for
    /// the readers of older commits, and after its end, for those that still use the log.
    pub fn wait_for_reads(&self) {
        drop(self.reading.try_write_for(READS_WAIT));
    }

    pub(crate) fn uncommitted_page(&self, database: &SqlDatabase, number: u32) -> Option<Bytes> {
        let rows = (database.id, number, 0)..=(database.id, number, database.version);
        Some(self.added.lock().range(rows).next_back()?.1.clone())
    }

    /// The number of pages that wait in memory for the commit.
    #[must_use]
    pub fn uncommitted_pages(&self) -> usize {
        self.added.lock().len()
    }

    /// Whether the open transaction has touched the database `name`, and no parts are staged in it.
    /// The time of its next change then follows from the size of that change alone.
    #[must_use]
    pub fn is_warm(&self, name: &str) -> bool {
        let touched = self.touched.lock();
        let applied = touched.get(name).and_then(|it| it.applied.as_ref());
        applied.is_some_and(|it| it.staged.is_none())
    }

    /// Shows all applied commands to new readers.
    pub fn show(&self) {
        for touched in self.touched.lock().values_mut() {
            touched.shown.clone_from(&touched.applied);
        }
    }

    /// Notes that the store's transaction has committed.
    pub fn committed(&self) {
        self.touched.lock().clear();
        self.added.lock().clear();
    }

    /// Notes that the store was opened, or that its transaction was rolled back. It may be older
    /// than what readers have seen, so their pins expire.
    pub fn reset(&self) {
        let _pinning = self.pinning.write();
        self.pins.expire_all();
        self.committed();
        self.replaced();
    }

    /// Notes that other tables have taken the place of the store's.
    pub fn replaced(&self) {
        *self.marks.lock() = Marks::default();
    }

    /// Notes the row of the database `name`, before a command and again after it.
    pub(crate) fn touch(&self, name: &str, database: Option<&SqlDatabase>) {
        let mut touched = self.touched.lock();
        let touched = touched.entry(name.to_owned()).or_insert_with(|| Touched {
            committed: database.cloned(),
            shown: database.cloned(),
            applied: None,
        });
        touched.applied = database.cloned();
    }

    /// The versions of a database that a reader has or can still get, beside the applied one.
    pub(crate) fn readable(&self, id: u64) -> BTreeSet<Version> {
        let _pinning = self.pinning.write();
        let (mut versions, touched) = (self.pins.versions(id), self.touched.lock());
        let offered = touched.values().flat_map(|it| [&it.committed, &it.shown]);
        versions.extend(offered.flatten().filter(|it| it.id == id).map(Version::of));
        versions
    }
}
