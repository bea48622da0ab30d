//! What a node does when a start drops the last batch of its log.
//!
//! Nobody can tell whether that batch was torn, or was acknowledged and damaged later. With other
//! voters, the rollback check decides. The only voter skips as many revisions as the batch can have
//! made, so that no revision ever names two states:
//!
//! 1. It writes that number to `log.dropped`, before a write of the log covers the batch.
//! 2. It takes no command until it leads and has committed the skip.
//! 3. It writes another batch, so that the skip is not in the last one, and removes the file.
//!
//! A crash before the removal repeats the skip, which does no harm.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message as _;

use super::log::Log;
use super::proposer::Paused;
use super::rpc::peers::Peers;
use super::types::{NodeRaft, Proposal};
use crate::event::Event;
use crate::metrics::Counter;
use crate::proto::store::SkipRevisions;
use crate::proto::store::command::Body;
use crate::runtime::{self, Access, Instant};
use crate::state::command;
use crate::storage::file_names::{LOG_DROPPED, LogFile};
use crate::storage::sqlite::DatabaseError;

/// The status shows a dropped batch for this long.
const SHOWN_FOR: Duration = Duration::from_secs(24 * 3600);
/// The most revisions that are skipped. No batch has so many entries.
const MOST_SKIPPED: u32 = 2_000_000;

/// The batches that the Raft instances of this process have dropped.
pub struct DroppedBatches {
    file: PathBuf,
    peers: Arc<Peers>,
    count: Counter,
    last: Mutex<Option<Instant>>,
    /// The revisions that have yet to be skipped. A full disk may have no room for the file.
    owed: Mutex<u32>,
}

impl DroppedBatches {
    pub(super) fn new(directory: &Path, peers: Arc<Peers>) -> Arc<Self> {
        Arc::new(Self {
            file: directory.join(LOG_DROPPED),
            peers,
            count: Counter::default(),
            last: Mutex::default(),
            owed: Mutex::default(),
        })
    }

    /// How many batches were dropped.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.count.get()
    }

    /// Whether a batch was dropped within the last day.
    #[must_use]
    pub fn is_recent(&self) -> bool {
        self.last
            .lock()
            .is_some_and(|at| runtime::now() - at < SHOWN_FOR)
    }

    /// Step 1, for a log that was just opened. Returns whether [`Self::skip`] has to follow.
    pub(super) fn note(&self, log: &Log) -> Result<bool, DatabaseError> {
        let failed = |source| DatabaseError::Io {
            file: self.file.display().to_string(),
            source,
        };
        let stored = runtime::disk().read(&self.file).map_err(failed)?;
        let stored = stored.map(|text| {
            String::from_utf8_lossy(&text)
                .parse()
                .unwrap_or(MOST_SKIPPED)
        });
        if let Some(batch) = log.dropped() {
            tracing::warn!(
                file = LogFile::Segment(batch.segment).name(),
                byte = batch.offset,
                after_entry = log.last().map(|id| id.index),
                "the last batch of the log is torn or damaged, and was dropped"
            );
            runtime::observe(|| Event::Recovered {
                path: "last batch dropped",
            });
        }
        if log.dropped().is_some() || stored.is_some() && self.count() == 0 {
            self.count.increment();
            *self.last.lock() = Some(runtime::now());
        }
        let is_alone = self.peers.view().voters() == [self.peers.identity().node].into();
        let lost = log
            .dropped()
            .filter(|_| is_alone)
            .map(|batch| batch.most_entries);
        // No revision was made since an earlier batch that is still owed, so the larger one counts.
        let mut owed = self.owed.lock();
        *owed = lost.max(stored).unwrap_or(0).clamp(*owed, MOST_SKIPPED);
        if *owed > stored.unwrap_or(0)
            && let Err(error) =
                runtime::disk().write(&self.file, owed.to_string().as_bytes(), Access::Private)
            && error.kind() != io::ErrorKind::StorageFull
        {
            return Err(failed(error));
        }
        Ok(*owed > 0)
    }

    /// Steps 2 and 3. If Raft ends meanwhile, the next instance begins them anew.
    pub(super) async fn skip(
        self: Arc<Self>,
        raft: NodeRaft,
        log: Log,
        _commands: Paused,
    ) -> Option<()> {
        let (count, me) = (*self.owed.lock(), self.peers.identity().node);
        let skip = command(Body::SkipRevisions(SkipRevisions { count }));
        loop {
            raft.metrics()
                .wait_for(|it| it.current_leader.is_some() || it.running_state.is_err())
                .await
                .ok()?;
            let view = self.peers.view();
            let mut others = view
                .members
                .values()
                .filter(|row| row.id != me.0 && !row.spare_only);
            if raft
                .current_leader()
                .await
                .is_some_and(|leader| leader != me)
                || others.any(|row| row.feature_level < skip.feature_level)
            {
                tracing::warn!(
                    "no revision is skipped: another member leads, or runs an older version"
                );
                break;
            }

            match raft
                .client_write(Proposal(skip.encode_to_vec().into()))
                .await
            {
                Ok(_) => {
                    tracing::warn!(count, "the revisions of the dropped batch were skipped");
                    break;
                }
                Err(error) if error.fatal().is_some() => return None,
                Err(_) => runtime::sleep(self.peers.pace().timing().floor()).await,
            }
        }
        log.flush().await.ok()?;
        *self.owed.lock() = 0;
        runtime::disk().remove(&self.file).ok()
    }
}
