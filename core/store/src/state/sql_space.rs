//! The pages of the file that belong to SQL.
//!
//! The state counts the pages in use before and after each write to the tables of SQL. All other
//! pages in use are the keys'. So no workload of SQL moves the number that the quota limits.
//!
//! The count is local to a node. The tables of a format never change, so it is the only row of
//! `sql_garbage`: `page` has the bytes, and `since` the version of the file's schema. An older
//! program adds other rows there, and a copy of the file has another version of the schema. In both
//! cases a start counts anew.

use rusqlite::{Connection, OptionalExtension as _};

use crate::storage::free_pages::{self, bytes_in_trees};

/// The bytes of the file's pages that the tables of SQL take, without their roots.
pub(super) fn bytes(connection: &Connection) -> rusqlite::Result<u64> {
    let mut count = connection.prepare_cached("SELECT page FROM sql_garbage WHERE until = ?1")?;
    Ok(count
        .query_row([i64::MAX], |row| row.get(0))
        .optional()?
        .unwrap_or(0))
}

pub(super) fn set_bytes(connection: &Connection, bytes: u64) -> rusqlite::Result<()> {
    connection
        .prepare_cached("DELETE FROM sql_garbage")?
        .execute([])?;
    if bytes > 0 {
        let schema = free_pages::number(connection, "PRAGMA schema_version")?;
        let mut insert =
            connection.prepare_cached("INSERT INTO sql_garbage VALUES (?1, 0, ?2, ?3)")?;
        insert.execute((i64::MAX, bytes, schema))?;
    }
    Ok(())
}

/// Runs a `write` to the tables of SQL in the open transaction, and counts its pages.
pub(super) fn counted<T>(
    connection: &Connection,
    write: impl FnOnce() -> rusqlite::Result<T>,
) -> rusqlite::Result<T> {
    let before = bytes_in_trees(connection)?;
    let result = write()?;
    let after = bytes_in_trees(connection)?;
    if after != before {
        set_bytes(
            connection,
            (bytes(connection)? + after).saturating_sub(before),
        )?;
    }
    Ok(result)
}

/// Counts anew if the count is missing or outdated. That reads an eighth of the pages of SQL.
pub(super) fn check_count(connection: &Connection) -> rusqlite::Result<()> {
    let is_valid = "SELECT coalesce(min(until = ?1 AND since = ?2), NOT EXISTS (SELECT 1 FROM sql_pages)) FROM sql_garbage";
    let schema = free_pages::number(connection, "PRAGMA schema_version")?;
    if connection.query_row(is_valid, (i64::MAX, schema), |row| row.get(0))? {
        return Ok(());
    }
    // SQLite tells the size of a table only by what its deletion frees.
    let (before, trial) = (
        bytes_in_trees(connection)?,
        connection.unchecked_transaction()?,
    );
    trial.execute_batch("DELETE FROM sql_pages; DELETE FROM sql_databases")?;
    let freed = before.saturating_sub(bytes_in_trees(connection)?);
    trial.rollback()?;
    set_bytes(connection, freed)
}
