//! A VFS of SQLite over one [`Overlay`]. It decides nothing, and it reaches no real file.
//!
//! It serves one connection, so it needs no locks. The comments below rely on these rules:
//!
//! 1. SQLite passes `open` room for `szOsFile` bytes, aligned to eight, and passes that room
//!    unmoved to the file's methods. It calls no method after `xClose`.
//! 2. Buffers are as long as the length beside them says, and pointers for results are valid.
//! 3. The [`OverlayVfs`] outlives its connection.

#![expect(unsafe_code, reason = "a SQLite VFS is a table of C functions")]

use std::ffi::{CString, c_char, c_int, c_void};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{ptr, slice};

use rusqlite::{Connection, ffi};

use crate::error::SqlError;
use crate::heap;
use crate::overlay::{Handle, Overlay};

/// Makes the names of the entries in SQLite's list unique.
static REGISTERED: AtomicU64 = AtomicU64::new(0);

/// The Unix epoch as a Julian day, in milliseconds.
const UNIX_EPOCH_MS: i64 = 210_866_760_000_000;

/// An entry in SQLite's list of file systems.
pub(crate) struct OverlayVfs {
    entry: *mut ffi::sqlite3_vfs,
    name: CString,
    overlay: Arc<Mutex<Overlay>>,
}

// SAFETY: the entry belongs to this value. SQLite changes only its link, under a lock of its own.
unsafe impl Send for OverlayVfs {}

/// An open file. SQLite's part has to come first.
#[repr(C)]
struct File {
    methods: ffi::sqlite3_file,
    overlay: *const Mutex<Overlay>,
    handle: Handle,
}

static METHODS: ffi::sqlite3_io_methods = ffi::sqlite3_io_methods {
    iVersion: 1,
    xClose: Some(close),
    xRead: Some(read),
    xWrite: Some(write),
    xTruncate: Some(truncate),
    xSync: Some(succeed),
    xFileSize: Some(length),
    xLock: Some(succeed),
    xUnlock: Some(succeed),
    xCheckReservedLock: Some(is_reserved),
    xFileControl: Some(control),
    xSectorSize: Some(sector_size),
    xDeviceCharacteristics: Some(characteristics),
    xShmMap: None,
    xShmLock: None,
    xShmBarrier: None,
    xShmUnmap: None,
    xFetch: None,
    xUnfetch: None,
};

impl OverlayVfs {
    pub(crate) fn new(overlay: Overlay) -> Self {
        let number = REGISTERED.fetch_add(1, Ordering::Relaxed);
        let name = CString::new(format!("quorate-overlay-{number}")).expect("it has no NUL");
        let overlay = Arc::new(Mutex::new(overlay));
        let entry = Box::into_raw(Box::new(ffi::sqlite3_vfs {
            iVersion: 2,
            szOsFile: c_int::try_from(size_of::<File>()).expect("four words fit"),
            mxPathname: 64,
            pNext: ptr::null_mut(),
            zName: name.as_ptr(),
            pAppData: Arc::as_ptr(&overlay).cast_mut().cast(),
            xOpen: Some(open),
            xDelete: Some(delete),
            xAccess: Some(exists),
            xFullPathname: Some(full_path),
            xDlOpen: None,
            xDlError: None,
            xDlSym: None,
            xDlClose: None,
            // SQLite seeds its generator from the default VFS, and sleeps only for locks.
            xRandomness: None,
            xSleep: None,
            xCurrentTime: None,
            xGetLastError: None,
            xCurrentTimeInt64: Some(current_time),
            xSetSystemCall: None,
            xGetSystemCall: None,
            xNextSystemCall: None,
        }));
        // SAFETY: the entry is complete, and lives until `drop` takes it off the list again. After
        // a failure no connection finds the name.
        unsafe { ffi::sqlite3_vfs_register(entry, 0) };
        Self {
            entry,
            name,
            overlay,
        }
    }

    pub(crate) fn name(&self) -> &str {
        self.name.to_str().expect("the name was made from a str")
    }

    /// The files, for another thread.
    pub(crate) fn shared_overlay(&self) -> Arc<Mutex<Overlay>> {
        Arc::clone(&self.overlay)
    }

    /// The files. The guard must be dropped before the next call of SQLite.
    pub(crate) fn overlay(&self) -> MutexGuard<'_, Overlay> {
        lock(&self.overlay)
    }
}

impl Drop for OverlayVfs {
    fn drop(&mut self) {
        // SAFETY: the entry came from `Box::into_raw` and is freed once. Rule 3.
        unsafe {
            ffi::sqlite3_vfs_unregister(self.entry);
            drop(Box::from_raw(self.entry));
        }
    }
}

/// Sets `last_insert_rowid()` to 0, as on a new connection. rusqlite has no function for this.
pub(crate) fn forget_last_insert(connection: &Connection) {
    // SAFETY: the handle is that of an open connection, which only this thread uses.
    unsafe { ffi::sqlite3_set_last_insert_rowid(connection.handle(), 0) };
}

pub(crate) fn lock(overlay: &Mutex<Overlay>) -> MutexGuard<'_, Overlay> {
    overlay.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs an operation on a file. After an error it notes the reason and returns `SQLITE_IOERR`.
///
/// # Safety
/// [`open`] has filled `file`.
unsafe fn with(
    file: *mut ffi::sqlite3_file,
    operation: impl FnOnce(&mut Overlay, Handle) -> Result<c_int, SqlError>,
) -> c_int {
    // SAFETY: rules 1 and 3.
    let (overlay, handle) = unsafe {
        let file = &*file.cast::<File>();
        (&*file.overlay, file.handle)
    };
    let mut overlay = lock(overlay);
    heap::uncounted(|| operation(&mut overlay, handle)).unwrap_or_else(|error| {
        overlay.failure.get_or_insert(error);
        ffi::SQLITE_IOERR
    })
}

unsafe extern "C" fn open(
    vfs: *mut ffi::sqlite3_vfs,
    _name: *const c_char,
    file: *mut ffi::sqlite3_file,
    flags: c_int,
    flags_out: *mut c_int,
) -> c_int {
    // SAFETY: `pAppData` points into the `Arc` of the `OverlayVfs` (rule 3). Rules 1 and 2.
    unsafe {
        let overlay = (*vfs).pAppData.cast::<Mutex<Overlay>>().cast_const();
        let handle = match flags & ffi::SQLITE_OPEN_MAIN_DB {
            0 => lock(&*overlay).open_scratch(),
            _ => Handle::Database,
        };
        let methods = ffi::sqlite3_file {
            pMethods: &raw const METHODS,
        };
        file.cast::<File>().write(File {
            methods,
            overlay,
            handle,
        });
        if !flags_out.is_null() {
            flags_out.write(flags);
        }
    }
    ffi::SQLITE_OK
}

/// A scratch file ends when it is closed, so there is nothing to delete.
extern "C" fn delete(_: *mut ffi::sqlite3_vfs, _: *const c_char, _: c_int) -> c_int {
    ffi::SQLITE_OK
}

/// SQLite asks for the journals of other connections, and there are none.
unsafe extern "C" fn exists(
    _: *mut ffi::sqlite3_vfs,
    _: *const c_char,
    _: c_int,
    out: *mut c_int,
) -> c_int {
    // SAFETY: rule 2.
    unsafe { out.write(0) };
    ffi::SQLITE_OK
}

unsafe extern "C" fn full_path(
    _: *mut ffi::sqlite3_vfs,
    _: *const c_char,
    _: c_int,
    out: *mut c_char,
) -> c_int {
    let name = c"main";
    // SAFETY: the buffer has `mxPathname` bytes and one more.
    unsafe { ptr::copy_nonoverlapping(name.as_ptr(), out, name.count_bytes() + 1) };
    ffi::SQLITE_OK
}

unsafe extern "C" fn current_time(_: *mut ffi::sqlite3_vfs, out: *mut i64) -> c_int {
    let now = UNIX_EPOCH_MS.saturating_add_unsigned(quorate_runtime::wall().millis());
    // SAFETY: rule 2.
    unsafe { out.write(now) };
    ffi::SQLITE_OK
}

unsafe extern "C" fn close(file: *mut ffi::sqlite3_file) -> c_int {
    // SAFETY: rule 1.
    unsafe {
        with(file, |overlay, handle| {
            overlay.close(handle);
            Ok(ffi::SQLITE_OK)
        })
    }
}

unsafe extern "C" fn read(
    file: *mut ffi::sqlite3_file,
    out: *mut c_void,
    size: c_int,
    offset: i64,
) -> c_int {
    let (Ok(size), Ok(offset)) = (usize::try_from(size), u64::try_from(offset)) else {
        return ffi::SQLITE_IOERR_READ;
    };
    // SAFETY: rules 1 and 2. The buffer is initialised before it becomes a slice.
    unsafe {
        out.cast::<u8>().write_bytes(0, size);
        let out = slice::from_raw_parts_mut(out.cast::<u8>(), size);
        with(file, |overlay, handle| {
            Ok(match overlay.read(handle, offset, out)? {
                true => ffi::SQLITE_OK,
                false => ffi::SQLITE_IOERR_SHORT_READ,
            })
        })
    }
}

unsafe extern "C" fn write(
    file: *mut ffi::sqlite3_file,
    bytes: *const c_void,
    size: c_int,
    offset: i64,
) -> c_int {
    let (Ok(size), Ok(offset)) = (usize::try_from(size), u64::try_from(offset)) else {
        return ffi::SQLITE_IOERR_WRITE;
    };
    // SAFETY: rules 1 and 2.
    unsafe {
        let bytes = slice::from_raw_parts(bytes.cast::<u8>(), size);
        with(file, |overlay, handle| {
            overlay.write(handle, offset, bytes)?;
            Ok(ffi::SQLITE_OK)
        })
    }
}

unsafe extern "C" fn truncate(file: *mut ffi::sqlite3_file, length: i64) -> c_int {
    // SAFETY: rule 1.
    unsafe {
        with(file, |overlay, handle| {
            overlay.resize(handle, length.cast_unsigned())?;
            Ok(ffi::SQLITE_OK)
        })
    }
}

unsafe extern "C" fn length(file: *mut ffi::sqlite3_file, out: *mut i64) -> c_int {
    // SAFETY: rules 1 and 2.
    unsafe {
        with(file, |overlay, handle| {
            out.write(overlay.length(handle).cast_signed());
            Ok(ffi::SQLITE_OK)
        })
    }
}

/// Serves syncs and locks.
extern "C" fn succeed(_: *mut ffi::sqlite3_file, _: c_int) -> c_int {
    ffi::SQLITE_OK
}

unsafe extern "C" fn is_reserved(_: *mut ffi::sqlite3_file, out: *mut c_int) -> c_int {
    // SAFETY: rule 2.
    unsafe { out.write(0) };
    ffi::SQLITE_OK
}

extern "C" fn control(_: *mut ffi::sqlite3_file, _: c_int, _: *mut c_void) -> c_int {
    ffi::SQLITE_NOTFOUND
}

extern "C" fn sector_size(_: *mut ffi::sqlite3_file) -> c_int {
    512
}

extern "C" fn characteristics(_: *mut ffi::sqlite3_file) -> c_int {
    ffi::SQLITE_IOCAP_POWERSAFE_OVERWRITE | ffi::SQLITE_IOCAP_SAFE_APPEND
}
