//! How much a client may do.

use std::time::Duration;

use crate::pages::PAGE_BYTES;

/// The limits of one node. The leader checks them before it proposes, so they cannot make replicas
/// differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The most databases.
    pub databases: usize,
    /// The largest database, in bytes.
    pub database_bytes: u64,
    /// The most bytes of pages that one transaction changes.
    pub transaction_bytes: u64,
    /// The most steps of SQLite's virtual machine in one statement. A count is the same in every
    /// run of a simulation, and a time would not be.
    pub steps: u64,
    /// The largest response to a pipeline, in bytes of JSON.
    pub response_bytes: usize,
    /// The longest pause of a client that has the write turn.
    pub idle: Duration,
    /// The longest transaction, the longest request, and the longest wait for the write turn.
    pub transaction_time: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            databases: 16,
            database_bytes: 1 << 30,
            transaction_bytes: 64 << 30,
            steps: u64::MAX,
            response_bytes: 10 << 20,
            idle: Duration::from_secs(5),
            transaction_time: Duration::from_secs(600),
        }
    }
}

impl Limits {
    /// The largest database, in pages.
    #[must_use]
    pub fn database_pages(&self) -> u32 {
        u32::try_from(self.database_bytes / PAGE_BYTES as u64).unwrap_or(u32::MAX)
    }

    /// The most bytes in the temporary files of one database. A statement that changes all of it
    /// needs a layer, two journals and room for sorting.
    pub(crate) fn scratch_bytes(&self) -> u64 {
        self.database_bytes.saturating_mul(5).max(64 << 20)
    }
}
