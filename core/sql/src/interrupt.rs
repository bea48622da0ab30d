//! Ends a statement wherever it is.
//!
//! SQLite looks for an interrupt only at the end of a loop of its virtual machine. Much can happen
//! between two such places, so these mechanisms work together:
//!
//! * After an interrupt, each allocation, each access to a file and each action that needs the
//!   authorizer fails. That ends the planner, the sorter, the virtual tables and most functions.
//! * `functions` replaces the functions whose time is the product of two lengths.
//! * `LIKE` and `GLOB` stay SQLite's own, because only those use an index. Their longest pattern
//!   shrinks as the values grow, and an interrupt sets it to 0.
//! * `full_text` makes the functions of FTS5 look for the interrupt.
//! * `program` gives a statement with many operators shorter values.

#![expect(
    unsafe_code,
    reason = "another thread calls SQLite for a busy connection"
)]

use std::cell::Cell;
use std::ffi::c_int;
use std::ptr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rusqlite::{Connection, ffi};

/// The longest pattern of `LIKE` and `GLOB`, in bytes.
const PATTERN_BYTES: c_int = 4096;
/// The largest product of the lengths of a pattern and a text. SQLite needs about 2 s for it.
const PATTERN_WORK: c_int = 1 << 30;

/// Ends the statements of a session from another thread.
#[derive(Clone)]
pub struct Interrupter(Arc<Signal>);

struct Signal {
    is_set: AtomicBool,
    /// `None` before the connection is closed.
    connection: Mutex<Option<Handle>>,
}

struct Handle(*mut ffi::sqlite3);

// SAFETY: another thread uses the handle only as `Interrupter::interrupt` does.
unsafe impl Send for Handle {}

/// The session's end of its interrupters.
pub(crate) struct Interrupt(Interrupter);

thread_local! {
    /// Null, or the state of the session that runs on this thread.
    static CURRENT: Cell<*const Signal> = const { Cell::new(ptr::null()) };
}

impl Interrupter {
    /// Ends the running statement soon, and all later ones. This waits for no file.
    pub fn interrupt(&self) {
        self.0.is_set.store(true, Ordering::Relaxed);
        if let Some(connection) = &*self.0.connection.lock() {
            // SAFETY: the connection stays open while the lock is held. Each call stores one
            // aligned integer. SQLite reads that limit once for each match, only to compare it.
            unsafe {
                ffi::sqlite3_interrupt(connection.0);
                ffi::sqlite3_limit(connection.0, ffi::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, 0);
            }
        }
    }
}

impl Signal {
    fn limit_patterns(&self, change: impl FnOnce(c_int) -> c_int) {
        if let Some(Handle(connection)) = *self.connection.lock()
            && !self.is_set.load(Ordering::Relaxed)
        {
            let name = ffi::SQLITE_LIMIT_LIKE_PATTERN_LENGTH;
            // SAFETY: the connection is open. The function neither allocates nor locks.
            let limit = |new| unsafe { ffi::sqlite3_limit(connection, name, new) };
            limit(change(limit(-1)));
        }
    }
}

impl Interrupt {
    /// Prepares a new connection, which has no mutex, for interrupts.
    ///
    /// # Safety
    /// The result has to be dropped before `connection`.
    pub(crate) unsafe fn new(connection: &Connection) -> Self {
        // SAFETY: the option takes a pointer and two integers.
        let handle = unsafe {
            // Small allocations would come from the lookaside, where no interrupt reaches them.
            let (handle, none) = (connection.handle(), ptr::null_mut::<u8>());
            ffi::sqlite3_db_config(handle, ffi::SQLITE_DBCONFIG_LOOKASIDE, none, 0, 0);
            Handle(handle)
        };
        Self(Interrupter(Arc::new(Signal {
            is_set: AtomicBool::new(false),
            connection: Mutex::new(Some(handle)),
        })))
    }

    pub(crate) fn interrupter(&self) -> Interrupter {
        self.0.clone()
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.0.is_set.load(Ordering::Relaxed)
    }

    /// Runs `job`, in which the functions of this module refer to this session.
    pub(crate) fn watch<T>(&self, job: impl FnOnce() -> T) -> T {
        struct Restore(*const Signal);
        impl Drop for Restore {
            fn drop(&mut self) {
                CURRENT.set(self.0);
            }
        }
        let _restore = Restore(CURRENT.replace(Arc::as_ptr(&self.0.0)));
        job()
    }
}

impl Drop for Interrupt {
    fn drop(&mut self) {
        self.0.0.connection.lock().take();
    }
}

fn with_current<T>(job: impl FnOnce(&Signal) -> T) -> Option<T> {
    // SAFETY: `Interrupt::watch` borrows the state for as long as the pointer is set.
    unsafe { CURRENT.get().as_ref() }.map(job)
}

/// Whether the session on this thread was interrupted.
pub(crate) fn is_set() -> bool {
    with_current(|state| state.is_set.load(Ordering::Relaxed)) == Some(true)
}

/// Notes that the session on this thread begins a statement.
pub(crate) fn note_statement() {
    with_current(|state| state.limit_patterns(|_| PATTERN_BYTES));
}

/// Notes an allocation of that statement. No value is longer than the largest allocation.
pub(crate) fn note_allocation(bytes: c_int) {
    if bytes > PATTERN_WORK / PATTERN_BYTES {
        with_current(|state| state.limit_patterns(|old| old.min(PATTERN_WORK / bytes)));
    }
}
