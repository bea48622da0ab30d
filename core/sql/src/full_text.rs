//! Bounds the work of FTS5 that no interrupt reaches.
//!
//! `snippet` compares each match in a row with each other match, which can take hours. It reads the
//! matches through a table of functions. We give it a table that fails after an interrupt.
//!
//! FTS5 has no call that finds a registered function, and no limit for `NEAR`. So this file knows
//! three private structures.

#![expect(unsafe_code, reason = "FTS5's functions are C functions")]

use std::cell::Cell;
use std::ffi::{c_char, c_int, c_void};
use std::ptr;
use std::sync::OnceLock;

use rusqlite::Connection;
use rusqlite::ffi::{self, Fts5Context, Fts5ExtensionApi};

use crate::{heap, interrupt, script};

const _: () = assert!(
    ffi::SQLITE_VERSION_NUMBER / 1000 == 3055,
    "compare `Global`, `Auxiliary` and `NEAR_BYTES` with the new sqlite3.c"
);

/// The most phrases of a query that is ranked. FTS5 visits each of them for each match in a row.
const PHRASES: c_int = 1000;

/// The sizes of a `struct Fts5ExprNearset` for 16 to 64 phrases. It grows by 64 bytes at a time.
const NEAR_BYTES: std::ops::RangeInclusive<c_int> = 160..=544;

/// The longest statement that creates a virtual table. A tokenizer sorts its options by insertion.
const DEFINITION_BYTES: usize = 16 << 10;

/// The first fields of `struct Fts5Global`.
#[repr(C)]
struct Global {
    api: ffi::fts5_api,
    connection: *mut ffi::sqlite3,
    next_cursor: i64,
    functions: *mut Auxiliary,
}

/// `struct Fts5Auxiliary`.
#[repr(C)]
struct Auxiliary {
    global: *mut Global,
    name: *const c_char,
    data: *mut c_void,
    function: ffi::fts5_extension_function,
    destroy: *const c_void,
    next: *mut Self,
}

/// FTS5's own table. The process has one.
static API: OnceLock<Fts5ExtensionApi> = OnceLock::new();
const COMPLETE: &str = "the tables of FTS5 have all functions";

/// Reallocates the block `old` by `grow`, unless that gives a group of `NEAR` its 65th phrase. FTS5
/// visits each phrase for each position of each phrase. The sequence of its sizes marks a group.
/// `grow` takes the bytes to count for the session.
pub(crate) fn bound_near(
    old: *mut c_void,
    bytes: c_int,
    grow: impl FnOnce(c_int) -> *mut c_void,
) -> *mut c_void {
    thread_local! {
        /// The block that has grown like a group so far, and its next size.
        static GROUP: Cell<(*mut c_void, c_int)> = const { Cell::new((ptr::null_mut(), 0)) };
    }
    if bytes != *NEAR_BYTES.start() && GROUP.get() != (old, bytes) {
        return grow(bytes);
    }
    // No session has room for so many bytes.
    let new = grow(if NEAR_BYTES.contains(&bytes) {
        bytes
    } else {
        c_int::MAX
    });
    GROUP.set((new, bytes + 64));
    new
}

pub(crate) fn is_long_definition(sql: &str) -> bool {
    let is_virtual = || {
        script::names(sql)
            .nth(1)
            .is_some_and(|it| it.0.eq_ignore_ascii_case("VIRTUAL"))
    };
    sql.len() > DEFINITION_BYTES && is_virtual()
}

/// Opens each virtual table if `sql` checks the database. FTS5 notices the commits of other
/// connections only then, and would report damage where its cache is old.
pub(crate) fn refresh_for_check(connection: &Connection, sql: &str) {
    let is_check = |name: String| {
        matches!(
            name.trim_start_matches("pragma_"),
            "integrity_check" | "quick_check"
        )
    };
    let may_check = sql.contains("_check") || sql.contains("_CHECK");
    if may_check && script::names(sql).any(|it| is_check(it.0.to_ascii_lowercase())) {
        let all = "SELECT group_concat(format('SELECT 1 FROM main.\"%w\" WHERE rowid = 0', name), ';')
            FROM main.sqlite_schema WHERE type = 'table' AND rootpage = 0 AND sql NOT LIKE '%fts5vocab%'";
        // The check itself reports a table that cannot be opened.
        let all = connection.query_row(all, [], |row| heap::granted(|| row.get::<_, String>(0)));
        let _ = all.and_then(|all| connection.execute_batch(&all));
    }
}

/// Hides each function of a new connection behind [`guarded`].
pub(crate) fn guard(connection: &Connection) -> rusqlite::Result<()> {
    let (mut global, mut query) = (ptr::null_mut::<Global>(), ptr::null_mut());
    // SAFETY: this is the documented way to the `fts5_api`, with which a `Global` begins. SQLite
    // accepts a null statement. The list lives as long as the connection, and grows at its head.
    unsafe {
        let (handle, sql) = (connection.handle(), c"SELECT fts5(?)".as_ptr());
        ffi::sqlite3_prepare_v2(handle, sql, -1, &raw mut query, ptr::null_mut());
        let (target, kind) = ((&raw mut global).cast(), c"fts5_api_ptr".as_ptr());
        ffi::sqlite3_bind_pointer(query, 1, target, kind, None);
        ffi::sqlite3_step(query);
        ffi::sqlite3_finalize(query);
        if global.is_null() || (*global).connection != handle {
            return Err(rusqlite::Error::InvalidQuery);
        }
        let create = (*global).api.xCreateFunction.expect(COMPLETE);
        let mut next = (*global).functions;
        while !next.is_null() {
            if create(
                global.cast(),
                (*next).name,
                next.cast(),
                Some(guarded),
                None,
            ) != 0
            {
                return Err(rusqlite::Error::InvalidQuery);
            }
            next = (*next).next;
        }
    }
    Ok(())
}

unsafe extern "C" fn guarded(
    api: *const Fts5ExtensionApi,
    row: *mut Fts5Context,
    context: *mut ffi::sqlite3_context,
    count: c_int,
    values: *mut *mut ffi::sqlite3_value,
) {
    // SAFETY: FTS5's arguments are passed on. The user data is the hidden function, which has no
    // user data of its own.
    unsafe {
        let mut api = *API.get_or_init(|| *api);
        if api.xPhraseCount.expect(COMPLETE)(row) > PHRASES {
            let why = c"the query has too many phrases for this function";
            return ffi::sqlite3_result_error(context, why.as_ptr(), -1);
        }
        api.xInst = Some(instance);
        let hidden = api.xUserData.expect(COMPLETE)(row).cast::<Auxiliary>();
        (*hidden).function.expect(COMPLETE)(&raw const api, row, context, count, values);
    }
}

unsafe extern "C" fn instance(
    row: *mut Fts5Context,
    number: c_int,
    phrase: *mut c_int,
    column: *mut c_int,
    offset: *mut c_int,
) -> c_int {
    let own = API.get().and_then(|api| api.xInst).expect(COMPLETE);
    // SAFETY: the arguments are passed on. `snippet` reads the results also after an error.
    let code = unsafe { own(row, number, phrase, column, offset) };
    if interrupt::is_set() {
        ffi::SQLITE_INTERRUPT
    } else {
        code
    }
}
