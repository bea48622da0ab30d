//! The part of the log that is in memory: its newest entries, its ends, the vote, and the queue of
//! what is yet to be written.

use std::collections::BTreeMap;
use std::io;
use std::mem::take;
use std::ops::Range;

use openraft::storage::IOFlushed;
use prost::Message as _;
use tokio::sync::oneshot;

use super::segments::{Contents, PeerPosition, Piggyback, Step};
use super::size::LogSize;
use crate::event::Event;
use crate::ids::NodeId;
use crate::raft::invariants::{Positions, StateProgress};
use crate::raft::rollback::divergence::OwnLog;
use crate::raft::types::{Entry, LogId, Types, Vote, term_of};
use crate::runtime::Instant;

/// The most bytes of durable entries that stay in memory. Followers that keep up read them next.
const TAIL_BYTES: usize = 4 << 20;
/// The most appends whose durable entries stay. A busy log has large appends, and keeps more.
const TAIL_APPENDS: Sequence = 512;

/// Numbers the appends. An index can recur after a truncation, but a sequence number cannot.
type Sequence = u64;

pub(super) struct Memory {
    /// Entries that are not durable yet, and durable ones up to [`TAIL_BYTES`], each with the
    /// append that brought it.
    tail: BTreeMap<u64, (Sequence, Entry)>,
    tail_bytes: usize,
    /// Counts all entries, in memory or not.
    pub(super) size: LogSize,
    pub(super) vote: Option<Vote>,
    pub(super) last: Option<LogId>,
    pub(super) purged: Option<LogId>,
    pub(super) committed: Option<LogId>,
    pub(super) peer_positions: BTreeMap<NodeId, PeerPosition>,
    piggyback: Piggyback,
    pub(super) queue: Vec<Job>,
    /// When the oldest waiting job was queued, or when the last write ended if that was later. None
    /// while no job waits.
    pub(super) waits_since: Option<Instant>,
    sequence: Sequence,
    durable: Sequence,
    /// Whether the writer has taken a batch that is not on the disk yet.
    is_writing: bool,
    /// Why nothing can be written any more.
    pub(super) broken: Option<String>,
    /// The replica has dropped the log, so nothing more is queued.
    pub(super) closed: bool,
    /// The state that this log belongs to. None where no replica uses the log.
    state: Option<StateProgress>,
    /// Whether a vote may be saved. False from the start of a replica to its rollback check.
    pub(super) may_vote: bool,
    /// The term in which the rollback check lets this node vote for nobody.
    pub(super) forgone: Option<u64>,
}

/// A step in the queue and whom to tell when it is durable.
pub(super) enum Job {
    Append {
        sequence: Sequence,
        /// The term of the entry before them.
        after: u64,
        entries: Vec<Entry>,
        done: IOFlushed<Types>,
    },
    Vote {
        vote: Vote,
        done: oneshot::Sender<io::Result<()>>,
    },
    Truncate {
        from: u64,
        done: oneshot::Sender<io::Result<()>>,
    },
    Purge {
        to: LogId,
    },
    /// Gives spare segments back to the file system.
    GiveBack {
        done: oneshot::Sender<io::Result<()>>,
    },
    /// Writes only the [`Piggyback`], which would otherwise wait for the next write.
    Piggyback {
        done: oneshot::Sender<io::Result<()>>,
    },
}

impl Job {
    pub(super) fn step(&self) -> Option<Step> {
        Some(match self {
            Self::Append { entries, .. } => Step::Append(entries.clone()),
            Self::Vote { vote, .. } => Step::Vote(*vote),
            Self::Truncate { from, .. } => Step::TruncateFrom(*from),
            Self::Purge { to } => Step::PurgeTo(*to),
            Self::GiveBack { .. } => Step::GiveBack,
            Self::Piggyback { .. } => return None,
        })
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Append { entries, .. } => {
                entries.iter().map(|entry| entry.payload.weight()).sum()
            }
            _ => 0,
        }
    }

    pub(super) fn event(&self) -> Option<Event> {
        Some(match self {
            Self::Append { after, entries, .. } => Event::LogFlushed {
                last: pair(&entries.last()?.log_id),
                after: *after,
                entries: entries
                    .iter()
                    .map(|entry| (term_of(&entry.log_id), checksum(entry)))
                    .collect(),
            },
            Self::Vote { vote, .. } => Event::VoteSaved {
                term: vote.leader_id.term,
                node: vote.leader_id.voted_for.0,
                committed: vote.committed,
            },
            Self::Truncate { .. } | Self::GiveBack { .. } | Self::Piggyback { .. } => return None,
            Self::Purge { to } => Event::LogPurged { to: pair(to) },
        })
    }

    pub(super) fn complete(self, outcome: io::Result<()>) {
        match self {
            Self::Append { done, .. } => done.io_completed(outcome),
            // The caller may be gone with its Raft instance.
            Self::Vote { done, .. }
            | Self::Truncate { done, .. }
            | Self::GiveBack { done }
            | Self::Piggyback { done } => {
                drop(done.send(outcome));
            }
            Self::Purge { .. } => {}
        }
    }
}

/// Covers all that an entry carries, for a simulator to compare.
fn checksum(entry: &Entry) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    if let Some(command) = &entry.payload.command {
        hasher.update(command);
    }
    if let Some(membership) = &entry.payload.membership {
        hasher.update(&crate::raft::convert::membership_out(membership).encode_to_vec());
    }
    hasher.finalize()
}

pub(super) fn pair(id: &LogId) -> (u64, u64) {
    (term_of(id), id.index)
}

impl Memory {
    pub(super) fn new(contents: Contents) -> Self {
        let first = contents.purged.map_or(0, |id| id.index + 1);
        let size = contents
            .last
            .map(|last| LogSize::found(first, last.index, contents.bytes));
        Self {
            tail: BTreeMap::new(),
            tail_bytes: 0,
            size: size.unwrap_or_default(),
            vote: contents.vote,
            last: contents.last,
            purged: contents.purged,
            committed: contents.committed,
            peer_positions: contents.peer_positions.into_iter().collect(),
            piggyback: Piggyback::default(),
            queue: Vec::new(),
            waits_since: None,
            sequence: 0,
            durable: 0,
            is_writing: false,
            broken: None,
            closed: false,
            state: None,
            may_vote: true,
            forgone: None,
        }
    }

    pub(super) fn enforce_invariants(&mut self, state: StateProgress) {
        self.state = Some(state);
        self.may_vote = false;
        self.check_invariants();
    }

    /// Checks the positions of the log against those of the state.
    ///
    /// # Panics
    /// When an invariant is broken.
    pub(super) fn check_invariants(&self) {
        let Some(state) = &self.state else {
            return;
        };
        let (installed, applied, durable_point) = state.get();
        // The state found at the start, or an installed snapshot, counts for the entries that it
        // covers. The stored committed id lags after a restart, and the log is purged up to a
        // snapshot only after the install.
        Positions {
            purged: self.purged,
            durable_point,
            applied,
            committed: self.committed.max(installed),
            last: self.last.max(installed),
        }
        .check();
    }

    /// The vote and the committed id. `None` before the first vote.
    pub(super) fn own_log(&self) -> Option<OwnLog> {
        // After a restart or a snapshot the state may be ahead of the committed id.
        let applied = self.state.as_ref().and_then(|state| state.get().1);
        Some(OwnLog {
            vote: self.vote?,
            committed: self.committed.max(applied),
        })
    }

    /// Keeps `vote`, which is yet to be written.
    ///
    /// # Panics
    /// When the term falls, or the rollback check has not passed. The node may have voted in that
    /// term before.
    pub(super) fn set_vote(&mut self, vote: Vote) {
        assert!(
            self.may_vote || self.forgone == Some(vote.leader_id.term),
            "a vote before the rollback check: {vote}, while the log holds {:?}",
            self.vote
        );
        let term = self.vote.map_or(0, |held| held.leader_id.term);
        assert!(
            term <= vote.leader_id.term,
            "the term only grows: {vote} after {term}"
        );
        self.vote = Some(vote);
    }

    pub(super) fn set_committed(&mut self, committed: Option<LogId>) {
        self.committed = committed;
        self.piggyback.committed = committed;
        self.check_invariants();
    }

    pub(super) fn remember(&mut self, node: NodeId, position: PeerPosition) {
        if self.peer_positions.get(&node) < Some(&position) {
            self.peer_positions.insert(node, position);
            self.piggyback.set(node, position);
        }
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        if self.peer_positions.remove(&node).is_some() {
            self.piggyback.set(node, PeerPosition::default());
        }
    }

    /// Splits `range`. Returns the bounds of the part that must be read from disk, and the entries
    /// after it that are in memory.
    pub(super) fn find(&self, range: Range<u64>, max_bytes: usize) -> (u64, u64, Vec<Entry>) {
        let from = range.start.max(self.purged.map_or(0, |id| id.index + 1));
        let end = range.end.min(self.last.map_or(0, |id| id.index + 1));
        if from >= end {
            return (from, from, Vec::new());
        }
        let mut bytes = 0;
        let in_memory = self.tail.range(from..end).map(|(_, (_, entry))| entry);
        let entries: Vec<Entry> = in_memory
            .take_while(|entry| {
                let fits = bytes == 0 || bytes < max_bytes;
                bytes += entry.payload.weight();
                fits
            })
            .cloned()
            .collect();
        (
            from,
            entries.first().map_or(end, |entry| entry.log_id.index),
            entries,
        )
    }

    /// Whether the entry at `index`, which is in the log, is on the disk.
    pub(super) fn is_durable(&self, index: u64) -> bool {
        self.tail
            .get(&index)
            .is_none_or(|(sequence, _)| *sequence <= self.durable)
    }

    pub(super) fn durable_end(&self) -> Option<LogId> {
        let pending = self.tail.iter().rev();
        let pending = pending.take_while(|(_, (sequence, _))| *sequence > self.durable);
        let Some((first, _)) = pending.last() else {
            return self.last;
        };
        let before = self.tail.range(..first).next_back();
        before.map(|(_, (_, entry))| entry.log_id)
    }

    /// Checks that a read of `range` returned its first entry. The whole range was on the disk when
    /// the read began, so a missing first entry is lost and must not be skipped.
    pub(super) fn check_begins(&self, range: Range<u64>, first: Option<&Entry>) -> io::Result<()> {
        // Meanwhile some may have been purged, and others truncated and written anew. A log need
        // not have the entry 0.
        let begins = range.start.max(self.purged.map_or(1, |id| id.index + 1));
        let ends = range.end.min(self.last.map_or(0, |id| id.index + 1));
        let there = first.is_some_and(|entry| entry.log_id.index <= begins);
        if begins >= ends || there || self.tail.contains_key(&begins) {
            return Ok(());
        }
        Err(io::Error::other(format!("log entry {begins} is missing")))
    }

    pub(super) fn append(&mut self, entries: Vec<Entry>, done: IOFlushed<Types>) -> Job {
        self.sequence += 1;
        let after = self.last.as_ref().map_or(0, term_of);
        for entry in &entries {
            let index = entry.log_id.index;
            assert!(
                self.last.is_none_or(|last| last.index + 1 == index),
                "the log has no holes: {index} after {:?}",
                self.last
            );
            self.tail_bytes += entry.payload.weight();
            self.size.add(index, entry.payload.weight());
            self.last = Some(entry.log_id);
            self.tail.insert(index, (self.sequence, entry.clone()));
        }
        Job::Append {
            sequence: self.sequence,
            after,
            entries,
            done,
        }
    }

    pub(super) fn truncate(
        &mut self,
        last: Option<LogId>,
        done: oneshot::Sender<io::Result<()>>,
    ) -> Job {
        let from = last.map_or(0, |id| id.index + 1);
        let gone = self.tail.split_off(&from);
        self.tail_bytes -= gone
            .values()
            .map(|(_, entry)| entry.payload.weight())
            .sum::<usize>();
        self.size.truncate_from(from);
        // Truncating beyond the end removes nothing.
        self.last = self.last.min(last);
        Job::Truncate { from, done }
    }

    pub(super) fn purge(&mut self, to: LogId) -> Job {
        assert!(
            self.purged <= Some(to),
            "the purged id only grows: {to} after {:?}",
            self.purged
        );
        let kept = self.tail.split_off(&(to.index + 1));
        self.tail_bytes = kept.values().map(|(_, entry)| entry.payload.weight()).sum();
        self.tail = kept;
        self.size.purge_to(to.index);
        self.purged = Some(to);
        // An installed snapshot may cover more than the log has. The log then continues after the
        // snapshot.
        self.last = self.last.max(Some(to));
        Job::Purge { to }
    }

    /// Takes all that waits to be written, if something does.
    pub(super) fn take_queue(&mut self) -> Option<(Vec<Job>, Piggyback)> {
        if self.queue.is_empty() {
            return None;
        }
        assert!(!self.is_writing, "one batch is in flight at a time");
        self.is_writing = true;
        let jobs = take(&mut self.queue);
        Some((jobs, take(&mut self.piggyback)))
    }

    /// Notes that `jobs` are on the disk, where they take `bytes`.
    pub(super) fn note_written(&mut self, jobs: &[Job], bytes: u64) {
        assert!(self.is_writing, "only a batch that was taken is written");
        self.is_writing = false;
        let counted: usize = jobs.iter().map(Job::bytes).sum();
        self.size.pad(bytes.saturating_sub(counted as u64));
        let sequences = jobs.iter().filter_map(|job| match job {
            Job::Append { sequence, .. } => Some(*sequence),
            _ => None,
        });
        for sequence in sequences {
            assert_eq!(
                sequence,
                self.durable + 1,
                "appends become durable in order"
            );
            self.durable = sequence;
        }
        self.trim();
    }

    /// Drops durable entries from memory beyond the bound, oldest first.
    fn trim(&mut self) {
        let most = crate::runtime::limit!("limit/log.tail-bytes", TAIL_BYTES);
        while let Some(oldest) = self.tail.first_entry()
            && let Some(age) = self.durable.checked_sub(oldest.get().0)
            && (self.tail_bytes > most || age >= TAIL_APPENDS)
        {
            self.tail_bytes -= oldest.remove().1.payload.weight();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{Payload, log_id};
    use crate::state::Applied;

    fn entry(index: u64) -> Entry {
        Entry {
            log_id: log_id(1, index),
            payload: Payload::default(),
        }
    }

    /// A log of the entries up to 20, all of them on the disk, purged up to 10 or not at all.
    fn memory(purged: Option<u64>) -> Memory {
        Memory::new(Contents {
            dropped: None,
            vote: None,
            last: Some(log_id(1, 20)),
            purged: purged.map(|index| log_id(1, index)),
            committed: None,
            peer_positions: Vec::new(),
            bytes: 0,
        })
    }

    #[test]
    fn entry_that_is_gone_from_the_disk_is_not_passed_over() {
        let purged = memory(Some(10));
        let check = |range, first: Option<u64>| {
            purged
                .check_begins(range, first.map(entry).as_ref())
                .is_ok()
        };
        assert!(check(11..15, Some(11)));
        assert!(!check(11..15, Some(12)) && !check(11..15, None));
        // An entry that was purged meanwhile is no loss.
        assert!(check(5..15, Some(11)) && check(5..11, None));
        assert!(!check(5..15, Some(13)));
        // The same holds for what was truncated.
        assert!(check(21..25, None));

        assert_eq!(purged.durable_end(), Some(log_id(1, 20)));
        let mut writing = memory(Some(10));
        for index in 19..23 {
            let sequence = if index < 21 { 0 } else { 1 };
            writing.tail.insert(index, (sequence, entry(index)));
        }
        writing.last = Some(log_id(1, 22));
        assert_eq!(writing.durable_end(), Some(log_id(1, 20)));
        writing.durable = 1;
        assert_eq!(writing.durable_end(), Some(log_id(1, 22)));

        let whole = memory(None);
        assert!(whole.check_begins(0..5, Some(&entry(0))).is_ok());
        assert!(whole.check_begins(0..5, Some(&entry(1))).is_ok());
        assert!(whole.check_begins(0..5, Some(&entry(2))).is_err());
    }

    fn applied(index: u64) -> Applied {
        Applied {
            log_id: Some(crate::raft::convert::log_id_out(&log_id(1, index))),
            membership: None,
        }
    }

    /// The log of a state that was found at entry 12, and nothing is known to be committed.
    fn enforced() -> (Memory, StateProgress) {
        let state = StateProgress::found(applied(12));
        let mut memory = memory(Some(10));
        memory.enforce_invariants(state.clone());
        (memory, state)
    }

    #[test]
    fn every_legal_step_keeps_the_order_of_log_and_state() {
        let (mut memory, state) = enforced();
        memory.set_committed(Some(log_id(1, 15)));
        state.note_applied(log_id(1, 15));
        memory.check_invariants();
        state.note_durable(applied(15));
        memory.purge(log_id(1, 15));
        memory.check_invariants();
        // An uncommitted end is replaced.
        memory.truncate(Some(log_id(1, 16)), oneshot::channel().0);
        memory.check_invariants();
        // A snapshot far behind the end of the log is installed, and the log purged up to it.
        state.note_installed(applied(90));
        memory.check_invariants();
        memory.purge(log_id(1, 90));
        memory.check_invariants();
        assert_eq!(memory.last, Some(log_id(1, 90)));
    }

    #[test]
    #[should_panic(expected = "purged ≤ durable point")]
    fn purging_what_the_state_may_lose_ends_the_instance() {
        let (mut memory, state) = enforced();
        memory.set_committed(Some(log_id(1, 15)));
        state.note_applied(log_id(1, 15));
        memory.purge(log_id(1, 15));
        memory.check_invariants();
    }

    #[test]
    #[should_panic(expected = "committed ≤ last")]
    fn truncating_what_is_committed_ends_the_instance() {
        let (mut memory, _state) = enforced();
        memory.set_committed(Some(log_id(1, 15)));
        memory.truncate(Some(log_id(1, 14)), oneshot::channel().0);
        memory.check_invariants();
    }

    #[test]
    #[should_panic(expected = "applied ≤ committed")]
    fn applying_what_is_not_committed_ends_the_instance() {
        let (memory, state) = enforced();
        state.note_applied(log_id(1, 13));
        memory.check_invariants();
    }

    #[test]
    #[should_panic(expected = "a vote before the rollback check")]
    fn vote_before_the_rollback_check_ends_the_instance() {
        let (mut memory, _state) = enforced();
        memory.set_vote(Vote::new(2, NodeId(1)));
    }
}
