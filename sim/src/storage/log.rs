//! The model of the log: a batch counts wholly or not at all, and for good once it is acknowledged.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use quorate::ids::NodeId;
use quorate::raft::log::segments::{PeerPosition, Piggyback, SegmentLog, Step};
use quorate::raft::types::{Entry, LogId, Payload, Vote, log_id};
use quorate::runtime::Disk as _;
use quorate::storage::sqlite::{DatabaseError, OpenMode};
use rand::RngExt as _;

use super::history::{End, History, Model, demand};
use crate::disk::{DiskFaults, Rate};

/// Everything that a log holds.
#[derive(Clone, Default, PartialEq)]
struct Content {
    vote: Option<Vote>,
    purged: Option<LogId>,
    committed: Option<LogId>,
    entries: Vec<Entry>,
    peers: BTreeMap<NodeId, PeerPosition>,
}

impl Content {
    fn last(&self) -> Option<LogId> {
        self.entries
            .last()
            .map(|entry| entry.log_id)
            .or(self.purged)
    }

    fn next(&self) -> u64 {
        self.last().map_or(0, |id| id.index + 1)
    }

    /// Draws a step in `term` whose entries have less than `most` bytes, and applies it.
    fn step(&mut self, term: u64, most: usize, history: &mut History<'_>) -> Step {
        let (next, count, rng) = (self.next(), self.entries.len(), &mut history.rng);
        let open = self
            .entries
            .iter()
            .filter(|it| Some(it.log_id) > self.committed)
            .count();
        let (name, step) = match rng.random_range(0..40) {
            0..5 => {
                let mut vote = Vote::new(term, NodeId(rng.random_range(1..4)));
                vote.committed = rng.random();
                ("vote", Step::Vote(*self.vote.insert(vote)))
            }
            5..9 if open > 0 => {
                let gone = rng.random_range(1..=open);
                self.entries.truncate(count - gone);
                ("truncation", Step::TruncateFrom(next - gone as u64))
            }
            9..12 if count > 0 => {
                let last = rng.random_range(0..count);
                let id = self.entries[last].log_id;
                self.entries.drain(..=last);
                ("purge", Step::PurgeTo(*self.purged.insert(id)))
            }
            12 => {
                self.entries.clear();
                let id = log_id(term, next + rng.random_range(0..5));
                (
                    "purge beyond the end",
                    Step::PurgeTo(*self.purged.insert(id)),
                )
            }
            13 => ("giving back", Step::GiveBack),
            _ => {
                let most = if rng.random_bool(0.02) {
                    most * 20
                } else {
                    most
                };
                for index in next..next + rng.random_range(1..4) {
                    let command = Some(vec![rng.random(); rng.random_range(0..most)].into());
                    let payload = Payload {
                        command,
                        membership: None,
                    };
                    let log_id = log_id(term, index);
                    self.entries.push(Entry { log_id, payload });
                }
                ("append", Step::Append(self.entries[count..].to_vec()))
            }
        };
        history.begin(name);
        step
    }

    fn piggyback(&mut self, term: u64, history: &mut History<'_>) -> Piggyback {
        let mut piggyback = Piggyback::default();
        if history.rng.random_bool(0.05) {
            (self.committed, piggyback.committed) = (self.last(), self.last());
        }
        if history.rng.random_bool(0.05) {
            let (node, last) = (NodeId(history.one_of(&[2, 3])), (term / 2, self.next()));
            self.peers.insert(node, PeerPosition { term, last });
            piggyback.peer_positions.push((node, self.peers[&node]));
        }
        piggyback
    }

    /// The first part in which two contents differ.
    fn difference(&self, other: &Self) -> Option<&'static str> {
        let parts = [
            ("vote", self.vote == other.vote),
            ("purged id", self.purged == other.purged),
            ("entries", self.entries == other.entries),
            ("committed id", self.committed == other.committed),
            ("positions of peers", self.peers == other.peers),
        ];
        parts.iter().find(|(_, agrees)| !agrees).map(|part| part.0)
    }
}

/// The promises of a log.
#[derive(Clone)]
pub(super) struct Log {
    mode: OpenMode,
    term: u64,
    entry_bytes: usize,
    batch_steps: u32,
    /// What the log has reported as durable.
    promised: Content,
    /// The log with a batch whose outcome is unknown.
    attempted: Option<Content>,
}

impl Model for Log {
    const PRELUDE: Range<u32> = 0..150;
    const STEPS: u32 = 24;
    const HISTORIES: u64 = 3;
    const CUT_ONE_IN: u32 = 1;

    fn draw(history: &mut History<'_>) -> Result<Self, End> {
        let least = history.limit("limit/log.least-blocks", &[8, 8, 16, 32]);
        history.limit("limit/log.most-blocks", &[least, 2 * least, 1024]);
        history.limit("limit/log.spares", &[1, 2, 12]);
        Ok(Self {
            mode: OpenMode::CreateIfMissing,
            term: 0,
            entry_bytes: history.one_of(&[20, 400, 1_500]),
            batch_steps: history.one_of(&[1, 2, 5]),
            promised: Content::default(),
            attempted: None,
        })
    }

    fn process(&mut self, history: &mut History<'_>, steps: u32) -> Result<(), End> {
        history.begin("start");
        let mut log = self.open(history)?;
        let mut due = None;
        let outcome = (0..steps).try_for_each(|_| {
            self.batch(&mut log, history)?;
            // As in a node, later batches may overtake a recycling.
            due = due.take().or_else(|| log.recycling());
            if let Some(recycling) = due.take_if(|_| history.rng.random()) {
                history.begin("recycling");
                recycling.run()?;
            }
            Ok(())
        });
        if let Err(End::Failed(_)) = outcome {
            let again = log.write(&[], &Piggyback::default());
            let is_refused = matches!(again, Err(DatabaseError::Ended { .. }));
            demand!(is_refused, "the log writes after an error");
        }
        outcome
    }

    /// Damages the log. It has to refuse by the name of a file, unless it has lost nothing.
    fn finish(mut self, history: &mut History<'_>) -> Result<(), End> {
        let (mut log, mut faults) = (self.open(history)?, DiskFaults::none());
        let damage = history.one_of(&["lost write", "misdirected write", "lost file"]);
        match damage {
            "lost write" => faults.lost_write = Rate::ALWAYS,
            "misdirected write" => faults.misdirected_write = Rate::ALWAYS,
            _ => {}
        }
        // Only a later batch can tell damage from a torn end.
        for (later, faults) in [(1, faults), (2, DiskFaults::none())] {
            history.disk.set_faults(faults);
            let vote = *self
                .promised
                .vote
                .insert(Vote::new(self.term + later, NodeId(1)));
            log.write(&[Step::Vote(vote)], &Piggyback::default())?;
        }
        drop(log);
        if damage == "lost file" {
            let files = history.disk.files();
            let file = &files[history.rng.random_range(0..files.len())];
            history
                .disk
                .mount()
                .remove(file.as_ref())
                .expect("the disk works");
        }
        history.begin(damage);
        history.lose_power();
        match self.open(history) {
            Err(End::Broken(why)) if why.starts_with("/data/") => history.count(damage),
            Err(end) => return Err(end),
            Ok(_) => demand!(damage != "lost write", "the log does not notice it"),
        }
        Ok(())
    }
}

impl Log {
    fn open(&mut self, history: &History<'_>) -> Result<SegmentLog, End> {
        let disk = Arc::new(history.disk.mount());
        let (log, contents) = SegmentLog::open(disk, &history.place, self.mode, NodeId(1))?;
        self.mode = OpenMode::MustExist;
        let found = Content {
            vote: contents.vote,
            purged: contents.purged,
            committed: contents.committed,
            entries: log.reader().read(0..u64::MAX, usize::MAX)?,
            peers: contents.peer_positions.into_iter().collect(),
        };
        demand!(contents.last == found.last(), "the last id is wrong");
        if let Some(part) = found.difference(&self.promised) {
            let is_attempt = self.attempted.as_ref() == Some(&found);
            demand!(
                is_attempt,
                "the log differs from its promises in its {part}"
            );
        }
        // A node acknowledges what it finds, so that is a promise too.
        (self.promised, self.attempted) = (found, None);
        Ok(log)
    }

    /// Writes a batch, and reads some entries.
    fn batch(&mut self, log: &mut SegmentLog, history: &mut History<'_>) -> Result<(), End> {
        self.term += 1;
        let content = self.attempted.insert(self.promised.clone());
        let steps = 0..history.rng.random_range(1..=self.batch_steps);
        let steps =
            Vec::from_iter(steps.map(|_| content.step(self.term, self.entry_bytes, history)));
        log.write(&steps, &content.piggyback(self.term, history))?;
        self.promised = self.attempted.take().expect("it was set above");

        let Self { promised, .. } = self;
        let back = history
            .rng
            .random_range(0..promised.entries.len() as u64 + 3);
        let first = promised.next().saturating_sub(back);
        let range = first..first + 3;
        let read = log.reader().read(range.clone(), usize::MAX)?;
        let expected = promised
            .entries
            .iter()
            .filter(|it| range.contains(&it.log_id.index));
        demand!(expected.eq(&read), "the entries {range:?} are wrong");
        Ok(())
    }
}
