//! A database as a plain SQLite file.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_base::proto::store::{SqlChange, SqlDatabase};
use quorate_runtime::{Disk, File, Found, Open};

use crate::error::SqlError;
use crate::hrana::{Statement, Value};
use crate::limits::Limits;
use crate::pages::{PAGE_BYTES, Pages, offset, zeros};
use crate::patch::{self, PART_PAGES};
use crate::program::VALUE_BYTES;
use crate::script::quoted;
use crate::session::{Mode, Session};

/// The first bytes of a file of SQLite with pages of [`PAGE_BYTES`].
const HEAD: &[u8] = b"SQLite format 3\0\x10\x00";
/// Where the header says whether the file has a write-ahead log (2) or a rollback journal (1).
const JOURNAL_KIND: std::ops::Range<usize> = 18..20;

fn unusable(why: impl Display) -> SqlError {
    SqlError::new("FILE_UNUSABLE", format!("cannot use the file: {why}"))
}

/// Writes `pages` to a new file, durably. After an error there is no file.
///
/// # Errors
/// When the file exists or cannot be written, or the pages cannot be read.
pub fn export(pages: &dyn Pages, disk: &dyn Disk, path: &Path) -> Result<(), SqlError> {
    if disk.find(path).map_err(unusable)? != Found::Nothing {
        return Err(unusable("it exists already"));
    }
    let file = disk.open(path, Open::OrCreate).map_err(unusable)?;
    let write = || {
        // The header comes last, so that a crash leaves nothing that looks like a database.
        for number in (2..=pages.count()).chain(1..=pages.count().min(1)) {
            if number == 1 {
                file.sync().map_err(unusable)?;
            }
            file.write_at(offset(number), &pages.page(number)?)
                .map_err(unusable)?;
        }
        file.sync().map_err(unusable)?;
        disk.sync_directory(path.parent().unwrap_or(path))
            .map_err(unusable)
    };
    write().inspect_err(|_| drop(disk.remove(path)))
}

/// A file that SQLite has found intact. No other program may write to it meanwhile.
pub struct Import {
    file: Box<dyn File>,
    count: u32,
}

impl Import {
    /// Opens a file and checks all of it.
    ///
    /// # Errors
    /// When it is damaged, too large, in use, or not in UTF-8 with pages of [`PAGE_BYTES`].
    pub fn open(disk: &dyn Disk, path: &Path, limits: Limits) -> Result<Arc<Self>, SqlError> {
        for ending in ["-wal", "-journal"] {
            let mut beside = path.as_os_str().to_owned();
            beside.push(ending);
            let journal = disk.open(Path::new(&beside), Open::Existing);
            if journal.is_ok_and(|journal| journal.length().is_ok_and(|length| length > 0)) {
                return Err(unusable(
                    "it has a journal. Copy it with `VACUUM INTO` first",
                ));
            }
        }
        let file = disk.open(path, Open::Existing).map_err(unusable)?;
        let length = file.length().map_err(unusable)?;
        let count = u32::try_from(length.div_ceil(PAGE_BYTES as u64)).ok();
        let count = count.filter(|count| *count <= limits.database_pages());
        let count = count.ok_or_else(|| unusable("it is too large: see --sql-max-database-mib"))?;
        let import = Arc::new(Self { file, count });
        if count > 0 && !import.page(1)?.starts_with(HEAD) {
            return Err(unusable(
                "it is no SQLite file with pages of 4096 bytes. `PRAGMA page_size = 4096; VACUUM INTO` converts one",
            ));
        }
        check(import.clone(), limits).map_err(|error| match error.code {
            "FILE_UNUSABLE" => error,
            _ => unusable(error),
        })?;
        Ok(import)
    }

    /// The part with this number of the change that fills the empty `database`.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn part(&self, database: &SqlDatabase, part: u32) -> Result<SqlChange, SqlError> {
        let before = part.saturating_mul(PART_PAGES as u32);
        let last = before.saturating_add(PART_PAGES as u32).min(self.count);
        let mut patches = Vec::new();
        for number in (before..last).map(|place| place + 1) {
            patches.push(patch::between(number, &zeros(), &self.page(number)?));
        }
        Ok(SqlChange {
            database_id: database.id,
            base: database.version,
            id: database.id,
            part,
            more: last < self.count,
            pages: self.count,
            patches,
        })
    }
}

impl Pages for Import {
    fn count(&self) -> u32 {
        self.count
    }

    fn page(&self, number: u32) -> Result<Bytes, SqlError> {
        let mut page = vec![0; PAGE_BYTES];
        if self
            .file
            .read_at(offset(number), &mut page)
            .map_err(unusable)?
            < PAGE_BYTES
        {
            return Err(unusable(
                "it is cut off, or no SQLite file with pages of 4096 bytes",
            ));
        }
        if number == 1 {
            page[JOURNAL_KIND].fill(1);
        }
        Ok(page.into())
    }
}

/// Checks the pages in a session like those that will use them.
fn check(pages: Arc<dyn Pages>, mut limits: Limits) -> Result<(), SqlError> {
    limits.steps = u64::MAX;
    Session::check_schema(Arc::clone(&pages), None)?;
    let mut session = Session::open(Arc::clone(&pages), limits)?;
    session.begin(pages, Mode::Read);
    session.check_shadow_tables("main")?;
    let mut texts = |sql: &str| -> Result<Vec<String>, SqlError> {
        let mut room = 16 << 20;
        let result = session.run(sql, &Statement::default(), &mut room)?;
        let texts = result
            .rows
            .into_iter()
            .flatten()
            .filter_map(|value| match value {
                Value::Text { value } => Some(value),
                _ => None,
            });
        Ok(texts.collect())
    };
    // rusqlite panics at a column name that is not UTF-8.
    let is_utf8 = match texts("SELECT name, sql FROM sqlite_schema") {
        Err(error) if error.code == "VALUE_UNSUPPORTED" => false,
        schema => schema.map(|_| true)?,
    };
    if !is_utf8 || texts("PRAGMA encoding")? != ["UTF-8"] {
        return Err(unusable("its schema is not in UTF-8"));
    }
    let tables = "SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage";
    for name in texts(&format!("{tables} = 0"))? {
        let connected = texts(&format!("SELECT 1 FROM {} LIMIT 0", quoted(&name)));
        connected.map_err(|error| unusable(format!("{name} is a virtual table: {error}")))?;
    }
    for name in texts(&format!("{tables} > 0"))? {
        let (table, literal) = (quoted(&name), name.replace('\'', "''"));
        let columns = texts(&format!("SELECT name FROM pragma_table_info('{literal}')"))?;
        let is_long = |column: &String| format!("octet_length({}) > {VALUE_BYTES}", quoted(column));
        let tests = Vec::from_iter(columns.iter().map(is_long)).join(", ");
        if !texts(&format!(
            "SELECT '' FROM {table} WHERE 1 IN ({tests}) LIMIT 1"
        ))?
        .is_empty()
        {
            return Err(unusable(format!(
                "{name} has a value of more than {VALUE_BYTES} bytes"
            )));
        }
    }
    let findings = texts("PRAGMA integrity_check(1)")?;
    if findings != ["ok"] {
        return Err(unusable(format!("it is damaged: {}", findings.concat())));
    }
    Ok(())
}
