//! The space of SQL in the status.

use std::fmt;

use serde::Serialize;

use crate::proto::peer::SqlSpace;

/// The bytes that SQL takes on the disk of one member, as its guard counts them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct SqlStatus {
    /// The newest versions of all databases.
    pub live_bytes: u64,
    /// The size beyond which no database grows.
    pub live_limit_bytes: u64,
    /// All pages in the state: live, old and staged ones.
    pub stored_bytes: u64,
    /// Temporary files.
    pub temporary_bytes: u64,
    /// The limit of stored and temporary bytes together.
    pub budget_bytes: u64,
}

impl SqlStatus {
    /// The figures of a report. `None` if the member stores nothing of SQL.
    #[must_use]
    pub fn of(space: SqlSpace) -> Option<Self> {
        (space.stored > 0).then_some(Self {
            live_bytes: space.live,
            live_limit_bytes: space.live_limit,
            stored_bytes: space.stored,
            temporary_bytes: space.temporary,
            budget_bytes: space.budget,
        })
    }
}

impl fmt::Display for SqlStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let used = self.stored_bytes.saturating_add(self.temporary_bytes);
        let [live, limit, used, budget] = [
            self.live_bytes,
            self.live_limit_bytes,
            used,
            self.budget_bytes,
        ]
        .map(|bytes| bytes >> 20);
        write!(
            f,
            "{live} of {limit} MiB in databases, {used} of {budget} MiB with old pages and temporary files"
        )
    }
}
