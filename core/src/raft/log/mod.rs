//! openraft's log store: one ordered queue, with one write and one fsync per batch.
//!
//! openraft pipelines. It calls `append` about once for each write and goes on before the entries
//! are durable. So `append` only puts the entries into memory, where readers find them at once, and
//! into a queue. One task takes the whole queue, writes it as one batch, and completes the
//! callbacks after the fsync. The next queue fills meanwhile: that is the group commit, and it
//! grows with the load.
//!
//! * Vote, append, truncate and purge are one serial order. A vote and a truncation are durable
//!   before their call returns.
//! * The committed id and the positions of peers go with the next write. They never cause an fsync
//!   of their own.
//! * Reads hide entries that were purged or truncated but are still on the disk.
//! * Any error is final for this Raft instance. After a failed fsync it is unknown which pages are
//!   on the disk, so the store refuses everything that follows.
//!
//! | file | what it holds |
//! |---|---|
//! | `storage.rs` | openraft's traits |
//! | `memory.rs` | what is known without the disk, and the queue |
//! | `writer.rs` | the task that writes |
//! | `segments/` | the log on disk; synchronous |
//! | `size.rs` | the bytes of the log, and where it is cut |
//! | `full_disk.rs` | writes that a nearly full disk still takes, and how it gets space back |

pub mod full_disk;
mod memory;
pub mod segments;
pub mod size;
mod storage;
mod writer;

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};

use self::memory::{Job, Memory, pair};
use self::segments::{PeerPosition, SegmentLog, SegmentReader};
use self::size::FreeSpace;
use self::writer::write_queue;
use super::invariants::StateProgress;
use super::rollback::check::NOBODY;
use super::rollback::divergence::{Outline, OwnLog};
use super::rollback::fence::Fence;
use super::types::{Entry, LogId, Vote, term_of};
use crate::event::Event;
use crate::ids::NodeId;
use crate::metrics::{Counter, Histogram};
use crate::runtime::{self, watch};
use crate::storage::file_names::LOG_HEAD;
use crate::storage::sqlite::{DatabaseError, Databases, OpenMode};

/// The log of a node. Clones share it. When the last one is dropped, the writer ends after what is
/// queued.
#[derive(Clone)]
pub struct Log {
    handle: Arc<Handle>,
}

/// Closes the log when the last [`Log`] is dropped. The writer holds [`LogShared`] only.
struct Handle {
    shared: Arc<LogShared>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.memory().closed = true;
        self.shared.queued.notify_one();
    }
}

/// Shared by the log's clones and its writer.
struct LogShared {
    me: NodeId,
    memory: Mutex<Memory>,
    reader: SegmentReader,
    dropped: Option<segments::DroppedBatch>,
    /// Wakes the writer.
    queued: Notify,
    /// Changes after each write.
    flushed: watch::Sender<()>,
    sync_micros: AtomicU64,
    /// The shorter of the last two writes.
    usual_sync_micros: AtomicU64,
    sync_times: Arc<Histogram>,
    /// The term of the last leader whose vote was written, and how many leaders there were.
    led_term: AtomicU64,
    leaders: Counter,
    unwritten: Arc<AtomicUsize>,
}

impl LogShared {
    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock()
    }
}

fn failed(reason: &str) -> io::Error {
    io::Error::other(format!("the log cannot be written: {reason}"))
}

impl Log {
    /// Opens the log of the node `me` and starts its writer.
    ///
    /// # Errors
    /// When the log cannot be opened or is damaged.
    pub async fn open(
        databases: &Databases,
        mode: OpenMode,
        me: NodeId,
    ) -> Result<Self, DatabaseError> {
        let place = databases.clone();
        let open = move || SegmentLog::open(runtime::disk(), &place, mode, me);
        let (segment_log, contents) = runtime::blocking(open).await?;
        runtime::observe(|| Event::LogOpened {
            node: me.0,
            vote: contents.vote.map(|vote| {
                (
                    vote.leader_id.term,
                    vote.leader_id.voted_for.0,
                    vote.committed,
                )
            }),
            last: contents.last.as_ref().map(pair),
        });
        let shared = Arc::new(LogShared {
            me,
            dropped: contents.dropped,
            memory: Mutex::new(Memory::new(contents)),
            reader: segment_log.reader(),
            queued: Notify::new(),
            flushed: watch::channel(()).0,
            sync_micros: AtomicU64::new(0),
            usual_sync_micros: AtomicU64::new(0),
            sync_times: databases.commit_times(LOG_HEAD),
            led_term: AtomicU64::new(0),
            leaders: Counter::default(),
            unwritten: Arc::default(),
        });
        drop(runtime::spawn(write_queue(
            Arc::clone(&shared),
            segment_log,
        )));
        Ok(Self {
            handle: Arc::new(Handle { shared }),
        })
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.handle.shared.memory()
    }

    /// Checks each later change of the log against `state`, and forbids saving a vote until
    /// [`Self::allow_votes`] is called.
    ///
    /// A log without a replica has no such checks: openraft's test suite applies entries that are
    /// in no log.
    pub(super) fn enforce_invariants(&self, state: StateProgress) {
        self.memory().enforce_invariants(state);
    }

    /// Checks the log against the state, after something was applied.
    ///
    /// # Panics
    /// When an invariant is broken.
    pub(super) fn check_invariants(&self) {
        self.memory().check_invariants();
    }

    /// The rollback check has passed: this instance may vote.
    pub(super) fn allow_votes(&self) {
        self.memory().may_vote = true;
    }

    /// Lets this instance vote for nobody in `term`, before the rollback check has passed.
    pub(super) fn forgo_votes(&self, term: u64) {
        self.memory().forgone = Some(term);
    }

    /// Whether this instance may vote.
    #[must_use]
    pub fn may_vote(&self) -> bool {
        self.memory().may_vote
    }

    /// Begins a check of the files.
    pub(super) fn scan(&self) -> segments::LogScan {
        self.handle.shared.reader.scan()
    }

    /// The batch that was left out when the log was opened.
    pub(super) fn dropped(&self) -> Option<segments::DroppedBatch> {
        self.handle.shared.dropped
    }

    /// The last log id.
    #[must_use]
    pub fn last(&self) -> Option<LogId> {
        self.memory().last
    }

    /// The entry up to which the log was purged.
    #[must_use]
    pub fn purged(&self) -> Option<LogId> {
        self.memory().purged
    }

    /// The last entry that may be purged, if the log exceeds its limit of bytes.
    #[must_use]
    pub fn excess(&self, room: FreeSpace) -> Option<u64> {
        self.memory().size.excess(room)
    }

    /// The approximate bytes of the log's entries.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.memory().size.bytes()
    }

    /// The last entry that is on the disk. None when this is not known.
    #[must_use]
    pub fn durable(&self) -> Option<LogId> {
        self.memory().durable_end()
    }

    /// The last id known to be committed. It may be stale.
    #[must_use]
    pub fn committed(&self) -> Option<LogId> {
        self.memory().committed
    }

    /// The vote and the committed id at one moment. `None` before the first vote.
    pub(super) fn own_log(&self) -> Option<OwnLog> {
        self.memory().own_log()
    }

    /// The vote.
    #[must_use]
    pub fn vote(&self) -> Option<Vote> {
        self.memory().vote
    }

    /// How long the last write with its fsync took.
    #[must_use]
    pub fn last_sync(&self) -> Duration {
        Duration::from_micros(self.handle.shared.sync_micros.load(Ordering::Relaxed))
    }

    /// How long the shorter of the last two writes took.
    pub(super) fn usual_sync(&self) -> Duration {
        Duration::from_micros(self.handle.shared.usual_sync_micros.load(Ordering::Relaxed))
    }

    /// How long the disk has finished no write although writes are waiting. Zero if no write waits.
    #[must_use]
    pub fn stalled_for(&self) -> Duration {
        let since = self.memory().waits_since;
        since.map_or(Duration::ZERO, |since| runtime::now() - since)
    }

    /// How many leaders this log has followed since it was opened.
    #[must_use]
    pub fn leaders_seen(&self) -> u64 {
        self.handle.shared.leaders.get()
    }

    /// A live counter of the bytes of entries that wait for the disk. These entries pile up in
    /// memory while the disk stalls.
    #[must_use]
    pub fn unwritten(&self) -> Arc<AtomicUsize> {
        Arc::clone(&self.handle.shared.unwritten)
    }

    /// Why nothing can be written, if so.
    #[must_use]
    pub fn broken(&self) -> Option<String> {
        self.memory().broken.clone()
    }

    /// The position that `node` acknowledged last.
    #[must_use]
    pub fn peer_position(&self, node: NodeId) -> Option<PeerPosition> {
        self.memory().peer_positions.get(&node).copied()
    }

    /// The fence with which this log has begun. It is stored as the position of no node.
    #[must_use]
    pub fn fence(&self) -> Fence {
        Fence(self.peer_position(NOBODY).unwrap_or_default().last)
    }

    /// The outline of the newest terms up to the entry `last`, by a bisection for each term.
    ///
    /// # Errors
    /// When an entry cannot be read, or is purged meanwhile.
    pub(super) async fn outline(&self, last: LogId) -> io::Result<Outline> {
        const MOST_TERMS: usize = 32;
        let (purged, mut base, mut term_ends) = (self.purged(), Some(last), Vec::new());
        while let Some(end) = base.filter(|_| base > purged && term_ends.len() < MOST_TERMS) {
            term_ends.push(end);
            base = purged;
            let mut unknown = purged.map_or(0, |id| id.index + 1)..end.index;
            while !unknown.is_empty() {
                let middle = unknown.start.midpoint(unknown.end);
                match self.read(middle..middle + 1, 1).await?.first() {
                    Some(entry) if term_of(&entry.log_id) == term_of(&end) => unknown.end = middle,
                    Some(entry) => (base, unknown.start) = (Some(entry.log_id), middle + 1),
                    None if middle == 0 => unknown.start = 1,
                    None => return Err(io::Error::other("the log was purged meanwhile")),
                }
            }
        }
        Ok(Outline { term_ends, base })
    }

    /// Remembers that `node` acknowledged `position`. The next write takes it to the disk.
    pub fn remember(&self, node: NodeId, position: PeerPosition) {
        self.memory().remember(node, position);
    }

    /// Forgets what `node` acknowledged. That node has deleted its log on purpose and would start
    /// again with an empty one.
    pub fn forget(&self, node: NodeId) {
        self.memory().forget(node);
    }

    /// Waits for all that is queued, and writes the committed id and the positions of peers.
    ///
    /// An orderly shutdown thus loses no position that could reveal a peer's rollback, and no
    /// segment is still being recycled when the log is opened again.
    ///
    /// # Errors
    /// When the log cannot be written any more.
    pub async fn flush(&self) -> io::Result<()> {
        let (done, response) = oneshot::channel();
        self.push(|_| Job::Piggyback { done })?;
        response.await.map_err(io::Error::other)?
    }

    /// Gives the segments that wait to be recycled back to the file system.
    ///
    /// # Errors
    /// When the log cannot be written any more.
    pub async fn give_back(&self) -> io::Result<()> {
        let (done, response) = oneshot::channel();
        self.push(|_| Job::GiveBack { done })?;
        response.await.map_err(io::Error::other)?
    }

    /// Waits until the entry at `index`, which is in the log, is durable here.
    ///
    /// openraft applies what a majority has. The state machine waits for this node's own log too,
    /// so that the state never holds an entry which the log could lose in a crash.
    ///
    /// # Errors
    /// When the log cannot be written any more.
    pub async fn wait_durable(&self, index: u64) -> io::Result<()> {
        let mut flushed = self.handle.shared.flushed.subscribe();
        loop {
            {
                let memory = self.memory();
                if memory.is_durable(index) {
                    return Ok(());
                }
                if let Some(reason) = &memory.broken {
                    return Err(failed(reason));
                }
            }
            flushed
                .changed()
                .await
                .map_err(|watch::Closed| failed("its writer is gone"))?;
        }
    }

    fn push(&self, change: impl FnOnce(&mut Memory) -> Job) -> io::Result<()> {
        let mut memory = self.memory();
        if let Some(reason) = &memory.broken {
            return Err(failed(reason));
        }
        let job = change(&mut memory);
        memory.check_invariants();
        let shared = &self.handle.shared;
        shared.unwritten.fetch_add(job.bytes(), Ordering::Relaxed);
        memory.queue.push(job);
        memory.waits_since.get_or_insert_with(runtime::now);
        drop(memory);
        self.handle.shared.queued.notify_one();
        Ok(())
    }

    async fn read(&self, range: Range<u64>, max_bytes: usize) -> io::Result<Vec<Entry>> {
        let (from, to, tail) = self.memory().find(range, max_bytes);
        if from >= to {
            return Ok(tail);
        }
        let shared = Arc::clone(&self.handle.shared);
        let mut entries = runtime::blocking(move || shared.reader.read(from..to, max_bytes))
            .await
            .map_err(io::Error::other)?;
        self.memory().check_begins(from..to, entries.first())?;
        // If the read from disk stopped at `max_bytes`, the tail is not contiguous with it. A log
        // that starts after `from` has no entries on disk in this range.
        if entries
            .last()
            .is_none_or(|last| last.log_id.index + 1 == to)
        {
            entries.extend(tail);
        }
        Ok(entries)
    }
}

#[cfg(test)]
mod tests;
