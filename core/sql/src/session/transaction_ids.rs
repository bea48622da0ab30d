//! The outcomes of transactions that a client has given an id.

use rusqlite::OptionalExtension as _;

use super::Session;
use crate::error::SqlError;

/// Creates the table of transaction ids at their first use, and forgets those older than a day.
const PREPARE_IDS: &str = "
    CREATE TABLE IF NOT EXISTS _quorate_transactions (
        id TEXT PRIMARY KEY, committed INTEGER NOT NULL, at INTEGER NOT NULL
    ) WITHOUT ROWID;
    CREATE INDEX IF NOT EXISTS _quorate_transactions_at ON _quorate_transactions (at);
    DELETE FROM _quorate_transactions WHERE id IN
        (SELECT id FROM _quorate_transactions WHERE at < unixepoch() - 86400 LIMIT 8)";

impl Session {
    /// Whether the transaction with this id has committed or was given up. `None` if neither.
    ///
    /// # Errors
    /// When the base cannot be read. The error is fatal.
    pub fn outcome(&mut self, id: &str) -> Result<Option<bool>, SqlError> {
        self.own(|own| {
            let table = "SELECT 1 FROM sqlite_schema WHERE name = '_quorate_transactions'";
            if !own.prepare(table)?.exists([])? {
                return Ok(None);
            }
            let sql = "SELECT committed FROM _quorate_transactions WHERE id = ?1";
            own.query_row(sql, [id], |row| row.get(0)).optional()
        })
    }

    /// Records the outcome of a transaction, before [`Self::end`]. The record is in the same layer
    /// as the transaction, so both are committed or neither.
    ///
    /// # Errors
    /// When the id has an outcome already. The error is fatal.
    pub fn record(&mut self, id: &str, committed: bool) -> Result<(), SqlError> {
        self.own(|own| {
            let before = self.carrier.save(own);
            own.execute_batch(PREPARE_IDS)?;
            let sql = "INSERT INTO _quorate_transactions VALUES (?1, ?2, unixepoch())";
            own.execute(sql, (id, committed))?;
            self.carrier.restore(own, &before)
        })
    }
}
