//! A session's copy of the schema: how large it may be, and when it is loaded again.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{SCHEMA_COOKIE, Session, read_schema};
use crate::error::SqlError;
use crate::limits::Limits;
use crate::overlay::Handle;
use crate::pages::Pages;

/// The most bytes of SQLite's heap for a new session. Every session has room beside such a schema.
const SCHEMA_BYTES: i64 = 4 << 20;

/// A step that loads the schema or the statistics counts as this many bytes of the schema.
const STEP_BYTES: u64 = 4;

impl Session {
    /// What it costs a new session to load the schema and the statistics of `pages`, in bytes.
    fn weight(pages: Arc<dyn Pages>) -> Result<i64, SqlError> {
        let steps = 2 * SCHEMA_BYTES as u64 / STEP_BYTES;
        let limits = Limits {
            steps,
            ..Limits::default()
        };
        let new = match Self::open(pages, limits) {
            Err(error) if error.code == "SQLITE_INTERRUPT" => return Ok(i64::MAX),
            new => new?,
        };
        let steps = new.hooks.steps.load(Ordering::Relaxed) * STEP_BYTES;
        Ok(new.heap.get().bytes.max(steps.cast_signed()))
    }

    /// Refuses pages that new sessions could not load, unless the pages `before` them are worse.
    pub(crate) fn check_schema(
        pages: Arc<dyn Pages>,
        before: Option<Arc<dyn Pages>>,
    ) -> Result<(), SqlError> {
        let weight = Self::weight(pages)?;
        if weight > SCHEMA_BYTES && weight > before.map_or(Ok(0), Self::weight)? {
            let why = "the schema or its statistics are too large";
            return Err(SqlError::fatal("SQLITE_NOMEM", why));
        }
        Ok(())
    }

    /// Loads the schema of a new base, without taking a snapshot. SQLite does not notice for every
    /// statement that its schema is old, and its version in memory may never have been committed.
    pub(super) fn follow_schema(&self) -> Result<(), SqlError> {
        if self.has_snapshot() {
            return Ok(());
        }
        let cookie = self.stored_cookie()?;
        match self.cookie.replace(Some(cookie)) {
            known if known == Some(cookie) => Ok(()),
            _ if self.is_autocommit() => self.own(|own| {
                own.execute_batch("PRAGMA writable_schema = RESET")?;
                read_schema(own)
            }),
            // The savepoint makes temporary tables of FTS5 write what they have gathered.
            _ => self.own(|own| {
                own.execute_batch("SAVEPOINT reset; RELEASE reset; PRAGMA writable_schema = RESET")
            }),
        }
    }

    pub(super) fn stored_cookie(&self) -> Result<[u8; 4], SqlError> {
        let mut cookie = [0; 4];
        self.vfs
            .overlay()
            .read(Handle::Database, SCHEMA_COOKIE, &mut cookie)?;
        Ok(cookie)
    }
}
