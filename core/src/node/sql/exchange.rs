//! Runs the statements of one request on its stream.
//!
//! Every transaction that may write takes the turn when it begins, also after a plain `BEGIN`. So
//! no transaction finds later that it cannot write, and no client hears "locked".
//!
//! A fatal error fails the whole request and drops the stream. The results so far are not shown,
//! because they may rest on a commit that has failed.

use std::sync::Arc;

use super::engine::{Engine, OUTCOME_UNKNOWN, not_committed};
use super::streams::{Stream, Transaction};
use super::writer::{Base, Ticket};
use crate::event::Event;
use crate::runtime::{self, Instant};
use crate::sql::hrana::{self, Batch, BatchResult, Request, Response, Rows, Source, Statement};
use crate::sql::script::{self, Intent};
use crate::sql::{Interrupter, Layer, Mode, Pages, Session, SqlError};
use crate::state::SqlView;

/// The most bytes of a response.
pub(super) const RESPONSE_BYTES: usize = 4 << 20;
/// The bytes of a response that each result takes, besides its values.
const RESULT_BYTES: usize = 160;
/// The most statements that a stream stores.
const STORED_TEXTS: usize = 256;
/// The most bytes of all of them.
const STORED_BYTES: usize = 1 << 20;
/// The longest transaction id, in bytes.
pub(super) const LONGEST_ID: usize = 128;

/// One request in progress.
pub(super) struct Exchange<'a> {
    engine: &'a Engine,
    stream: &'a mut Stream,
    /// The database when the request had passed its read index.
    seen: Arc<SqlView>,
    /// Whether a transaction of this request has had the turn, and so may have seen a newer state.
    has_had_turn: bool,
    /// The number of transactions that this request has committed.
    commits: usize,
    /// The newest change that the results rest on and that was not applied when they were made.
    rests_on: Option<u64>,
    /// The bytes that the response may still take.
    pub(super) room: usize,
    deadline: Instant,
    pub(super) is_closed: bool,
}

impl<'a> Exchange<'a> {
    pub(super) fn new(engine: &'a Engine, stream: &'a mut Stream, seen: Arc<SqlView>) -> Self {
        Self {
            deadline: runtime::now() + engine.limits.transaction_time,
            engine,
            stream,
            seen,
            has_had_turn: false,
            commits: 0,
            rests_on: None,
            room: RESPONSE_BYTES,
            is_closed: false,
        }
    }

    /// Runs the requests of a pipeline. When it returns, their results may be shown.
    pub(super) async fn run(&mut self, all: Vec<Request>) -> Result<Vec<hrana::Outcome>, SqlError> {
        match self.run_all(all).await {
            Err(error) if self.commits > 0 && error.code != OUTCOME_UNKNOWN => {
                let commits = self.commits;
                let why = format!("{error}. But {commits} transactions of this request committed");
                Err(SqlError::fatal("PARTLY_COMMITTED", why))
            }
            outcomes => outcomes,
        }
    }

    async fn run_all(&mut self, all: Vec<Request>) -> Result<Vec<hrana::Outcome>, SqlError> {
        let mut outcomes = Vec::new();
        for request in all {
            let response = self.request(request).await;
            outcomes.push(match self.shown(response)? {
                Ok(response) => hrana::Outcome::Ok { response },
                Err(error) => hrana::Outcome::Error { error },
            });
        }
        let open = self.stream.transaction.as_mut();
        let ticket = open.and_then(|open| open.ticket.take());
        honoured(ticket).await?;
        if let Some(change) = self.rests_on {
            runtime::observe(|| Event::SqlShown { change });
        }
        Ok(outcomes)
    }

    /// Counts a result for the response. The outer error is a fatal one.
    fn shown<T>(&mut self, result: Result<T, SqlError>) -> Result<Result<T, SqlError>, SqlError> {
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
            let is_autocommit = self.stream.transaction.is_none();
            let result = if step
                .condition
                .is_none_or(|it| it.holds(&done, is_autocommit))
            {
                self.execute(step.stmt).await.map(Some)
            } else {
                Ok(None)
            };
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
        if runtime::now() >= self.deadline {
            return Err(too_long());
        }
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
        if self.stream.transaction.is_none() {
            self.begin(Mode::Read).await?;
        }
        self.step(move |session, room| session.describe(&sql, room))
            .await
    }

    /// Says for good whether a transaction has committed. An id without an outcome is recorded as
    /// given up. An entry with that id that is still on its way then names an old version.
    async fn outcome(&mut self, id: String) -> Result<bool, SqlError> {
        if self.stream.transaction.is_some() || self.stream.is_stale || id.len() > LONGEST_ID {
            let why = "an outcome needs a short id, and a stream that may begin to write";
            return Err(SqlError::new("BAD_REQUEST", why));
        }
        let own_id = self.stream.transaction_id.take();
        self.begin(Mode::Write).await?;
        let found = self.step(move |session, _| match session.outcome(&id)? {
            Some(committed) => Ok(committed),
            None => session.record(&id, false).map(|()| false),
        });
        let committed = found.await?;
        self.stream.transaction_id = own_id;
        Ok(committed)
    }

    fn text(&self, source: &Source) -> Result<Arc<str>, SqlError> {
        let text = match (&source.sql, source.sql_id) {
            (Some(sql), None) => Some(sql.as_str().into()),
            (None, Some(id)) => self.stream.texts.get(&id).cloned(),
            _ => None,
        };
        let why = "a statement needs either a text or the number of a stored one";
        text.ok_or_else(|| SqlError::new("BAD_REQUEST", why))
    }

    async fn execute(&mut self, statement: Statement) -> Result<Rows, SqlError> {
        let (mut sql, statement) = (self.text(&statement.source)?, Arc::new(statement));
        if self.stream.transaction.is_none() {
            match script::intent(&sql) {
                Intent::BeginReadOnly => {
                    sql = "BEGIN".into();
                    self.begin(Mode::Read).await?;
                }
                _ if self.stream.is_stale => self.begin(Mode::Read).await?,
                Intent::Read => {
                    self.begin(Mode::Read).await?;
                    match self
                        .statement(Arc::clone(&sql), Arc::clone(&statement))
                        .await
                    {
                        // The statement has not run.
                        Err(error) if error.code == "SQLITE_READONLY" && !error.is_fatal => {}
                        result => return result,
                    }
                    self.begin(Mode::Write).await?;
                }
                Intent::Write => self.begin(Mode::Write).await?,
            }
        }
        self.statement(sql, statement).await
    }

    async fn statement(&mut self, sql: Arc<str>, asked: Arc<Statement>) -> Result<Rows, SqlError> {
        self.step(move |session, room| session.run(&sql, &asked, room))
            .await
    }

    /// Gives the session the base of its next transaction.
    async fn begin(&mut self, mode: Mode) -> Result<(), SqlError> {
        let (writer, limits) = (Arc::clone(&self.stream.writer), self.engine.limits);
        if self.stream.session.is_none() {
            // The schema is read before the turn is taken, so that no writer waits for that.
            let base: Arc<dyn Pages> = self.seen.clone();
            let share = Some(self.engine.scratch.share(writer.database_id, &limits));
            let opened = self.engine.run(&writer.name, move || {
                Session::open_with(base, limits, share)
            });
            self.stream.session = Some(opened.await.map_err(SqlError::into_fatal)?);
        }
        let (turn, (pages, ticket)): (_, Base) = match mode {
            Mode::Read => {
                if std::mem::take(&mut self.has_had_turn) {
                    self.seen = writer.view().await?;
                }
                let pages: Arc<dyn Pages> = self.seen.clone();
                (None, (pages, None))
            }
            Mode::Write => {
                let left = self.deadline.since(runtime::now());
                let taken = runtime::timeout(left, writer.take_turn(self.seen.database())).await;
                let (turn, base) = taken.map_err(|_| too_long())??;
                self.has_had_turn = true;
                (Some(turn), base)
            }
        };
        self.rests_on = ticket.as_ref().map(|it| it.change).or(self.rests_on);
        if let Some(session) = &mut self.stream.session {
            session.begin(pages, mode);
        }
        self.stream.transaction = Some(Transaction {
            turn,
            ticket,
            deadline: runtime::now() + limits.transaction_time,
        });
        match self.stream.transaction_id.clone() {
            Some(id) if mode == Mode::Write => self.refuse_used(id).await,
            _ => Ok(()),
        }
    }

    /// Fails if a transaction with this id has an outcome already.
    async fn refuse_used(&mut self, id: String) -> Result<(), SqlError> {
        let found = self.with_session(move |session, _| session.outcome(&id));
        let Some(committed) = found.await? else {
            return Ok(());
        };
        self.finish(None).await?;
        Err(match committed {
            true => SqlError::fatal(
                "ALREADY_COMMITTED",
                "a transaction with this id has committed",
            ),
            false => SqlError::fatal(
                "GIVEN_UP",
                "this transaction id was given up: take a new one",
            ),
        })
    }

    /// Runs a job in the open transaction. If SQLite has ended the transaction, this commits its
    /// changes, and waits until they are applied.
    async fn step<T: Send + 'static>(
        &mut self,
        job: impl FnOnce(&mut Session, &mut usize) -> Result<T, SqlError> + Send + 'static,
    ) -> Result<T, SqlError> {
        let id = self.stream.transaction_id.clone();
        let ran = self.with_session(move |session, room| {
            let result = job(session, room);
            if let Err(error) = &result
                && error.is_fatal
            {
                return Err(error.clone());
            }
            if !session.is_autocommit() {
                return Ok((result, None));
            }
            if let Some(id) = id
                && session.has_commit()?
            {
                session.record(&id, true)?;
            }
            Ok((result, Some(session.end()?)))
        });
        let (result, ended) = ran.await?;
        if let Some(layer) = ended {
            self.finish(layer).await?;
        }
        result
    }

    /// Runs a job of the session on another thread. Every error is fatal.
    async fn with_session<T: Send + 'static>(
        &mut self,
        job: impl FnOnce(&mut Session, &mut usize) -> Result<T, SqlError> + Send + 'static,
    ) -> Result<T, SqlError> {
        let open = self.stream.transaction.as_ref();
        let deadline = open.map_or(self.deadline, |open| open.deadline.min(self.deadline));
        if runtime::now() >= deadline {
            return Err(too_long());
        }
        let mut session = self.stream.session.take().ok_or_else(not_committed)?;
        let mut room = self.room;
        let mut running = Running(Some(session.interrupter()));
        let ran = self.engine.run(&self.stream.writer.name, move || {
            let result = job(&mut session, &mut room);
            (session, room, result)
        });
        let ran = runtime::timeout(deadline.since(runtime::now()), ran).await;
        let (session, room, result) = ran.map_err(|_| too_long())?;
        running.0.take();
        (self.stream.session, self.room) = (Some(session), room);
        result.map_err(SqlError::into_fatal)
    }

    /// Ends the open transaction with these changes, and waits until its results may be shown.
    async fn finish(&mut self, layer: Option<Layer>) -> Result<(), SqlError> {
        let Some(Transaction { turn, ticket, .. }) = self.stream.transaction.take() else {
            return Ok(());
        };
        // Without changes the turn is dropped here.
        let Some((turn, layer)) = turn.zip(layer) else {
            return honoured(ticket).await;
        };
        let ticket = turn.commit(layer)?;
        self.rests_on = Some(ticket.change);
        if let Err(error) = ticket.outcome().await {
            self.rests_on = None;
            return Err(error);
        }
        self.stream.transaction_id = None;
        self.commits += 1;
        self.engine.commits.increment();
        Ok(())
    }
}

/// Interrupts a statement when nobody waits for it any more.
struct Running(Option<Interrupter>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.iter().for_each(Interrupter::interrupt);
    }
}

/// Waits until the commits that a transaction has read are applied.
async fn honoured(ticket: Option<Ticket>) -> Result<(), SqlError> {
    match ticket {
        Some(ticket) => ticket.outcome().await.map_err(|_| not_committed()),
        None => Ok(()),
    }
}

fn too_long() -> SqlError {
    let why = "the transaction or its wait took too long, and it did not commit: see --sql-transaction-ms";
    SqlError::fatal("TRANSACTION_TIMEOUT", why)
}
