//! Free pages of a database, and how they go back to the file system.
//!
//! SQLite keeps the pages of deleted rows for later rows, so a database file never shrinks by
//! itself. [`give_back`] makes it shrink, in one of two ways:
//!
//! * **In steps**, where the database was created with `auto_vacuum = INCREMENTAL`
//!   ([`Layout::shrinks_in_steps`]). A step moves [`STEP_PAGES`] pages from the end of the file
//!   into
//!   free pages, so it needs a few MiB of disk, whatever the size of the database.
//! * **At once**, for every other database. SQLite has no way to shrink such a file in steps, so
//!   `VACUUM` writes the whole content anew, which needs room for it. A database that should shrink
//!   in steps does so from then on.
//!
//! The space is back when a checkpoint has cut the file, so each call ends with one.

use rusqlite::{Connection, ErrorCode};

use super::connection::DatabaseConnection;
use super::database_error::DatabaseError;
use super::sqlite::Layout;

/// Pages that one step moves.
const STEP_PAGES: u32 = 1024;
/// Fewer free bytes are kept for later rows.
const WORTHWHILE_BYTES: u64 = 1 << 20;
/// A database with more content is written anew through a temporary file instead of memory.
const IN_MEMORY_BYTES: u64 = 16 << 20;
/// Disk space that a rewrite needs besides that for the content.
const MARGIN_BYTES: u64 = 4 << 20;
/// A file is rewritten only if at least one page in so many is free.
const WORTHWHILE_PART: u64 = 8;
/// SQLite's number for `auto_vacuum = INCREMENTAL`.
const INCREMENTAL: u64 = 2;

/// Whether [`give_back`] has more to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shrink {
    /// Some pages went back, and others may follow.
    More,
    /// The file is about as small as it can be.
    Done,
    /// The content has to be written anew, which needs this number of bytes of disk.
    NeedsRoom(u64),
}

/// Pages of a database file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Pages {
    bytes_each: u64,
    all: u64,
    free: u64,
}

impl Pages {
    fn read(connection: &Connection) -> rusqlite::Result<Self> {
        Ok(Self {
            bytes_each: number(connection, "page_size")?,
            all: number(connection, "page_count")?,
            free: number(connection, "freelist_count")?,
        })
    }

    fn free_bytes(self) -> u64 {
        self.free * self.bytes_each
    }

    fn used_bytes(self) -> u64 {
        self.all.saturating_sub(self.free) * self.bytes_each
    }

    /// Disk space that `VACUUM` needs: the write-ahead log takes the content once, and a temporary
    /// file takes it a second time if it is too large for memory.
    fn bytes_to_rewrite(self) -> u64 {
        let used = self.used_bytes();
        let copies = if used > IN_MEMORY_BYTES { 2 } else { 1 };
        used * copies + MARGIN_BYTES
    }
}

/// Gives some free pages back to the file system. `room` is how many bytes of disk this may take
/// for a while; a step of a database that shrinks in steps is always allowed.
///
/// # Errors
/// When SQLite cannot write. Nothing is lost then, but unless the disk was merely full, the
/// database may not be written any more.
pub fn give_back(
    connection: &DatabaseConnection,
    layout: &Layout,
    room: u64,
) -> Result<Shrink, DatabaseError> {
    connection.check_writable()?;
    shrink(connection, layout, room).map_err(|error| {
        if error.sqlite_error_code() != Some(ErrorCode::DiskFull) {
            connection.forbid_writes(&error);
        }
        connection.error(error)
    })
}

fn shrink(connection: &Connection, layout: &Layout, room: u64) -> rusqlite::Result<Shrink> {
    let pages = Pages::read(connection)?;
    if pages.free_bytes() < WORTHWHILE_BYTES {
        return Ok(Shrink::Done);
    }
    if number(connection, "auto_vacuum")? == INCREMENTAL {
        move_pages(connection)?;
    } else if pages.free < pages.all / WORTHWHILE_PART {
        return Ok(Shrink::Done);
    } else if pages.bytes_to_rewrite() > room {
        return Ok(Shrink::NeedsRoom(pages.bytes_to_rewrite()));
    } else {
        write_anew(connection, layout)?;
    }
    // With a reader in the way this cuts nothing, and the next checkpoint does.
    connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(()))?;
    Ok(Shrink::More)
}

fn move_pages(connection: &Connection) -> rusqlite::Result<()> {
    let mut statement = connection.prepare(&format!("PRAGMA incremental_vacuum({STEP_PAGES})"))?;
    let mut moved = statement.query([])?;
    // Each row stands for one page, which is moved when the row is asked for.
    while moved.next()?.is_some() {}
    Ok(())
}

/// Writes every page of the database anew, in one transaction.
pub(super) fn write_anew(connection: &Connection, layout: &Layout) -> rusqlite::Result<()> {
    if layout.shrinks_in_steps {
        // Takes effect with the VACUUM.
        connection.pragma_update(None, "auto_vacuum", "INCREMENTAL")?;
    }
    let in_memory = Pages::read(connection)?.used_bytes() <= IN_MEMORY_BYTES;
    let store = if in_memory { "MEMORY" } else { "FILE" };
    connection.pragma_update(None, "temp_store", store)?;
    let written = connection.execute_batch("VACUUM");
    connection.pragma_update(None, "temp_store", "DEFAULT")?;
    written
}

fn number(connection: &Connection, pragma: &str) -> rusqlite::Result<u64> {
    connection.pragma_query_value(None, pragma, |row| row.get(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::sqlite::{Databases, OpenMode, Synchronous};

    const STEPS: Layout = Layout {
        file: "some.db",
        application_id: 0x7177_7432,
        formats: &["CREATE TABLE thing (id INTEGER PRIMARY KEY, value BLOB NOT NULL)"],
        page_bytes: 4096,
        cache_kib: 1024,
        statements: 8,
        wal_bytes: 1 << 20,
        synced: false,
        shrinks_in_steps: true,
        page_checksums: true,
    };
    /// As databases were created before they could shrink in steps.
    const OLD: Layout = Layout {
        shrinks_in_steps: false,
        ..STEPS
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
        while give_back(&connection, &STEPS, 0).unwrap() == Shrink::More {
            sizes.push(file_mib(&directory));
        }
        assert!(sizes.len() > 5, "{sizes:?}");
        assert!(sizes.is_sorted_by(|before, after| before >= after));
        assert!(file_mib(&directory) <= 3, "{sizes:?}");
        assert_eq!(rows(&connection), 1);
    }

    #[test]
    fn older_file_takes_new_rows_without_growing() {
        let directory = tempfile::tempdir().unwrap();
        fill_and_delete(&open(&directory, &OLD));
        let connection = open(&directory, &STEPS);
        // SQLite answers "disk full" beyond this, as on a disk without room.
        let pages = Pages::read(&connection).unwrap().all;
        let limited = connection.pragma_update(None, "max_page_count", pages);
        limited.unwrap();
        let insert = "INSERT INTO thing (value) VALUES (randomblob(2 << 20))";
        while connection.execute(insert, []).is_ok() {}
        assert_eq!(rows(&connection), ROWS);
    }

    #[test]
    fn older_file_is_written_anew_once_when_there_is_room_and_shrinks_in_steps_from_then_on() {
        let directory = tempfile::tempdir().unwrap();
        let connection = open(&directory, &OLD);
        fill_and_delete(&connection);
        drop(connection);
        let connection = open(&directory, &STEPS);
        let Shrink::NeedsRoom(bytes) = give_back(&connection, &STEPS, 0).unwrap() else {
            panic!("a rewrite needs room");
        };
        assert!(file_mib(&directory) >= 40, "nothing was done");
        let given = give_back(&connection, &STEPS, bytes).unwrap();
        assert_eq!(given, Shrink::More);
        assert!(file_mib(&directory) <= 3);
        assert_eq!(rows(&connection), 1);
        assert_eq!(number(&connection, "auto_vacuum").unwrap(), INCREMENTAL);
        let done = give_back(&connection, &STEPS, 0).unwrap();
        assert_eq!(done, Shrink::Done);
    }
}
