//! The files that a session's SQLite sees. All of them are in memory or read from a base.
//!
//! SQLite runs with a rollback journal and believes that it commits to a file. Its writes go into a
//! [`Layer`]. Journals and temporary files are *scratch* files, which share one budget.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::SqlError;
use crate::limits::Limits;
use crate::pages::{Layer, PAGE_BYTES, Pages};

/// Where the first page has the counter that each commit raises. SQLite keeps its page cache
/// between transactions while the counter stays the same.
const CHANGE_COUNTER: std::ops::Range<usize> = 24..28;

/// The most bytes of scratch files between transactions.
const TEMPORARY_BYTES: u64 = 1 << 20;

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
    layer: Layer,
    scratch: BTreeMap<u64, Vec<u8>>,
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
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            base: None,
            may_write: false,
            layer: Layer::default(),
            scratch: BTreeMap::new(),
            opened: 0,
            failure: None,
        }
    }

    /// Shows `base` as the database. SQLite must not be inside a transaction.
    pub(crate) fn begin(&mut self, base: Arc<dyn Pages>, may_write: bool) {
        self.layer = Layer::over(base.count());
        self.base = Some(base);
        self.may_write = may_write;
    }

    pub(crate) fn may_write(&self) -> bool {
        self.may_write
    }

    /// Whether SQLite has committed since [`Self::begin`]. A rollback may leave pages behind too.
    pub(crate) fn has_commit(&self) -> Result<bool, SqlError> {
        let (Some(base), Some(first)) = (&self.base, self.layer.pages.get(&1)) else {
            return Ok(false);
        };
        Ok(base.count() == 0 || base.page(1)?[CHANGE_COUNTER] != first[CHANGE_COUNTER])
    }

    /// Lets go of the base, and returns what SQLite has committed on it.
    pub(crate) fn end(&mut self) -> Result<Option<Layer>, SqlError> {
        // The journals are closed, so these bytes are those of temporary tables.
        if self.scratch_bytes() > TEMPORARY_BYTES {
            return Err(too_large(
                "the temporary tables of the stream are too large",
            ));
        }
        let has_commit = self.has_commit()?;
        (self.base, self.may_write) = (None, false);
        let layer = std::mem::take(&mut self.layer);
        Ok(has_commit.then_some(layer))
    }

    /// Lets go of the base in the middle of a statement. Later reads fail.
    pub(crate) fn abandon(&mut self) {
        self.base = None;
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
            Handle::Database => u64::from(self.layer.count) * PAGE_BYTES as u64,
            Handle::Scratch(number) => self.scratch.get(&number).map_or(0, Vec::len) as u64,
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
        if offset >= self.length(file) {
            return Ok(0);
        }
        let page;
        let (source, start) = match file {
            Handle::Scratch(number) => (&self.scratch[&number][..], offset),
            Handle::Database => {
                let start = offset % PAGE_BYTES as u64;
                let number = pages_before(offset - start)? + 1;
                page = match (self.layer.pages.get(&number), &self.base) {
                    (Some(page), _) => page.clone(),
                    (None, Some(base)) => base.page(number)?,
                    (None, None) => return Err(impossible("a read outside a transaction")),
                };
                (&page[..], start)
            }
        };
        let source = source.get(start as usize..).unwrap_or_default();
        let length = source.len().min(out.len());
        out[..length].copy_from_slice(&source[..length]);
        Ok(length)
    }

    pub(crate) fn write(
        &mut self,
        file: Handle,
        offset: u64,
        bytes: &[u8],
    ) -> Result<(), SqlError> {
        let end = offset.saturating_add(bytes.len() as u64);
        self.resize(file, end.max(self.length(file)))?;
        match file {
            Handle::Scratch(number) => {
                let content = self.scratch.entry(number).or_default();
                content[offset as usize..end as usize].copy_from_slice(bytes);
                Ok(())
            }
            Handle::Database if bytes.len() == PAGE_BYTES => {
                let number = pages_before(end)?;
                self.layer
                    .pages
                    .insert(number, Bytes::copy_from_slice(bytes));
                self.check_transaction(0)
            }
            Handle::Database => Err(impossible("the database has pages of another size")),
        }
    }

    pub(crate) fn resize(&mut self, file: Handle, length: u64) -> Result<(), SqlError> {
        let growth = length.saturating_sub(self.length(file));
        if let Handle::Scratch(number) = file {
            if growth.saturating_add(self.scratch_bytes()) > self.limits.scratch_bytes() {
                return Err(too_large(
                    "the transaction needs too much temporary space: see --sql-max-transaction-mib",
                ));
            }
            let content = self.scratch.entry(number).or_default();
            content.resize(length as usize, 0);
            return Ok(());
        }
        if !self.may_write {
            return Err(SqlError::fatal("SQLITE_READONLY", "a read tried to write"));
        }
        let count = pages_before(length)?;
        if growth > 0 && count > self.limits.database_pages() {
            return Err(too_large(
                "the transaction makes the database too large: see --sql-max-database-mib",
            ));
        }
        self.check_transaction(growth)?;
        self.layer.resize(count);
        Ok(())
    }

    fn scratch_bytes(&self) -> u64 {
        self.scratch.values().map(|file| file.len() as u64).sum()
    }

    fn check_transaction(&self, growth: u64) -> Result<(), SqlError> {
        if self.layer.bytes() + growth > self.limits.transaction_bytes {
            return Err(too_large(
                "the transaction changes too many pages: see --sql-max-transaction-mib",
            ));
        }
        Ok(())
    }
}
