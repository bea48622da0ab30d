//! One version of an SQL database, read page by page.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use quorate_sql::{Pages, Pin, SqlError};

use super::error::StateError;
use super::reader_pool::Readers;
use crate::proto::store::SqlDatabase;

/// A database as it was when the view was opened. It holds no connection, so it keeps neither the
/// write-ahead log from starting over nor the state from being closed.
pub struct SqlView {
    readers: Weak<Readers>,
    database: SqlDatabase,
    pin: Pin,
}

impl SqlView {
    /// Opens the database `name` as it is applied now, committed or not. `None` if there is none.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn open(readers: &Arc<Readers>, name: &str) -> Result<Option<Self>, StateError> {
        let mvcc = readers.databases.sql();
        let opened = readers.with(|reader| {
            mvcc.open(reader.connection(), name)
                .map_err(StateError::from)
        })?;
        Ok(opened.map(|(database, pin)| Self {
            readers: Arc::downgrade(readers),
            database,
            pin,
        }))
    }

    /// The name, the version and the size.
    #[must_use]
    pub fn database(&self) -> &SqlDatabase {
        &self.database
    }
}

impl Pages for SqlView {
    fn count(&self) -> u32 {
        self.database.pages
    }

    fn page(&self, number: u32) -> Result<Bytes, SqlError> {
        let gone = || SqlError::unavailable("the node has replaced its state meanwhile");
        let readers = self.readers.upgrade().ok_or_else(gone)?;
        let mvcc = readers.databases.sql();
        let page = readers.with(|reader| {
            mvcc.page(reader.connection(), &self.database, number)
                .map_err(StateError::from)
        });
        if self.pin.has_expired() {
            return Err(SqlError::unavailable(
                "the snapshot is too old: the node has deleted its pages",
            ));
        }
        page.map_err(SqlError::unavailable)?.ok_or_else(gone)
    }
}
