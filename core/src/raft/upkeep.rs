//! Maintenance that keeps the databases of a running replica small.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::instance::{CurrentInstance, Instance};
use super::log::full_disk::Defragmenter;
use super::log::size::{FreeSpace, cut};
use super::types::LogId;
use crate::runtime;
use crate::state::{State, Sweep, Usage};

/// How many versions of keys one step of the sweep after a compaction examines.
const SWEEP: u32 = 1_000;
/// The longest pause between two steps of a sweep of SQL.
const LONGEST_PAUSE: Duration = Duration::from_millis(5);

/// Removes from log and state what is no longer needed.
pub struct Upkeep {
    instance: Arc<CurrentInstance>,
}

impl Upkeep {
    pub(super) fn new(instance: Arc<CurrentInstance>) -> Self {
        Self { instance }
    }

    /// Deletes history behind the compacted revision, in small steps between other writes, until
    /// none is left.
    ///
    /// # Errors
    /// When the state is not open or cannot be written.
    pub async fn sweep(&self) -> io::Result<()> {
        loop {
            let Some(deferred) = self.instance.with(|instance| instance.deferred.clone()) else {
                return Err(io::Error::other("the state is not open"));
            };
            let step = deferred.run(|state| {
                state.compact_step(runtime::limit!("limit/page.keys", SWEEP as usize) as u32)
            });
            match step.await.map_err(io::Error::other)? {
                Sweep::Done => return Ok(()),
                // Let the writes that came meanwhile go first.
                Sweep::More => runtime::sleep(Duration::from_millis(1)).await,
                Sweep::Pinned => runtime::sleep(Duration::from_millis(500)).await,
            }
        }
    }

    /// Deletes the pages of SQL that no reader needs, in half of the time of the state's thread.
    ///
    /// # Errors
    /// When the state is not open or cannot be written.
    pub async fn sweep_sql(&self) -> io::Result<crate::sql::Sweep> {
        let mut sweep = crate::sql::Sweep::default();
        loop {
            let (deferred, began) = (self.instance.with(|it| it.deferred.clone()), runtime::now());
            let deferred = deferred.ok_or_else(|| io::Error::other("the state is not open"))?;
            let more;
            (more, sweep) = deferred
                .run(move |state| (state.sweep_sql(&mut sweep), sweep))
                .await;
            drop(deferred);
            if !more.map_err(io::Error::other)? {
                return Ok(sweep);
            }
            runtime::sleep((runtime::now() - began).min(LONGEST_PAUSE)).await;
        }
    }

    /// The space that the state uses. `None` while it is not open or cannot be read.
    pub async fn usage(&self) -> Option<Usage> {
        let deferred = self.instance.with(|instance| instance.deferred.clone())?;
        deferred.run(State::usage).await.ok()
    }

    /// Gives unused space of log and state back to the file system, while Raft runs.
    #[must_use]
    pub fn defragmenter(&self) -> Option<Defragmenter> {
        self.instance.with(|instance| Defragmenter {
            log: instance.log.clone(),
            state: instance.deferred.clone(),
        })
    }

    /// Takes one step to bring the log within its limit of bytes: triggers a snapshot, or purges
    /// what the last snapshot covers. It does nothing for a log that is short enough. It does not
    /// wait for what it triggers, so the caller must call it periodically.
    ///
    /// openraft postpones a purge while it sends the same entries to a follower.
    pub async fn shorten_log(&self, room: FreeSpace) {
        let excess =
            |instance: &Instance| Some((instance.log.excess(room)?, instance.raft.clone()));
        let Some((excess, raft)) = self.instance.with(excess).flatten() else {
            return;
        };
        let cut = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow();
            let index = |id: Option<LogId>| id.map(|id| id.index);
            cut(
                Some(excess),
                index(metrics.last_applied),
                index(metrics.snapshot),
                index(metrics.purged),
            )
        };
        // An instance that has ended has nothing to shorten.
        if let Some(upto) = cut.purge {
            tracing::debug!(upto, "the log has many bytes: its beginning is purged");
            drop(raft.trigger().purge_log(upto).await);
        }
        if cut.snapshot {
            drop(raft.trigger().snapshot().await);
        }
    }

    /// The approximate bytes of the log's entries, while Raft runs.
    #[must_use]
    pub fn log_bytes(&self) -> Option<u64> {
        self.instance.with(|instance| instance.log.bytes())
    }
}
