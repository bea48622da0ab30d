//! The files that a session's SQLite sees.
//!
//! SQLite runs with a rollback journal and believes that it commits to a file. Its writes become a
//! [`Layer`]. Journals and temporary files are *scratch* files. All files of a session share a
//! little memory, and the rest of them goes to the disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_runtime::limit;

use crate::buffer::Buffer;
use crate::error::SqlError;
use crate::limits::Limits;
use crate::pages::{Layer, PAGE_BYTES, Pages, zeros};
use crate::scratch::{Share, no_room};

/// Where the first page has the counter that each commit raises. SQLite keeps its page cache
/// between transactions while the counter stays the same.
const CHANGE_COUNTER: u64 = 24;

/// The most pages that the files of a session have in memory.
const MEMORY_PAGES: usize = 512;
/// The same for a writer that gets no room on the disk. With these 32 MiB it can still delete.
const RESERVE_PAGES: usize = 8192;

/// Names an open file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handle {
    Database,
    Scratch(u64),
}

/// The files of one session.
pub(crate) struct Overlay {
    limits: Limits,
    /// `None` between transactions.
    base: Option<Arc<dyn Pages>>,
    may_write: bool,
    /// Has each page that the database has gained.
    database: Buffer,
    /// The bytes of the different pages that were written to `database`.
    changed: u64,
    scratch: BTreeMap<u64, Buffer>,
    share: Option<Share>,
    /// The pages that were in memory when the disk last refused them, or 0.
    refused: usize,
    opened: u64,
    /// The first failure of a file. SQLite's own error would not say why.
    pub(crate) failure: Option<SqlError>,
}

fn too_large(what: &str) -> SqlError {
    SqlError::fatal(
        "SQLITE_FULL",
        format!("{what}. Nothing of it was committed"),
    )
}

fn impossible(what: &str) -> SqlError {
    SqlError::fatal("SQLITE_IOERR", what)
}

/// The number of pages before `offset`, which has to be the border of a page.
fn pages_before(offset: u64) -> Result<u32, SqlError> {
    let pages = u32::try_from(offset / PAGE_BYTES as u64).ok();
    let pages = pages.filter(|_| offset.is_multiple_of(PAGE_BYTES as u64));
    pages.ok_or_else(|| impossible("the database has pages of another size"))
}

impl Overlay {
    pub(crate) fn new(limits: Limits, share: Option<Share>) -> Self {
        Self {
            limits,
            base: None,
            may_write: false,
            database: Buffer::default(),
            changed: 0,
            share,
            refused: 0,
            scratch: BTreeMap::new(),
            opened: 0,
            failure: None,
        }
    }

    /// Shows `base` as the database. SQLite must not be inside a transaction.
    pub(crate) fn begin(&mut self, base: Arc<dyn Pages>, may_write: bool) {
        (self.database, self.changed, self.refused) = (Buffer::default(), 0, 0);
        self.database.length = u64::from(base.count()) * PAGE_BYTES as u64;
        self.base = Some(base);
        self.may_write = may_write;
    }

    pub(crate) fn may_write(&self) -> bool {
        self.may_write
    }

    /// Whether SQLite has committed since [`Self::begin`]. A rollback may leave pages behind too.
    pub(crate) fn has_commit(&self) -> Result<bool, SqlError> {
        self.has_changed(CHANGE_COUNTER)
    }

    /// Whether the four bytes at `field` in the header differ from those of the base.
    pub(crate) fn has_changed(&self, field: u64) -> Result<bool, SqlError> {
        let Some(base) = self.base.as_ref().filter(|_| self.database.has(1)) else {
            return Ok(false);
        };
        let mut new = [0; 4];
        self.database.read(field, &mut new)?;
        Ok(base.count() == 0 || base.page(1)?[field as usize..][..4] != new)
    }

    /// Lets go of the base, and returns what SQLite has committed on it.
    pub(crate) fn end(&mut self) -> Result<Option<Layer>, SqlError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone().into_fatal());
        }
        let has_commit = self.has_commit()?;
        (self.base, self.may_write, self.refused) = (None, false, 0);
        let database = std::mem::take(&mut self.database);
        // Temporary tables must not keep the reserve of a writer.
        self.make_room()?;
        Ok(has_commit.then(|| database.into_layer()))
    }

    pub(crate) fn base(&self) -> Option<Arc<dyn Pages>> {
        self.base.clone()
    }

    pub(crate) fn open_scratch(&mut self) -> Handle {
        self.opened += 1;
        Handle::Scratch(self.opened)
    }

    pub(crate) fn close(&mut self, file: Handle) {
        if let Handle::Scratch(number) = file {
            self.scratch.remove(&number);
        }
    }

    pub(crate) fn length(&self, file: Handle) -> u64 {
        match file {
            Handle::Database => self.database.length,
            Handle::Scratch(number) => self.scratch.get(&number).map_or(0, |it| it.length),
        }
    }

    /// Fills `out` up to the end of the file, and returns the number of bytes read. SQLite never
    /// reads across the border of a database's page.
    pub(crate) fn read(
        &self,
        file: Handle,
        offset: u64,
        out: &mut [u8],
    ) -> Result<usize, SqlError> {
        let length = self
            .length(file)
            .saturating_sub(offset)
            .min(out.len() as u64) as usize;
        let (out, start) = (&mut out[..length], offset % PAGE_BYTES as u64);
        let number = pages_before(offset - start)? + 1;
        match (file, &self.base) {
            _ if length == 0 => {}
            (Handle::Scratch(name), _) => self.scratch[&name].read(offset, out)?,
            _ if self.database.has(number) => self.database.read(offset, out)?,
            (Handle::Database, Some(base)) => {
                let page = base.page(number)?;
                let bytes = page.get(start as usize..start as usize + length);
                out.copy_from_slice(bytes.ok_or_else(|| impossible("a read across pages"))?);
            }
            (Handle::Database, None) => return Err(impossible("a read outside a transaction")),
        }
        Ok(length)
    }

    pub(crate) fn write(
        &mut self,
        file: Handle,
        offset: u64,
        bytes: &[u8],
    ) -> Result<(), SqlError> {
        match file {
            Handle::Scratch(name) => {
                self.scratch.entry(name).or_default().write(offset, bytes)?;
                self.make_room()
            }
            Handle::Database if bytes.len() == PAGE_BYTES => {
                self.resize(file, offset.max(self.database.length))?;
                self.write_page(offset, bytes)
            }
            Handle::Database => Err(impossible("the database has pages of another size")),
        }
    }

    pub(crate) fn resize(&mut self, file: Handle, length: u64) -> Result<(), SqlError> {
        if let Handle::Scratch(name) = file {
            return self.scratch.entry(name).or_default().resize(length);
        }
        if !self.may_write {
            return Err(SqlError::fatal("SQLITE_READONLY", "a read tried to write"));
        }
        pages_before(length)?;
        while self.database.length < length {
            self.write_page(self.database.length, &zeros())?;
        }
        self.database.resize(length)
    }

    fn write_page(&mut self, offset: u64, page: &[u8]) -> Result<(), SqlError> {
        let number = pages_before(offset)? + 1;
        if offset >= self.database.length && number > self.limits.database_pages() {
            return Err(too_large(
                "the transaction makes the database too large: see --sql-max-database-mib",
            ));
        }
        self.changed += u64::from(!self.database.has(number)) * PAGE_BYTES as u64;
        if self.changed > self.limits.transaction_bytes {
            return Err(too_large(
                "the transaction changes too many pages: see --sql-max-transaction-mib",
            ));
        }
        self.database.write(offset, page)?;
        self.make_room()
    }

    fn files(&mut self) -> impl Iterator<Item = &mut Buffer> {
        self.scratch.values_mut().chain([&mut self.database])
    }

    /// Moves the largest file to the disk if the files have too many pages in memory.
    fn make_room(&mut self) -> Result<(), SqlError> {
        let pages: usize = self.files().map(|file| file.memory_pages()).sum();
        if pages <= self.refused + limit!("limit/sql.memory-pages", MEMORY_PAGES) {
            return Ok(());
        }
        let share = self.share.clone();
        let flushed = match (share, self.files().max_by_key(|file| file.memory_pages())) {
            (Some(share), Some(largest)) => largest.flush(&share),
            _ => Err(no_room()),
        };
        self.refused = match flushed {
            Ok(()) => 0,
            Err(_) if pages <= MEMORY_PAGES || (self.may_write && pages <= RESERVE_PAGES) => pages,
            Err(error) => return Err(error),
        };
        Ok(())
    }
}
