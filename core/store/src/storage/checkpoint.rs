//! Checkpoints: pages move from the write-ahead log into the database file.

use rusqlite::OpenFlags;

use super::database_error::DatabaseError;
use super::sqlite::{DatabaseConnection, Databases, Layout, OpenMode};

/// Runs checkpoints on a connection of its own, which never holds a transaction, so that they can
/// run on another thread than the writer. The connection is opened at the first checkpoint, because
/// an idle node needs none.
pub struct Checkpointer {
    databases: Databases,
    layout: &'static Layout,
    connection: Option<DatabaseConnection>,
}

impl Checkpointer {
    /// A checkpointer for a database that is open or will be opened.
    #[must_use]
    pub fn new(databases: &Databases, layout: &'static Layout) -> Self {
        Self {
            databases: databases.clone(),
            layout,
            connection: None,
        }
    }

    /// Moves as many pages as possible.
    ///
    /// # Errors
    /// When SQLite cannot open, read or write the database. After a failed checkpoint no connection
    /// may write to it.
    pub fn run(&mut self) -> Result<Checkpoint, DatabaseError> {
        if let Some(connection) = &self.connection {
            return checkpoint(connection);
        }
        let connection = self.open()?;
        checkpoint(self.connection.insert(connection))
    }

    fn open(&self) -> Result<DatabaseConnection, DatabaseError> {
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let connection = self.databases.connect(self.layout, flags, 64)?;
        self.databases
            .check_ours(&connection, self.layout, OpenMode::MustExist)?;
        connection
            .pragma_update(None, "wal_autocheckpoint", 0)
            .map_err(|error| connection.error(error))?;
        Ok(connection)
    }
}

/// The progress of a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// Pages in the write-ahead log.
    pub logged: u32,
    /// Pages of the log that are in the database file by now. When that is all of them, and no read
    /// is open, the next commit starts the log over.
    pub moved: u32,
}

/// Moves as many pages as possible without making a reader or the writer wait. Success says nothing
/// about durability: with a reader in the way, SQLite reports success and has synced nothing.
///
/// # Errors
/// When SQLite cannot read or write. No connection may write to the database then.
pub(super) fn checkpoint(connection: &DatabaseConnection) -> Result<Checkpoint, DatabaseError> {
    connection.check_writable()?;
    connection.wait_for_sql_reads();
    let moved = connection.query_row("PRAGMA wal_checkpoint(PASSIVE)", [], |row| {
        let (logged, moved): (i64, i64) = (row.get(1)?, row.get(2)?);
        // Both are -1 when another checkpoint is running.
        Ok(Checkpoint {
            logged: u32::try_from(logged).unwrap_or(0),
            moved: u32::try_from(moved).unwrap_or(0),
        })
    });
    let moved = moved.map_err(|error| {
        connection.forbid_writes(&error);
        connection.error(error)
    })?;
    connection.wait_for_sql_reads();
    connection.note_wal_pages(moved.logged);
    Ok(moved)
}
