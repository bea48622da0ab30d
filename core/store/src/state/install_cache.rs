//! A cache of the newest version of each key while a snapshot is received.
//!
//! A snapshot lists versions by position, so a key that is written often occurs often. Its newest
//! version is kept in memory and written to the table once: at the end, or when the cache is full.
//! A lookup and a write for each version would take half of the time of a transfer.

use std::collections::BTreeMap;

use super::error::StateError;
use super::keyspace::{KeyVersion, Keyspace};

/// Size of the cache at which all of it is written, in bytes.
const MOST_KEPT: usize = 4 << 20;

/// Memory for a cached key, besides the key itself.
const KEPT_BESIDES: usize = 128;

/// The newest versions, ordered as in the table. The table has the versions that are not cached.
#[derive(Default)]
pub(super) struct InstallCache {
    kept: BTreeMap<Box<[u8]>, KeyVersion>,
    bytes: usize,
    /// Whether the table has any rows.
    written: bool,
}

impl InstallCache {
    /// The key's newest version so far, which may be a deletion.
    pub(super) fn newest(
        &self,
        keyspace: &mut Keyspace<'_>,
        key: &[u8],
    ) -> Result<Option<KeyVersion>, StateError> {
        match self.kept.get(key) {
            Some(newest) => Ok(Some(*newest)),
            None if self.written => keyspace.newest(key),
            None => Ok(None),
        }
    }

    /// Sets the key's newest version.
    pub(super) fn set(
        &mut self,
        keyspace: &mut Keyspace<'_>,
        key: &[u8],
        newest: KeyVersion,
    ) -> Result<(), StateError> {
        if let Some(kept) = self.kept.get_mut(key) {
            *kept = newest;
            return Ok(());
        }
        self.kept.insert(key.into(), newest);
        self.bytes += key.len() + KEPT_BESIDES;
        if self.bytes > crate::runtime::limit!("limit/page.bytes", MOST_KEPT) {
            self.write(keyspace)?;
        }
        Ok(())
    }

    /// Writes the cache to the table.
    pub(super) fn write(&mut self, keyspace: &mut Keyspace<'_>) -> Result<(), StateError> {
        for (key, newest) in std::mem::take(&mut self.kept) {
            keyspace.point(&key, &newest)?;
        }
        self.bytes = 0;
        self.written = true;
        Ok(())
    }
}
