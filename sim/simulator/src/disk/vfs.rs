//! The disk as a VFS of SQLite. Its open files are [`Handle`]s.

use std::ffi::c_int;
use std::ptr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_vfs::{OpenMode, Registration, Vfs, VfsError};
use rusqlite::ffi;

use super::Inner;
use super::handle::Handle;
use super::image::directory_of;
use super::state::{Failure, Operation};

/// A disk as SQLite sees it. The reference is weak, because the disk owns its registration.
pub(super) struct DiskVfs(Weak<Inner>);

impl DiskVfs {
    /// Adds a disk to SQLite's list of file systems. The disk has to keep the result.
    #[expect(unsafe_code, reason = "SQLite keeps a pointer to a VFS")]
    pub(super) fn register(disk: Weak<Inner>) -> Registration<Self> {
        // SAFETY: each connection has a file open, and each open file keeps the disk alive.
        unsafe { Registration::new(Self(disk)) }
    }

    fn disk(&self) -> Result<Arc<Inner>, VfsError> {
        self.0.upgrade().ok_or(VfsError::Io)
    }
}

impl Vfs for DiskVfs {
    type File = Handle;

    fn open(&self, path: Option<&str>, mode: OpenMode) -> Result<Handle, VfsError> {
        Ok(Handle::open(self.disk()?, path, mode)?)
    }

    fn now(&self) -> Duration {
        let disk = self.disk().ok();
        let clock = disk.and_then(|disk| disk.state.lock().clock.clone());
        clock.map_or(Duration::ZERO, |clock| clock())
    }

    fn delete(&self, path: &str, sync_directory: bool) -> Result<(), VfsError> {
        let disk = self.disk()?;
        let mut state = disk.state.lock();
        state.image.find(path).ok_or(VfsError::Missing)?;
        let generation = state.generation;
        state.admit(generation, Operation::Name)?;
        state.image.remove(path);
        if sync_directory {
            state.sync_directory(generation, directory_of(path))?;
        }
        Ok(())
    }

    fn find(&self, path: &str) -> Result<Option<usize>, VfsError> {
        let disk = self.disk()?;
        let image = &disk.state.lock().image;
        Ok(image.find(path).and_then(|inode| image.length(inode)))
    }

    fn sleep(&self, time: Duration) {
        if let Ok(disk) = self.disk() {
            disk.state.lock().owed += time;
        }
    }
}

impl From<Failure> for VfsError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Busy => Self::Busy,
            Failure::Full => Self::Full,
            Failure::Missing => Self::Missing,
            Failure::Dead | Failure::Faulty => Self::Io,
        }
    }
}

/// Seeds SQLite's random generator, which all simulations of a real process share. The generator
/// draws the salts of write-ahead logs, so that a run writes the same bytes again. No behaviour
/// depends on the salts, so other simulations do no harm.
#[expect(unsafe_code, reason = "rusqlite lacks this function of SQLite")]
pub(crate) fn seed_sqlite(seed: u64) {
    let folded = c_int::try_from((seed ^ seed >> 31) & 0x7fff_ffff).expect("31 bits") | 1;
    // SAFETY: this operation takes an int and a database handle, which may be null.
    unsafe {
        ffi::sqlite3_test_control(
            ffi::SQLITE_TESTCTRL_PRNG_SEED,
            folded,
            ptr::null_mut::<ffi::sqlite3>(),
        )
    };
}
