//! How a SQLite database of a node is opened.
//!
//! The settings are the same for all databases:
//!
//! * **WAL mode, checked.** SQLite falls back to another journal mode where shared memory is
//!   missing. The promises of that mode differ from those that this project builds on, so opening
//!   fails instead.
//! * **One writer connection for each file.** No statement ever waits for a lock, so `busy_timeout`
//!   is zero. A database that answers BUSY then reveals a bug, or a second process on the same
//!   directory. In a simulation everything runs on one thread, where waiting for a lock would last
//!   for ever.
//! * **No automatic checkpoints.** SQLite would run one inside the commit that crosses a threshold,
//!   and that commit would be slow. A [`Checkpointer`] runs on a thread of its own instead. The
//!   file of the write-ahead log is cut to [`Layout::wal_bytes`] whenever it starts over.
//! * **Bounded memory.** The page cache and the statement cache have fixed sizes, and nothing is
//!   memory-mapped.
//!
//! A database may have a checksum in each page ([`Layout::page_checksums`]).
//!
//! # A failed fsync
//!
//! The operating system reports a failed fsync once. It then marks the pages as clean: later fsyncs
//! succeed, and the process reads bytes that never reached the disk. Whatever is written after them
//! is lost with the next power failure, synced or not. SQLite does not help, because its recovery
//! believes what it reads. Three rules do:
//!
//! * After a failed fsync no connection writes to the database
//!   ([`DatabaseConnection::check_writable`]). Above all there is no checkpoint: the pages of the
//!   failed one count as moved, and the next one would not move them again.
//! * Closing a connection never checkpoints, for the same reason.
//! * SQLite recovers a database of an earlier run from its write-ahead log. Before that,
//!   [`Databases::rewrite_wal`] writes the log again in place and syncs it, so that what is read is
//!   what a power failure leaves. All connections of the earlier run must be closed first: while
//!   one is open, SQLite does not recover.
//!
//! The database file needs no such care. Each page that may not be on the disk is also in the
//! write-ahead log. The log starts over only after a successful fsync of the file, and recovery
//! treats none of its pages as moved.
//!
//! Apart from `rewrite_wal`, files are touched only through SQLite, so a simulated disk needs
//! little more than a VFS.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, ErrorCode, OpenFlags};

use super::FORMAT;
pub use super::checkpoint::{Checkpoint, Checkpointer};
use super::connection::FileUse;
pub use super::connection::{DatabaseConnection, Registration, quick_check, set_synchronous};
pub use super::database_error::DatabaseError;
use super::free_pages::{Pages, bytes_in_use};
use super::page_checksums::{DamagedPages, PageChecksums};
use super::vfs::{ChecksumVfs, reserve_checksums};
use crate::metrics::{DISK_SECONDS, Histogram};
use crate::runtime::Disk;

/// The databases in a node's directory, and which of them are open. Clones share that knowledge.
#[derive(Clone, Debug)]
pub struct Databases {
    dir: PathBuf,
    vfs: Option<String>,
    sql: Arc<quorate_sql::Mvcc>,
    damaged_pages: DamagedPages,
    uses: Arc<Mutex<BTreeMap<&'static str, FileUse>>>,
    commit_times: Arc<Mutex<BTreeMap<&'static str, Arc<Histogram>>>>,
}

/// The settings and tables of one database. Each layout is a constant beside the code that owns the
/// tables.
#[derive(Debug)]
pub struct Layout {
    /// File name inside the [`Databases`].
    pub file: &'static str,
    /// Written to the header of the file, so that a file of another program is not mistaken for
    /// ours.
    pub application_id: i32,
    /// The SQL that creates the tables in an empty file.
    pub tables: &'static str,
    /// Size of a page in bytes. It is fixed when the file is created.
    pub page_bytes: u32,
    /// Size of the writer's page cache. A reader gets a quarter of it.
    pub cache_kib: u32,
    /// Number of prepared statements that a connection caches.
    pub statements: usize,
    /// The file of the write-ahead log is cut to this size when the log starts over.
    pub wal_bytes: u32,
    /// Whether each page ends with a checksum, which is checked when the page is read.
    pub page_checksums: bool,
}

/// The durability of commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Synchronous {
    /// A commit survives a power failure.
    Full,
    /// A commit survives the death of the process. A power failure may undo the newest commits, but
    /// never half of one.
    Normal,
}

/// Behaviour of opening when the file is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Create the database with its tables when the file is missing.
    CreateIfMissing,
    /// Fail when the file is missing. A database that must exist and does not may be on a volume
    /// that is not mounted.
    MustExist,
}

impl Databases {
    /// The databases in `dir`. `vfs` names a VFS that is registered with SQLite; `None` means that
    /// of the operating system.
    #[must_use]
    pub fn new(dir: impl Into<PathBuf>, vfs: Option<String>) -> Self {
        Self {
            dir: dir.into(),
            vfs,
            sql: Arc::default(),
            damaged_pages: DamagedPages::Refuse,
            uses: Arc::default(),
            commit_times: Arc::default(),
        }
    }

    /// The same databases, read without regard to the checksums of pages. This is for the last copy
    /// of the data: the damage may be in a part of the page that is not used.
    #[must_use]
    pub fn accepting_damaged_pages(self) -> Self {
        Self {
            damaged_pages: DamagedPages::Accept,
            ..self
        }
    }

    /// Copies the rows of a database to a new file among `target`, durably, and returns whether a
    /// page failed its checksum. The copy has valid checksums in all pages, so only the checksum of
    /// a row can still reveal damage there.
    ///
    /// # Errors
    /// When the pages make no trees, or the disk fails or is full. The source never changes.
    pub fn copy_to(&self, layout: &Layout, target: &Self) -> Result<bool, DatabaseError> {
        let checked = |damaged_pages| {
            let databases = Self {
                damaged_pages,
                ..self.clone()
            };
            let connection = databases.writer(layout, Synchronous::Full, OpenMode::MustExist)?;
            quick_check(&connection, &self.path(layout.file))?;
            Ok(connection)
        };
        let (connection, is_damaged) = match checked(DamagedPages::Refuse) {
            Err(DatabaseError::Corrupt { .. }) => (checked(DamagedPages::Accept)?, true),
            intact_or_failed => (intact_or_failed?, false),
        };
        let copy = target.path(layout.file);
        let copied = connection.execute("VACUUM INTO ?1", [&copy]);
        copied.map_err(|error| DatabaseError::new(&copy, error))?;
        Ok(is_damaged)
    }

    /// Reads every page that is in use through a new connection, in one transaction. Returns the
    /// bytes of these pages.
    ///
    /// # Errors
    /// When a page or the structure of the file is damaged, or the disk fails.
    pub fn check_pages(&self, layout: &Layout) -> Result<u64, DatabaseError> {
        let (connection, file) = (self.reader(layout)?, self.path(layout.file));
        let checked = quick_check(&connection, &file);
        // SQLite's check also reports a page that the disk has failed to read as damage.
        if connection.has_failed_read() {
            let source = std::io::Error::other("a page cannot be read");
            return Err(DatabaseError::Io { file, source });
        }
        checked?;
        bytes_in_use(&connection).map_err(|error| connection.error(error))
    }

    /// The free disk space that [`copy_to`](Self::copy_to) needs, in bytes.
    ///
    /// # Errors
    /// When the database cannot be opened.
    pub fn bytes_to_copy(&self, layout: &Layout) -> Result<u64, DatabaseError> {
        let connection = self.writer(layout, Synchronous::Full, OpenMode::MustExist)?;
        let pages = Pages::read(&connection).map_err(|error| connection.error(error))?;
        Ok(pages.bytes_to_copy())
    }

    /// What the writer of the SQL databases and their readers share.
    #[must_use]
    pub fn sql(&self) -> &quorate_sql::Mvcc {
        &self.sql
    }

    /// The directory of the files.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.dir
    }

    /// The path of a database, as SQLite and error messages show it.
    #[must_use]
    pub fn path(&self, file: &str) -> String {
        self.dir.join(file).to_string_lossy().into_owned()
    }

    pub(super) fn uses(&self) -> MutexGuard<'_, BTreeMap<&'static str, FileUse>> {
        self.uses.lock()
    }

    /// How long the commits to `file` took, in all the time that this process has used it.
    /// Whoever commits notes it, because there is no clock here.
    #[must_use]
    pub fn commit_times(&self, file: &'static str) -> Arc<Histogram> {
        let mut times = self.commit_times.lock();
        let times = times.entry(file);
        Arc::clone(times.or_insert_with(|| Arc::new(Histogram::new(DISK_SECONDS))))
    }

    /// The number of open connections to a database.
    #[must_use]
    pub fn open_connections(&self, layout: &Layout) -> usize {
        self.uses().get(layout.file).map_or(0, |used| used.open)
    }

    /// Whether anything has the log or a database open.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        self.uses().values().any(|used| used.open > 0)
    }

    /// The error after which the log or a database may not be written; none if all may.
    #[must_use]
    pub fn ended(&self) -> Option<String> {
        self.uses().values().find_map(|used| used.ended.clone())
    }

    /// Rewrites the write-ahead log in place and syncs it, so that SQLite recovers only bytes that
    /// are on the disk. The module documentation explains why. This also lifts the ban on writes
    /// after an earlier error. Returns the size of the log, usually a few MiB, and does nothing
    /// when there is none.
    ///
    /// # Errors
    /// When a connection is open, or the disk fails.
    pub fn rewrite_wal(&self, disk: &dyn Disk, layout: &Layout) -> Result<u64, DatabaseError> {
        let open = self.open_connections(layout);
        if open > 0 {
            let file = self.path(layout.file);
            return Err(DatabaseError::InUse { file, open });
        }
        let wal = format!("{}-wal", self.path(layout.file));
        let bytes = disk
            .write_anew(Path::new(&wal))
            .map_err(|source| DatabaseError::Io { file: wal, source })?;
        self.uses().entry(layout.file).or_default().ended = None;
        Ok(bytes)
    }

    /// Opens the only connection that writes to a database.
    pub fn writer(
        &self,
        layout: &Layout,
        synchronous: Synchronous,
        mode: OpenMode,
    ) -> Result<DatabaseConnection, DatabaseError> {
        let mut flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        flags.set(
            OpenFlags::SQLITE_OPEN_CREATE,
            mode == OpenMode::CreateIfMissing,
        );
        let connection = self.connect(layout, flags, layout.cache_kib)?;
        let sql = |error| DatabaseError::new(&self.path(layout.file), error);
        self.check_ours(&connection, layout, mode)?;
        connection
            .pragma_update(None, "page_size", layout.page_bytes)
            .map_err(sql)?;
        let is_new = is_empty(&connection).map_err(sql)?;
        if is_new && layout.page_checksums {
            reserve_checksums(&connection).map_err(sql)?;
        }
        if is_new {
            // Free pages can then go back in small steps. Measured: 1 % more bytes in the
            // write-ahead log with batches, 4 % with single small puts.
            connection
                .pragma_update(None, "auto_vacuum", "INCREMENTAL")
                .map_err(sql)?;
        }
        let mode: String = connection
            .query_row("PRAGMA journal_mode = WAL", [], |row| row.get(0))
            .map_err(sql)?;
        if mode != "wal" {
            return Err(DatabaseError::NotWal {
                file: self.path(layout.file),
                found: mode,
            });
        }
        set_synchronous(&connection, synchronous).map_err(sql)?;
        connection
            .pragma_update(None, "wal_autocheckpoint", 0)
            .map_err(sql)?;
        connection
            .pragma_update(None, "journal_size_limit", layout.wal_bytes)
            .map_err(sql)?;
        create_tables(&connection, layout).map_err(sql)?;
        Ok(connection)
    }

    /// Opens the database file without its write-ahead log, and without checks of its pages. Its
    /// pages need not fit together. `None` if that fails, or damaged pages are accepted anyway.
    pub(crate) fn file_alone(&self, layout: &Layout) -> Option<Connection> {
        let path = self.path(layout.file).into_bytes();
        let escaped = Vec::from_iter(path.iter().map(|byte| format!("%{byte:02x}"))).concat();
        let uri = format!("file:{escaped}?immutable=1");
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_URI;
        match self.vfs.as_deref() {
            _ if self.damaged_pages == DamagedPages::Accept => None,
            Some(vfs) => Connection::open_with_flags_and_vfs(uri, flags, vfs).ok(),
            None => Connection::open_with_flags(uri, flags).ok(),
        }
    }

    /// Opens a connection that only reads. The writer must have opened the database before.
    pub fn reader(&self, layout: &Layout) -> Result<DatabaseConnection, DatabaseError> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let connection = self.connect(layout, flags, layout.cache_kib / 4)?;
        self.check_ours(&connection, layout, OpenMode::MustExist)?;
        Ok(connection)
    }

    pub(super) fn connect(
        &self,
        layout: &Layout,
        flags: OpenFlags,
        cache_kib: u32,
    ) -> Result<DatabaseConnection, DatabaseError> {
        let file = self.path(layout.file);
        let cache_kib = crate::runtime::limit!("limit/state.cache-kib", cache_kib as usize) as u32;
        let registration = Arc::new(Registration::new(self.clone(), layout));
        let sql = |error| DatabaseError::new(&file, error);
        let checksums = layout.page_checksums.then(|| {
            let frames = self.uses().entry(layout.file).or_default().frames.clone();
            let checksums =
                PageChecksums::new(layout.page_bytes, self.damaged_pages).sharing(frames);
            ChecksumVfs::new(self.vfs.as_deref(), checksums, Arc::clone(&registration))
        });
        let checksums = checksums.transpose().map_err(sql)?;
        let vfs = checksums.as_ref().map(ChecksumVfs::name);
        let opened = match vfs.or(self.vfs.as_deref()) {
            Some(vfs) => Connection::open_with_flags_and_vfs(&file, flags, vfs),
            None => Connection::open_with_flags(&file, flags),
        };
        let connection = opened.map_err(|error| match error.sqlite_error_code() {
            Some(ErrorCode::CannotOpen) if !flags.contains(OpenFlags::SQLITE_OPEN_CREATE) => {
                DatabaseError::Missing { file: file.clone() }
            }
            _ => DatabaseError::new(&file, error),
        })?;
        let connection = DatabaseConnection::new(connection, checksums, registration);
        connection.busy_timeout(Duration::ZERO).map_err(sql)?;
        connection
            .pragma_update(None, "mmap_size", 0)
            .map_err(sql)?;
        connection
            .pragma_update(None, "cache_size", -i64::from(cache_kib))
            .map_err(sql)?;
        connection
            .set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)
            .map_err(sql)?;
        connection.set_prepared_statement_cache_capacity(layout.statements);
        Ok(connection)
    }

    /// Checks the header without changing the file.
    pub(super) fn check_ours(
        &self,
        connection: &Connection,
        layout: &Layout,
        mode: OpenMode,
    ) -> Result<(), DatabaseError> {
        let file = self.path(layout.file);
        let header = |pragma| {
            connection
                .pragma_query_value(None, pragma, |row| row.get::<_, i32>(0))
                .map_err(|error| DatabaseError::new(&file, error))
        };
        let (found, format, tables) = (
            header("application_id")?,
            header("user_version")?,
            header("schema_version")?,
        );
        let fresh = found == 0 && format == 0 && tables == 0;
        if fresh && mode == OpenMode::MustExist {
            // Until the first checkpoint, all tables are in the write-ahead log. SQLite ignores
            // that log from its first damaged frame on.
            let detail = format!(
                "it has no tables: it was emptied, or {}-wal is damaged or lost",
                layout.file
            );
            return Err(DatabaseError::Corrupt { file, detail });
        }
        if found != layout.application_id && !fresh {
            return Err(DatabaseError::Foreign {
                file,
                found,
                expected: layout.application_id,
            });
        }
        if format != FORMAT && !fresh {
            return Err(DatabaseError::OtherFormat {
                file,
                found: format,
            });
        }
        Ok(())
    }
}

fn is_empty(connection: &Connection) -> rusqlite::Result<bool> {
    connection.pragma_query_value(None, "page_count", |row| Ok(row.get::<_, i64>(0)? == 0))
}

/// Creates the tables of a new database, in one transaction together with its format number.
fn create_tables(connection: &Connection, layout: &Layout) -> rusqlite::Result<()> {
    let format: i32 = connection.pragma_query_value(None, "user_version", |row| row.get(0))?;
    if format == FORMAT {
        return Ok(());
    }
    let (tables, id) = (layout.tables, layout.application_id);
    connection.execute_batch(&format!(
        "BEGIN IMMEDIATE; {tables}; PRAGMA application_id = {id}; PRAGMA user_version = {FORMAT}; COMMIT"
    ))
}

#[cfg(test)]
mod tests {
    use super::super::checkpoint::checkpoint;
    use super::*;

    const ONE: Layout = Layout {
        file: "one.db",
        application_id: 0x7177_7431,
        tables: "CREATE TABLE thing (id INTEGER PRIMARY KEY)",
        page_bytes: 4096,
        cache_kib: 256,
        statements: 8,
        wal_bytes: 1 << 20,
        page_checksums: false,
    };

    fn databases(dir: &tempfile::TempDir) -> Databases {
        Databases::new(dir.path(), None)
    }

    #[test]
    fn settings_are_what_the_module_promises() {
        let dir = tempfile::tempdir().unwrap();
        let connection = databases(&dir)
            .writer(&ONE, Synchronous::Full, OpenMode::CreateIfMissing)
            .unwrap();
        let setting = |name: &str| {
            connection
                .query_row(&format!("PRAGMA {name}"), [], |row| {
                    row.get::<_, rusqlite::types::Value>(0)
                })
                .unwrap()
        };
        let number = rusqlite::types::Value::Integer;
        assert_eq!(
            setting("journal_mode"),
            rusqlite::types::Value::Text("wal".into())
        );
        assert_eq!(setting("synchronous"), number(2));
        assert_eq!(setting("busy_timeout"), number(0));
        assert_eq!(setting("wal_autocheckpoint"), number(0));
        assert_eq!(setting("cache_size"), number(-256));
        assert_eq!(setting("journal_size_limit"), number(1 << 20));
        set_synchronous(&connection, Synchronous::Normal).unwrap();
        assert_eq!(setting("synchronous"), number(1));
    }

    #[test]
    fn another_format_is_refused_by_writer_and_reader() {
        for format in [0, 2, 5] {
            let dir = tempfile::tempdir().unwrap();
            let open =
                || databases(&dir).writer(&ONE, Synchronous::Full, OpenMode::CreateIfMissing);
            let written = open().unwrap().pragma_update(None, "user_version", format);
            written.unwrap();
            for refused in [open(), databases(&dir).reader(&ONE)] {
                let refused = refused.unwrap_err().to_string();
                let expected = format!("one.db: written in format {format},");
                assert!(refused.contains(&expected), "{refused}");
            }
        }
    }

    #[test]
    fn foreign_missing_and_damaged_files_are_told_apart() {
        let dir = tempfile::tempdir().unwrap();
        let missing = databases(&dir)
            .writer(&ONE, Synchronous::Full, OpenMode::MustExist)
            .unwrap_err();
        assert!(
            matches!(missing, DatabaseError::Missing { .. }),
            "{missing}"
        );

        let other = Connection::open(dir.path().join("one.db")).unwrap();
        other.execute_batch("CREATE TABLE theirs (x)").unwrap();
        drop(other);
        let foreign = databases(&dir)
            .writer(&ONE, Synchronous::Full, OpenMode::CreateIfMissing)
            .unwrap_err();
        assert!(
            matches!(foreign, DatabaseError::Foreign { .. }),
            "{foreign}"
        );

        #[expect(clippy::disallowed_methods, reason = "the test plays a broken disk")]
        std::fs::write(dir.path().join("one.db"), vec![7_u8; 8192]).unwrap();
        let damaged = databases(&dir)
            .writer(&ONE, Synchronous::Full, OpenMode::CreateIfMissing)
            .unwrap_err();
        assert!(
            matches!(damaged, DatabaseError::Corrupt { .. }),
            "{damaged}"
        );
    }

    #[test]
    fn a_damaged_page_is_found_by_the_check() {
        let dir = tempfile::tempdir().unwrap();
        let connection = databases(&dir)
            .writer(&ONE, Synchronous::Full, OpenMode::CreateIfMissing)
            .unwrap();
        connection.execute_batch("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 5000) INSERT INTO thing SELECT i FROM n").unwrap();
        quick_check(&connection, "one.db").unwrap();
        let done = checkpoint(&connection).unwrap();
        assert_eq!(done.logged, done.moved);
        // The write-ahead log must be empty, or it would hide the damaged page.
        let emptied = connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(()));
        emptied.unwrap();
        drop(connection);
        #[expect(clippy::disallowed_methods, reason = "the test plays a broken disk")]
        {
            let mut bytes = std::fs::read(dir.path().join("one.db")).unwrap();
            bytes[2 * 4096..2 * 4096 + 64].fill(0xff);
            std::fs::write(dir.path().join("one.db"), bytes).unwrap();
        }
        let connection = databases(&dir)
            .writer(&ONE, Synchronous::Full, OpenMode::MustExist)
            .unwrap();
        let damaged = quick_check(&connection, "one.db").unwrap_err();
        assert!(
            matches!(damaged, DatabaseError::Corrupt { .. }),
            "{damaged}"
        );
    }
}
