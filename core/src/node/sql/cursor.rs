//! Cursors: a batch whose results leave in pieces.
//!
//! A statement that only reads pauses between two rows, and needs no thread until its client
//! fetches the next piece. The rows of a statement that writes all wait for its commit.

use std::collections::VecDeque;

use super::exchange::Exchange;
use crate::runtime;
use crate::sql::hrana::{Batch, BatchResult, CursorEntry, Rows, Step};
use crate::sql::script::{self, Intent};
use crate::sql::{Session, SqlError};

/// The bytes of a piece, without its last row.
const PIECE_BYTES: usize = 256 << 10;
/// The memory of parsed steps, for each byte of their JSON.
const PARSED_PER_BYTE: usize = 12;

/// The part of a batch that has not run.
pub(super) struct Cursor {
    steps: VecDeque<Step>,
    /// The outcomes of the earlier steps, without their rows.
    done: BatchResult,
    /// Whether the step behind those has further rows.
    is_paused: bool,
    /// Whether the texts of all steps show that they change nothing.
    pub(super) only_reads: bool,
    /// The memory of the steps.
    pub(super) bytes: usize,
}

impl Cursor {
    pub(super) fn new(batch: Batch, json_bytes: usize) -> Self {
        let reads = |sql: &str| {
            !matches!(
                script::brief_intent(sql),
                Intent::Change | Intent::BeginImmediate | Intent::Other
            )
        };
        Self {
            only_reads: batch
                .steps
                .iter()
                .all(|step| step.stmt.source.sql.as_deref().is_some_and(reads)),
            steps: batch.steps.into(),
            done: BatchResult::default(),
            is_paused: false,
            bytes: json_bytes * PARSED_PER_BYTE,
        }
    }

    /// Whether only rows of the last step are left.
    pub(super) fn has_only_rows(&self) -> bool {
        self.steps.is_empty()
    }

    /// Turns the next rows of the current step into entries. A skipped step has no rows.
    fn add(
        &mut self,
        result: Result<Option<Rows>, SqlError>,
        pauses: bool,
        entries: &mut Vec<CursorEntry>,
    ) {
        let step = self.done.step_results.len();
        let has_begun = std::mem::replace(&mut self.is_paused, pauses);
        if !pauses {
            self.done
                .step_results
                .push(matches!(result, Ok(Some(_))).then(Rows::default));
            self.done
                .step_errors
                .push(result.as_ref().err().map(|it| SqlError::new(it.code, "")));
        }
        match result {
            Err(error) => entries.push(CursorEntry::StepError { step, error }),
            Ok(None) => {}
            Ok(Some(Rows {
                cols,
                rows,
                affected_row_count,
                last_insert_rowid,
            })) => {
                entries.extend((!has_begun).then_some(CursorEntry::StepBegin { step, cols }));
                entries.extend(rows.into_iter().map(|row| CursorEntry::Row { row }));
                entries.extend((!pauses).then_some(CursorEntry::StepEnd {
                    affected_row_count,
                    last_insert_rowid,
                }));
            }
        }
    }
}

impl Exchange<'_> {
    /// Makes the next piece. An unfinished cursor goes back into the stream.
    pub(super) async fn piece(&mut self, mut cursor: Cursor) -> Result<Vec<CursorEntry>, SqlError> {
        // The next request of a transaction ends its cursor. Clients send such requests while they
        // still read rows, so the first piece of a transaction's cursor is large.
        let is_first = !cursor.is_paused && cursor.done.step_results.is_empty();
        let bytes = match is_first && self.stream.holding().is_some() {
            true => self.room / 2,
            false => PIECE_BYTES,
        };
        self.floor = self.room;
        self.room += runtime::limit!("limit/page.bytes", bytes);
        self.whole_room = self.room;
        let mut entries = Vec::new();
        while self.room >= self.floor {
            let result = if cursor.is_paused {
                let floor = self.floor;
                self.step(move |session, room| session.resume(room, floor))
                    .await
                    .map(Some)
            } else if let Some(step) = cursor.steps.pop_front() {
                self.conditional(step, &cursor.done).await
            } else {
                break;
            };
            let pauses = self.stream.session.as_ref().is_some_and(Session::is_paused);
            cursor.add(self.shown(result)?, pauses, &mut entries);
        }
        self.stream.cursor = (cursor.is_paused || !cursor.steps.is_empty()).then_some(cursor);
        self.count_memory(self.whole_room - self.room)?;
        Ok(entries)
    }

    /// Ends an unfinished cursor. Its remaining steps never run.
    pub(super) async fn close_cursor(&mut self) -> Result<(), SqlError> {
        match self.stream.cursor.take() {
            Some(cursor) if cursor.is_paused => self.step(|session, _| session.abandon()).await,
            _ => Ok(()),
        }
    }
}
