//! A database as pages, and layers of changed pages over it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::SqlError;

/// The size of a page of every database. It is SQLite's default.
pub const PAGE_BYTES: usize = 4096;

/// The content of a page that was never written.
pub(crate) fn zeros() -> Bytes {
    static ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];
    Bytes::from_static(&ZEROS)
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
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layer {
    pub(crate) pages: BTreeMap<u32, Bytes>,
    /// The size of the database with this layer.
    pub(crate) count: u32,
}

impl Layer {
    /// A layer without changes over a database of `count` pages.
    pub(crate) fn over(count: u32) -> Self {
        let pages = BTreeMap::new();
        Self { pages, count }
    }

    /// The memory of the pages, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        (self.pages.len() * PAGE_BYTES) as u64
    }

    /// Adds a layer that was made on top of this one.
    pub fn absorb(&mut self, later: Self) {
        self.pages.extend(later.pages);
        self.count = later.count;
        self.pages.retain(|number, _| *number <= later.count);
    }

    /// Truncates the database, or extends it with zeros.
    pub(crate) fn resize(&mut self, count: u32) {
        if count < self.count {
            self.pages.retain(|number, _| *number <= count);
        }
        let gained = (self.count..count).map(|before| (before + 1, zeros()));
        self.pages.extend(gained);
        self.count = count;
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
        match self.layer.pages.get(&number) {
            Some(page) => Ok(page.clone()),
            None => self.below.page(number),
        }
    }
}
