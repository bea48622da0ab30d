//! What a read has collected for its response, in bounded memory.

use super::change::LONGEST_RESPONSE;
use super::error::ReadError;

/// Drops the items that cannot be in the response, by a request's filters, order and limit.
pub(super) type Narrow<'n, T> = &'n dyn Fn(&mut Vec<T>);

/// A list of at most [`LONGEST_RESPONSE`] bytes.
pub(super) struct Collected<'n, T> {
    items: Vec<T>,
    /// The memory of `items`.
    bytes: usize,
    heap_bytes: fn(&T) -> usize,
    narrow: Narrow<'n, T>,
}

impl<'n, T> Collected<'n, T> {
    /// An empty list. `heap_bytes` says how much memory an item points to.
    pub(super) fn new(heap_bytes: fn(&T) -> usize, narrow: Narrow<'n, T>) -> Self {
        Self {
            items: Vec::new(),
            bytes: 0,
            heap_bytes,
            narrow,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    /// Adds an item, and narrows the list if it is full.
    ///
    /// # Errors
    /// [`ReadError::TooLong`] when narrowing frees less than half. Otherwise every few items would
    /// cost a sort.
    pub(super) fn push(&mut self, item: T) -> Result<(), ReadError> {
        let weight = |item: &T| size_of::<T>() + (self.heap_bytes)(item);
        self.bytes += weight(&item);
        self.items.push(item);
        if self.bytes > LONGEST_RESPONSE {
            (self.narrow)(&mut self.items);
            self.bytes = self.items.iter().map(weight).sum();
            if self.bytes > LONGEST_RESPONSE / 2 {
                return Err(ReadError::TooLong);
            }
        }
        Ok(())
    }

    /// The items, narrowed for the last time.
    pub(super) fn finish(mut self) -> Vec<T> {
        (self.narrow)(&mut self.items);
        self.items
    }
}
