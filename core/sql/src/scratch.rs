//! The disk space for the temporary files of all sessions of a node.
//!
//! A file loses its name before its first byte is written, so its space comes back after a crash.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};

use parking_lot::Mutex;
use quorate_runtime::{Disk, File, Open};

use crate::error::SqlError;
use crate::limits::Limits;

/// The name that each temporary file has for a moment, in the data directory.
pub const SCRATCH_FILE: &str = "sql-scratch";

/// The most open files. Each takes a file descriptor.
const FILES: u64 = 64;
/// A larger file is closed on another thread, because the kernel takes long to free its pages.
const BRIEF_BYTES: u64 = 16 << 20;

/// The space of one node. Clones share it.
#[derive(Clone, Debug)]
pub struct Scratch(Arc<Space>);

#[derive(Debug)]
struct Space {
    disk: Arc<dyn Disk>,
    /// Locked while a file has this name.
    path: Mutex<PathBuf>,
    bytes: Mutex<Budget>,
    files: Mutex<Budget>,
}

/// An amount, of which a database gets three quarters of what the others leave.
#[derive(Debug)]
struct Budget {
    room: u64,
    taken: BTreeMap<u64, u64>,
}

/// The part of a [`Scratch`] that the sessions of one database use.
#[derive(Clone, Debug)]
pub struct Share {
    space: Arc<Space>,
    database: u64,
    most_bytes: u64,
}

/// An open file without a name.
#[derive(Debug)]
pub(crate) struct ScratchFile {
    /// `None` only while the value is dropped.
    file: Option<Box<dyn File>>,
    share: Share,
    bytes: u64,
}

impl Budget {
    fn new(room: u64) -> Mutex<Self> {
        let taken = BTreeMap::new();
        Mutex::new(Self { room, taken })
    }

    fn take(&mut self, database: u64, amount: u64, most: u64) -> Result<(), SqlError> {
        let own = self.taken.get(&database).copied().unwrap_or(0);
        let others = self.taken.values().sum::<u64>() - own;
        if own + amount > most.min(self.room.saturating_sub(others) / 4 * 3) {
            return Err(no_room());
        }
        self.taken.insert(database, own + amount);
        Ok(())
    }

    fn give_back(&mut self, database: u64, amount: u64) {
        self.taken.entry(database).and_modify(|own| *own -= amount);
        self.taken.retain(|_, own| *own > 0);
    }
}

impl Scratch {
    /// Space in `directory`, without a limit until [`Self::set_room`] is called.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, directory: &Path) -> Self {
        let path = directory.join(SCRATCH_FILE);
        // A crash may have left an empty file. If this fails, the next temporary file removes it.
        let _ = disk.remove(&path);
        Self(Arc::new(Space {
            disk,
            path: Mutex::new(path),
            bytes: Budget::new(u64::MAX),
            files: Budget::new(FILES),
        }))
    }

    /// The bytes in all temporary files.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.0.bytes.lock().taken.values().sum()
    }

    /// Sets the limit of [`Self::used`]. Files beyond it stay, and cannot grow.
    pub fn set_room(&self, bytes: u64) {
        self.0.bytes.lock().room = bytes;
    }

    /// The share of the database with this id.
    #[must_use]
    pub fn share(&self, database: u64, limits: &Limits) -> Share {
        Share {
            space: Arc::clone(&self.0),
            database,
            most_bytes: limits.scratch_bytes(),
        }
    }
}

impl Share {
    pub(crate) fn create(&self) -> Result<ScratchFile, SqlError> {
        let (disk, path) = (&self.space.disk, self.space.path.lock());
        let file = disk.open(&path, Open::OrCreate).map_err(failed)?;
        disk.remove(&path).map_err(failed)?;
        self.space.files.lock().take(self.database, 1, FILES)?;
        Ok(ScratchFile {
            file: Some(file),
            share: self.clone(),
            bytes: 0,
        })
    }
}

impl ScratchFile {
    pub(crate) fn file(&self) -> &dyn File {
        self.file.as_deref().expect("the file is open")
    }

    /// Counts `bytes` for this file, instead of its earlier count. Only growth can fail.
    pub(crate) fn count(&mut self, bytes: u64) -> Result<(), SqlError> {
        let (share, mut budget) = (&self.share, self.share.space.bytes.lock());
        match self.bytes.checked_sub(bytes) {
            Some(freed) => budget.give_back(share.database, freed),
            None => budget.take(share.database, bytes - self.bytes, share.most_bytes)?,
        }
        self.bytes = bytes;
        Ok(())
    }
}

impl Drop for ScratchFile {
    fn drop(&mut self) {
        let (space, database) = (&self.share.space, self.share.database);
        space.bytes.lock().give_back(database, self.bytes);
        space.files.lock().give_back(database, 1);
        if self.bytes > BRIEF_BYTES && !quorate_runtime::is_simulated() {
            let (worker, file) = (quorate_runtime::worker("sql-close"), self.file.take());
            // The first poll queues the job.
            let _ = pin!(worker.run(|| drop(file))).poll(&mut Context::from_waker(Waker::noop()));
        }
    }
}

pub(crate) fn no_room() -> SqlError {
    let why = "the transaction needs more temporary space than its database has on this node. Nothing of it was committed";
    SqlError::fatal("SQLITE_FULL", why)
}

/// An error of the disk as a client gets it.
#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
pub(crate) fn failed(error: io::Error) -> SqlError {
    match error.kind() {
        io::ErrorKind::StorageFull => no_room(),
        kind => SqlError::unavailable(format!("a temporary file has failed: {kind}")),
    }
}
