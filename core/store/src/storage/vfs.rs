//! A VFS of SQLite that passes the pages of one connection through [`PageChecksums`], and
//! forbids writes after a failed fsync.
//!
//! It is a copy of another VFS, that of the operating system or of a simulated disk, in which a few
//! functions are replaced. It decides nothing. The comments below rely on these rules:
//!
//! 1. SQLite passes an open file unmoved to its methods, and calls on one file do not overlap. It
//!    calls `xClose` once, and no method after it.
//! 2. Buffers are as long as the length beside them says.
//! 3. The other VFS stays registered while a connection is opened, and lives while it is open.
//! 4. The other VFS finds its own data through `pAppData` and behind `pMethods` in the file, and
//!    not through the address of a table of functions.
//!
//! The other VFS has to report `SQLITE_IOCAP_POWERSAFE_OVERWRITE`, as both do. Otherwise SQLite
//! writes some pages of the write-ahead log in two parts, and they get no checksum.

#![expect(unsafe_code, reason = "a SQLite VFS is a table of C functions")]

use std::ffi::{CString, c_char, c_int, c_void};
use std::ptr;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rusqlite::{Connection, ffi};

use super::connection::Registration;
use super::page_checksums::{DamagedPage, PageChecksums, Place, RESERVED_BYTES};

/// Makes the names of the entries in SQLite's list unique.
static REGISTERED: AtomicU64 = AtomicU64::new(0);

/// An entry in SQLite's list of file systems. It has to outlive the connection that uses it.
#[derive(Debug)]
pub(super) struct ChecksumVfs {
    entry: *mut Entry,
    name: CString,
}

// SAFETY: the entry belongs to this value, and only SQLite reads it, for the one connection.
unsafe impl Send for ChecksumVfs {}

/// SQLite's part has to come first.
#[repr(C)]
struct Entry {
    table: ffi::sqlite3_vfs,
    other: *mut ffi::sqlite3_vfs,
    checksums: Arc<PageChecksums>,
    registration: Arc<Registration>,
}

/// The methods of one open file. SQLite's part has to come first.
#[repr(C)]
struct Methods {
    table: ffi::sqlite3_io_methods,
    other: ffi::sqlite3_io_methods,
    checksums: Arc<PageChecksums>,
    registration: Arc<Registration>,
    /// Holds the page that is being written.
    buffer: Vec<u8>,
    /// Whether this is the database file, and not its write-ahead log.
    is_database: bool,
}

impl Methods {
    fn place(&self, offset: i64) -> Place {
        if self.is_database {
            Place::Database(offset)
        } else {
            Place::WriteAheadLog(offset)
        }
    }
}

impl ChecksumVfs {
    /// Registers a VFS over the one named `other`; `None` means that of the operating system.
    ///
    /// # Errors
    /// When there is no VFS of this name.
    pub(super) fn new(
        other: Option<&str>,
        checksums: PageChecksums,
        registration: Arc<Registration>,
    ) -> rusqlite::Result<Self> {
        let wanted = other.map(CString::new).transpose()?;
        let wanted = wanted.as_ref().map_or(ptr::null(), |name| name.as_ptr());
        // SAFETY: the name is null or NUL-terminated.
        let other = unsafe { ffi::sqlite3_vfs_find(wanted) };
        if other.is_null() {
            return Err(failure(ffi::SQLITE_NOTFOUND));
        }
        let number = REGISTERED.fetch_add(1, Ordering::Relaxed);
        let name = CString::new(format!("quorate-checksums-{number}"))?;
        // SAFETY: rule 3. `pNext` is not read, because other threads may change the list.
        let table = unsafe {
            ffi::sqlite3_vfs {
                pNext: ptr::null_mut(),
                zName: name.as_ptr(),
                xOpen: Some(open),
                ..*other
            }
        };
        let entry = Box::into_raw(Box::new(Entry {
            table,
            other,
            checksums: Arc::new(checksums),
            registration,
        }));
        let vfs = Self { entry, name };
        // SAFETY: the entry is complete, and lives until `drop` takes it off the list again.
        match unsafe { ffi::sqlite3_vfs_register(entry.cast(), 0) } {
            ffi::SQLITE_OK => Ok(vfs),
            code => Err(failure(code)),
        }
    }

    pub(super) fn name(&self) -> &str {
        self.name.to_str().expect("the name was made from a str")
    }
}

impl Drop for ChecksumVfs {
    fn drop(&mut self) {
        // SAFETY: the entry came from `Box::into_raw` and is freed once. Its connection is closed.
        unsafe {
            ffi::sqlite3_vfs_unregister(self.entry.cast());
            drop(Box::from_raw(self.entry));
        }
    }
}

/// Reserves room for a checksum in each page of a database that is still empty.
pub(super) fn reserve_checksums(connection: &Connection) -> rusqlite::Result<()> {
    let mut bytes = c_int::from(RESERVED_BYTES);
    // SAFETY: the connection is open, and this operation takes a pointer to an int.
    let code = unsafe {
        ffi::sqlite3_file_control(
            connection.handle(),
            c"main".as_ptr(),
            ffi::SQLITE_FCNTL_RESERVE_BYTES,
            (&raw mut bytes).cast(),
        )
    };
    match code {
        ffi::SQLITE_OK => Ok(()),
        code => Err(failure(code)),
    }
}

fn failure(code: c_int) -> rusqlite::Error {
    rusqlite::Error::SqliteFailure(ffi::Error::new(code), None)
}

unsafe extern "C" fn open(
    vfs: *mut ffi::sqlite3_vfs,
    name: *const c_char,
    file: *mut ffi::sqlite3_file,
    flags: c_int,
    flags_out: *mut c_int,
) -> c_int {
    // SAFETY: this function stands only in the table of an `Entry`. Rule 3 holds for `other`, and
    // `file` has the size that it asks for.
    let (checksums, registration, code) = unsafe {
        let entry = vfs.cast::<Entry>();
        let other = (*entry).other;
        let open = (*other).xOpen.expect("every VFS opens files");
        let code = open(other, name, file, flags, flags_out);
        (&(*entry).checksums, &(*entry).registration, code)
    };
    let has_pages = flags & (ffi::SQLITE_OPEN_MAIN_DB | ffi::SQLITE_OPEN_WAL) != 0;
    if code != ffi::SQLITE_OK || !has_pages {
        return code;
    }
    // SAFETY: an open file has methods.
    let other = unsafe { *(*file).pMethods };
    let methods = Box::new(Methods {
        table: ffi::sqlite3_io_methods {
            // The third version would let SQLite map pages into memory, unchecked.
            iVersion: other.iVersion.min(2),
            xClose: Some(close),
            xRead: Some(read),
            xWrite: Some(write),
            xSync: Some(sync),
            xFileControl: Some(file_control),
            xDeviceCharacteristics: Some(device_characteristics),
            ..other
        },
        other,
        checksums: Arc::clone(checksums),
        registration: Arc::clone(registration),
        buffer: Vec::new(),
        is_database: flags & ffi::SQLITE_OPEN_MAIN_DB != 0,
    });
    // SAFETY: rule 4. Only `close` frees the methods.
    unsafe { (*file).pMethods = Box::into_raw(methods).cast() };
    code
}

/// # Safety
/// `file` got its methods from [`open`] and is not closed, and no other call on it is running
/// (rule 1).
unsafe fn methods<'a>(file: *mut ffi::sqlite3_file) -> &'a mut Methods {
    // SAFETY: `open` stored a pointer from `Box::into_raw` there.
    unsafe { &mut *(*file).pMethods.cast::<Methods>().cast_mut() }
}

/// Any statement may sync: SQLite does so when a commit or a full cache begins the write-ahead log
/// anew. So this is the one place that sees every failure.
unsafe extern "C" fn sync(file: *mut ffi::sqlite3_file, flags: c_int) -> c_int {
    // SAFETY: rule 1.
    let code = unsafe { methods(file).other.xSync.expect("every file syncs")(file, flags) };
    if code != ffi::SQLITE_OK {
        // SAFETY: rule 1.
        let registration = &unsafe { methods(file) }.registration;
        registration.forbid_writes(&"an fsync has failed");
    }
    code
}

unsafe extern "C" fn close(file: *mut ffi::sqlite3_file) -> c_int {
    // SAFETY: rule 1: the methods are there, and are freed once.
    unsafe {
        let methods = Box::from_raw((*file).pMethods.cast::<Methods>().cast_mut());
        let code = methods.other.xClose.expect("every file closes")(file);
        (*file).pMethods = ptr::null();
        code
    }
}

unsafe extern "C" fn read(
    file: *mut ffi::sqlite3_file,
    out: *mut c_void,
    size: c_int,
    offset: i64,
) -> c_int {
    let Ok(length) = usize::try_from(size) else {
        return ffi::SQLITE_IOERR_READ;
    };
    // SAFETY: rules 1 and 2. A short read has filled the rest of the buffer with zeros.
    let (methods, code, bytes) = unsafe {
        let methods = methods(file);
        let code = methods.other.xRead.expect("every file reads")(file, out, size, offset);
        if !matches!(code, ffi::SQLITE_OK | ffi::SQLITE_IOERR_SHORT_READ) {
            methods
                .registration
                .has_failed_read
                .store(true, Ordering::Relaxed);
            return code;
        }
        (methods, code, slice::from_raw_parts_mut(out.cast(), length))
    };
    match methods.checksums.check(bytes, methods.place(offset)) {
        Ok(()) => code,
        Err(DamagedPage) => ffi::SQLITE_IOERR_DATA,
    }
}

unsafe extern "C" fn write(
    file: *mut ffi::sqlite3_file,
    data: *const c_void,
    size: c_int,
    offset: i64,
) -> c_int {
    let Ok(length) = usize::try_from(size) else {
        return ffi::SQLITE_IOERR_WRITE;
    };
    // SAFETY: rules 1 and 2.
    let (methods, bytes) = unsafe { (methods(file), slice::from_raw_parts(data.cast(), length)) };
    let write = methods.other.xWrite.expect("every file writes");
    let place = methods.place(offset);
    let sealed = methods.checksums.seal(bytes, place, &mut methods.buffer);
    assert_eq!(sealed.len(), length, "a checksum replaces reserved bytes");
    // SAFETY: rule 1, and `sealed` has `size` bytes.
    unsafe { write(file, sealed.as_ptr().cast(), size, offset) }
}

unsafe extern "C" fn file_control(
    file: *mut ffi::sqlite3_file,
    operation: c_int,
    argument: *mut c_void,
) -> c_int {
    // SAFETY: rule 1.
    let methods = unsafe { methods(file) };
    match operation {
        ffi::SQLITE_FCNTL_CKPT_START => methods.checksums.set_in_checkpoint(true),
        ffi::SQLITE_FCNTL_CKPT_DONE => methods.checksums.set_in_checkpoint(false),
        _ => {}
    }
    let control = methods.other.xFileControl.expect("every file has controls");
    // SAFETY: rule 1, and the argument is passed on as it came.
    unsafe { control(file, operation, argument) }
}

/// Keeps SQLite from reading parts of pages, which could not be checked.
unsafe extern "C" fn device_characteristics(file: *mut ffi::sqlite3_file) -> c_int {
    // SAFETY: rule 1.
    let other = unsafe {
        let other = methods(file).other.xDeviceCharacteristics;
        other.expect("every file has a device")(file)
    };
    other & !ffi::SQLITE_IOCAP_SUBPAGE_READ
}
