//! Bounds the heap and the stack that SQLite takes for a session.
//!
//! SQLite's own limit on the heap is one for the whole process, so a client could make a write of
//! the node's state fail. These functions wrap SQLite's allocator instead. They count only while a
//! session runs on the thread, and refuse what exceeds its room. SQLite then fails the statement.
//!
//! SQLite allocates at each level when it expands a chain of views, and asks the authorizer at each
//! level of a compound query. So these two places end a recursion before the stack overflows.
//!
//! The accounts are right only while connections share no page cache, as they would with the build
//! option `ENABLE_MEMORY_MANAGEMENT`. The overlay and the results have bounds of their own.

#![expect(unsafe_code, reason = "SQLite's allocator is a table of C functions")]

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::ptr;
use std::sync::OnceLock;

use rusqlite::ffi;

use crate::{full_text, interrupt};

/// The most bytes that a session has while a statement runs.
const HEAP_BYTES: i64 = 64 << 20;
/// The most bytes of the stack at an allocation. SQLite's other recursions are bounded.
const STACK_BYTES: usize = 1 << 20;
/// The stack that a thread needs to run sessions, with a wide margin.
pub const THREAD_STACK_BYTES: usize = 8 * STACK_BYTES;

/// The functions that SQLite had before.
struct Allocator {
    allocate: unsafe extern "C" fn(c_int) -> *mut c_void,
    reallocate: unsafe extern "C" fn(*mut c_void, c_int) -> *mut c_void,
    free: unsafe extern "C" fn(*mut c_void),
    size: unsafe extern "C" fn(*mut c_void) -> c_int,
}

static WRAPPED: OnceLock<Allocator> = OnceLock::new();

/// What one session has taken.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Account {
    pub(crate) bytes: i64,
    /// Whether an allocation was refused.
    pub(crate) is_exceeded: bool,
    /// An address on the stack, from before the call of SQLite.
    stack: usize,
    /// Set within [`granted`].
    grants_all: bool,
}

impl Account {
    fn is_too_deep(&self) -> bool {
        self.stack.abs_diff(stack_address()) > STACK_BYTES
    }
}

thread_local! {
    static CURRENT: Cell<Option<Account>> = const { Cell::new(None) };
}

/// Turns the bounds on for the process. Without this call a session's heap has no bound.
///
/// # Panics
/// When the process has used SQLite before.
///
/// # Safety
/// No other thread may use SQLite during the call.
pub unsafe fn bound_sessions() {
    // SAFETY: all fields may be null, and both options take a pointer to this type. SQLite copies
    // the table. It refuses both options once it has allocated, so no older block exists.
    let code = unsafe {
        let mut table: ffi::sqlite3_mem_methods = std::mem::zeroed();
        ffi::sqlite3_config(ffi::SQLITE_CONFIG_GETMALLOC, &raw mut table);
        let unused = "SQLite is not in use yet, so it names its allocator";
        WRAPPED.get_or_init(|| Allocator {
            allocate: table.xMalloc.expect(unused),
            reallocate: table.xRealloc.expect(unused),
            free: table.xFree.expect(unused),
            size: table.xSize.expect(unused),
        });
        table.xMalloc = Some(allocate);
        table.xRealloc = Some(reallocate);
        table.xFree = Some(free);
        ffi::sqlite3_config(ffi::SQLITE_CONFIG_MALLOC, &raw const table)
    };
    assert_eq!(code, ffi::SQLITE_OK, "SQLite is not in use yet");
}

/// Puts back the thread's earlier account, also after a panic.
struct Restore(Option<Account>);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

/// Runs `job`, and counts its allocations for `account`.
pub(crate) fn counted<T>(account: &Cell<Account>, job: impl FnOnce() -> T) -> T {
    let stack = stack_address();
    let _restore = Restore(CURRENT.replace(Some(Account {
        stack,
        ..account.get()
    })));
    let result = job();
    account.set(CURRENT.get().unwrap_or_default());
    result
}

/// Runs `job` without an account. A session's pages come from other connections of SQLite.
pub(crate) fn uncounted<T>(job: impl FnOnce() -> T) -> T {
    let _restore = Restore(CURRENT.take());
    job()
}

/// Runs `read`, which takes values or names from a statement and makes no step. Its allocations are
/// counted but never refused, because rusqlite panics if SQLite cannot convert a text.
pub(crate) fn granted<T>(read: impl FnOnce() -> T) -> T {
    let set = |grants_all| CURRENT.set(CURRENT.get().map(|it| Account { grants_all, ..it }));
    set(true);
    let result = read();
    set(false);
    result
}

/// Whether SQLite may go deeper on the stack. If not, the thread's account is exceeded.
pub(crate) fn has_stack() -> bool {
    let deep = CURRENT.get().filter(Account::is_too_deep);
    if let Some(account) = deep {
        CURRENT.set(Some(Account {
            is_exceeded: true,
            ..account
        }));
    }
    deep.is_none()
}

fn stack_address() -> usize {
    let here = 0_u8;
    ptr::from_ref(std::hint::black_box(&here)).addr()
}

fn wrapped() -> &'static Allocator {
    WRAPPED
        .get()
        .expect("it is set before SQLite has the table")
}

/// Replaces the block `old`, which may be null, by the result of `change`, unless a block of
/// `wanted` bytes would exceed the thread's account.
///
/// # Safety
/// `old` and the result of `change` are null or live blocks of the wrapped allocator.
unsafe fn replace(
    old: *mut c_void,
    wanted: c_int,
    change: impl FnOnce() -> *mut c_void,
) -> *mut c_void {
    let Some(mut account) = CURRENT.get() else {
        return change();
    };
    let size = |block: *mut c_void| match block.is_null() {
        true => 0,
        // SAFETY: the caller's promise.
        false => i64::from(unsafe { (wrapped().size)(block) }),
    };
    let others = account.bytes - size(old);
    let is_refused = wanted > 0
        && !account.grants_all
        && (others + i64::from(wanted) > HEAP_BYTES
            || account.is_too_deep()
            || interrupt::is_set());
    interrupt::note_allocation(wanted);
    let new = if is_refused {
        ptr::null_mut()
    } else {
        change()
    };
    if wanted == 0 || !new.is_null() {
        account.bytes = others + size(new);
    }
    account.is_exceeded |= is_refused;
    CURRENT.set(Some(account));
    new
}

unsafe extern "C" fn allocate(bytes: c_int) -> *mut c_void {
    // SAFETY: SQLite's arguments are passed on unchanged, here and below.
    unsafe { replace(ptr::null_mut(), bytes, || (wrapped().allocate)(bytes)) }
}

unsafe extern "C" fn reallocate(block: *mut c_void, bytes: c_int) -> *mut c_void {
    // SAFETY: as above.
    let grow =
        |counted| unsafe { replace(block, counted, || (wrapped().reallocate)(block, bytes)) };
    full_text::bound_near(block, bytes, grow)
}

unsafe extern "C" fn free(block: *mut c_void) {
    // SAFETY: as above.
    unsafe {
        replace(block, 0, || {
            (wrapped().free)(block);
            ptr::null_mut()
        });
    }
}
