//! Whether a request may commit something, judged by its text alone.
//!
//! A node asks this when it has lost the leader's response. In doubt, a request may commit.

use crate::hrana::{Batch, Call, Request, Source, Statement};
use crate::script::{self, Intent};

/// What is known of a stream before a statement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Risk {
    /// Whether a transaction is open for certain.
    pub is_open: bool,
    /// Whether an open transaction may have changes.
    pub has_changes: bool,
}

impl Risk {
    /// Whether `call` may commit a change on a stream in this state.
    #[must_use]
    pub fn may_commit(mut self, call: &Call) -> bool {
        if let Some(batch) = &call.batch {
            return self.batch(batch);
        }
        call.requests.iter().any(|request| match request {
            Request::Execute { stmt } => self.statement(stmt, true),
            Request::Batch { batch } => self.batch(batch),
            Request::Sequence(Source { sql: Some(sql), .. }) => {
                let mut places = script::places(sql).into_iter();
                places.any(|place| self.after(script::intent(&sql[place]), false))
            }
            Request::Sequence(_) | Request::Outcome { .. } => true,
            Request::Close
            | Request::Describe(_)
            | Request::StoreSql { .. }
            | Request::CloseSql { .. }
            | Request::GetAutocommit => false,
        })
    }

    fn batch(&mut self, batch: &Batch) -> bool {
        batch
            .steps
            .iter()
            .any(|step| self.statement(&step.stmt, step.condition.is_none()))
    }

    fn statement(&mut self, statement: &Statement, runs: bool) -> bool {
        let is_plain = !statement.has_arguments() && statement.source.sql_id.is_none();
        let sql = statement.source.sql.as_deref();
        sql.is_none_or(|sql| self.after(script::intent(sql), runs && is_plain))
    }

    /// Goes past a statement, which `runs` for certain or only perhaps. Returns whether the
    /// statement may commit.
    fn after(&mut self, intent: Intent, runs: bool) -> bool {
        match intent {
            Intent::Read => {}
            Intent::Begin | Intent::BeginReadOnly => self.is_open |= runs,
            // It writes the first page of an empty database.
            Intent::BeginImmediate => {
                (self.is_open, self.has_changes) = (self.is_open || runs, true);
            }
            Intent::Commit if self.has_changes => return true,
            Intent::Commit | Intent::Rollback => self.is_open = false,
            Intent::Change | Intent::Other if !self.is_open => return true,
            // A conflict may roll the transaction back.
            Intent::Change | Intent::Other => (self.is_open, self.has_changes) = (false, true),
        }
        false
    }
}
