//! Free pages of a database, and how they go back to the file system.
//!
//! SQLite keeps the pages of deleted rows for later rows, so a database file never shrinks by
//! itself. It is created with `auto_vacuum = INCREMENTAL`, and shrinks in steps ([`give_back`]). A
//! step moves [`STEP_PAGES`] pages from the end of the file into free pages. It needs a few MiB of
//! disk, whatever the size of the database.
//!
//! The space is back when a checkpoint has cut the file, so a step ends with one. With a long
//! freelist the steps are smaller, and several share a checkpoint.

use rusqlite::{Connection, ErrorCode};

use super::connection::DatabaseConnection;
use super::database_error::DatabaseError;

/// Pages that one step moves.
const STEP_PAGES: u64 = 1024;
/// The entries of the freelist that one step may read. SQLite searches that list for each page.
const STEP_SEARCHES: u64 = 8 << 20;
/// Disk space that a copy needs besides that for the content.
const MARGIN_BYTES: u64 = 4 << 20;

/// Whether [`give_back`] has more to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shrink {
    /// Some pages went back, and others may follow.
    More,
    /// The file is about as small as it can be.
    Done,
}

/// Pages of a database file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pages {
    bytes_each: u64,
    all: u64,
    free: u64,
}

impl Pages {
    pub(super) fn read(connection: &Connection) -> rusqlite::Result<Self> {
        Ok(Self {
            bytes_each: number(connection, "PRAGMA page_size")?,
            all: number(connection, "PRAGMA page_count")?,
            free: number(connection, "PRAGMA freelist_count")?,
        })
    }

    /// Disk space that a second copy of the content needs.
    pub(super) fn bytes_to_copy(self) -> u64 {
        self.all.saturating_sub(self.free) * self.bytes_each + MARGIN_BYTES
    }
}

/// The bytes of the pages that hold data.
///
/// # Errors
/// When SQLite cannot read.
pub fn bytes_in_use(connection: &Connection) -> rusqlite::Result<u64> {
    let pages = Pages::read(connection)?;
    Ok(pages.all.saturating_sub(pages.free) * pages.bytes_each)
}

/// The bytes of the pages that the tables of a database with checksums take. Unlike
/// [`bytes_in_use`], this leaves out the pages that SQLite needs only because the file is long.
///
/// # Errors
/// When SQLite cannot read.
pub fn bytes_in_trees(connection: &Connection) -> rusqlite::Result<u64> {
    let Pages {
        bytes_each,
        all,
        free,
    } = Pages::read(connection)?;
    // Sections 1.4 and 1.8 of SQLite's file format. Every file has the first pointer map.
    let lock_byte_page = u64::from(all * bytes_each > 1 << 30);
    let usable = bytes_each - u64::from(super::page_checksums::RESERVED_BYTES);
    let pointer_maps = all.saturating_sub(2) / (usable / 5 + 1);
    Ok(all.saturating_sub(free + pointer_maps + lock_byte_page) * bytes_each)
}

/// The bytes of all pages: the size of the file after the next checkpoint.
///
/// # Errors
/// When SQLite cannot read.
pub fn bytes_in_all(connection: &Connection) -> rusqlite::Result<u64> {
    Pages::read(connection).map(|pages| pages.all * pages.bytes_each)
}

/// Gives some free pages of a database back to the file system.
///
/// # Errors
/// When SQLite cannot write. Nothing is lost then, but unless the disk was merely full, the
/// database may not be written any more.
pub fn give_back(connection: &DatabaseConnection) -> Result<Shrink, DatabaseError> {
    connection.check_writable()?;
    let free = Pages::read(connection)
        .map_err(|error| failure(connection, error))?
        .free;
    if free == 0 {
        return Ok(Shrink::Done);
    }
    let count = (STEP_SEARCHES / free).clamp(STEP_PAGES / 128, STEP_PAGES);
    move_pages(connection, count).map_err(|error| failure(connection, error))?;
    if count == STEP_PAGES || free % STEP_PAGES < count {
        cut_files(connection)?;
    }
    Ok(Shrink::More)
}

/// Runs a checkpoint that cuts the database's file and its write-ahead log. With a reader in the
/// way it cuts nothing, and the next checkpoint does.
///
/// # Errors
/// As [`give_back`].
pub fn cut_files(connection: &DatabaseConnection) -> Result<(), DatabaseError> {
    connection.check_writable()?;
    // The second attempt follows the reads that have begun during the first.
    for _ in 0..2 {
        connection.wait_for_sql_reads();
        let is_busy = connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| {
            row.get::<_, bool>(0)
        });
        if !is_busy.map_err(|error| failure(connection, error))? {
            break;
        }
    }
    Ok(())
}

fn failure(connection: &DatabaseConnection, error: rusqlite::Error) -> DatabaseError {
    if error.sqlite_error_code() != Some(ErrorCode::DiskFull) {
        connection.forbid_writes(&error);
    }
    connection.error(error)
}

fn move_pages(connection: &Connection, count: u64) -> rusqlite::Result<()> {
    let mut statement = connection.prepare(&format!("PRAGMA incremental_vacuum({count})"))?;
    let mut moved = statement.query([])?;
    // Each row stands for one page, which is moved when the row is asked for.
    while moved.next()?.is_some() {}
    Ok(())
}

pub(crate) fn number(connection: &Connection, pragma: &str) -> rusqlite::Result<u64> {
    connection
        .prepare_cached(pragma)?
        .query_row([], |row| row.get(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::sqlite::{Databases, Layout, OpenMode, Synchronous};

    const STEPS: Layout = Layout {
        file: "some.db",
        application_id: 0x7177_7432,
        tables: "CREATE TABLE thing (id INTEGER PRIMARY KEY, value BLOB NOT NULL)",
        page_bytes: 4096,
        cache_kib: 1024,
        statements: 8,
        wal_bytes: 1 << 20,
        page_checksums: true,
    };
    const ROWS: i64 = 20;

    fn open(directory: &tempfile::TempDir, layout: &Layout) -> DatabaseConnection {
        let databases = Databases::new(directory.path(), None);
        let mode = OpenMode::CreateIfMissing;
        databases.writer(layout, Synchronous::Normal, mode).unwrap()
    }

    /// Writes 40 MiB in rows of 2 MiB, deletes all but the last of them, and empties the
    /// write-ahead log.
    fn fill_and_delete(connection: &DatabaseConnection) {
        let insert = "INSERT INTO thing (id, value) VALUES (?1, randomblob(2 << 20))";
        for id in 1..=ROWS {
            connection.execute(insert, [id]).unwrap();
        }
        let delete = "DELETE FROM thing WHERE id < ?1";
        connection.execute(delete, [ROWS]).unwrap();
        let empty = connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(()));
        empty.unwrap();
    }

    #[expect(clippy::disallowed_methods, reason = "the test looks at a real file")]
    fn file_mib(directory: &tempfile::TempDir) -> u64 {
        let file = directory.path().join(STEPS.file);
        std::fs::metadata(file).unwrap().len() >> 20
    }

    fn rows(connection: &DatabaseConnection) -> i64 {
        let count = "SELECT count(*) FROM thing WHERE length(value) = 2 << 20";
        connection.query_row(count, [], |row| row.get(0)).unwrap()
    }

    #[test]
    fn file_shrinks_in_steps_that_need_no_room() {
        let directory = tempfile::tempdir().unwrap();
        let connection = open(&directory, &STEPS);
        fill_and_delete(&connection);
        assert!(file_mib(&directory) >= 40);
        let mut sizes = vec![file_mib(&directory)];
        while give_back(&connection).unwrap() == Shrink::More {
            sizes.push(file_mib(&directory));
        }
        assert!(sizes.len() > 5, "{sizes:?}");
        assert!(sizes.is_sorted_by(|before, after| before >= after));
        assert!(file_mib(&directory) <= 3, "{sizes:?}");
        assert_eq!(rows(&connection), 1);
    }

    #[test]
    fn free_pages_take_new_rows_without_growth() {
        let directory = tempfile::tempdir().unwrap();
        let connection = open(&directory, &STEPS);
        fill_and_delete(&connection);
        // SQLite answers "disk full" beyond this, as on a disk without room.
        let pages = Pages::read(&connection).unwrap().all;
        let limited = connection.pragma_update(None, "max_page_count", pages);
        limited.unwrap();
        let insert = "INSERT INTO thing (value) VALUES (randomblob(2 << 20))";
        while connection.execute(insert, []).is_ok() {}
        assert_eq!(rows(&connection), ROWS);
    }
}
