//! What SQL needs of the replica: views, proposals, and a share of the processor.

use std::sync::Arc;

use super::credit::{Credit, Spent};
use crate::metrics::Counter;
use crate::node::guards::sql_guard::SqlGuard;
use crate::proto::store::command::Body;
use crate::proto::store::sql_command::Action;
use crate::proto::store::{SqlChange, SqlCommand, SqlDatabase};
use crate::raft::proposer::ProposeError;
use crate::raft::replica::Replica;
use crate::runtime::{self, fails};
use crate::sql::{Limits, Scratch, SqlError, store};
use crate::state::reader_pool::Readers;
use crate::state::{Rejection, Response, SqlView, StateError};
use crate::transport::{Holder, Pool};

/// The pool of statements that run at once on a node. One database gets half of it, and each
/// gets at least one thread.
const STATEMENTS: usize = 4;
/// The pool of memory for large results and paused statements, in largest responses.
const RESPONSES: usize = 8;
/// A database is small while it has this fraction of the limit for all of them.
const SMALL_FRACTION: u64 = 16;

/// The code of the only error after which a transaction may have committed.
pub(super) const OUTCOME_UNKNOWN: &str = "OUTCOME_UNKNOWN";

/// The replica as SQL uses it. All its errors are fatal.
pub(super) struct Engine {
    pub(super) replica: Arc<Replica>,
    pub(super) limits: Limits,
    pub(super) scratch: Scratch,
    credit: Arc<Credit>,
    /// The transactions with changes that this node has committed.
    pub(super) commits: Counter,
    /// The memory of large results and paused statements.
    pub(super) results: Pool,
    slots: Pool,
    /// One further thread for each database, so that its writer waits for no reader.
    writer_slots: Pool,
    /// Each database writes one large response at a time.
    pub(super) encoders: Pool,
    /// The large responses that are on their way to other members.
    pub(super) unsent: Pool,
}

impl Engine {
    pub(super) fn new(replica: Arc<Replica>, limits: Limits, guard: &Arc<SqlGuard>) -> Self {
        let largest = limits.response_bytes.max(Limits::default().response_bytes)
            * super::transaction::VALUES_PER_BYTE;
        Self {
            credit: Credit::new(Arc::clone(&replica), Arc::clone(guard)),
            replica,
            limits,
            scratch: guard.scratch.clone(),
            commits: Counter::default(),
            results: Pool::new(RESPONSES * largest, 2 * largest),
            slots: Pool::new(STATEMENTS, 1),
            writer_slots: Pool::new(0, 1),
            encoders: Pool::new(0, 1),
            unsent: Pool::new(0, RESPONSES / 2),
        }
    }

    /// Waits until this node has applied everything that was committed before the call.
    pub(super) async fn catch_up(&self) -> Result<(), SqlError> {
        match self.replica.read_index() {
            Some(read_index) if read_index.pass().await.is_ok() => Ok(()),
            _ => Err(SqlError::unavailable("no quorum of the cluster responds")),
        }
    }

    /// Readers whose views see everything that this node has told a client.
    async fn readers(&self) -> Result<Arc<Readers>, SqlError> {
        let behind = || SqlError::unavailable("this node has not caught up");
        self.replica.local_barrier(0).await.map_err(|_| behind())?;
        self.replica.sql_readers().await.ok_or_else(behind)
    }

    /// All databases, as [`Self::readers`] see them.
    pub(super) async fn databases(&self) -> Result<Vec<SqlDatabase>, SqlError> {
        let (readers, mvcc) = (self.readers().await?, self.replica.databases().sql());
        let all = readers.with(|it| mvcc.databases(it.connection()).map_err(StateError::from));
        all.map_err(SqlError::unavailable)
    }

    /// The database of this name, as [`Self::readers`] see it.
    pub(super) async fn view(&self, name: &str) -> Result<Option<Arc<SqlView>>, SqlError> {
        let view = SqlView::open(&self.readers().await?, name);
        Ok(view.map_err(SqlError::unavailable)?.map(Arc::new))
    }

    /// As [`Self::view`], for a database that is known by its id too.
    pub(super) async fn view_again(&self, name: &str, id: u64) -> Result<Arc<SqlView>, SqlError> {
        let view = self.view(name).await?;
        view.filter(|view| view.database().id == id)
            .ok_or_else(|| SqlError::fatal("REFUSED", "the database was dropped"))
    }

    /// Runs a job for the database `name` on a thread for blocking jobs. The job keeps its slot
    /// until it ends, also when its client is gone.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        name: &str,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        self.run_as(&Holder::User(name.into()), false, job).await
    }

    /// As [`Self::run`], for a transaction with or without the turn.
    pub(super) async fn run_as<T: Send + 'static>(
        &self,
        database: &Holder,
        has_turn: bool,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let slots = if has_turn {
            &self.writer_slots
        } else {
            &self.slots
        };
        let slot = slots.turn(database).await;
        // Backpressure: the job waits while the database's large responses are queued.
        drop(self.unsent.turn(database).await);
        drop(self.encoders.turn(database).await);
        runtime::blocking(move || {
            let _slot = slot;
            job()
        })
        .await
    }

    /// Brings a command into the log, and waits until it is applied. It is never sent twice.
    pub(super) async fn propose(&self, name: &str, action: Action) -> Result<(), SqlError> {
        let _spent = Box::pin(self.make_room(name, &action)).await?;
        self.send(name, action).await
    }

    /// Waits until all members can apply a command without harm to the keys.
    async fn make_room(&self, name: &str, action: &Action) -> Result<Option<Spent<'_>>, SqlError> {
        let Some(database) = self.view(name).await?.map(|view| view.database().clone()) else {
            return Ok(None);
        };
        let part = match action {
            Action::Change(part) => part,
            // Nothing may keep a token from being revoked.
            Action::Token(_) => {
                let _ = self.clear_staged(&database).await;
                return Ok(None);
            }
            _ => return Ok(None),
        };
        if part.part == 0 && part.base == database.version {
            self.clear_staged(&database).await?;
        }
        let mut grown = None;
        if part.pages > database.pages {
            let pages = |it: &SqlDatabase| {
                if it.id == database.id {
                    part.pages
                } else {
                    it.pages
                }
            };
            let all: u64 = self
                .databases()
                .await?
                .iter()
                .map(pages)
                .map(store::stored_bytes)
                .sum();
            // Small databases may exceed the limit by half, so that no large one takes all room.
            grown =
                Some((store::stored_bytes(part.pages) * SMALL_FRACTION).clamp(all / 3 * 2, all));
        }
        let spent = self.credit.spend(part, grown).await;
        if spent.is_err() && part.part > 0 {
            let _given_up_later = self.abandon(&database).await;
        }
        spent.map(Some)
    }

    /// As [`Self::propose`], for a command that needs no room.
    pub(super) async fn send(&self, name: &str, action: Action) -> Result<(), SqlError> {
        let command = Body::Sql(SqlCommand {
            database: name.to_owned(),
            action: Some(action),
        });
        let response = if fails!("buggify/sql.not-proposed") {
            Err(ProposeError::Overloaded)
        } else if fails!("buggify/sql.proposal-timed-out") {
            let replica = Arc::clone(&self.replica);
            runtime::spawn_detached(Box::pin(async move {
                let _ = replica.command(command).await;
            }));
            Err(ProposeError::Unknown)
        } else {
            Box::pin(self.replica.command(command)).await
        };
        match response {
            Ok(Response::Rejected(why @ Rejection::SqlOutdated)) => Err(SqlError::unavailable(why)),
            Ok(Response::Rejected(why)) => Err(SqlError::fatal("REFUSED", why)),
            Ok(_) => Ok(()),
            Err(ProposeError::Unknown) => Err(SqlError::fatal(
                OUTCOME_UNKNOWN,
                "the leader was lost or is slow: the transaction may or may not commit",
            )),
            Err(why) => Err(SqlError::unavailable(why)),
        }
    }

    /// Proposes one part of a change. Only the last part can have an unknown outcome.
    pub(super) async fn propose_part(&self, name: &str, part: SqlChange) -> Result<(), SqlError> {
        let is_last = !part.more;
        match self.propose(name, Action::Change(part)).await {
            Err(error) if error.code == OUTCOME_UNKNOWN && !is_last => Err(not_committed()),
            outcome => outcome,
        }
    }
}

/// The error of a transaction whose leader, or whose base, was lost before it was proposed.
pub(super) fn not_committed() -> SqlError {
    SqlError::unavailable("the leader was lost or is slow, and the transaction did not commit")
}
