//! The state of a disk: the image, the power, the faults and the counters.
//!
//! Every operation of a process begins with [`State::admit`]. It rejects an older generation, adds
//! the time of the operation, and counts it towards a planned power cut.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;

use super::faults::{
    Condition, CrashMode, DiskFault, DiskFaults, DiskSpeed, Fired, FuseEffect, Rate,
};
use super::file_image::{Landing, SECTOR};
use super::image::{Image, Inode};
use super::lock::{FileLocks, WalIndex};
use super::power::Power;
use crate::seed::Seed;

/// The process that a handle belongs to. An engine may drop the tasks of a killed process after the
/// machine was started again, and those tasks must neither write nor hold a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Generation(u64);

/// Why an operation failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// The power is gone, or the caller belongs to a former process.
    Dead,
    /// An input/output error.
    Faulty,
    /// There is no space.
    Full,
    /// There is no such file.
    Missing,
    /// Another handle holds the lock.
    Busy,
}

/// The kind of an operation. It decides how long the operation takes, and whether it counts towards
/// a planned power cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Read,
    Write,
    Sync,
    /// Creating, renaming and removing. A crash may happen here as at a write.
    Name,
    /// Locks and lookups. They take no time, and no crash happens here.
    Control,
}

/// How much a disk was used since it was made.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskUse {
    /// The number of reads.
    pub reads: u64,
    /// The number of writes.
    pub writes: u64,
    /// The number of bytes written.
    pub bytes_written: u64,
    /// The number of syncs, of files and directories.
    pub syncs: u64,
    /// The number of crashes.
    pub crashes: u64,
}

/// The wall clock of the machine, since the Unix epoch.
pub type WallClock = Arc<dyn Fn() -> Duration + Send + Sync>;

pub(super) struct State {
    pub(super) image: Image,
    pub(super) generation: Generation,
    pub(super) power: Arc<Power>,
    /// How many writes, syncs and changes of names are left until the fuse blows.
    pub(super) fuse: Option<(u64, FuseEffect)>,
    pub(super) condition: Condition,
    /// The present faults, speed and capacity, which follow from the condition.
    faults: DiskFaults,
    speed: DiskSpeed,
    pub(super) capacity: Option<u64>,
    /// How much longer the next operation takes.
    pub(super) stall: Duration,
    /// Whether an operation has met an [`Impairment::Stalled`](super::Impairment::Stalled), and its
    /// caller does not wait yet.
    pub(super) has_met_stall: bool,
    /// The time that operations took and that was not slept yet.
    pub(super) owed: Duration,
    pub(super) fired: Fired,
    pub(super) used: DiskUse,
    pub(super) rng: SmallRng,
    pub(super) clock: Option<WallClock>,
    pub(super) file_locks: BTreeMap<Inode, FileLocks>,
    pub(super) wal_indexes: BTreeMap<Inode, WalIndex>,
    pub(super) advisory_locks: BTreeMap<String, u64>,
    pub(super) next_token: u64,
}

impl State {
    pub(super) fn new(seed: Seed) -> Self {
        Self {
            image: Image::default(),
            generation: Generation(0),
            power: Arc::default(),
            fuse: None,
            condition: Condition::good(),
            faults: DiskFaults::none(),
            speed: DiskSpeed::instant(),
            capacity: None,
            stall: Duration::ZERO,
            has_met_stall: false,
            owed: Duration::ZERO,
            fired: Fired::new(),
            used: DiskUse::default(),
            rng: seed.labelled("faults").rng(),
            clock: None,
            file_locks: BTreeMap::new(),
            wal_indexes: BTreeMap::new(),
            advisory_locks: BTreeMap::new(),
            next_token: 0,
        }
    }

    /// Changes the condition of the disk.
    pub(super) fn alter<T>(&mut self, change: impl FnOnce(&mut Condition) -> T) -> T {
        let result = change(&mut self.condition);
        (self.speed, self.capacity, self.faults) = self.condition.present();
        result
    }

    pub(super) fn count(&mut self, fault: DiskFault) {
        self.count_many(fault, 1);
    }

    fn count_many(&mut self, fault: DiskFault, times: usize) {
        if times > 0 {
            *self.fired.entry(fault).or_default() += times as u64;
        }
    }

    /// Whether a handle of this generation may use the disk.
    pub(super) fn alive(&self, generation: Generation) -> Result<(), Failure> {
        if self.power.is_on() && self.generation == generation {
            Ok(())
        } else {
            Err(Failure::Dead)
        }
    }

    /// Begins an operation: adds its time, and counts it towards a planned power cut.
    pub(super) fn admit(
        &mut self,
        generation: Generation,
        operation: Operation,
    ) -> Result<(), Failure> {
        self.alive(generation)?;
        self.charge(operation);
        if matches!(
            operation,
            Operation::Write | Operation::Sync | Operation::Name
        ) {
            self.burn_fuse()?;
        }
        Ok(())
    }

    fn charge(&mut self, operation: Operation) {
        let time = match operation {
            Operation::Read => self.speed.read,
            Operation::Write | Operation::Name => self.speed.write,
            Operation::Sync => self.jittered_sync(),
            Operation::Control => return,
        };
        self.owed += time;
        if self.speed != self.condition.speed {
            self.count(DiskFault::Slowed);
        }
        if self.condition.is_stalled() && !std::mem::replace(&mut self.has_met_stall, true) {
            self.count(DiskFault::Stall);
        }
        if !self.stall.is_zero() {
            self.owed += std::mem::take(&mut self.stall);
            self.count(DiskFault::Stall);
        }
    }

    fn jittered_sync(&mut self) -> Duration {
        let most = self.speed.jitter_permille;
        let permille = if most == 0 {
            0
        } else {
            self.rng.random_range(0..=most)
        };
        if self.speed.stalls.fires(&mut self.rng) {
            self.stall += Duration::from_millis(self.rng.random_range(1_000..=3_000));
        }
        self.speed.sync + self.speed.sync * permille / 1000
    }

    fn burn_fuse(&mut self) -> Result<(), Failure> {
        match &mut self.fuse {
            &mut Some((0, effect)) => {
                self.count(DiskFault::FuseBlown);
                self.fuse = None;
                match effect {
                    FuseEffect::PowerCut => {
                        self.cut();
                        Err(Failure::Dead)
                    }
                    FuseEffect::Error => Err(Failure::Faulty),
                    FuseEffect::Full => {
                        let used = self.image.used();
                        self.alter(|condition| condition.capacity = Some(used));
                        Ok(())
                    }
                }
            }
            Some((left, _)) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Cuts the power. From now on every operation fails, so that no destructor of the program
    /// writes.
    pub(super) fn cut(&mut self) {
        if self.power.cut() {
            self.fuse = None;
            self.count(DiskFault::PowerCut);
        }
    }

    /// Turns the power on again, over what survived.
    pub(super) fn crash(&mut self, mode: CrashMode) {
        self.cut();
        let casualties = self.image.crash(mode, &mut self.rng);
        self.count_many(DiskFault::UnsyncedLost, casualties.lost);
        self.count_many(DiskFault::SectorTorn, casualties.torn);
        self.count_many(DiskFault::NameLost, casualties.names);
        self.used.crashes += 1;
        self.begin_life();
    }

    /// Begins a new generation. Older handles fail, locks and shared memory are gone, and the power
    /// is on.
    pub(super) fn begin_life(&mut self) {
        self.generation = Generation(self.generation.0 + 1);
        self.power.restore();
        self.fuse = None;
        self.owed = Duration::ZERO;
        self.file_locks.clear();
        self.wal_indexes.clear();
        self.advisory_locks.clear();
    }

    pub(super) fn read(
        &mut self,
        generation: Generation,
        inode: Inode,
        offset: usize,
        buffer: &mut [u8],
    ) -> Result<usize, Failure> {
        self.admit(generation, Operation::Read)?;
        self.used.reads += 1;
        if self.faults.read_error.fires(&mut self.rng) {
            self.count(DiskFault::ReadError);
            return Err(Failure::Faulty);
        }
        let content = self.image.file(inode).ok_or(Failure::Missing)?.content();
        let available = content.get(offset..).unwrap_or_default();
        let length = available.len().min(buffer.len());
        buffer[..length].copy_from_slice(&available[..length]);
        if length > 0 && self.faults.read_flip.fires(&mut self.rng) {
            buffer[self.rng.random_range(0..length)] ^= 1 << self.rng.random_range(0..8);
            self.count(DiskFault::ReadFlip);
        }
        Ok(length)
    }

    pub(super) fn write(
        &mut self,
        generation: Generation,
        inode: Inode,
        offset: usize,
        bytes: &[u8],
    ) -> Result<(), Failure> {
        self.alive(generation)?;
        self.charge(Operation::Write);
        // The write at which the power goes was already on its way. It may survive wholly or
        // partly.
        let admitted = self.burn_fuse();
        let is_dropped = admitted == Err(Failure::Faulty) && self.rng.random();
        if is_dropped || self.faults.write_error.fires(&mut self.rng) {
            self.count(DiskFault::WriteError);
            return Err(Failure::Faulty);
        }
        self.find_room(inode, offset + bytes.len())?;
        let landing = self.landing(inode, bytes.len());
        self.image
            .file_mut(inode)
            .ok_or(Failure::Missing)?
            .write(offset, bytes, landing);
        self.used.writes += 1;
        self.used.bytes_written += bytes.len() as u64;
        admitted
    }

    fn landing(&mut self, inode: Inode, length: usize) -> Landing {
        let DiskFaults {
            lost_write,
            misdirected_write,
            reach,
            ..
        } = self.faults;
        let rates = [lost_write, misdirected_write];
        if rates == [Rate::NEVER; 2] || !self.image.is_named(inode, |name| reach.covers(name)) {
            return Landing::Honest;
        }
        if lost_write.fires(&mut self.rng) {
            self.count(DiskFault::LostWrite);
            return Landing::Lost;
        }
        if misdirected_write.fires(&mut self.rng) {
            let sectors = self.image.length(inode).unwrap_or(0) / SECTOR;
            let needed = length.div_ceil(SECTOR);
            if sectors > needed {
                self.count(DiskFault::MisdirectedWrite);
                return Landing::Misdirected(self.rng.random_range(0..=sectors - needed));
            }
        }
        Landing::Honest
    }

    /// Whether there is space for a file to end at `end`.
    fn find_room(&mut self, inode: Inode, end: usize) -> Result<(), Failure> {
        let Some(capacity) = self.capacity else {
            return Ok(());
        };
        let length = self.image.length(inode).unwrap_or(0);
        let growth = end.saturating_sub(length) as u64;
        if growth > 0 && self.image.used() + growth > capacity {
            self.count(DiskFault::OutOfSpace);
            return Err(Failure::Full);
        }
        Ok(())
    }

    pub(super) fn resize(
        &mut self,
        generation: Generation,
        inode: Inode,
        length: usize,
    ) -> Result<(), Failure> {
        self.admit(generation, Operation::Write)?;
        if self.faults.write_error.fires(&mut self.rng) {
            self.count(DiskFault::WriteError);
            return Err(Failure::Faulty);
        }
        self.find_room(inode, length)?;
        self.image
            .file_mut(inode)
            .ok_or(Failure::Missing)?
            .resize(length);
        Ok(())
    }

    pub(super) fn sync(&mut self, generation: Generation, inode: Inode) -> Result<(), Failure> {
        let is_blown = match self.admit(generation, Operation::Sync) {
            Err(Failure::Faulty) => true,
            admitted => admitted.map(|()| false)?,
        };
        self.used.syncs += 1;
        if self.faults.ignored_sync.fires(&mut self.rng) {
            self.count(DiskFault::IgnoredSync);
            return Ok(());
        }
        let fails = is_blown || self.faults.sync_error.fires(&mut self.rng);
        let file = self.image.file_mut(inode).ok_or(Failure::Missing)?;
        let kib = file.unsynced_bytes().div_ceil(1024);
        self.owed += self.speed.per_kib * u32::try_from(kib).unwrap_or(u32::MAX);
        if fails {
            file.sync_failed();
            self.count(DiskFault::SyncError);
            return Err(Failure::Faulty);
        }
        file.sync();
        Ok(())
    }

    pub(super) fn sync_directory(
        &mut self,
        generation: Generation,
        directory: &str,
    ) -> Result<(), Failure> {
        self.admit(generation, Operation::Sync)?;
        self.used.syncs += 1;
        if self.faults.ignored_sync.fires(&mut self.rng) {
            self.count(DiskFault::IgnoredSync);
            return Ok(());
        }
        if self.faults.sync_error.fires(&mut self.rng) {
            self.count(DiskFault::SyncError);
            return Err(Failure::Faulty);
        }
        self.image.sync_directory(directory);
        Ok(())
    }
}
