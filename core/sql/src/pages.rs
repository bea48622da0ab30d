//! A database as pages, and layers of changed pages over it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::SqlError;
use crate::spill::Spill;

/// The size of a page of every database. It is SQLite's default.
pub const PAGE_BYTES: usize = 4096;

/// The content of a page that was never written.
pub(crate) fn zeros() -> Bytes {
    static ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];
    Bytes::from_static(&ZEROS)
}

/// Where the page of this number begins in a file.
pub(crate) fn offset(number: u32) -> u64 {
    u64::from(number - 1) * PAGE_BYTES as u64
}

/// One state of a database. It never changes.
pub trait Pages: Send + Sync {
    /// The number of pages.
    fn count(&self) -> u32;

    /// The [`PAGE_BYTES`] bytes of the page `number`, from 1 to [`Self::count`].
    ///
    /// # Errors
    /// When the state cannot be read any more.
    fn page(&self, number: u32) -> Result<Bytes, SqlError>;
}

/// The pages that some transactions have written. It has each page that the database has gained.
#[derive(Clone, Debug, Default)]
pub struct Layer {
    /// These hide the pages of the same numbers in `spills`.
    pub(crate) pages: BTreeMap<u32, Bytes>,
    /// The newest is the last.
    pub(crate) spills: Vec<Arc<Spill>>,
    /// The size of the database with this layer.
    pub(crate) count: u32,
}

impl Layer {
    /// The bytes of the pages, in memory and in temporary files.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let spilled: usize = self.spills.iter().map(|it| it.checksums.len()).sum();
        (self.pages.len() + spilled) as u64 * PAGE_BYTES as u64
    }

    /// Adds a layer that was made on top of this one. This touches no file.
    pub fn absorb(&mut self, later: Self) {
        self.pages.retain(|number, _| {
            let mut spills = later.spills.iter();
            *number <= later.count && !spills.any(|it| it.checksums.contains_key(number))
        });
        self.pages.extend(later.pages);
        self.spills.extend(later.spills);
        self.count = later.count;
    }

    /// The page of this number, if the layer has it.
    pub(crate) fn page(&self, number: u32) -> Result<Option<Bytes>, SqlError> {
        if let Some(page) = self.pages.get(&number) {
            return Ok(Some(page.clone()));
        }
        let mut spills = self.spills.iter().rev();
        let page = spills.find_map(|spill| spill.read(number).transpose());
        Ok(page.transpose()?.map(Bytes::from))
    }

    /// The number of the layer's first page behind the page `last`.
    pub(crate) fn behind(&self, last: u32) -> Option<u32> {
        let first = |spill: &Arc<Spill>| Some(*spill.checksums.range(last + 1..).next()?.0);
        let in_memory = self.pages.range(last + 1..).next().map(|it| *it.0);
        let next = self.spills.iter().filter_map(first).chain(in_memory).min();
        next.filter(|number| *number <= self.count)
    }
}

/// A database with a layer on top.
pub struct Stack {
    /// The state on which the layer was made.
    pub below: Arc<dyn Pages>,
    /// The changes.
    pub layer: Arc<Layer>,
}

impl Pages for Stack {
    fn count(&self) -> u32 {
        self.layer.count
    }

    fn page(&self, number: u32) -> Result<Bytes, SqlError> {
        match self.layer.page(number)? {
            Some(page) => Ok(page),
            None => self.below.page(number),
        }
    }
}
