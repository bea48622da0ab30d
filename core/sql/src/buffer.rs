//! What SQLite has written to one file of an overlay.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use crate::error::SqlError;
use crate::pages::{Layer, PAGE_BYTES};
use crate::scratch::Share;
use crate::spill::Spill;

/// A sparse file, whose newest pages are in memory.
#[derive(Default)]
pub(crate) struct Buffer {
    /// These hide the pages of the same numbers in `spill`.
    recent: BTreeMap<u32, Vec<u8>>,
    spill: Option<Spill>,
    pub(crate) length: u64,
}

/// Cuts `length` bytes from `offset` at the borders of pages. A piece is the number of a page, a
/// range in that page, and a range in the bytes.
fn pieces(offset: u64, length: usize) -> impl Iterator<Item = (u32, Range<usize>, Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let at = offset + done as u64;
        let start = (at % PAGE_BYTES as u64) as usize;
        let size = (PAGE_BYTES - start).min(length - done);
        done += size;
        let number = (at / PAGE_BYTES as u64) as u32 + 1;
        (size > 0).then(|| (number, start..start + size, done - size..done))
    })
}

impl Buffer {
    pub(crate) fn memory_pages(&self) -> usize {
        self.recent.len()
    }

    /// Whether the page of this number was written.
    pub(crate) fn has(&self, number: u32) -> bool {
        let has = |spill: &Spill| spill.checksums.contains_key(&number);
        self.recent.contains_key(&number) || self.spill.as_ref().is_some_and(has)
    }

    fn spilled(&self, number: u32) -> Result<Vec<u8>, SqlError> {
        let page = self.spill.as_ref().map_or(Ok(None), |it| it.read(number))?;
        Ok(page.unwrap_or_else(|| vec![0; PAGE_BYTES]))
    }

    /// Fills `out`, with zeros where nothing was written.
    pub(crate) fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), SqlError> {
        for (number, inside, place) in pieces(offset, out.len()) {
            match self.recent.get(&number) {
                Some(page) => out[place].copy_from_slice(&page[inside]),
                None => out[place].copy_from_slice(&self.spilled(number)?[inside]),
            }
        }
        Ok(())
    }

    pub(crate) fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), SqlError> {
        for (number, inside, place) in pieces(offset, bytes.len()) {
            if let Some(page) = self.recent.get_mut(&number) {
                page[inside].copy_from_slice(&bytes[place]);
            } else if inside.len() == PAGE_BYTES {
                self.recent.insert(number, bytes[place].to_vec());
            } else {
                let mut page = self.spilled(number)?;
                page[inside].copy_from_slice(&bytes[place]);
                self.recent.insert(number, page);
            }
        }
        self.length = self.length.max(offset + bytes.len() as u64);
        Ok(())
    }

    /// Truncates the file, or extends it with zeros.
    pub(crate) fn resize(&mut self, length: u64) -> Result<(), SqlError> {
        if length == 0 {
            *self = Self::default();
        } else if length < self.length {
            let border = length.next_multiple_of(PAGE_BYTES as u64);
            self.write(length, &[0; PAGE_BYTES][..(border - length) as usize])?;
            let count = (border / PAGE_BYTES as u64) as u32;
            self.recent.retain(|number, _| *number <= count);
            self.spill
                .iter_mut()
                .try_for_each(|it| it.truncate(count))?;
        }
        self.length = length;
        Ok(())
    }

    /// Moves the pages from memory to the disk. After an error they are still in memory.
    pub(crate) fn flush(&mut self, share: &Share) -> Result<(), SqlError> {
        let spill = match &mut self.spill {
            Some(spill) => spill,
            none => none.insert(Spill::create(share)?),
        };
        spill.write(&self.recent)?;
        self.recent.clear();
        Ok(())
    }

    pub(crate) fn into_layer(self) -> Layer {
        let pages = self.recent.into_iter();
        Layer {
            pages: pages.map(|(number, page)| (number, page.into())).collect(),
            spills: Vec::from_iter(self.spill.map(Arc::new)),
            count: (self.length / PAGE_BYTES as u64) as u32,
        }
    }
}
