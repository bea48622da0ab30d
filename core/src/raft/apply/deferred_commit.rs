//! Commands that are applied but not yet committed to SQLite, and how a reader comes to see them.
//!
//! A commit writes each page that it changed twice, and most puts change the same few pages: the
//! end of `history`, the counters. So the state is committed rarely, in the transaction that
//! [`Batch::hold`](crate::state::Batch::hold) keeps open, and a client gets its response as soon as
//! its command is applied. The client must find its own write when it reads next. So a short read
//! runs inside the transaction ([`State::range_held`]). A read of a past revision needs no commit
//! if the last one has that revision. Every other read calls [`DeferredCommit::commit`] first, so
//! no periodic task may read in that way.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::ids::Revision;
use crate::metrics::Histogram;
use crate::runtime::{self, Worker, watch};
use crate::state::{Feed, State, StateError};

/// The state is committed when nothing was applied for this long. An idle node thus has nothing
/// left to write.
const PAUSE: Duration = Duration::from_secs(2);
/// The longest time that applied commands stay uncommitted in SQLite. A hot page is written once
/// for all puts of this time. Under load the bound on held bytes comes first, and that bound limits
/// what a restart has to apply again.
const LONGEST: Duration = Duration::from_secs(30);
/// How often a state that changes frees its caches.
const CACHE_LIFE: Duration = Duration::from_secs(10);

/// The open transaction of the state, which readers do not see yet.
#[derive(Clone)]
pub struct DeferredCommit {
    state: Arc<Mutex<State>>,
    worker: Worker,
    status: Arc<Status>,
    feed: Feed,
    /// Counts held batches. It wakes the task that commits them after a [`PAUSE`].
    held: watch::Sender<u64>,
    commit_times: Arc<Histogram>,
}

/// The status of the transaction. It is changed under the state's lock.
struct Status {
    /// Whether a batch is held. It stays set when the commit has failed.
    holding: AtomicBool,
    /// A held batch could not be committed.
    lost: AtomicBool,
    revision: AtomicI64,
    highest_revision: AtomicI64,
    /// The weight of the held batches.
    weight: AtomicUsize,
}

impl DeferredCommit {
    /// Manages the open transaction of `state`, which is written on the thread `worker`.
    pub fn new(state: Arc<Mutex<State>>, worker: Worker) -> Self {
        let (revision, feed, commit_times) = {
            let state = state.lock();
            (state.revision().0, state.feed(), state.commit_times())
        };
        let status = Arc::new(Status {
            holding: AtomicBool::new(false),
            lost: AtomicBool::new(false),
            revision: AtomicI64::new(revision),
            highest_revision: AtomicI64::new(revision),
            weight: AtomicUsize::new(0),
        });
        let (held, seen) = watch::channel(0);
        // The tasks end when the last `DeferredCommit` is gone. They hold weak references, so they
        // do not keep the state open.
        drop(runtime::spawn(release_memory(
            Arc::downgrade(&state),
            seen.clone(),
        )));
        drop(runtime::spawn(commit_later(
            Arc::downgrade(&state),
            worker.clone(),
            Arc::clone(&status),
            seen,
            Arc::clone(&commit_times),
        )));
        Self {
            state,
            worker,
            status,
            feed,
            held,
            commit_times,
        }
    }

    /// Runs `job` on the state's worker, and notes whether it leaves something uncommitted.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut State) -> T + Send + 'static,
    ) -> T {
        let (state, status) = (Arc::clone(&self.state), Arc::clone(&self.status));
        let (result, has_grown) = self
            .worker
            .run(move || {
                let mut state = state.lock();
                let result = job(&mut state);
                (result, status.note(&state))
            })
            .await;
        self.note_held(has_grown);
        result
    }

    /// Runs a `job` that takes a few microseconds. It runs on the caller's thread, unless the
    /// worker thread is busy: a hand-over to the worker costs more than the job.
    pub async fn run_brief<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut State) -> T + Send + 'static,
    ) -> T {
        let ran = match self.state.try_lock() {
            Some(mut state) => Ok((job(&mut state), self.status.note(&state))),
            None => Err(job),
        };
        match ran {
            Ok((result, has_grown)) => {
                self.note_held(has_grown);
                result
            }
            Err(job) => self.run(job).await,
        }
    }

    fn note_held(&self, has_grown: bool) {
        if has_grown {
            self.held.send_if_modified(|held| {
                *held += 1;
                true
            });
        }
    }

    /// Commits everything that is applied, so that readers see it.
    ///
    /// # Errors
    /// When the commit fails. The state is unusable afterwards.
    pub async fn commit(&self) -> Result<(), StateError> {
        if !self.is_holding() {
            return Ok(());
        }
        let times = Arc::clone(&self.commit_times);
        self.run(move |state| commit_timed(state, &times)).await
    }

    /// The newest changes of the state.
    pub fn feed(&self) -> &Feed {
        &self.feed
    }

    /// Whether something is applied that is not committed.
    pub fn is_holding(&self) -> bool {
        self.status.holding.load(Ordering::SeqCst)
    }

    /// Whether a commit has failed, so that the state can do nothing more.
    pub fn is_lost(&self) -> bool {
        self.status.lost.load(Ordering::SeqCst)
    }

    /// The revision up to which commands are applied, committed or not.
    pub fn revision(&self) -> Revision {
        Revision(self.status.revision.load(Ordering::SeqCst))
    }

    /// The highest revision that was applied. Unlike [`Self::revision`], it does not fall when a
    /// commit fails.
    pub fn highest_revision(&self) -> Revision {
        Revision(self.status.highest_revision.load(Ordering::SeqCst))
    }

    /// The current revision, if `revision` is an earlier one that is not compacted.
    pub fn revision_after(&self, revision: i64) -> Option<Revision> {
        // In this order: the compacted revision only grows, so both held at the first load.
        let (current, compacted) = (self.revision(), self.feed.compacted());
        let past = compacted.0.max(1)..current.0;
        past.contains(&revision).then_some(current)
    }
}

impl Status {
    /// Copies the status from `state`, and returns whether more is held than before.
    fn note(&self, state: &State) -> bool {
        let (holding, lost) = (state.is_holding(), state.is_lost());
        let was_holding = self.holding.swap(holding || lost, Ordering::SeqCst);
        self.lost.store(lost, Ordering::SeqCst);
        self.revision.store(state.revision().0, Ordering::SeqCst);
        self.highest_revision
            .fetch_max(state.revision().0, Ordering::SeqCst);
        let weight_before = self.weight.swap(state.held_weight(), Ordering::SeqCst);
        holding && (!was_holding || weight_before != state.held_weight())
    }
}

/// The caches are sized for bursts. A slow stream of writes would fill them with unused data.
async fn release_memory(state: std::sync::Weak<Mutex<State>>, mut held: watch::Receiver<u64>) {
    let mut old = Revision(0);
    while held.changed().await.is_ok() {
        runtime::sleep(CACHE_LIFE).await;
        // A busy state needs its caches.
        if let Some(state) = state.upgrade()
            && let Some(state) = state.try_lock()
        {
            state.release_memory(std::mem::replace(&mut old, state.revision()));
        }
    }
}

async fn commit_later(
    state: std::sync::Weak<Mutex<State>>,
    worker: Worker,
    status: Arc<Status>,
    mut held: watch::Receiver<u64>,
    commit_times: Arc<Histogram>,
) {
    while held.changed().await.is_ok() {
        let latest = runtime::now() + LONGEST;
        loop {
            let before = *held.borrow();
            runtime::sleep(PAUSE).await;
            if *held.borrow() == before || runtime::now() >= latest {
                break;
            }
        }
        if !status.holding.load(Ordering::SeqCst) {
            continue;
        }
        let Some(state) = state.upgrade() else {
            return;
        };
        let (status, times) = (Arc::clone(&status), Arc::clone(&commit_times));
        let committed = worker.run(move || {
            let mut state = state.lock();
            let committed = commit_timed(&mut state, &times);
            status.note(&state);
            committed
        });
        if let Err(error) = committed.await {
            // The state is now marked as lost, which ends the Raft instance.
            tracing::error!(%error, "applied commands could not be committed to the database");
        }
    }
}

/// Commits what is held, and notes how long that took.
fn commit_timed(state: &mut State, times: &Histogram) -> Result<(), StateError> {
    if !state.is_holding() {
        return state.commit_held();
    }
    let began = runtime::now();
    let committed = state.commit_held();
    times.observe(runtime::now() - began);
    committed
}
