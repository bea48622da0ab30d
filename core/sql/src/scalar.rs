//! Scalar functions on bytes. Those of rusqlite cannot ask SQLite for a number as text, and cannot
//! return text that is not UTF-8.

#![expect(unsafe_code, reason = "a function of SQLite is a C function")]

use std::borrow::Cow;
use std::ffi::{CStr, c_int};
use std::{ptr, slice};

use rusqlite::types::ValueRef;
use rusqlite::{Connection, ffi};

use crate::interrupt;

/// Computes a result from the arguments and the length of the longest value. `None` is `NULL`.
pub(crate) type Body = for<'a> fn(&[Argument<'a>], usize) -> Option<Output<'a>>;

#[derive(Clone, Copy, Default)]
pub(crate) struct Argument<'a> {
    /// The value as text or as a blob. `None` is `NULL`.
    pub(crate) bytes: Option<&'a [u8]>,
    pub(crate) is_blob: bool,
}

pub(crate) enum Output<'a> {
    Integer(usize),
    Text(Cow<'a, [u8]>),
    /// Text that SQLite's other functions embed without quotes.
    Json(Vec<u8>),
    Blob(Vec<u8>),
    Error(c_int, Cow<'static, str>),
}

impl<'a> Argument<'a> {
    pub(crate) fn value(self) -> ValueRef<'a> {
        match self.bytes {
            None => ValueRef::Null,
            Some(bytes) if self.is_blob => ValueRef::Blob(bytes),
            Some(bytes) => ValueRef::Text(bytes),
        }
    }
}

/// Creates a pure function of `count` arguments, which are three at most.
pub(crate) fn create(
    connection: &Connection,
    name: &CStr,
    count: c_int,
    body: &'static Body,
) -> rusqlite::Result<()> {
    let mut flags = ffi::SQLITE_UTF8 | ffi::SQLITE_DETERMINISTIC | ffi::SQLITE_INNOCUOUS;
    if name.to_bytes().starts_with(b"json_") {
        flags |= ffi::SQLITE_RESULT_SUBTYPE;
    }
    let (name, body) = (name.as_ptr(), ptr::from_ref(body).cast_mut().cast());
    // SAFETY: the connection is open, SQLite copies the name, and the body lives for ever.
    let code = unsafe {
        let handle = connection.handle();
        ffi::sqlite3_create_function_v2(
            handle,
            name,
            count,
            flags,
            body,
            Some(call),
            None,
            None,
            None,
        )
    };
    (code == ffi::SQLITE_OK)
        .then_some(())
        .ok_or(rusqlite::Error::InvalidQuery)
}

unsafe extern "C" fn call(
    context: *mut ffi::sqlite3_context,
    count: c_int,
    values: *mut *mut ffi::sqlite3_value,
) {
    // SAFETY: SQLite passes `count` different values. Each is converted once, so its bytes stay
    // until the call ends. The user data is the body from `create`.
    unsafe {
        if interrupt::is_set() {
            return ffi::sqlite3_result_error_code(context, ffi::SQLITE_INTERRUPT);
        }
        let mut arguments = [Argument::default(); 3];
        for (argument, &value) in arguments
            .iter_mut()
            .zip(slice::from_raw_parts(values, count as usize))
        {
            let kind = ffi::sqlite3_value_type(value);
            argument.is_blob = kind == ffi::SQLITE_BLOB;
            let start = match argument.is_blob {
                true => ffi::sqlite3_value_blob(value).cast(),
                false => ffi::sqlite3_value_text(value),
            };
            argument.bytes = match ffi::sqlite3_value_bytes(value) {
                _ if kind == ffi::SQLITE_NULL => None,
                0 => Some(&[]),
                _ if start.is_null() => return ffi::sqlite3_result_error_nomem(context),
                length => Some(slice::from_raw_parts(start, length as usize)),
            };
        }
        let connection = ffi::sqlite3_context_db_handle(context);
        let longest = ffi::sqlite3_limit(connection, ffi::SQLITE_LIMIT_LENGTH, -1);
        let body = *ffi::sqlite3_user_data(context).cast::<Body>();
        if let Some(output) = body(&arguments, longest as usize) {
            give(context, output);
        }
    }
}

/// # Safety
/// `context` is that of the running call.
unsafe fn give(context: *mut ffi::sqlite3_context, output: Output<'_>) {
    let copy = ffi::SQLITE_TRANSIENT();
    // The pointer of an empty slice points nowhere.
    let start = |bytes: &[u8]| {
        bytes
            .first()
            .map_or(c"".as_ptr(), |_| bytes.as_ptr().cast())
    };
    // SAFETY: SQLite copies the bytes. They are a few values long at most, so their length fits.
    unsafe {
        match output {
            Output::Integer(number) => ffi::sqlite3_result_int64(context, number as i64),
            Output::Text(text) => {
                ffi::sqlite3_result_text(context, start(&text), text.len() as c_int, copy);
            }
            Output::Json(text) => {
                give(context, Output::Text(text.into()));
                ffi::sqlite3_result_subtype(context, b'J'.into());
            }
            Output::Blob(blob) => {
                ffi::sqlite3_result_blob(context, start(&blob).cast(), blob.len() as c_int, copy);
            }
            Output::Error(code, why) => {
                ffi::sqlite3_result_error(context, start(why.as_bytes()), why.len() as c_int);
                ffi::sqlite3_result_error_code(context, code);
            }
        }
    }
}
