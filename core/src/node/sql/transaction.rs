//! The life of a transaction: its base, its turn, and its commit.
//!
//! A transaction gets a new base for each statement until SQLite has read from one. It takes the
//! turn for its first statement that writes. With a snapshot it does not wait, as in SQLite.
//!
//! A deposed leader has an old state. So a request shows nothing before it is *confirmed*: by a
//! read index, or by its own commit, which the state applies only on the newest version.

use std::sync::Arc;

use super::engine::not_committed;
use super::exchange::Exchange;
use super::service::{access, authorize, overloaded, unauthorized};
use super::writer::{Ticket, Turn};
use crate::runtime::{self, Instant};
use crate::sql::hrana::{Rows, Statement};
use crate::sql::script::{self, Intent};
use crate::sql::{Interrupter, Layer, Mode, Session, SqlError};
use crate::state::SqlView;

/// The memory of results, for each byte of their JSON.
pub(super) const VALUES_PER_BYTE: usize = 4;
/// So much memory of each stream does not count. The limits on streams and requests bound it.
const FREE_BYTES: usize = 2 << 20;

/// An open transaction.
pub(super) struct Transaction {
    turn: Option<Turn>,
    /// For the commits in its base that may be in flight.
    ticket: Option<Ticket>,
    /// The id of the last change in its base, while it has no turn.
    change: u64,
    /// Whether SQLite has read from the base.
    pub(super) has_snapshot: bool,
    /// Whether its `BEGIN` still has to run. Until then the stream needs no session.
    is_deferred: bool,
    is_read_only: bool,
    pub(super) deadline: Instant,
}

impl Transaction {
    pub(super) fn has_turn(&self) -> bool {
        self.turn.is_some()
    }
}

impl Exchange<'_> {
    /// Runs one statement.
    pub(super) async fn execute(&mut self, asked: Statement) -> Result<Rows, SqlError> {
        let sql = self.text(&asked.source)?;
        let intent = script::brief_intent(&sql);
        let begins = matches!(intent, Intent::Begin | Intent::BeginReadOnly);
        if begins && self.stream.transaction.is_none() && !asked.has_arguments() {
            let open = self.open();
            (open.is_deferred, open.is_read_only) = (true, intent == Intent::BeginReadOnly);
            return Ok(Rows::default());
        }
        let may_take_turn =
            self.mode == Mode::Write && !self.open().is_read_only && !self.stream.has_turn();
        // Without temporary tables these statements write to the database, unless they are wrong.
        let writes = matches!(intent, Intent::Change | Intent::BeginImmediate)
            && self.stream.portable.is_some();
        let (asked, floor, text) = (Arc::new(asked), self.floor, Arc::clone(&sql));
        let job =
            move |session: &mut Session, room: &mut usize| session.start(&sql, &asked, room, floor);
        if !(may_take_turn && writes && !self.open().has_snapshot) {
            self.read_newest().await?;
            match self.step(job.clone()).await {
                // The statement has not run.
                Err(error)
                    if may_take_turn && error.code == "SQLITE_READONLY" && !error.is_fatal => {}
                result => return result,
            }
        }
        if let Err(error) = self.take_turn().await {
            self.stream
                .session
                .iter()
                .for_each(|it| it.note_locked(&text));
            return Err(error);
        }
        self.step(job).await
    }

    /// The open transaction. A single statement gets one too.
    fn open(&mut self) -> &mut Transaction {
        self.stream.transaction.get_or_insert_with(|| Transaction {
            turn: None,
            ticket: None,
            change: 0,
            has_snapshot: false,
            is_deferred: false,
            is_read_only: false,
            deadline: runtime::now() + self.engine.limits.transaction_time,
        })
    }

    /// The database as this node has applied it.
    async fn view(&mut self) -> Result<Arc<SqlView>, SqlError> {
        match self.unused_view.take() {
            Some(view) => Ok(view),
            None => self.stream.writer.view().await,
        }
    }

    async fn session(&mut self) -> Result<&mut Session, SqlError> {
        if let Some(session) = self.stream.session.take() {
            return Ok(self.stream.session.insert(session));
        }
        let session = if let Some(spare) = self.streams.take_spare(self.seen.id) {
            spare
        } else {
            let (base, limits) = (self.view().await?, self.engine.limits);
            let share = Some(self.engine.scratch.share(self.seen.id, &limits));
            let opened = self.engine.run(&self.seen.name, move || {
                Session::open_with(base, limits, share)
            });
            opened.await.map_err(SqlError::into_fatal)?
        };
        self.has_new_session = true;
        Ok(self.stream.session.insert(session))
    }

    /// Gives a transaction without a snapshot the newest committed state.
    pub(super) async fn read_newest(&mut self) -> Result<(), SqlError> {
        if self.open().has_snapshot || self.stream.has_turn() {
            return Ok(());
        }
        self.confirm().await?;
        self.session().await?;
        let view = self.view().await?;
        self.open().change = view.database().change_id;
        self.session().await?.begin(view, Mode::Read);
        Ok(())
    }

    /// Lets the transaction write.
    pub(super) async fn take_turn(&mut self) -> Result<(), SqlError> {
        // The schema is read before the turn is taken, so that no writer waits for that.
        self.session().await?;
        self.unused_view = None;
        let (writer, has_snapshot) = (Arc::clone(&self.stream.writer), self.open().has_snapshot);
        if has_snapshot && writer.is_taken() {
            return Err(locked("SQLITE_BUSY", "another transaction writes"));
        }
        let (turn, base) = writer.take_turn(&self.seen).await?;
        if access(base.view.database(), self.caller).is_none() {
            return Err(unauthorized());
        }
        let change = base.ticket.as_ref().map(|it| it.change);
        self.rests_on = change.or(self.rests_on);
        if has_snapshot && self.open().change != change.unwrap_or(base.view.database().change_id) {
            drop(turn);
            // The client's next attempt has to see those commits.
            honoured(base.ticket).await?;
            return Err(locked(
                "SQLITE_BUSY_SNAPSHOT",
                "another transaction has committed since this one has read",
            ));
        }
        self.unconfirmed_lineage = (!self.is_confirmed).then(|| turn.lineage());
        self.session().await?.begin(base.pages, Mode::Write);
        let open = self.open();
        (open.turn, open.ticket) = (Some(turn), base.ticket);
        match self.stream.transaction_id.clone() {
            Some(id) => self.refuse_used(id).await,
            None => Ok(()),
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

    /// Makes sure that the token and the bases of this request were valid after its arrival.
    async fn confirm(&mut self) -> Result<(), SqlError> {
        if self.is_confirmed {
            return Ok(());
        }
        self.unused_view = None;
        self.engine.catch_up().await?;
        let (view, _) = authorize(self.engine, self.caller).await?;
        let is_lost = |lineage| !self.stream.writer.has_made(view.database(), lineage);
        if view.database().id != self.seen.id || self.unconfirmed_lineage.is_some_and(is_lost) {
            return Err(not_committed());
        }
        (self.seen, self.is_confirmed) = (view.database().clone(), true);
        self.unused_view = Some(view);
        Ok(())
    }

    /// Waits until the results so far may be shown.
    pub(super) async fn settle(&mut self) -> Result<(), SqlError> {
        let open = self.stream.transaction.as_mut();
        honoured(open.and_then(|open| open.ticket.take())).await?;
        self.confirm().await
    }

    /// Runs a job in the open transaction. If SQLite has ended the transaction, this commits its
    /// changes, and waits until they are applied.
    pub(super) async fn step<T: Send + 'static>(
        &mut self,
        job: impl FnOnce(&mut Session, &mut usize) -> Result<T, SqlError> + Send + 'static,
    ) -> Result<T, SqlError> {
        let id = self.stream.transaction_id.clone();
        let begins = std::mem::take(&mut self.open().is_deferred);
        let ran = self.with_session(move |session, room| {
            if begins {
                session.run("BEGIN", &Statement::default(), room)?;
            }
            let result = job(session, room);
            if let Err(error) = &result
                && error.is_fatal
            {
                return Err(error.clone());
            }
            let portable = session.portable()?;
            if !session.is_autocommit() || session.is_paused() {
                return Ok((result, portable, None));
            }
            if let Some(id) = id
                && session.has_commit()?
            {
                session.record(&id, true)?;
            }
            Ok((result, portable, Some(session.end()?)))
        });
        let (result, portable, ended) = ran.await?;
        self.stream.portable = portable;
        self.count_memory(self.whole_room - self.room)?;
        let has_snapshot = self.session().await?.has_snapshot();
        self.open().has_snapshot = has_snapshot;
        if let Some(layer) = ended {
            self.finish(layer).await?;
        } else if !has_snapshot && self.open().turn.take().is_some() {
            // The statement was wrong, and has locked nothing.
            self.settle().await?;
        }
        result
    }

    /// Counts the stream's cursor, and results of so many bytes, for the memory of its database.
    pub(super) fn count_memory(&mut self, json_bytes: usize) -> Result<(), SqlError> {
        let stream = &mut *self.stream;
        let paused = stream.session.as_ref().filter(|it| it.is_paused());
        let kept =
            paused.map_or(0, Session::heap_bytes) + stream.cursor.as_ref().map_or(0, |it| it.bytes);
        stream.memory = None;
        if let Some(bytes) = (kept + json_bytes * VALUES_PER_BYTE).checked_sub(FREE_BYTES) {
            let taken = self.engine.results.take(&stream.writer.holder, bytes);
            stream.memory = Some(taken.map_err(|_| overloaded())?);
        }
        Ok(())
    }

    /// Runs a job of the session on another thread. Every error is fatal.
    async fn with_session<T: Send + 'static>(
        &mut self,
        job: impl FnOnce(&mut Session, &mut usize) -> Result<T, SqlError> + Send + 'static,
    ) -> Result<T, SqlError> {
        let left = self.open().deadline.since(runtime::now());
        if left.is_zero() {
            return Err(too_long());
        }
        self.unused_view = None;
        let mut session = self.stream.session.take().ok_or_else(not_committed)?;
        let adopted = self
            .stream
            .portable
            .filter(|_| std::mem::take(&mut self.has_new_session));
        let (mut room, has_turn) = (self.room, self.stream.has_turn());
        let mut running = Running(Some(session.interrupter()));
        let ran = self
            .engine
            .run_as(&self.stream.writer.holder, has_turn, move || {
                let adopted = adopted.map_or(Ok(()), |state| session.adopt(&state));
                let result = adopted.and_then(|()| job(&mut session, &mut room));
                (session, room, result)
            });
        let (session, room, result) = runtime::timeout(left, ran).await.map_err(|_| too_long())?;
        running.0.take();
        (self.stream.session, self.room) = (Some(session), room);
        result.map_err(SqlError::into_fatal)
    }

    /// Ends the open transaction with these changes, and waits until its results may be shown.
    pub(super) async fn finish(&mut self, layer: Option<Layer>) -> Result<(), SqlError> {
        let Some(Transaction { turn, ticket, .. }) = self.stream.transaction.take() else {
            return Ok(());
        };
        // Without changes the turn is dropped here.
        let Some((turn, layer)) = turn.zip(layer) else {
            honoured(ticket).await?;
            return self.confirm().await;
        };
        let ticket = turn.commit(layer)?;
        (self.rests_on, self.tally.is_committing) = (Some(ticket.change), true);
        let outcome = ticket.outcome().await;
        self.tally.is_committing = false;
        if let Err(error) = outcome {
            self.rests_on = None;
            return Err(error);
        }
        (self.stream.transaction_id, self.is_confirmed) = (None, true);
        self.tally.commits += 1;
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

/// Libraries look for SQLite's words before they repeat a transaction.
fn locked(code: &'static str, why: &str) -> SqlError {
    SqlError::new(
        code,
        format!("database is locked: {why}. Roll back and repeat it, or use BEGIN IMMEDIATE"),
    )
}

pub(super) fn too_long() -> SqlError {
    let why = "the transaction or its wait took too long, and it did not commit: see --sql-transaction-ms";
    SqlError::fatal("TRANSACTION_TIMEOUT", why)
}
