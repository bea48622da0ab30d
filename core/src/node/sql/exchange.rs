//! Runs the statements of one request on its stream.
//!
//! A fatal error fails the whole request and drops the stream. The results so far are not shown,
//! because they may rest on a commit that has failed.

use std::sync::Arc;

use super::engine::{Engine, OUTCOME_UNKNOWN};
use super::streams::{Stream, Streams};
use crate::event::Event;
use crate::proto::admin::sql_request::Caller;
use crate::proto::store::SqlDatabase;
use crate::runtime;
use crate::sql::hrana::{
    self, Batch, BatchResult, Request, Response, Rows, Source, Statement, Step,
};
use crate::sql::{Mode, SqlError, script};
use crate::state::SqlView;

/// The bytes of a response that each result takes, besides its values.
const RESULT_BYTES: usize = 160;
/// The most statements that a stream stores.
const STORED_TEXTS: usize = 256;
/// The most bytes of all of them.
const STORED_BYTES: usize = 1 << 20;
/// The longest transaction id, in bytes.
pub(super) const LONGEST_ID: usize = 128;

/// What a request has committed. It outlives a request that meets its deadline.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) commits: usize,
    pub(super) is_committing: bool,
}

impl Tally {
    /// The error for a request that has ended with `error`.
    pub(super) fn correct(&self, error: SqlError) -> SqlError {
        if self.is_committing {
            let why = "the commit took too long, and may or may not take effect: see --sql-transaction-ms";
            return SqlError::fatal(OUTCOME_UNKNOWN, why);
        }
        if self.commits > 0 && error.code != OUTCOME_UNKNOWN {
            let why = format!(
                "{error}. But {} transactions of this request committed",
                self.commits
            );
            return SqlError::fatal("PARTLY_COMMITTED", why);
        }
        error
    }
}

/// One request in progress. `transaction.rs` and `cursor.rs` have further methods.
pub(super) struct Exchange<'a> {
    pub(super) engine: &'a Engine,
    pub(super) streams: &'a Streams,
    pub(super) stream: &'a mut Stream,
    pub(super) tally: &'a mut Tally,
    pub(super) caller: &'a Caller,
    /// What the caller may do.
    pub(super) mode: Mode,
    /// The database when the token was last checked.
    pub(super) seen: SqlDatabase,
    /// The view of `seen`, until anything has run.
    pub(super) unused_view: Option<Arc<SqlView>>,
    /// Whether this node has applied all that was committed before the request.
    pub(super) is_confirmed: bool,
    /// The lineage of a base that was taken before that.
    pub(super) unconfirmed_lineage: Option<u64>,
    /// Whether the session still has to take on the client's state.
    pub(super) has_new_session: bool,
    /// The newest change that the results rest on and that was not applied when they were made.
    pub(super) rests_on: Option<u64>,
    /// The bytes that the response may take: in all, and still.
    pub(super) whole_room: usize,
    pub(super) room: usize,
    /// A statement that only reads pauses when the room is smaller than this.
    pub(super) floor: usize,
    pub(super) is_closed: bool,
}

impl Exchange<'_> {
    /// Runs the requests of a pipeline.
    pub(super) async fn pipeline(
        &mut self,
        all: Vec<Request>,
    ) -> Result<Vec<hrana::Outcome>, SqlError> {
        let mut outcomes = Vec::new();
        for request in all {
            let response = self.request(request).await;
            outcomes.push(match self.shown(response)? {
                Ok(response) => hrana::Outcome::Ok { response },
                Err(error) => hrana::Outcome::Error { error },
            });
        }
        Ok(outcomes)
    }

    /// Waits until the results may be shown. Returns their bytes, and whether the stream is closed.
    pub(super) async fn end(mut self) -> Result<(usize, bool), SqlError> {
        self.settle().await?;
        if let Some(change) = self.rests_on {
            runtime::observe(|| Event::SqlShown { change });
        }
        Ok((self.whole_room - self.room, self.is_closed))
    }

    /// Counts a result for the response. The outer error is a fatal one.
    pub(super) fn shown<T>(
        &mut self,
        result: Result<T, SqlError>,
    ) -> Result<Result<T, SqlError>, SqlError> {
        let bytes = match &result {
            Err(error) if error.is_fatal => return Err(error.clone()),
            Err(error) => hrana::weight(&error.message),
            Ok(_) => 0,
        };
        let left = self.room.checked_sub(RESULT_BYTES + bytes);
        let too_large =
            || SqlError::fatal("RESPONSE_TOO_LARGE", "the request has too many results");
        self.room = left.ok_or_else(too_large)?;
        Ok(result)
    }

    async fn request(&mut self, request: Request) -> Result<Response, SqlError> {
        if self.is_closed {
            return Err(SqlError::new("STREAM_CLOSED", "the stream is closed"));
        }
        Ok(match request {
            Request::Close => {
                self.finish(None).await?;
                self.is_closed = true;
                Response::Close
            }
            Request::Execute { stmt } => Response::Execute {
                result: self.execute(stmt).await?,
            },
            Request::Batch { batch } => Response::Batch {
                result: self.batch(batch).await?,
            },
            Request::Sequence(source) => {
                self.sequence(&source).await?;
                Response::Sequence
            }
            Request::Describe(source) => Response::Describe {
                result: self.describe(&source).await?,
            },
            Request::StoreSql { sql_id, sql } => {
                let texts = &mut self.stream.texts;
                let bytes: usize = texts.values().map(|text| text.len()).sum();
                if texts.len() >= STORED_TEXTS || bytes + sql.len() > STORED_BYTES {
                    return Err(SqlError::new(
                        "SQL_STORE_TOO_MANY",
                        "the stream stores too much",
                    ));
                }
                texts.insert(sql_id, sql.into());
                Response::StoreSql
            }
            Request::CloseSql { sql_id } => {
                self.stream.texts.remove(&sql_id);
                Response::CloseSql
            }
            Request::GetAutocommit => Response::GetAutocommit {
                is_autocommit: self.stream.transaction.is_none(),
            },
            Request::Outcome { id } => Response::Outcome {
                committed: self.outcome(id).await?,
            },
        })
    }

    async fn batch(&mut self, batch: Batch) -> Result<BatchResult, SqlError> {
        let mut done = BatchResult::default();
        for step in batch.steps {
            let result = self.conditional(step, &done).await;
            let (rows, error) = match self.shown(result)? {
                Ok(rows) => (rows, None),
                Err(error) => (None, Some(error)),
            };
            done.step_results.push(rows);
            done.step_errors.push(error);
        }
        Ok(done)
    }

    async fn sequence(&mut self, source: &Source) -> Result<(), SqlError> {
        let text = self.text(source)?;
        // A request can name a long stored text thousands of times.
        let (name, whole) = (&self.stream.writer.name, Arc::clone(&text));
        let places = self.engine.run(name, move || script::places(&whole)).await;
        for place in places {
            let mut statement = Statement::default();
            statement.source.sql = Some(text[place].to_owned());
            statement.want_rows = Some(false);
            self.execute(statement).await?;
        }
        Ok(())
    }

    async fn describe(&mut self, source: &Source) -> Result<hrana::Description, SqlError> {
        let sql = self.text(source)?;
        self.read_newest().await?;
        self.step(move |session, room| session.describe(&sql, room))
            .await
    }

    /// Says for good whether a transaction has committed. An id without an outcome is recorded as
    /// given up. An entry with that id that is still on its way then names an old version.
    async fn outcome(&mut self, id: String) -> Result<bool, SqlError> {
        if self.stream.transaction.is_some() || self.mode == Mode::Read || id.len() > LONGEST_ID {
            let why = "an outcome needs a short id, and a stream that may begin to write";
            return Err(SqlError::new("BAD_REQUEST", why));
        }
        let own_id = self.stream.transaction_id.take();
        self.take_turn().await?;
        let found = self.step(move |session, _| match session.outcome(&id)? {
            Some(committed) => Ok(committed),
            None => session.record(&id, false).map(|()| false),
        });
        let committed = found.await?;
        self.stream.transaction_id = own_id;
        Ok(committed)
    }

    pub(super) fn text(&self, source: &Source) -> Result<Arc<str>, SqlError> {
        let text = match (&source.sql, source.sql_id) {
            (Some(sql), None) => Some(sql.as_str().into()),
            (None, Some(id)) => self.stream.texts.get(&id).cloned(),
            _ => None,
        };
        let why = "a statement needs either a text or the number of a stored one";
        text.ok_or_else(|| SqlError::new("BAD_REQUEST", why))
    }

    /// Runs a step of a batch, if its condition holds after the steps in `done`.
    pub(super) async fn conditional(
        &mut self,
        step: Step,
        done: &BatchResult,
    ) -> Result<Option<Rows>, SqlError> {
        let is_autocommit = self.stream.transaction.is_none();
        match step
            .condition
            .is_none_or(|it| it.holds(done, is_autocommit))
        {
            true => self.execute(step.stmt).await.map(Some),
            false => Ok(None),
        }
    }
}
