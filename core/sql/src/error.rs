//! Errors for clients.

use std::fmt::Display;

use rusqlite::ffi;
use serde::Serialize;

/// Why a statement or a request failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[error("{message}")]
pub struct SqlError {
    /// A text for people.
    pub message: String,
    /// A word for programs: one of SQLite's, or one of those in `core/docs/sql.md`.
    pub code: &'static str,
    /// The kind of a constraint, as SQLite names it. Clients of libSQL expect the primary `code`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub extended_code: Option<&'static str>,
    /// Whether the session must be dropped. Its page cache may hold what was never committed.
    #[serde(skip)]
    pub is_fatal: bool,
}

impl SqlError {
    /// An error of one statement.
    pub fn new(code: &'static str, message: impl Display) -> Self {
        Self {
            message: message.to_string(),
            code,
            extended_code: None,
            is_fatal: false,
        }
    }

    /// An error that ends the session, and with it an open transaction.
    pub fn fatal(code: &'static str, message: impl Display) -> Self {
        Self::new(code, message).into_fatal()
    }

    /// This node cannot serve now. The transaction did not commit.
    pub fn unavailable(why: impl Display) -> Self {
        Self::fatal("UNAVAILABLE", why)
    }

    /// The same error, which now ends the session.
    #[must_use]
    pub fn into_fatal(self) -> Self {
        Self {
            is_fatal: true,
            ..self
        }
    }
}

impl From<rusqlite::Error> for SqlError {
    fn from(error: rusqlite::Error) -> Self {
        let (code, message) = match error {
            rusqlite::Error::SqliteFailure(failure, Some(text)) => {
                (failure.extended_code.get(), text)
            }
            // The error's own text would repeat the whole statement.
            rusqlite::Error::SqlInputError { error, msg, .. } => (error.extended_code.get(), msg),
            rusqlite::Error::SqliteFailure(failure, None) => {
                (failure.extended_code.get(), failure.to_string())
            }
            other => (ffi::SQLITE_ERROR, other.to_string()),
        };
        macro_rules! name {
            ($code:expr; $($known:ident)*) => {
                match $code {
                    $(ffi::$known => Some(stringify!($known)),)*
                    _ => None,
                }
            };
        }
        let extended_code = name!(code;
            SQLITE_CONSTRAINT_CHECK SQLITE_CONSTRAINT_DATATYPE SQLITE_CONSTRAINT_FOREIGNKEY
            SQLITE_CONSTRAINT_NOTNULL SQLITE_CONSTRAINT_PRIMARYKEY SQLITE_CONSTRAINT_ROWID
            SQLITE_CONSTRAINT_TRIGGER SQLITE_CONSTRAINT_UNIQUE SQLITE_CONSTRAINT_VTAB);
        let primary = name!(code & 0xff;
            SQLITE_ABORT SQLITE_AUTH SQLITE_BUSY SQLITE_CONSTRAINT SQLITE_CORRUPT SQLITE_FULL
            SQLITE_LOCKED SQLITE_MISMATCH SQLITE_RANGE SQLITE_READONLY SQLITE_SCHEMA SQLITE_TOOBIG);
        let code = match code & 0xff {
            ffi::SQLITE_NOTADB => "SQLITE_CORRUPT",
            ffi::SQLITE_NOMEM => return Self::fatal("SQLITE_NOMEM", message),
            // SQLite may have rolled the transaction back, or have committed it in its last steps.
            ffi::SQLITE_INTERRUPT => {
                let why = "the statement takes too many steps: see --sql-max-steps";
                return Self::fatal("SQLITE_INTERRUPT", why);
            }
            _ => primary.unwrap_or("SQLITE_ERROR"),
        };
        Self {
            extended_code,
            ..Self::new(code, message)
        }
    }
}
