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
        let code = match code & 0xff {
            ffi::SQLITE_AUTH => "SQLITE_AUTH",
            ffi::SQLITE_CONSTRAINT => "SQLITE_CONSTRAINT",
            ffi::SQLITE_CORRUPT | ffi::SQLITE_NOTADB => "SQLITE_CORRUPT",
            ffi::SQLITE_MISMATCH => "SQLITE_MISMATCH",
            ffi::SQLITE_TOOBIG => "SQLITE_TOOBIG",
            // SQLite may have rolled the transaction back, or have committed it in its last steps.
            ffi::SQLITE_INTERRUPT => {
                let why = "the statement takes too many steps: see --sql-max-steps";
                return Self::fatal("SQLITE_INTERRUPT", why);
            }
            _ => "SQLITE_ERROR",
        };
        Self::new(code, message)
    }
}
