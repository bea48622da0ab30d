//! An open connection to a database, and what all connections to it know together.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rusqlite::Connection;
use rusqlite::ffi::SQLITE_IOERR_DATA;

use super::database_error::DatabaseError;
use super::sqlite::{Databases, Layout, Synchronous};
use super::vfs::ChecksumVfs;
use super::written_frames::WrittenFrames;

/// The facts that all connections of this process share about one database.
#[derive(Debug, Default)]
pub(super) struct FileUse {
    /// Number of open connections.
    pub(super) open: usize,
    /// The error after which no connection may write.
    pub(super) ended: Option<String>,
    /// Length of the write-ahead log, in pages, that triggers the next warning.
    alarm_at: Option<u32>,
    /// What the open connections have written.
    pub(super) frames: WrittenFrames,
}

impl FileUse {
    /// Whether a write-ahead log of `pages` pages deserves a warning, if `usual` is its normal
    /// length. The first warning comes at [`WAL_ALARM`] times that length, and the next whenever
    /// the log has doubled.
    fn is_alarming(&mut self, pages: u32, usual: u32) -> bool {
        let at = usual.saturating_mul(WAL_ALARM);
        let is_alarming = pages >= self.alarm_at.unwrap_or(at);
        if is_alarming {
            self.alarm_at = Some(pages.saturating_mul(2));
        } else if pages <= usual {
            self.alarm_at = None;
        }
        is_alarming
    }
}

/// A write-ahead log is reported when it is this many times longer than usual. SQLite then cannot
/// start the log over, because a read takes too long or writes never pause.
const WAL_ALARM: u32 = 16;

/// An open connection. [`Databases`] counts it until it is dropped.
#[derive(Debug)]
pub struct DatabaseConnection {
    // Declared first, so that it is closed before its VFS is freed and it is no longer counted.
    connection: Connection,
    _vfs: Option<ChecksumVfs>,
    registration: Arc<Registration>,
}

impl Deref for DatabaseConnection {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

/// For transactions. The connection must not be replaced, because it needs the VFS beside it.
impl DerefMut for DatabaseConnection {
    fn deref_mut(&mut self) -> &mut Connection {
        &mut self.connection
    }
}

impl DatabaseConnection {
    pub(super) fn new(
        connection: Connection,
        vfs: Option<ChecksumVfs>,
        registration: Arc<Registration>,
    ) -> Self {
        Self {
            connection,
            _vfs: vfs,
            registration,
        }
    }

    /// Whether the disk has ever failed a read of this connection.
    pub(super) fn has_failed_read(&self) -> bool {
        self.registration.has_failed_read.load(Ordering::Relaxed)
    }

    /// See [`quorate_sql::Mvcc::wait_for_reads`].
    pub(super) fn wait_for_sql_reads(&self) {
        self.registration.databases.sql().wait_for_reads();
    }

    /// Converts an error of this database.
    pub(super) fn error(&self, error: rusqlite::Error) -> DatabaseError {
        let Registration {
            databases, file, ..
        } = &*self.registration;
        DatabaseError::new(&databases.path(file), error)
    }

    /// Logs a warning when the write-ahead log, now of `pages` pages, is far longer than it should
    /// be.
    pub(super) fn note_wal_pages(&self, pages: u32) {
        self.registration.watch(pages);
    }

    /// Whether the database may still be written. Callers ask before each write, and again after a
    /// synced one: a commit is not safe if it follows pages whose fsync has failed.
    ///
    /// # Errors
    /// When an earlier error forbids writes.
    pub fn check_writable(&self) -> Result<(), DatabaseError> {
        self.registration.check_writable()
    }

    /// Forbids all connections to write, until the database is closed everywhere and
    /// [`Databases::rewrite_wal`] has run.
    pub fn forbid_writes(&self, error: &impl ToString) {
        self.registration.forbid_writes(error);
    }
}

/// Counts a user of a file while it exists: a connection, or the writer of the Raft log.
#[derive(Debug)]
pub struct Registration {
    databases: Databases,
    file: &'static str,
    /// Usual length of the write-ahead log.
    wal_pages: u32,
    pub(super) has_failed_read: AtomicBool,
}

impl Registration {
    pub(super) fn new(databases: Databases, layout: &Layout) -> Self {
        databases.uses().entry(layout.file).or_default().open += 1;
        Self {
            databases,
            file: layout.file,
            wal_pages: layout.wal_bytes / layout.page_bytes,
            has_failed_read: AtomicBool::new(false),
        }
    }

    /// Registers the only user of `file`, and lifts the ban on writes after an earlier error.
    ///
    /// # Errors
    /// When an earlier user still exists.
    pub fn exclusive(databases: &Databases, file: &'static str) -> Result<Self, DatabaseError> {
        let mut uses = databases.uses();
        let used = uses.entry(file).or_default();
        if used.open > 0 {
            let (file, open) = (databases.path(file), used.open);
            return Err(DatabaseError::InUse { file, open });
        }
        (used.open, used.ended) = (1, None);
        Ok(Self {
            databases: databases.clone(),
            file,
            wal_pages: 0,
            has_failed_read: AtomicBool::new(false),
        })
    }

    /// Checks that the file may still be written.
    ///
    /// # Errors
    /// When an earlier error forbids writes.
    pub fn check_writable(&self) -> Result<(), DatabaseError> {
        let uses = self.databases.uses();
        match uses.get(self.file).and_then(|used| used.ended.as_ref()) {
            None => Ok(()),
            Some(detail) => Err(DatabaseError::Ended {
                file: self.databases.path(self.file),
                detail: detail.clone(),
            }),
        }
    }

    /// Forbids all users of the file to write.
    pub fn forbid_writes(&self, error: &impl ToString) {
        let mut uses = self.databases.uses();
        let used = uses.entry(self.file).or_default();
        used.ended.get_or_insert_with(|| error.to_string());
    }

    /// Logs a warning when the write-ahead log is far too long.
    fn watch(&self, logged: u32) {
        let mut uses = self.databases.uses();
        let used = uses.entry(self.file).or_default();
        if used.is_alarming(logged, self.wal_pages) {
            tracing::warn!(
                file = self.file,
                pages = logged,
                usual = self.wal_pages,
                "a write-ahead log has grown far beyond its bound"
            );
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some(used) = self.databases.uses().get_mut(self.file) {
            used.open -= 1;
            if used.open == 0 {
                used.frames = WrittenFrames::default();
            }
        }
    }
}

/// Sets the durability of this connection's next commits. Not allowed inside a transaction.
pub fn set_synchronous(connection: &Connection, synchronous: Synchronous) -> rusqlite::Result<()> {
    let word = match synchronous {
        Synchronous::Full => "FULL",
        Synchronous::Normal => "NORMAL",
    };
    connection.pragma_update(None, "synchronous", word)
}

/// Reads the whole file and fails if SQLite finds damage. Takes seconds for a large database.
pub fn quick_check(connection: &Connection, file: &str) -> Result<(), DatabaseError> {
    let detail: String = connection
        .query_row("PRAGMA quick_check(1)", [], |row| row.get(0))
        .map_err(|error| DatabaseError::new(file, error))?;
    if detail == "ok" {
        Ok(())
    } else {
        Err(DatabaseError::Corrupt {
            file: file.to_owned(),
            detail: detail.lines().last().unwrap_or_default().replace(
                &format!("error code={SQLITE_IOERR_DATA}"),
                "It fails its checksum",
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_far_beyond_its_bound_is_spoken_of_once_and_again_when_it_doubles() {
        let mut used = FileUse::default();
        let mut spoken = |pages: &[u32]| -> Vec<u32> {
            let pages = pages.iter().copied();
            pages.filter(|pages| used.is_alarming(*pages, 10)).collect()
        };
        assert_eq!(spoken(&[9, 40, 159, 160, 161, 319, 320, 400]), [160, 320]);
        assert_eq!(spoken(&[11, 160]), [0; 0], "it was never well");
        assert_eq!(spoken(&[10, 170]), [170]);
    }
}
