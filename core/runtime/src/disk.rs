//! The files that a program keeps outside SQLite.
//!
//! Most methods of [`Disk`] handle a small file as a whole, and are durable when they return.
//! [`Disk::open`], [`File`] and [`Disk::rename_unsynced`] leave durability to the caller, as POSIX
//! does: bytes need [`File::sync`], and names need [`Disk::sync_directory`].
//!
//! All calls block. SQLite opens the databases itself, through the VFS that [`Disk::vfs`] names, so
//! that a simulated disk serves both.

use std::fmt::Debug;
use std::io;
use std::path::Path;

/// Permissions of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Only its owner may read it (0600): keys.
    Private,
    /// Every user may read it (0644): certificates, addresses.
    Public,
}

/// The kind of thing at a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// Nothing.
    Nothing,
    /// A file.
    File,
    /// A directory without entries.
    EmptyDirectory,
    /// A directory with entries.
    Directory,
}

/// An exclusive lock on a file, which is held until it is dropped or the process ends.
pub type Lock = Box<dyn Send + Sync>;

/// What [`Disk::open`] does when the file is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    /// Fails with `NotFound`.
    Existing,
    /// Creates an empty file that only its owner may use (0600).
    OrCreate,
}

/// An open file, which is closed when it is dropped. It stays usable after a rename or a removal.
///
/// Reads see a change at once. Until [`sync`](Self::sync) has returned, a power failure may keep
/// all of a change, some of its sectors, a part of a sector, or nothing.
pub trait File: Debug + Send + Sync {
    /// Reads from `offset` and returns the number of bytes read. That number is less than the
    /// length of `buffer` only at the end of the file.
    ///
    /// # Errors
    /// When the device fails.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;

    /// Writes all of `bytes` at `offset`. A gap behind the former end of the file reads as zeros.
    ///
    /// # Errors
    /// When the device fails or is full. Some of the bytes may have been written.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// The length in bytes.
    ///
    /// # Errors
    /// When the device fails.
    fn length(&self) -> io::Result<u64>;

    /// Truncates the file, or extends it with zeros.
    ///
    /// # Errors
    /// When the device fails or is full.
    fn set_length(&self, length: u64) -> io::Result<()>;

    /// Makes the content and the length durable (fsync), but not the name.
    ///
    /// # Errors
    /// When the device fails. Reads still see the unsynced bytes, but no later sync makes them
    /// durable unless they are written again.
    fn sync(&self) -> io::Result<()>;
}

/// The disk of a machine.
pub trait Disk: Debug + Send + Sync + 'static {
    /// Name of the SQLite VFS for this disk; `None` means that of the operating system.
    fn vfs(&self) -> Option<String>;

    /// The unit in which bytes reach the device; a power of two. A torn write may harm a whole
    /// block. Linux writes pages of 4 KiB, also to a device with smaller sectors.
    fn block_bytes(&self) -> u64 {
        4096
    }

    /// Looks at `path`.
    ///
    /// # Errors
    /// When the path cannot be looked at.
    fn find(&self, path: &Path) -> io::Result<Found>;

    /// The content of a file; `None` when it does not exist.
    ///
    /// # Errors
    /// When the file exists and cannot be read.
    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>>;

    /// Replaces a file atomically and durably: after a crash it has the old content or the new, and
    /// the new one once this returns.
    ///
    /// # Errors
    /// When the file cannot be written. It keeps its old content then.
    fn write(&self, path: &Path, content: &[u8], access: Access) -> io::Result<()>;

    /// Rewrites every byte of a file in place, as it is read now, and syncs the file. Returns its
    /// length, and does nothing when it does not exist.
    ///
    /// This repairs a file after a failed fsync: what is read may then differ from what is on the
    /// disk, and no later fsync changes that. A crash during the rewrite leaves each byte as it was
    /// on the disk or as it was read. The rewrite needs no free space.
    ///
    /// # Errors
    /// When the file cannot be read, written or synced.
    fn write_anew(&self, path: &Path) -> io::Result<u64>;

    /// Renames a file durably and replaces the target, which may be in another directory.
    ///
    /// # Errors
    /// When the file cannot be renamed.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file durably; does nothing when it does not exist.
    ///
    /// # Errors
    /// When the file exists and cannot be removed.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Opens a file for reading and writing, and keeps its content. The name of a new file is
    /// durable only after [`sync_directory`](Self::sync_directory).
    ///
    /// # Errors
    /// When the file cannot be opened or created.
    fn open(&self, path: &Path, open: Open) -> io::Result<Box<dyn File>>;

    /// Renames a file within `directory` atomically, and replaces the target. A power failure may
    /// undo the rename until [`sync_directory`](Self::sync_directory) has returned.
    ///
    /// # Errors
    /// When the file cannot be renamed.
    fn rename_unsynced(&self, directory: &Path, from: &str, to: &str) -> io::Result<()>;

    /// Makes the names in a directory durable (fsync), but not the content of its files.
    ///
    /// # Errors
    /// When the directory is missing, or the device fails.
    fn sync_directory(&self, directory: &Path) -> io::Result<()>;

    /// The sorted names in a directory.
    ///
    /// # Errors
    /// When the directory cannot be listed.
    fn list(&self, directory: &Path) -> io::Result<Vec<String>>;

    /// Creates a directory and its parents durably. Only the owner may use it (0700).
    ///
    /// # Errors
    /// When the directory cannot be created.
    fn create_directory(&self, directory: &Path) -> io::Result<()>;

    /// Creates a directory with the empty subdirectory `inner`, durably and in one step: after a
    /// crash there are both or neither. Its parents are created as well.
    ///
    /// # Errors
    /// When the directory exists and is not empty, or cannot be created.
    fn create_directory_with(&self, directory: &Path, inner: &str) -> io::Result<()>;

    /// Removes an empty directory durably.
    ///
    /// # Errors
    /// When the directory is missing, not empty, or cannot be removed.
    fn remove_directory(&self, directory: &Path) -> io::Result<()>;

    /// Free space for files below `directory`, in bytes.
    ///
    /// # Errors
    /// When the file system does not report it.
    fn free_bytes(&self, directory: &Path) -> io::Result<u64>;

    /// Makes `path` a file with `bytes` allocated bytes, which can be given back when the disk is
    /// full.
    ///
    /// # Errors
    /// When there is no room for the file.
    fn reserve(&self, path: &Path, bytes: u64) -> io::Result<()>;

    /// Takes the exclusive lock on the file `path`, and creates the file if it is missing.
    ///
    /// # Errors
    /// `WouldBlock` when another process holds the lock.
    fn lock(&self, path: &Path) -> io::Result<Lock>;
}
