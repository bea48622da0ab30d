//! The log under openraft's traits.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};

use futures_util::stream::{Stream, try_unfold};
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use tokio::sync::oneshot;

use super::Log;
use super::memory::Job;
use crate::raft::types::{Entry, LogId, Types, Vote};

/// One read for replication, or ahead of the state machine, returns at most this many bytes.
pub(super) const READ_BYTES: usize = 1 << 20;

fn plain(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

/// A range that is read piece by piece.
struct Pieces {
    log: Log,
    rest: Range<u64>,
    read: std::vec::IntoIter<Entry>,
    began: bool,
}

impl Pieces {
    async fn next(mut self) -> io::Result<Option<(Entry, Self)>> {
        if self.read.len() == 0 && self.rest.start < self.rest.end {
            self.read = self
                .log
                .read(
                    self.rest.clone(),
                    crate::runtime::limit!("limit/log.read-bytes", READ_BYTES),
                )
                .await?
                .into_iter();
        }
        let Some(entry) = self.read.next() else {
            return Ok(None);
        };
        // The first entry may be missing because it was purged. No entry may be missing between two
        // pieces.
        let index = entry.log_id.index;
        if self.began && index != self.rest.start {
            let expected = self.rest.start;
            return Err(io::Error::other(format!(
                "log entry {index} came where {expected} was expected"
            )));
        }
        self.began = true;
        self.rest.start = index.saturating_add(1);
        Ok(Some((entry, self)))
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<B: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: B,
    ) -> Result<Vec<Entry>, io::Error> {
        self.read(plain(&range), usize::MAX).await
    }

    /// Reads the entries to apply in pieces. Everything that a follower missed may be committed at
    /// once, and may not fit in memory.
    async fn entries_stream<B: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: B,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend {
        let pieces = Pieces {
            log: self.clone(),
            rest: plain(&range),
            read: Vec::new().into_iter(),
            began: false,
        };
        Box::pin(try_unfold(pieces, Pieces::next))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.vote())
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        let most = crate::runtime::limit!("limit/log.read-bytes", READ_BYTES);
        let mut entries = self.read(start..end, most).await?;
        // When a mended follower reports its empty log, openraft may purge entries that its old
        // stream still asks for. That stream takes no entries for a heartbeat, but fails at a gap.
        if entries
            .first()
            .is_some_and(|first| first.log_id.index > start.max(1))
        {
            entries.clear();
        }
        Ok(entries)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let memory = self.memory();
        Ok(LogState {
            last_purged_log_id: memory.purged,
            last_log_id: memory.last,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let (done, response) = oneshot::channel();
        self.push(|memory| {
            memory.set_vote(*vote);
            Job::Vote { vote: *vote, done }
        })?;
        response.await.map_err(io::Error::other)?
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.memory().set_committed(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.memory().committed)
    }

    async fn append<I>(&mut self, entries: I, done: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        if entries.is_empty() {
            done.io_completed(Ok(()));
            return Ok(());
        }
        self.push(|memory| memory.append(entries, done))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let (done, response) = oneshot::channel();
        self.push(|memory| memory.truncate(last, done))?;
        response.await.map_err(io::Error::other)?
    }

    async fn purge(&mut self, to: LogId) -> Result<(), io::Error> {
        self.push(|memory| memory.purge(to))
    }
}
