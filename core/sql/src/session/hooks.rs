//! What a session learns from SQLite's authorizer.

#![expect(
    unsafe_code,
    reason = "rusqlite's own callback panics at a name that is not UTF-8"
)]

use std::ffi::{CStr, c_char, c_int, c_void};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rusqlite::hooks::Authorization;
use rusqlite::{Connection, ffi};

use crate::authorizer::{self, Action};
use crate::{heap, interrupt};

/// What the session shares with SQLite's callbacks.
#[derive(Default)]
pub(super) struct Hooks {
    pub(super) steps: AtomicU64,
    /// Set while the session runs a statement of its own.
    pub(super) is_trusted: AtomicBool,
    /// Set when the settings or the temporary tables may have changed.
    pub(super) is_touched: AtomicBool,
    /// Set when the session has state that cannot travel.
    pub(super) is_marked: AtomicBool,
    /// Set when the transaction may have changed the statistics.
    pub(super) has_statistics: AtomicBool,
    /// Set when a statement may have changed the schema.
    pub(super) has_new_schema: AtomicBool,
    /// Set when the session may have a temporary trigger.
    pub(super) has_trigger: AtomicBool,
}

impl Hooks {
    /// Becomes the authorizer of `connection`.
    ///
    /// # Safety
    /// This value must stay in its place until the connection is closed.
    pub(super) unsafe fn authorize(&self, connection: &Connection) {
        let hooks = std::ptr::from_ref(self).cast_mut().cast();
        // SAFETY: the connection is open, and the caller keeps the pointer valid.
        unsafe { ffi::sqlite3_set_authorizer(connection.handle(), Some(callback), hooks) };
    }

    fn judge(&self, action: &Action<'_>) -> Authorization {
        if !heap::has_stack() || interrupt::is_set() {
            return Authorization::Deny;
        }
        self.has_new_schema
            .fetch_or(authorizer::changes_schema(action), Ordering::Relaxed);
        self.has_trigger
            .fetch_or(authorizer::creates_trigger(action), Ordering::Relaxed);
        // A trigger or a view is the client's, also inside a statement of our own.
        let is_own = self.is_trusted.load(Ordering::Relaxed) && action.accessor.is_none();
        let verdict = authorizer::judge(action, is_own);
        if is_own || verdict != Authorization::Allow {
            return verdict;
        }
        self.is_touched
            .fetch_or(authorizer::touches_session(action), Ordering::Relaxed);
        if authorizer::marks_session(action) {
            self.is_marked.store(true, Ordering::Relaxed);
        }
        if authorizer::changes_statistics(action) {
            self.has_statistics.store(true, Ordering::Relaxed);
        }
        verdict
    }
}

unsafe extern "C" fn callback(
    hooks: *mut c_void,
    code: c_int,
    first: *const c_char,
    second: *const c_char,
    database: *const c_char,
    accessor: *const c_char,
) -> c_int {
    // SAFETY: each text is null, or a C string for the time of this call.
    let read =
        |text: *const c_char| (!text.is_null()).then(|| unsafe { CStr::from_ptr(text) }.to_str());
    let texts = [first, second, database, accessor].map(|it| read(it).transpose());
    let [Ok(first), Ok(second), Ok(database), Ok(accessor)] = texts else {
        return ffi::SQLITE_DENY;
    };
    // SAFETY: the contract of `authorize`.
    let hooks = unsafe { &*hooks.cast::<Hooks>() };
    match hooks.judge(&Action {
        code,
        first,
        second,
        database,
        accessor,
    }) {
        Authorization::Allow => ffi::SQLITE_OK,
        Authorization::Ignore => ffi::SQLITE_IGNORE,
        _ => ffi::SQLITE_DENY,
    }
}
