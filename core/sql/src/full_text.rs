//! Makes `snippet`, `highlight` and `bm25` of FTS5 end with their statement.
//!
//! `snippet` compares each match in a row with each other match, which can take hours. It reads the
//! matches through a table of functions. We give it a table that fails after an interrupt.
//!
//! FTS5 has no call that finds a registered function, so this file knows two private structures.

#![expect(unsafe_code, reason = "FTS5's functions are C functions")]

use std::ffi::{c_char, c_int, c_void};
use std::ptr;
use std::sync::OnceLock;

use rusqlite::Connection;
use rusqlite::ffi::{self, Fts5Context, Fts5ExtensionApi};

use crate::interrupt;

const _: () = assert!(
    ffi::SQLITE_VERSION_NUMBER / 1000 == 3055,
    "compare `Global` and `Auxiliary` with the new sqlite3.c"
);

/// The most phrases of a query that is ranked. FTS5 visits each of them for each match in a row.
const PHRASES: c_int = 1000;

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
