//! The write turn of a database, and the commits that share a log entry.
//!
//! One transaction at a time has the turn. It gives the turn up as soon as SQLite has committed on
//! its overlay, and the next one builds on those pages. One *group* of commits is in flight. The
//! later ones gather in a second group, which is proposed when the first is applied.
//!
//! So a transaction may read what is not committed yet. It gets a [`Ticket`] for that, and its
//! client sees nothing before the ticket is honoured.
//!
//! The turn is for progress, not for safety. If two nodes both give out a turn, the state refuses
//! the change that names an old version.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use super::engine::{Engine, not_committed};
use crate::event::Event;
use crate::proto::store::SqlDatabase;
use crate::runtime::{self, fault_point, watch};
use crate::sql::{Layer, Pages, SqlError, Stack, patch};
use crate::state::SqlView;
use crate::transport::Holder;

/// No transaction begins while the waiting group has more bytes of pages than this.
const GROUP_BYTES: u64 = 1 << 20;

/// Up to this many bytes of pages are compared on the thread that runs the node.
const BRIEF_BYTES: u64 = 32 << 10;

/// A group of several commits stays open for so long if so many writers wait. An entry costs all
/// nodes far more than a transaction. Postgres has `commit_delay` and `commit_siblings` for this.
const GATHERING: (Duration, usize) = (Duration::from_millis(2), 4);

type Outcome = Option<Result<(), SqlError>>;

/// The writers of one database on this node.
pub(super) struct Writer {
    engine: Arc<Engine>,
    pub(super) name: String,
    pub(super) database_id: u64,
    /// The database, as the pools know it.
    pub(super) holder: Holder,
    /// The lock is fair: writers get it in the order of their arrival.
    turn: Arc<tokio::sync::Mutex<()>>,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    /// The committed state below the groups. It exists while there is a group or a turn.
    view: Option<Arc<SqlView>>,
    flying: Option<Group>,
    waiting: Option<Group>,
    /// Rises when the groups are given up, and when another node has changed the database. A turn
    /// of an earlier lineage cannot commit.
    lineage: u64,
    /// The newest committed version of this lineage.
    version: u64,
    is_taken: bool,
    /// Counts the turns.
    turns: u64,
}

struct Group {
    id: u64,
    layer: Arc<Layer>,
    outcome: watch::Sender<Outcome>,
    commits: usize,
    /// Whether it takes further commits although it is the next to be proposed.
    is_gathering: bool,
}

/// Waits for the outcome of a group.
pub(super) struct Ticket {
    /// The id of the group's change.
    pub(super) change: u64,
    outcome: watch::Receiver<Outcome>,
}

/// The right to run the next transaction. Dropping it passes it on.
pub(super) struct Turn {
    writer: Arc<Writer>,
    lineage: u64,
    number: u64,
    _guard: OwnedMutexGuard<()>,
}

/// The state on which a transaction runs.
pub(super) struct Base {
    pub(super) pages: Arc<dyn Pages>,
    /// Its committed part.
    pub(super) view: Arc<SqlView>,
    /// For the rest.
    pub(super) ticket: Option<Ticket>,
}

impl Ticket {
    pub(super) async fn outcome(mut self) -> Result<(), SqlError> {
        let _ = self.outcome.wait_for(Option::is_some).await;
        let outcome = self.outcome.borrow().clone();
        // Only a node that stops drops a group without an outcome.
        let unknown = || SqlError::fatal(super::engine::OUTCOME_UNKNOWN, "the node stops");
        outcome.unwrap_or_else(|| Err(unknown()))
    }
}

impl Group {
    fn new(layer: Layer) -> Self {
        Self {
            id: runtime::random(),
            layer: Arc::new(layer),
            outcome: watch::channel(None).0,
            commits: 1,
            is_gathering: false,
        }
    }

    fn ticket(&self) -> Ticket {
        Ticket {
            change: self.id,
            outcome: self.outcome.subscribe(),
        }
    }

    fn end(self, outcome: Result<(), SqlError>) {
        // The group's clients may all be gone.
        let _ = self.outcome.send(Some(outcome));
    }
}

impl Queue {
    /// The view with both groups on top; `None` if nothing is in flight.
    ///
    /// # Errors
    /// When `seen` has a change of another node. The groups are then older than a state that was
    /// committed before the request.
    fn tip(&self, seen: &SqlDatabase) -> Result<Option<Base>, SqlError> {
        let (Some(view), Some(flying)) = (&self.view, &self.flying) else {
            return Ok(None);
        };
        if seen.version > view.database().version && seen.change_id != flying.id {
            return Err(not_committed());
        }
        let mut pages: Arc<dyn Pages> = view.clone();
        for group in std::iter::once(flying).chain(&self.waiting) {
            let layer = Arc::clone(&group.layer);
            pages = Arc::new(Stack {
                below: pages,
                layer,
            });
        }
        let newest = self.waiting.as_ref().unwrap_or(flying);
        Ok(Some(Base {
            pages,
            view: Arc::clone(view),
            ticket: Some(newest.ticket()),
        }))
    }

    /// Drops the view when nothing needs it, because it keeps old pages.
    fn release_view(&mut self) {
        if self.flying.is_none() && !self.is_taken {
            self.view = None;
        }
    }
}

impl Writer {
    pub(super) fn new(engine: Arc<Engine>, database: &SqlDatabase) -> Self {
        Self {
            engine,
            name: database.name.clone(),
            database_id: database.id,
            holder: Holder::User(database.name.as_str().into()),
            turn: Arc::default(),
            queue: Mutex::default(),
        }
    }

    /// The database as this node has applied it.
    pub(super) async fn view(&self) -> Result<Arc<SqlView>, SqlError> {
        self.engine.view_again(&self.name, self.database_id).await
    }

    /// Waits for the turn. Its base is not older than `seen`. The future may be dropped.
    pub(super) async fn take_turn(
        self: Arc<Self>,
        seen: &SqlDatabase,
    ) -> Result<(Turn, Base), SqlError> {
        let guard = Arc::clone(&self.turn).lock_owned().await;
        let full = {
            let queue = self.queue.lock();
            let waiting = queue.waiting.as_ref();
            let full = waiting.filter(|group| {
                group.layer.bytes()
                    > runtime::limit!("limit/page.bytes", GROUP_BYTES as usize) as u64
            });
            full.map(Group::ticket)
        };
        if let Some(full) = full {
            let _ = full.outcome().await;
        }
        let (lineage, number, tip) = {
            let mut queue = self.queue.lock();
            let tip = queue.tip(seen)?;
            queue.is_taken = true;
            queue.turns += 1;
            (queue.lineage, queue.turns, tip)
        };
        runtime::observe(|| Event::SqlTurnTaken {
            database: self.database_id,
            turn: number,
        });
        let mut turn = Turn {
            writer: Arc::clone(&self),
            lineage,
            number,
            _guard: guard,
        };
        if let Some(base) = tip {
            return Ok((turn, base));
        }
        // Only the holder of the turn can begin a group, so nothing is in flight meanwhile.
        let view = self.view().await?;
        let mut queue = self.queue.lock();
        queue.lineage += u64::from(queue.version != view.database().version);
        (turn.lineage, queue.version) = (queue.lineage, view.database().version);
        queue.view = Some(Arc::clone(&view));
        Ok((
            turn,
            Base {
                pages: view.clone(),
                view,
                ticket: None,
            },
        ))
    }

    /// Whether a transaction has the turn.
    pub(super) fn is_taken(&self) -> bool {
        self.turn.try_lock().is_err()
    }

    /// Whether only the commits of this node lead from a base of `lineage` to `database`. That base
    /// was then the newest state at some time after its turn began.
    pub(super) fn has_made(&self, database: &SqlDatabase, lineage: u64) -> bool {
        let queue = self.queue.lock();
        let is_flying = queue
            .flying
            .as_ref()
            .is_some_and(|it| it.id == database.change_id);
        queue.lineage == lineage && (database.version <= queue.version || is_flying)
    }

    /// Proposes group after group, until none waits.
    async fn fly(self: Arc<Self>, mut view: Arc<SqlView>, mut id: u64, mut layer: Arc<Layer>) {
        loop {
            let outcome = self.propose(view, id, layer).await;
            let after = match outcome.is_ok() {
                true => self.view().await.ok(),
                false => None,
            };
            let gathers = {
                let mut guard = self.queue.lock();
                let queue = &mut *guard;
                // The waiting group fits only if no other change has followed this one.
                queue.view = after.filter(|after| after.database().change_id == id);
                if let Some(landed) = queue.flying.take() {
                    landed.end(outcome);
                }
                if let Some(after) = &queue.view {
                    queue.version = after.database().version;
                } else {
                    queue.lineage += 1;
                    if let Some(waiting) = queue.waiting.take() {
                        waiting.end(Err(not_committed()));
                    }
                }
                queue.flying = queue.waiting.take();
                queue.release_view();
                let (Some(below), Some(next)) = (&queue.view, &mut queue.flying) else {
                    return;
                };
                (view, id) = (Arc::clone(below), next.id);
                // Each writer that waits for the turn has a reference to the lock.
                next.is_gathering = next.commits > 1 && Arc::strong_count(&self.turn) > GATHERING.1;
                next.is_gathering
            };
            if gathers {
                runtime::sleep(GATHERING.0).await;
            }
            let mut queue = self.queue.lock();
            let next = queue
                .flying
                .as_mut()
                .expect("only this task ends the group");
            (layer, next.is_gathering) = (Arc::clone(&next.layer), false);
        }
    }

    async fn propose(
        &self,
        view: Arc<SqlView>,
        id: u64,
        layer: Arc<Layer>,
    ) -> Result<(), SqlError> {
        let is_brief = layer.bytes() <= BRIEF_BYTES;
        let mut parts = patch::Parts::new(view.database(), layer, id);
        // One part at a time, so that SQL takes little memory and little of the room for proposals.
        loop {
            let view = Arc::clone(&view);
            let compare = move || parts.next(&*view).map(|part| (part, parts));
            let part;
            (part, parts) = match is_brief {
                true => compare()?,
                false => runtime::blocking(compare).await?,
            };
            let is_last = !part.more;
            fault_point!("buggify/sql.part-made");
            self.engine.propose_part(&self.name, part).await?;
            if is_last {
                return Ok(());
            }
        }
    }
}

impl Turn {
    /// For [`Writer::has_made`].
    pub(super) fn lineage(&self) -> u64 {
        self.lineage
    }

    /// Adds the changes of the transaction to a group, and passes the turn on.
    ///
    /// # Errors
    /// When the base of the transaction was given up.
    pub(super) fn commit(self, layer: Layer) -> Result<Ticket, SqlError> {
        runtime::observe(|| Event::SqlTurnUsed {
            database: self.writer.database_id,
            turn: self.number,
        });
        let mut queue = self.writer.queue.lock();
        let view = queue.view.clone().filter(|_| queue.lineage == self.lineage);
        let view = view.ok_or_else(not_committed)?;
        let Queue {
            waiting, flying, ..
        } = &mut *queue;
        let gathering = flying
            .as_mut()
            .filter(|it| it.is_gathering && it.layer.bytes() <= GROUP_BYTES);
        if let Some(group) = waiting.as_mut().or(gathering) {
            Arc::make_mut(&mut group.layer).absorb(layer);
            group.commits += 1;
            return Ok(group.ticket());
        }
        let group = Group::new(layer);
        let ticket = group.ticket();
        if queue.flying.is_some() {
            queue.waiting = Some(group);
        } else {
            let flight = Arc::clone(&self.writer).fly(view, group.id, Arc::clone(&group.layer));
            queue.flying = Some(group);
            drop(queue);
            drop(runtime::spawn(flight));
        }
        Ok(ticket)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut queue = self.writer.queue.lock();
        queue.is_taken = false;
        queue.release_view();
    }
}
