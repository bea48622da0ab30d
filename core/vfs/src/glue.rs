//! SQLite's tables of C functions over a [`Vfs`]. Each function turns C arguments into a call of
//! safe code, and the result into a result code.
//!
//! The comments below rely on these rules. SQLite promises the first three in its documentation of
//! `sqlite3_vfs` and `sqlite3_io_methods`.
//!
//! 1. The `sqlite3_file` given to `xOpen` has `szOsFile` writable bytes, is aligned for a pointer,
//!    and is passed unmoved to every method afterwards. No method is called after `xClose`, or when
//!    `xOpen` left `pMethods` null.
//! 2. Calls on one file do not overlap.
//! 3. Names are NUL-terminated, buffers are as long as the length beside them says, and pointers
//!    for results are writable.
//! 4. The `sqlite3_vfs` is that of a living [`Registration`], or a copy of that table.

#![expect(unsafe_code, reason = "a SQLite VFS is a table of C functions")]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::time::Duration;
use std::{ptr, slice};

use rusqlite::ffi::{self, sqlite3_file, sqlite3_vfs};

use crate::{LockLevel, OpenMode, Region, SlotRequest, Vfs, VfsError, VfsFile};

/// The Unix epoch in milliseconds since the Julian epoch, from which SQLite counts.
const UNIX_EPOCH_JULIAN_MS: i64 = 210_866_760_000_000;

/// Makes names unique in SQLite's list of file systems, which the whole process shares.
static REGISTERED: AtomicU64 = AtomicU64::new(0);

/// An entry in SQLite's list of file systems, until it is dropped.
pub struct Registration<V> {
    table: *mut sqlite3_vfs,
    name: CString,
    /// `pAppData` of the table points here.
    _vfs: Arc<V>,
}

// SAFETY: the table belongs to this value. SQLite changes only its link, under a lock of its own.
unsafe impl<V: Vfs> Send for Registration<V> {}
// SAFETY: a shared `Registration` gives access only to its name.
unsafe impl<V: Vfs> Sync for Registration<V> {}

impl<V: Vfs> Registration<V> {
    /// Adds `vfs` to SQLite's list under a new name. If SQLite has no memory to initialise itself,
    /// no connection finds that name.
    ///
    /// # Safety
    /// The result has to live until each connection with its name has closed its files. SQLite
    /// finds the entry by name and keeps a pointer, so no lifetime can express this.
    pub unsafe fn new(vfs: V) -> Self {
        let number = REGISTERED.fetch_add(1, Ordering::Relaxed);
        let name = CString::new(format!("quorate-vfs-{number}")).expect("the name has no NUL");
        let vfs = Arc::new(vfs);
        let table = Box::into_raw(Box::new(sqlite3_vfs {
            iVersion: 2,
            szOsFile: c_int::try_from(size_of::<Slot<V::File>>()).expect("two pointers fit"),
            mxPathname: 512,
            pNext: ptr::null_mut(),
            zName: name.as_ptr(),
            pAppData: Arc::as_ptr(&vfs).cast_mut().cast(),
            xOpen: Some(open::<V>),
            xDelete: Some(delete::<V>),
            xAccess: Some(access::<V>),
            xFullPathname: Some(full_path),
            xDlOpen: None,
            xDlError: None,
            xDlSym: None,
            xDlClose: None,
            // SQLite seeds its generator only from the default VFS.
            xRandomness: None,
            xSleep: Some(sleep::<V>),
            xCurrentTime: None,
            xGetLastError: None,
            xCurrentTimeInt64: Some(current_time::<V>),
            xSetSystemCall: None,
            xGetSystemCall: None,
            xNextSystemCall: None,
        }));
        // SAFETY: the table is complete, and lives until `drop` takes it off the list again.
        unsafe { ffi::sqlite3_vfs_register(table, 0) };
        Self {
            table,
            name,
            _vfs: vfs,
        }
    }

    /// The name to open a connection with.
    #[must_use]
    pub fn name(&self) -> &str {
        self.name.to_str().expect("the name was made from a str")
    }
}

impl<V> Drop for Registration<V> {
    fn drop(&mut self) {
        // SAFETY: the table came from `Box::into_raw` and is freed once. The caller of `new` has
        // promised that no connection uses the table any more.
        unsafe {
            ffi::sqlite3_vfs_unregister(self.table);
            drop(Box::from_raw(self.table));
        }
    }
}

/// The memory that SQLite provides for an open file. SQLite's part has to come first.
#[repr(C)]
struct Slot<F> {
    base: sqlite3_file,
    opened: *mut Opened<F>,
}

struct Opened<F> {
    file: F,
    /// Keeps the shared memory as long as SQLite has pointers into it.
    mapped: Vec<Region>,
}

impl<F: VfsFile> Opened<F> {
    const METHODS: &'static ffi::sqlite3_io_methods = &ffi::sqlite3_io_methods {
        iVersion: if F::HAS_SHARED_MEMORY { 2 } else { 1 },
        xClose: Some(close::<F>),
        xRead: Some(read::<F>),
        xWrite: Some(write::<F>),
        xTruncate: Some(truncate::<F>),
        xSync: Some(sync::<F>),
        xFileSize: Some(file_size::<F>),
        xLock: Some(lock::<F>),
        xUnlock: Some(unlock::<F>),
        xCheckReservedLock: Some(is_reserved::<F>),
        xFileControl: Some(file_control),
        xSectorSize: Some(sector_size::<F>),
        xDeviceCharacteristics: Some(characteristics::<F>),
        xShmMap: Some(shm_map::<F>),
        xShmLock: Some(shm_lock::<F>),
        xShmBarrier: Some(shm_barrier),
        xShmUnmap: Some(shm_unmap::<F>),
        xFetch: None,
        xUnfetch: None,
    };
}

/// # Safety
/// `table` belongs to a `Registration<V>` (rule 4).
unsafe fn vfs<'a, V>(table: *mut sqlite3_vfs) -> &'a V {
    // SAFETY: `pAppData` points into the `Arc` of that registration.
    unsafe { &*(*table).pAppData.cast::<V>() }
}

/// # Safety
/// [`open`] has filled `file` with an `F` (rule 1), and no other call on it is running (rule 2).
unsafe fn opened<'a, F>(file: *mut sqlite3_file) -> &'a mut Opened<F> {
    // SAFETY: `open` stored a pointer from `Box::into_raw` there, which only `close` frees.
    unsafe { &mut *(*file.cast::<Slot<F>>()).opened }
}

/// # Safety
/// `name` is null, or NUL-terminated and alive for the call (rule 3).
unsafe fn text<'a>(name: *const c_char) -> Option<&'a str> {
    // SAFETY: the name is not null, so it is NUL-terminated.
    let name = (!name.is_null()).then(|| unsafe { CStr::from_ptr(name) });
    name?.to_str().ok()
}

/// The result code of an operation. `io_error` is the operation's own kind of `SQLITE_IOERR`.
fn code(result: Result<(), VfsError>, io_error: c_int) -> c_int {
    match result {
        Ok(()) => ffi::SQLITE_OK,
        Err(VfsError::Busy) => ffi::SQLITE_BUSY,
        Err(VfsError::Full) => ffi::SQLITE_FULL,
        Err(VfsError::Missing | VfsError::Io) => io_error,
    }
}

unsafe extern "C" fn open<V: Vfs>(
    table: *mut sqlite3_vfs,
    name: *const c_char,
    slot: *mut sqlite3_file,
    flags: c_int,
    flags_out: *mut c_int,
) -> c_int {
    let journal =
        ffi::SQLITE_OPEN_MAIN_JOURNAL | ffi::SQLITE_OPEN_SUPER_JOURNAL | ffi::SQLITE_OPEN_WAL;
    let mode = OpenMode {
        is_database: flags & ffi::SQLITE_OPEN_MAIN_DB != 0,
        create: flags & ffi::SQLITE_OPEN_CREATE != 0,
        temporary: flags & ffi::SQLITE_OPEN_DELETEONCLOSE != 0,
        sync_name: flags & journal != 0,
    };
    // SAFETY: rules 1, 3 and 4. `pMethods` is null until a file stands behind it.
    unsafe {
        (*slot).pMethods = ptr::null();
        let Ok(file) = vfs::<V>(table).open(text(name), mode) else {
            return ffi::SQLITE_CANTOPEN;
        };
        let mapped = Vec::new();
        (*slot.cast::<Slot<V::File>>()).opened = Box::into_raw(Box::new(Opened { file, mapped }));
        (*slot).pMethods = Opened::<V::File>::METHODS;
        if !flags_out.is_null() {
            flags_out.write(flags);
        }
    }
    ffi::SQLITE_OK
}

unsafe extern "C" fn delete<V: Vfs>(
    table: *mut sqlite3_vfs,
    name: *const c_char,
    sync_directory: c_int,
) -> c_int {
    // SAFETY: rules 3 and 4.
    let (vfs, path) = unsafe { (vfs::<V>(table), text(name).ok_or(VfsError::Io)) };
    match path.and_then(|path| vfs.delete(path, sync_directory != 0)) {
        Err(VfsError::Missing) => ffi::SQLITE_IOERR_DELETE_NOENT,
        result => code(result, ffi::SQLITE_IOERR_DELETE),
    }
}

unsafe extern "C" fn access<V: Vfs>(
    table: *mut sqlite3_vfs,
    name: *const c_char,
    flags: c_int,
    out: *mut c_int,
) -> c_int {
    // SAFETY: rules 3 and 4.
    let Some(Ok(length)) = (unsafe { text(name).map(|path| vfs::<V>(table).find(path)) }) else {
        return ffi::SQLITE_IOERR_ACCESS;
    };
    // An empty file does not count as a journal to play back. SQLite's own VFS returns the same.
    let is_there = length.is_some_and(|length| flags != ffi::SQLITE_ACCESS_EXISTS || length > 0);
    // SAFETY: rule 3.
    unsafe { out.write(is_there.into()) };
    ffi::SQLITE_OK
}

unsafe extern "C" fn full_path(
    _: *mut sqlite3_vfs,
    name: *const c_char,
    size: c_int,
    out: *mut c_char,
) -> c_int {
    // SAFETY: rule 3.
    let name = unsafe { CStr::from_ptr(name) }.to_bytes_with_nul();
    if name.len() > usize::try_from(size).unwrap_or(0) {
        return ffi::SQLITE_CANTOPEN;
    }
    // SAFETY: rule 3, and the name fits with its NUL.
    unsafe { ptr::copy_nonoverlapping(name.as_ptr().cast(), out, name.len()) };
    ffi::SQLITE_OK
}

unsafe extern "C" fn sleep<V: Vfs>(table: *mut sqlite3_vfs, microseconds: c_int) -> c_int {
    let time = Duration::from_micros(u64::try_from(microseconds).unwrap_or(0));
    // SAFETY: rule 4.
    unsafe { vfs::<V>(table) }.sleep(time);
    microseconds
}

unsafe extern "C" fn current_time<V: Vfs>(table: *mut sqlite3_vfs, out: *mut i64) -> c_int {
    // SAFETY: rule 4.
    let millis = i64::try_from(unsafe { vfs::<V>(table) }.now().as_millis());
    // SAFETY: rule 3.
    unsafe { out.write(UNIX_EPOCH_JULIAN_MS.saturating_add(millis.unwrap_or(i64::MAX))) };
    ffi::SQLITE_OK
}

unsafe extern "C" fn close<F>(file: *mut sqlite3_file) -> c_int {
    // SAFETY: rule 1: the box is there and is freed once.
    unsafe {
        (*file).pMethods = ptr::null();
        drop(Box::from_raw((*file.cast::<Slot<F>>()).opened));
    }
    ffi::SQLITE_OK
}

unsafe extern "C" fn read<F: VfsFile>(
    file: *mut sqlite3_file,
    out: *mut c_void,
    size: c_int,
    offset: i64,
) -> c_int {
    let (Ok(size), Ok(offset)) = (usize::try_from(size), usize::try_from(offset)) else {
        return ffi::SQLITE_IOERR_READ;
    };
    // SAFETY: rules 1 to 3. The zeros initialise the buffer before it becomes a slice. SQLite also
    // needs them behind a short read.
    let result = unsafe {
        out.cast::<u8>().write_bytes(0, size);
        let buffer = slice::from_raw_parts_mut(out.cast(), size);
        opened::<F>(file).file.read(offset, buffer)
    };
    match result {
        Ok(read) if read < size => ffi::SQLITE_IOERR_SHORT_READ,
        result => code(result.map(drop), ffi::SQLITE_IOERR_READ),
    }
}

unsafe extern "C" fn write<F: VfsFile>(
    file: *mut sqlite3_file,
    bytes: *const c_void,
    size: c_int,
    offset: i64,
) -> c_int {
    let (Ok(size), Ok(offset)) = (usize::try_from(size), usize::try_from(offset)) else {
        return ffi::SQLITE_IOERR_WRITE;
    };
    // SAFETY: rules 1 to 3.
    let (opened, bytes) = unsafe { (opened::<F>(file), slice::from_raw_parts(bytes.cast(), size)) };
    code(opened.file.write(offset, bytes), ffi::SQLITE_IOERR_WRITE)
}

unsafe extern "C" fn truncate<F: VfsFile>(file: *mut sqlite3_file, length: i64) -> c_int {
    let Ok(length) = usize::try_from(length) else {
        return ffi::SQLITE_IOERR_TRUNCATE;
    };
    // SAFETY: rules 1 and 2.
    let result = unsafe { opened::<F>(file) }.file.resize(length);
    code(result, ffi::SQLITE_IOERR_TRUNCATE)
}

unsafe extern "C" fn sync<F: VfsFile>(file: *mut sqlite3_file, _flags: c_int) -> c_int {
    // SAFETY: rules 1 and 2.
    let result = unsafe { opened::<F>(file) }.file.sync();
    code(result, ffi::SQLITE_IOERR_FSYNC)
}

unsafe extern "C" fn file_size<F: VfsFile>(file: *mut sqlite3_file, out: *mut i64) -> c_int {
    // SAFETY: rules 1 and 2.
    let length = unsafe { opened::<F>(file) }.file.length();
    // SAFETY: rule 3.
    let result = length.map(|length| unsafe { out.write(length.try_into().unwrap_or(i64::MAX)) });
    code(result, ffi::SQLITE_IOERR_FSTAT)
}

fn level(number: c_int) -> LockLevel {
    match number {
        ffi::SQLITE_LOCK_NONE => LockLevel::None,
        ffi::SQLITE_LOCK_SHARED => LockLevel::Shared,
        ffi::SQLITE_LOCK_RESERVED => LockLevel::Reserved,
        ffi::SQLITE_LOCK_PENDING => LockLevel::Pending,
        _ => LockLevel::Exclusive,
    }
}

unsafe extern "C" fn lock<F: VfsFile>(file: *mut sqlite3_file, wanted: c_int) -> c_int {
    // SAFETY: rules 1 and 2.
    let result = unsafe { opened::<F>(file) }.file.lock(level(wanted));
    code(result, ffi::SQLITE_IOERR_LOCK)
}

unsafe extern "C" fn unlock<F: VfsFile>(file: *mut sqlite3_file, wanted: c_int) -> c_int {
    // SAFETY: rules 1 and 2.
    unsafe { opened::<F>(file) }.file.unlock(level(wanted));
    ffi::SQLITE_OK
}

unsafe extern "C" fn is_reserved<F: VfsFile>(file: *mut sqlite3_file, out: *mut c_int) -> c_int {
    // SAFETY: rules 1 and 2.
    let reserved = unsafe { opened::<F>(file) }.file.is_reserved();
    // SAFETY: rule 3.
    let result = reserved.map(|reserved| unsafe { out.write(reserved.into()) });
    code(result, ffi::SQLITE_IOERR_CHECKRESERVEDLOCK)
}

extern "C" fn file_control(_: *mut sqlite3_file, _: c_int, _: *mut c_void) -> c_int {
    ffi::SQLITE_NOTFOUND
}

extern "C" fn sector_size<F: VfsFile>(_: *mut sqlite3_file) -> c_int {
    F::SECTOR_BYTES.into()
}

extern "C" fn characteristics<F: VfsFile>(_: *mut sqlite3_file) -> c_int {
    match F::APPENDS_SAFELY {
        true => ffi::SQLITE_IOCAP_POWERSAFE_OVERWRITE | ffi::SQLITE_IOCAP_SAFE_APPEND,
        false => ffi::SQLITE_IOCAP_POWERSAFE_OVERWRITE,
    }
}

unsafe extern "C" fn shm_map<F: VfsFile>(
    file: *mut sqlite3_file,
    index: c_int,
    size: c_int,
    extend: c_int,
    out: *mut *mut c_void,
) -> c_int {
    let (Ok(index), Ok(size)) = (usize::try_from(index), usize::try_from(size)) else {
        return ffi::SQLITE_IOERR_SHMMAP;
    };
    // SAFETY: rules 1 to 3. The region is long enough, and lives until the file is unmapped or
    // closed. SQLite orders its own accesses by the locks of the slots.
    unsafe {
        out.write(ptr::null_mut());
        let opened = opened::<F>(file);
        let result = opened.file.map(index, size, extend != 0);
        if let Ok(Some(region)) = &result {
            assert!(size_of_val(&region[..]) >= size, "a region is too short");
            out.write(region.as_ptr().cast_mut().cast());
            opened.mapped.push(Arc::clone(region));
        }
        code(result.map(drop), ffi::SQLITE_IOERR_SHMMAP)
    }
}

unsafe extern "C" fn shm_lock<F: VfsFile>(
    file: *mut sqlite3_file,
    first: c_int,
    count: c_int,
    flags: c_int,
) -> c_int {
    let (Ok(first), Ok(count)) = (usize::try_from(first), usize::try_from(count)) else {
        return ffi::SQLITE_IOERR_SHMLOCK;
    };
    let request = if flags & ffi::SQLITE_SHM_UNLOCK != 0 {
        SlotRequest::Unlock
    } else if flags & ffi::SQLITE_SHM_SHARED != 0 {
        SlotRequest::Shared
    } else {
        SlotRequest::Exclusive
    };
    // SAFETY: rules 1 and 2.
    let opened = unsafe { opened::<F>(file) };
    let result = opened.file.lock_slots(first, count, request);
    code(result, ffi::SQLITE_IOERR_SHMLOCK)
}

extern "C" fn shm_barrier(_: *mut sqlite3_file) {
    fence(Ordering::SeqCst);
}

unsafe extern "C" fn shm_unmap<F: VfsFile>(file: *mut sqlite3_file, _delete: c_int) -> c_int {
    // SAFETY: rules 1 and 2.
    let opened = unsafe { opened::<F>(file) };
    opened.file.unmap();
    opened.mapped.clear();
    ffi::SQLITE_OK
}
