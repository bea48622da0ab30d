//! The runtime's [`File`] over the same [`Handle`] that SQLite uses, and so with the same faults.

use std::fmt;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_runtime::{File, Open};
use quorate_vfs::OpenMode;

use super::Inner;
use super::files::io_error;
use super::handle::Handle;
use super::state::Failure;

/// The length of the largest file, in bytes. A simulated file is held in memory, with its gaps.
const LARGEST: usize = 1 << 30;

/// A file that a program has opened.
pub(super) struct OpenFile {
    handle: Mutex<Handle>,
    /// The name under which the file was opened, for error messages.
    path: String,
}

impl OpenFile {
    pub(super) fn new(disk: Arc<Inner>, path: &str, open: Open) -> io::Result<Self> {
        let mode = OpenMode {
            is_database: false,
            create: open == Open::OrCreate,
            temporary: false,
            sync_name: false,
        };
        let handle = Handle::open(disk, Some(path), mode);
        Ok(Self {
            handle: Mutex::new(handle.map_err(|failure| io_error(failure, path))?),
            path: path.to_owned(),
        })
    }

    fn with<T>(&self, act: impl FnOnce(&mut Handle) -> Result<T, Failure>) -> io::Result<T> {
        act(&mut self.handle.lock()).map_err(|failure| io_error(failure, &self.path))
    }
}

impl fmt::Debug for OpenFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OpenFile").field(&self.path).finish()
    }
}

impl File for OpenFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        self.with(|handle| handle.read(offset, buffer))
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        let end = checked_length(offset.saturating_add(bytes.len() as u64))?;
        self.with(|handle| handle.write(end - bytes.len(), bytes))
    }

    fn length(&self) -> io::Result<u64> {
        self.with(|handle| Ok(handle.length()? as u64))
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        let length = checked_length(length)?;
        self.with(|handle| handle.resize(length))
    }

    fn sync(&self) -> io::Result<()> {
        self.with(Handle::sync)
    }
}

fn checked_length(length: u64) -> io::Result<usize> {
    let length = usize::try_from(length).ok();
    length
        .filter(|length| *length <= LARGEST)
        .ok_or_else(|| io::ErrorKind::FileTooLarge.into())
}
