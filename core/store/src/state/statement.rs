//! A prepared statement that is looked up once for a whole batch.

use rusqlite::{CachedStatement, Connection};

/// A statement that is taken from the connection's cache at its first use and kept until the batch
/// ends. With a hundred puts in a batch, looking it up each time would be a tenth of the work.
pub(super) struct LazyStatement<'c> {
    connection: &'c Connection,
    sql: &'static str,
    statement: Option<CachedStatement<'c>>,
}

impl<'c> LazyStatement<'c> {
    pub(super) fn new(connection: &'c Connection, sql: &'static str) -> Self {
        Self {
            connection,
            sql,
            statement: None,
        }
    }

    pub(super) fn get(&mut self) -> rusqlite::Result<&mut CachedStatement<'c>> {
        match &mut self.statement {
            Some(statement) => Ok(statement),
            empty => Ok(empty.insert(self.connection.prepare_cached(self.sql)?)),
        }
    }
}
