//! `VACUUM` and `ALTER COLUMN`. Both need rights that no statement of a client has.

use rusqlite::Connection;
use rusqlite::config::DbConfig;
use rusqlite::limits::Limit;

use super::{Session, read_schema};
use crate::alter::AlterColumn;
use crate::error::SqlError;
use crate::hrana::Rows;

impl Session {
    /// SQLite attaches a temporary database for this, which no client may do. A journal would be a
    /// third copy of the database. Without one, a failure ends the session.
    pub(super) fn vacuum(&self) -> Result<Rows, SqlError> {
        if !self.is_autocommit() {
            self.trusted(|own| own.execute_batch("VACUUM"))?;
        }
        self.check_writable()?;
        let vacuumed = self.trusted(|own| {
            undefended(own, || own.execute_batch("PRAGMA main.journal_mode = OFF"))?;
            own.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 1)?;
            let vacuumed = own.execute_batch("VACUUM");
            own.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0)?;
            own.execute_batch("PRAGMA main.journal_mode = DELETE")
                .and(vacuumed)
        });
        match vacuumed.map_err(SqlError::from) {
            Err(error) if error.code != "SQLITE_READONLY" => Err(error.into_fatal()),
            result => result.map(|()| Rows::default()),
        }
    }

    /// The rows are changed with the client's rights, and only the schema with our own.
    pub(super) fn alter_column(&self, change: &AlterColumn<'_>) -> Result<Rows, SqlError> {
        self.check_writable()?;
        let store = |table: &str, sql: &str| {
            self.trusted(|own| undefended(own, || redefine(own, table, sql)))
        };
        let has_keys = self
            .connection
            .db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY)?;
        let frame = |sql: &str, has_triggers| {
            let done = self.trusted(|own| {
                own.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, has_triggers)?;
                own.set_db_config(
                    DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY,
                    has_triggers && has_keys,
                )?;
                own.execute_batch(sql)
            });
            done.map_err(|error| SqlError::from(error).into_fatal())
        };
        let undo = match self.is_autocommit() {
            true => "ROLLBACK; PRAGMA writable_schema = OFF",
            false => "ROLLBACK TO altered; RELEASE altered; PRAGMA writable_schema = OFF",
        };
        frame("SAVEPOINT altered", false)?;
        match change.run(&self.connection, has_keys, store) {
            Ok(()) => frame("RELEASE altered", true).map(|()| Rows::default()),
            Err(error) if error.is_fatal || frame(undo, true).is_err() => Err(error.into_fatal()),
            Err(error) => Err(error),
        }
    }
}

/// Replaces the definition of a table in the schema.
fn redefine(own: &Connection, table: &str, sql: &str) -> rusqlite::Result<()> {
    let version: i32 = own.pragma_query_value(None, "schema_version", |row| row.get(0))?;
    own.execute_batch("PRAGMA writable_schema = ON")?;
    let update = "UPDATE main.sqlite_schema SET sql = ? WHERE type = 'table' AND name = ?";
    own.execute(update, [sql, table])?;
    own.pragma_update(None, "schema_version", version.wrapping_add(1))?;
    // Not `RESET`, after which a rollback would keep the new schema in memory.
    own.execute_batch("PRAGMA writable_schema = OFF")?;
    read_schema(own)
}

/// Runs statements that SQLite refuses because they could damage a database.
fn undefended(
    own: &Connection,
    job: impl FnOnce() -> rusqlite::Result<()>,
) -> rusqlite::Result<()> {
    own.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, false)?;
    let result = job();
    own.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
    result
}
