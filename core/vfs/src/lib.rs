//! A file system for SQLite, a *VFS*, in safe code.
//!
//! The overlay of an SQL session and the simulated disk each implement [`Vfs`] with its
//! [`VfsFile`]. The default methods suit files in memory that serve one connection. `glue` has the
//! C functions that call the traits. A panic in a method aborts the process.

mod glue;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

pub use glue::Registration;

/// A file system.
pub trait Vfs: Send + Sync + 'static {
    /// An open file. SQLite closes the file by dropping it.
    type File: VfsFile;

    /// Opens a file. A temporary file may have no path.
    fn open(&self, path: Option<&str>, mode: OpenMode) -> Result<Self::File, VfsError>;

    /// The time since the Unix epoch.
    fn now(&self) -> Duration;

    /// Removes a file, durably if `sync_directory` is set.
    fn delete(&self, _path: &str, _sync_directory: bool) -> Result<(), VfsError> {
        Ok(())
    }

    /// The length of the file at `path`, or `None` if there is no file.
    fn find(&self, _path: &str) -> Result<Option<usize>, VfsError> {
        Ok(None)
    }

    /// Lets time pass while SQLite waits for a lock.
    fn sleep(&self, _time: Duration) {}
}

/// An open file of a [`Vfs`].
pub trait VfsFile: Send {
    /// The unit of writing.
    const SECTOR_BYTES: u16;
    /// Whether a crash never leaves a file longer than the data that was appended to it.
    const APPENDS_SAFELY: bool;
    /// Whether [`Self::map`] is implemented. SQLite needs it for a write-ahead log.
    const HAS_SHARED_MEMORY: bool;

    /// Fills `buffer` up to the end of the file, and returns the number of bytes read.
    fn read(&self, offset: usize, buffer: &mut [u8]) -> Result<usize, VfsError>;

    /// Writes all of `bytes`. A torn write must not change the bytes beside them.
    fn write(&self, offset: usize, bytes: &[u8]) -> Result<(), VfsError>;

    /// Cuts the file, or extends it with zeros.
    fn resize(&self, length: usize) -> Result<(), VfsError>;

    /// The length in bytes.
    fn length(&self) -> Result<usize, VfsError>;

    /// Makes the writes durable.
    fn sync(&mut self) -> Result<(), VfsError> {
        Ok(())
    }

    /// Raises this connection's lock on the file.
    fn lock(&mut self, _wanted: LockLevel) -> Result<(), VfsError> {
        Ok(())
    }

    /// Lowers this connection's lock on the file.
    fn unlock(&mut self, _wanted: LockLevel) {}

    /// Whether any connection holds more than a shared lock.
    fn is_reserved(&self) -> Result<bool, VfsError> {
        Ok(false)
    }

    /// A region of the shared index of a write-ahead log. If the region does not exist and `extend`
    /// is set, it is created with zeros.
    fn map(
        &mut self,
        _index: usize,
        _bytes: usize,
        _extend: bool,
    ) -> Result<Option<Region>, VfsError> {
        Err(VfsError::Io)
    }

    /// Changes this connection's locks on slots of the shared index.
    fn lock_slots(
        &mut self,
        _first: usize,
        _count: usize,
        _request: SlotRequest,
    ) -> Result<(), VfsError> {
        Err(VfsError::Io)
    }

    /// Ends this connection's use of the shared index.
    fn unmap(&mut self) {}
}

/// Memory that connections share. SQLite writes it through pointers, so it consists of atomics.
pub type Region = Arc<[AtomicU64]>;

/// Why a method of [`Vfs`] or [`VfsFile`] failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VfsError {
    /// Another connection holds the lock.
    Busy,
    /// There is no space.
    Full,
    /// There is no such file.
    Missing,
    /// Any other failure.
    Io,
}

/// How a file is opened.
#[derive(Debug, Clone, Copy)]
pub struct OpenMode {
    /// Whether the file is a database, and neither a journal nor a temporary file.
    pub is_database: bool,
    /// Whether the file is created if it does not exist.
    pub create: bool,
    /// Whether the file is removed when it is closed.
    pub temporary: bool,
    /// Whether the first sync of a new file also makes its name durable. SQLite relies on this for
    /// journals and write-ahead logs, and nothing else makes the name of the database durable.
    pub sync_name: bool,
}

/// The lock of a connection on a file, from the weakest to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum LockLevel {
    /// The connection does not use the file.
    #[default]
    None,
    /// The connection reads.
    Shared,
    /// The connection is going to write.
    Reserved,
    /// The connection waits until the readers have left.
    Pending,
    /// The connection writes.
    Exclusive,
}

/// A request to the lock slots of a write-ahead log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlotRequest {
    /// Takes locks that other connections may hold too.
    Shared,
    /// Takes locks that no other connection may hold.
    Exclusive,
    /// Releases locks.
    Unlock,
}
