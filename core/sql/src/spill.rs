//! Pages in a temporary file.
//!
//! Their checksums stay in memory. So a read notices a lost write as well as a damaged page.

use std::collections::BTreeMap;

use crate::error::SqlError;
use crate::pages::{PAGE_BYTES, offset};
use crate::scratch::{ScratchFile, Share, failed};

/// A sparse file that has each page at the place of its number.
#[derive(Debug)]
pub(crate) struct Spill {
    file: ScratchFile,
    pub(crate) checksums: BTreeMap<u32, u32>,
}

impl Spill {
    pub(crate) fn create(share: &Share) -> Result<Self, SqlError> {
        let (file, checksums) = (share.create()?, BTreeMap::new());
        Ok(Self { file, checksums })
    }

    /// The page of this number, if the file has it.
    pub(crate) fn read(&self, number: u32) -> Result<Option<Vec<u8>>, SqlError> {
        let Some(checksum) = self.checksums.get(&number) else {
            return Ok(None);
        };
        let (file, mut page) = (self.file.file(), vec![0; PAGE_BYTES]);
        file.read_at(offset(number), &mut page).map_err(failed)?;
        if crc32fast::hash(&page) != *checksum {
            return Err(SqlError::unavailable("a temporary file is damaged"));
        }
        Ok(Some(page))
    }

    /// Writes pages, with one call for each run of them. After an error they may be unreadable.
    pub(crate) fn write(&mut self, pages: &BTreeMap<u32, Vec<u8>>) -> Result<(), SqlError> {
        let new = pages.keys().filter(|it| !self.checksums.contains_key(it));
        self.count(new.count())?;
        let (mut first, mut run) = (None, Vec::new());
        for (number, page) in pages {
            self.checksums.insert(*number, crc32fast::hash(page));
            let start = offset(*first.get_or_insert(*number));
            run.extend_from_slice(page);
            if !pages.contains_key(&(number + 1)) || run.len() >= 16 * PAGE_BYTES {
                self.file.file().write_at(start, &run).map_err(failed)?;
                first = None;
                run.clear();
            }
        }
        Ok(())
    }

    /// Drops the pages behind the first `count`.
    pub(crate) fn truncate(&mut self, count: u32) -> Result<(), SqlError> {
        if !self.checksums.split_off(&(count + 1)).is_empty() {
            let file = self.file.file();
            file.set_length(offset(count + 1)).map_err(failed)?;
        }
        self.count(0)
    }

    fn count(&mut self, further_pages: usize) -> Result<(), SqlError> {
        let pages = self.checksums.len() + further_pages;
        self.file.count(pages as u64 * PAGE_BYTES as u64)
    }
}
