//! A running Raft instance, and the one place where a replica keeps it.
//!
//! An IO error ends an openraft instance for good. A replica then starts another one over the same
//! files, which must not be open anywhere. So callers look the instance up at each use, and keep no
//! handle that holds the stores open.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::{Mutex, MutexGuard};

use super::apply::deferred_commit::DeferredCommit;
use super::apply::state_machine::Progress;
use super::convert;
use super::integrity::own_digest::OwnDigest;
use super::local_barrier::LocalBarrier;
use super::log::Log;
use super::proposer::Proposer;
use super::read_index::ReadIndex;
use super::stores::cause_of;
use super::types::{Metrics, NodeRaft, term_of};
use crate::event::Event;
use crate::proto::{peer, store};
use crate::runtime;
use crate::state::{State, StateError};
use crate::storage::sqlite::Databases;

/// A Raft instance and what belongs to it.
#[derive(Clone)]
pub(super) struct Instance {
    pub(super) raft: NodeRaft,
    pub(super) log: Log,
    pub(super) state: Arc<Mutex<State>>,
    pub(super) deferred: DeferredCommit,
    pub(super) proposer: Proposer,
    pub(super) read_index: ReadIndex,
    pub(super) local_barrier: LocalBarrier,
    pub(super) progress: Progress,
    pub(super) own_digest: OwnDigest,
    /// The index that this instance must apply before it serves reads. It is the higher of the
    /// stored commit index and the last index that an earlier instance in this process applied.
    pub(super) recovered: u64,
}

impl Instance {
    /// Whether the state again holds everything that a client may have read from an earlier
    /// instance.
    pub(super) fn has_recovered(&self) -> bool {
        *self.progress.applied.borrow() >= self.recovered
    }

    /// Adds what openraft and the log know to this node's report.
    pub(super) fn report(&self, report: &mut peer::ReportResponse) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        report.term = metrics.current_term;
        report.leader = metrics.current_leader.map_or(0, |leader| leader.0);
        report.applied = metrics.last_applied.as_ref().map(convert::log_id_out);
        drop(metrics);
        report.last = self.log.last().as_ref().map(|id| store::LogId {
            term: term_of(id),
            index: id.index,
        });
        report.last_sync_micros =
            u64::try_from(self.log.last_sync().as_micros()).unwrap_or(u64::MAX);
    }
}

/// The instance of a replica, while one runs.
pub(super) struct CurrentInstance(Mutex<Option<Instance>>);

impl CurrentInstance {
    pub(super) fn none() -> Arc<Self> {
        Arc::new(Self(Mutex::new(None)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Option<Instance>> {
        self.0.lock()
    }

    /// Looks at the instance, if one runs.
    pub(super) fn with<T>(&self, look: impl FnOnce(&Instance) -> T) -> Option<T> {
        self.lock().as_ref().map(look)
    }

    /// The handle of openraft, while it runs.
    pub(super) fn raft(&self) -> Option<NodeRaft> {
        self.with(|instance| instance.raft.clone())
    }

    /// The handle of openraft, once the rollback check has passed.
    pub(super) fn checked_raft(&self) -> Option<NodeRaft> {
        let checked = |instance: &Instance| {
            let may_vote = instance.log.may_vote();
            may_vote.then(|| instance.raft.clone())
        };
        self.with(checked).flatten()
    }

    /// Why the instance ended by itself, or can do no more than follow its leader.
    pub(super) fn ended(&self, databases: &Databases) -> Option<String> {
        let fatal = self.raft().map(|raft| end_of(&raft));
        let stores = || databases.ended();
        let lost = || {
            let lost = self.with(|instance| instance.deferred.is_lost());
            lost.unwrap_or_default()
                .then(|| StateError::Lost.to_string())
        };
        fatal.and_then(|fatal| fatal.or_else(stores).or_else(lost))
    }

    /// The metrics that openraft publishes, while it runs.
    pub(super) fn metrics(&self) -> Option<Metrics> {
        self.with(|instance| instance.raft.metrics().borrow().clone())
    }

    /// Waits until the instance has applied again what an earlier one knew to be committed.
    ///
    /// # Errors
    /// When the entries are not applied within `timeout`.
    pub(super) async fn wait_recovered(&self, timeout: Duration) -> io::Result<()> {
        let waits = self.with(|instance| {
            let reached = instance.has_recovered();
            (!reached).then(|| (instance.recovered, instance.progress.applied.clone()))
        });
        // While Raft is being started again, readers see what they saw before.
        let Some((recovered, mut applied)) = waits.flatten() else {
            return Ok(());
        };
        runtime::observe(|| Event::Recovered {
            path: "read waited for what was committed before",
        });
        let reached = applied.wait_for(|applied| *applied >= recovered);
        match runtime::timeout(timeout, reached).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(io::Error::other("what was committed is not applied yet")),
        }
    }
}

/// Why openraft ended, if it did. After a panic openraft reports no error; only its metrics channel
/// closes.
fn end_of(raft: &NodeRaft) -> Option<String> {
    let mut metrics = raft.metrics();
    let state = metrics.borrow_and_update().running_state.clone();
    match state {
        Err(error) => Some(cause_of(error)),
        Ok(()) => match metrics.changed().now_or_never() {
            Some(Err(_)) => Some("raft has panicked; the reason is in the log".to_owned()),
            Some(Ok(())) | None => None,
        },
    }
}
