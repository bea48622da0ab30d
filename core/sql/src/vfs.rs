//! An [`Overlay`] as a VFS of SQLite. No path that SQLite names reaches the disk.
//!
//! It serves one connection, so it needs no locks and has no journals of other connections. A
//! scratch file ends when it is closed, so there is nothing to delete.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_vfs::{OpenMode, Registration, Vfs, VfsError, VfsFile};

use crate::error::SqlError;
use crate::overlay::{Handle, Overlay};
use crate::{heap, interrupt};

/// An overlay in SQLite's list of file systems. It has to outlive its connection.
pub(crate) struct OverlayVfs {
    registration: Registration<Files>,
    overlay: Arc<Mutex<Overlay>>,
}

struct Files(Arc<Mutex<Overlay>>);

struct File {
    overlay: Arc<Mutex<Overlay>>,
    handle: Handle,
}

impl OverlayVfs {
    #[expect(unsafe_code, reason = "SQLite keeps a pointer to a VFS")]
    pub(crate) fn new(overlay: Overlay) -> Self {
        let overlay = Arc::new(Mutex::new(overlay));
        // SAFETY: only a session has this value, and it closes its connection first.
        let registration = unsafe { Registration::new(Files(Arc::clone(&overlay))) };
        Self {
            registration,
            overlay,
        }
    }

    pub(crate) fn name(&self) -> &str {
        self.registration.name()
    }

    /// The files. The guard must be dropped before the next call of SQLite.
    pub(crate) fn overlay(&self) -> MutexGuard<'_, Overlay> {
        self.overlay.lock()
    }
}

impl Vfs for Files {
    type File = File;

    fn open(&self, _path: Option<&str>, mode: OpenMode) -> Result<File, VfsError> {
        let overlay = Arc::clone(&self.0);
        let handle = match mode.is_database {
            true => Handle::Database,
            false => overlay.lock().open_scratch(),
        };
        Ok(File { overlay, handle })
    }

    fn now(&self) -> Duration {
        Duration::from_millis(quorate_runtime::wall().millis())
    }
}

impl File {
    /// Runs an operation on the overlay, which keeps the reason of the first error.
    fn with<T>(
        &self,
        operation: impl FnOnce(&mut Overlay) -> Result<T, SqlError>,
    ) -> Result<T, VfsError> {
        if interrupt::is_set() {
            return Err(VfsError::Io);
        }
        let mut overlay = self.overlay.lock();
        heap::uncounted(|| operation(&mut overlay)).map_err(|error| {
            overlay.failure.get_or_insert(error);
            VfsError::Io
        })
    }
}

impl VfsFile for File {
    const SECTOR_BYTES: u16 = 512;
    const APPENDS_SAFELY: bool = true;
    const HAS_SHARED_MEMORY: bool = false;

    fn read(&self, offset: usize, buffer: &mut [u8]) -> Result<usize, VfsError> {
        self.with(|overlay| overlay.read(self.handle, offset as u64, buffer))
    }

    fn write(&self, offset: usize, bytes: &[u8]) -> Result<(), VfsError> {
        self.with(|overlay| overlay.write(self.handle, offset as u64, bytes))
    }

    fn resize(&self, length: usize) -> Result<(), VfsError> {
        self.with(|overlay| overlay.resize(self.handle, length as u64))
    }

    fn length(&self) -> Result<usize, VfsError> {
        usize::try_from(self.overlay.lock().length(self.handle)).or(Err(VfsError::Io))
    }
}

impl Drop for File {
    fn drop(&mut self) {
        self.overlay.lock().close(self.handle);
    }
}
