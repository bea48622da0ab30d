//! The Raft log on a disk that fails in every way, compared with a model in memory.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate::ids::NodeId;
use quorate::raft::log::segments::{PeerPosition, Piggyback, Recycling, SegmentLog, Step};
use quorate::raft::types::{Entry, LogId, Payload, Vote, log_id};
use quorate::runtime::{Disk as _, Open, buggify};
use quorate::storage::sqlite::{DatabaseError, Databases, OpenMode};
use quorate_sim::disk::{CrashMode, Disk, DiskFault, DiskFaults, DiskSpeed, Rate};
use quorate_sim::seed::Seed;
use rand::RngExt;
use rand::rngs::SmallRng;

/// Everything that a log holds.
#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    vote: Option<Vote>,
    purged: Option<LogId>,
    entries: Vec<Entry>,
    peers: Vec<(NodeId, PeerPosition)>,
}

impl Model {
    fn next(&self) -> u64 {
        let last = self.entries.last().map(|entry| entry.log_id);
        last.or(self.purged).map_or(0, |id| id.index + 1)
    }

    /// Draws a step in `term`, and applies it.
    fn step(&mut self, term: u64, rng: &mut SmallRng) -> Step {
        let (next, count) = (self.next(), self.entries.len());
        match rng.random_range(0..40) {
            0..6 => Step::Vote(*self.vote.insert(Vote::new(term, NodeId(1)))),
            6..9 if count > 0 => {
                let gone = rng.random_range(1..=count.min(5));
                self.entries.truncate(count - gone);
                Step::TruncateFrom(next - gone as u64)
            }
            9..12 if count > 0 => {
                let gone = self.entries.drain(..rng.random_range(1..=count));
                Step::PurgeTo(*self.purged.insert(gone.last().unwrap().log_id))
            }
            // A snapshot from beyond the end of the log.
            12 => {
                self.entries.clear();
                Step::PurgeTo(*self.purged.insert(log_id(term, next + 5)))
            }
            13 => Step::GiveBack,
            _ => {
                let most = if rng.random_bool(0.02) { 30_000 } else { 700 };
                let indexes = next..next + rng.random_range(1..4);
                let entry = |index| Entry {
                    log_id: log_id(term, index),
                    payload: Payload {
                        command: Some(vec![rng.random(); rng.random_range(0..most)].into()),
                        membership: None,
                    },
                };
                self.entries.extend(indexes.map(entry));
                Step::Append(self.entries[count..].to_vec())
            }
        }
    }
}

/// One log over many processes.
struct Life {
    disk: Disk,
    rng: SmallRng,
    mode: OpenMode,
    term: u64,
    /// What the log has reported as durable.
    promised: Model,
    /// The log with a write whose outcome is unknown.
    attempted: Option<Model>,
}

/// Why a process ended.
enum End {
    Error(DatabaseError),
    Broken(String),
}

impl From<DatabaseError> for End {
    fn from(error: DatabaseError) -> Self {
        match error {
            DatabaseError::Io { .. } | DatabaseError::Full { .. } => Self::Error(error),
            refusal => Self::Broken(refusal.to_string()),
        }
    }
}

impl Life {
    fn new(seed: u64) -> Self {
        let disk = Disk::new(Seed::new(seed));
        disk.mount().create_directory("/data".as_ref()).unwrap();
        Self {
            disk,
            rng: Seed::new(seed).labelled("life").rng(),
            mode: OpenMode::CreateIfMissing,
            term: 0,
            promised: Model::default(),
            attempted: None,
        }
    }

    /// Opens the log, compares it with the model, and writes `batches`.
    fn process(&mut self, batches: usize) -> Result<(), End> {
        let (disk, place) = (Arc::new(self.disk.mount()), Databases::new("/data", None));
        let (mut segment_log, contents) = SegmentLog::open(disk, &place, self.mode, NodeId(1))?;
        self.mode = OpenMode::MustExist;
        let found = Model {
            vote: contents.vote,
            purged: contents.purged,
            entries: segment_log.reader().read(0..u64::MAX, usize::MAX)?,
            peers: contents.peer_positions,
        };
        if found != self.promised && self.attempted.as_ref() != Some(&found) {
            return Err(End::Broken("the log differs from its promises".to_owned()));
        }
        // A node acknowledges what it finds, so that is a promise too.
        (self.promised, self.attempted) = (found, None);
        for _ in 0..batches {
            self.batch(&mut segment_log)?;
        }
        Ok(())
    }

    fn batch(&mut self, segment_log: &mut SegmentLog) -> Result<(), End> {
        self.term += 1;
        let (mut model, term, rng) = (self.promised.clone(), self.term, &mut self.rng);
        let steps = (0..rng.random_range(1..3)).map(|_| model.step(term, rng));
        let (steps, mut piggyback) = (steps.collect::<Vec<_>>(), Piggyback::default());
        if rng.random_bool(0.03) {
            let last = (term, model.next());
            model.peers = vec![(NodeId(2), PeerPosition { term, last })];
            piggyback.peer_positions.clone_from(&model.peers);
        }
        self.attempted = Some(model.clone());
        let mut written = segment_log.write(&steps, &piggyback).map(drop);
        if written.is_ok() {
            (self.promised, self.attempted) = (model, None);
            let recycling = segment_log.recycling().filter(|_| rng.random_bool(0.3));
            written = recycling.map_or(Ok(()), Recycling::run);
        }
        if written.is_err() {
            let refused = segment_log.write(&[], &Piggyback::default());
            assert!(matches!(refused, Err(DatabaseError::Ended { .. })));
        }
        Ok(written?)
    }

    /// Like [`Self::process`], but only a broken promise is an error.
    fn survives(&mut self, batches: usize) -> Result<(), String> {
        match self.process(batches) {
            Err(End::Broken(why)) => Err(why),
            Ok(()) | Err(End::Error(_)) => Ok(()),
        }
    }

    /// Checks that the log works on the healed disk.
    fn works(&mut self, batches: usize) -> Result<(), String> {
        self.disk.heal();
        self.process(batches).map_err(|end| match end {
            End::Error(error) => error.to_string(),
            End::Broken(why) => why,
        })
    }

    /// Lets many processes meet errors, a full disk and power failures.
    fn meets_every_fault(&mut self) -> Result<(), String> {
        for _ in 0..40 {
            let (disk, rng) = (&self.disk, &mut self.rng);
            let mut rate = || Rate::per_million([0, 0, 10_000, 200_000][rng.random_range(0..4)]);
            disk.set_faults(DiskFaults {
                sync_error: rate(),
                write_error: rate(),
                ..DiskFaults::none()
            });
            let room = rng.random_bool(0.2).then(|| rng.random_range(0..20_000));
            disk.set_capacity(room.map(|room: u64| disk.stored() + room));
            disk.set_fuse(rng.random_bool(0.6).then(|| rng.random_range(0..80)));
            let batches = rng.random_range(0..50);
            self.survives(batches)?;
            if !self.disk.is_powered() || self.rng.random_bool(0.3) {
                self.disk.restart(CrashMode::random(&mut self.rng));
            } else {
                self.disk.end_process();
            }
        }
        self.works(1)
    }
}

#[test]
fn power_cut_at_each_operation_loses_no_promise() {
    for (seed, mode) in (0..).zip(CrashMode::ALL) {
        for operations in 0.. {
            let mut life = Life::new(seed);
            life.disk.set_fuse(Some(operations));
            life.survives(120).unwrap();
            if life.disk.is_powered() {
                let files = life.disk.files().concat();
                assert!(operations > 250 && !files.contains("01.wal"), "{files}");
                break;
            }
            for batches in [3, 0] {
                life.disk.restart(mode);
                assert_eq!(life.works(batches), Ok(()), "{mode:?} {operations}");
            }
        }
    }
}

#[test]
fn whatever_a_log_promised_is_there_through_errors_full_disks_and_crashes() {
    let mut fired = BTreeSet::new();
    for seed in 0..300 {
        let mut life = Life::new(seed);
        assert_eq!(life.meets_every_fault(), Ok(()), "seed {seed}");
        assert!(life.promised.next() > 50, "seed {seed} hardly wrote");
        fired.extend(life.disk.fired().into_keys());
    }
    let expected = [
        DiskFault::SyncError,
        DiskFault::WriteError,
        DiskFault::OutOfSpace,
        DiskFault::SectorTorn,
        DiskFault::NameLost,
    ];
    assert!(fired.is_superset(&expected.into()), "{fired:?}");
}

/// `chaos museum` runs this test with the other bugs of the log, and demands that it fails.
#[test]
fn model_fails_only_with_a_planted_bug() {
    let failure = || (0..20).find_map(|seed| Life::new(seed).meets_every_fault().err());
    assert_eq!(failure(), None, "the model finds a bug");
    buggify::plant("bug/log.vote-not-written");
    let with_bug = failure();
    buggify::plant("");
    assert!(with_bug.is_some());
}

#[test]
fn lost_or_misdirected_write_is_refused_if_a_later_batch_arrives() {
    for seed in 0..100 {
        let mut life = Life::new(seed);
        life.works(20).unwrap();
        let (disk, place) = (Arc::new(life.disk.mount()), Databases::new("/data", None));
        let (mut segment_log, _) = SegmentLog::open(disk, &place, life.mode, NodeId(1)).unwrap();
        let mut vote = |term| {
            let step = Step::Vote(Vote::new(term, NodeId(1)));
            segment_log.write(&[step], &Piggyback::default()).unwrap();
        };
        let mut faults = DiskFaults::none();
        match seed % 2 {
            0 => faults.lost_write = Rate::ALWAYS,
            _ => faults.misdirected_write = Rate::ALWAYS,
        }
        life.disk.set_faults(faults);
        vote(100);
        life.disk.heal();
        vote(101);
        life.promised.vote = Some(Vote::new(101, NodeId(1)));
        life.disk.restart(CrashMode::Nothing);
        match life.works(0) {
            Err(why) => assert!(why.contains(".wal: "), "seed {seed}: {why}"),
            Ok(()) => assert!(
                seed % 2 == 1,
                "seed {seed}: only a write that hit its place passes"
            ),
        }
    }
}

#[test]
fn sd_card_takes_time_for_bytes_and_stalls_until_it_is_healed() {
    let disk = Life::new(1).disk;
    disk.set_speed(DiskSpeed::sd_card());
    let file = disk
        .mount()
        .open("/data/file".as_ref(), Open::OrCreate)
        .unwrap();
    let millis = |bytes| {
        file.write_at(0, &vec![0; bytes]).unwrap();
        file.sync().unwrap();
        disk.take_owed().as_millis()
    };
    assert!((0..2_000).any(|_| millis(1) >= 1_000));
    disk.heal();
    assert!((0..2_000).all(|_| (10..15).contains(&millis(1))));
    assert!((110..120).contains(&millis(1 << 20)));
}
