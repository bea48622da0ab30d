//! The faults of a disk, with their rates and counts.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;

/// How much of the unsynced changes survives a loss of power.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum CrashMode {
    /// No change survives. Every missing sync shows on such a disk.
    Nothing,
    /// The changes of each file up to some moment survive.
    Prefix,
    /// Each sector survives or not, in no order. This is a drive that reorders its cache.
    Sectors,
    /// As `Sectors`, and of some sectors only the first bytes survive.
    Torn,
}

impl CrashMode {
    /// All modes, for a seed to choose from.
    pub const ALL: [Self; 4] = [Self::Nothing, Self::Prefix, Self::Sectors, Self::Torn];

    /// A random mode.
    #[must_use]
    pub fn random(rng: &mut SmallRng) -> Self {
        Self::ALL[rng.random_range(0..Self::ALL.len())]
    }
}

/// What happens at the operation at which a fuse blows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FuseEffect {
    /// The power goes.
    PowerCut,
    /// This operation fails, and later ones succeed. A write may happen all the same.
    Error,
    /// No file can grow from this operation on.
    Full,
}

/// How often something happens, in parts per million of its chances.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Rate(u32);

impl Rate {
    /// Never. This draws no random number.
    pub const NEVER: Self = Self(0);
    /// Each time.
    pub const ALWAYS: Self = Self(1_000_000);

    /// `parts` times in a million.
    #[must_use]
    pub const fn per_million(parts: u32) -> Self {
        Self(parts)
    }

    /// How many times in a million.
    #[must_use]
    pub const fn millionths(self) -> u32 {
        self.0
    }

    /// Whether it happens this time.
    pub fn fires(self, rng: &mut SmallRng) -> bool {
        self.0 > 0 && rng.random_range(0..1_000_000) < self.0
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ppm", self.0)
    }
}

/// The files in which writes are lost or misdirected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// Write-ahead logs: the files whose names end in `-wal` or `.wal`. Their records are chained,
    /// so that a reader notices a missing one.
    WriteAheadLogs,
    /// Any file. A page of a database whose write was lost is the old page, and nothing in it says
    /// that it is old.
    AllFiles,
}

impl Reach {
    /// Whether the file at `path` is affected.
    pub(super) fn covers(self, path: &str) -> bool {
        self == Self::AllFiles || path.ends_with("-wal") || path.ends_with(".wal")
    }
}

/// How often operations of a disk go wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskFaults {
    /// A read fails.
    pub read_error: Rate,
    /// A write fails, and nothing is written.
    pub write_error: Rate,
    /// A sync fails. Its bytes never become durable, whatever later syncs return.
    pub sync_error: Rate,
    /// A sync succeeds and makes nothing durable, as on a drive that ignores a flush. No program
    /// survives this fault. It shows whether a checker notices the loss.
    pub ignored_sync: Rate,
    /// A read returns one flipped bit. The stored bytes are right, and the next read sees them.
    pub read_flip: Rate,
    /// A write is acknowledged and never reaches the disk.
    pub lost_write: Rate,
    /// A write lands in another place of its file.
    pub misdirected_write: Rate,
    /// The files in which writes are lost or misdirected.
    pub reach: Reach,
}

impl DiskFaults {
    /// A disk whose operations all succeed. It still loses what was not synced, as every disk does.
    #[must_use]
    pub const fn none() -> Self {
        Self {
            read_error: Rate::NEVER,
            write_error: Rate::NEVER,
            sync_error: Rate::NEVER,
            ignored_sync: Rate::NEVER,
            read_flip: Rate::NEVER,
            lost_write: Rate::NEVER,
            misdirected_write: Rate::NEVER,
            reach: Reach::WriteAheadLogs,
        }
    }

    /// The higher of the two values of each rate.
    fn worst(one: Self, other: Self) -> Self {
        Self {
            read_error: one.read_error.max(other.read_error),
            write_error: one.write_error.max(other.write_error),
            sync_error: one.sync_error.max(other.sync_error),
            ignored_sync: one.ignored_sync.max(other.ignored_sync),
            read_flip: one.read_flip.max(other.read_flip),
            lost_write: one.lost_write.max(other.lost_write),
            misdirected_write: one.misdirected_write.max(other.misdirected_write),
            reach: one.reach.max(other.reach),
        }
    }
}

/// How long the operations of a disk take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpeed {
    /// The time of a read.
    pub read: Duration,
    /// The time of a write.
    pub write: Duration,
    /// The shortest time of a sync.
    pub sync: Duration,
    /// By how many thousandths a sync takes longer at most. Each sync draws its own time.
    pub jitter_permille: u32,
    /// How much longer a sync takes for each KiB that was written to its file since the last one.
    pub per_kib: Duration,
    /// How often a sync stalls for one to three seconds.
    pub stalls: Rate,
}

impl DiskSpeed {
    /// No operation takes any time, for tests in which time does not matter.
    #[must_use]
    pub const fn instant() -> Self {
        Self {
            read: Duration::ZERO,
            write: Duration::ZERO,
            sync: Duration::ZERO,
            jitter_permille: 0,
            per_kib: Duration::ZERO,
            stalls: Rate::NEVER,
        }
    }

    /// A disk whose sync takes this long. Reads and writes take as long as those of a cache.
    #[must_use]
    pub const fn syncing_in(sync: Duration) -> Self {
        Self {
            read: Duration::from_micros(1),
            write: Duration::from_micros(4),
            sync,
            jitter_permille: 300,
            ..Self::instant()
        }
    }

    /// An SD card: an fsync takes 10 ms, and writes flow at 10 MB/s. One fsync in 200 stalls while
    /// the card erases blocks.
    #[must_use]
    pub const fn sd_card() -> Self {
        Self {
            per_kib: Duration::from_micros(100),
            stalls: Rate::per_million(5_000),
            ..Self::syncing_in(Duration::from_millis(10))
        }
    }

    /// The same disk, `factor` times slower.
    #[must_use]
    pub fn slower(self, factor: u32) -> Self {
        Self {
            read: self.read * factor,
            write: self.write * factor,
            sync: self.sync * factor,
            per_kib: self.per_kib * factor,
            ..self
        }
    }

    /// The longer of the two values of each time.
    fn slowest(one: Self, other: Self) -> Self {
        Self {
            read: one.read.max(other.read),
            write: one.write.max(other.write),
            sync: one.sync.max(other.sync),
            jitter_permille: one.jitter_permille.max(other.jitter_permille),
            per_kib: one.per_kib.max(other.per_kib),
            stalls: one.stalls.max(other.stalls),
        }
    }
}

/// An impairment of a disk, which ends after a while.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Impairment {
    /// Every operation takes at least this long.
    Slow(DiskSpeed),
    /// The most bytes that fit on the disk.
    Full(u64),
    /// Operations go wrong at least this often.
    Errors(DiskFaults),
    /// No operation returns.
    Stalled,
}

/// The number of an impairment that has begun, by which it is ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImpairmentId(u64);

impl ImpairmentId {
    /// The impairment of this number. A world gives each impairment of a disk another number.
    #[must_use]
    pub const fn new(number: u64) -> Self {
        Self(number)
    }
}

/// The normal behaviour of a disk, and its present impairments. With several impairments the disk
/// is as bad as the worst of them, and each ends on its own.
#[derive(Debug, Clone)]
pub(super) struct Condition {
    pub(super) speed: DiskSpeed,
    pub(super) capacity: Option<u64>,
    pub(super) faults: DiskFaults,
    impairments: BTreeMap<ImpairmentId, Impairment>,
    begun: u64,
}

impl Condition {
    pub(super) fn good() -> Self {
        Self {
            speed: DiskSpeed::instant(),
            capacity: None,
            faults: DiskFaults::none(),
            impairments: BTreeMap::new(),
            begun: 0,
        }
    }

    pub(super) fn begin(&mut self, impairment: Impairment) -> ImpairmentId {
        self.begun += 1;
        self.impairments
            .insert(ImpairmentId(self.begun), impairment);
        ImpairmentId(self.begun)
    }

    pub(super) fn end(&mut self, id: ImpairmentId) {
        self.impairments.remove(&id);
    }

    /// Ends everything that is wrong. The disk keeps its speed, because that is no fault, but it
    /// stalls no more.
    pub(super) fn heal(&mut self) {
        self.speed.stalls = Rate::NEVER;
        self.impairments.clear();
        self.capacity = None;
        self.faults = DiskFaults::none();
    }

    pub(super) fn is_stalled(&self) -> bool {
        let mut impairments = self.impairments.values();
        impairments.any(|impairment| *impairment == Impairment::Stalled)
    }

    /// The present speed, capacity and faults, with all impairments.
    pub(super) fn present(&self) -> (DiskSpeed, Option<u64>, DiskFaults) {
        type Present = (DiskSpeed, Option<u64>, DiskFaults);
        let start = (self.speed, self.capacity, self.faults);
        let worse = |(speed, capacity, faults): Present, impairment: &Impairment| match impairment {
            Impairment::Slow(slow) => (DiskSpeed::slowest(speed, *slow), capacity, faults),
            Impairment::Full(most) => {
                let least = capacity.map_or(*most, |bytes| bytes.min(*most));
                (speed, Some(least), faults)
            }
            Impairment::Errors(more) => (speed, capacity, DiskFaults::worst(faults, *more)),
            Impairment::Stalled => (speed, capacity, faults),
        };
        self.impairments.values().fold(start, worse)
    }
}

/// A fault that has struck.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskFault {
    /// The power went.
    PowerCut,
    /// The power went at the operation that [`Disk::set_fuse`](super::Disk::set_fuse) had planned.
    FuseBlown,
    /// A crash lost something that was not synced.
    UnsyncedLost,
    /// A crash left a sector of which only the first bytes are new.
    SectorTorn,
    /// A crash undid a change to a directory.
    NameLost,
    /// A read failed.
    ReadError,
    /// A write failed.
    WriteError,
    /// A sync failed.
    SyncError,
    /// A sync succeeded and made nothing durable.
    IgnoredSync,
    /// A write found no space.
    OutOfSpace,
    /// A program asked for the free space of a full disk. It may then avoid the writes that fail.
    ShortOfSpace,
    /// A read returned a flipped bit.
    ReadFlip,
    /// A stored bit flipped.
    BitRot,
    /// A write was acknowledged and never reached the disk.
    LostWrite,
    /// A write landed in another place of its file.
    MisdirectedWrite,
    /// An operation waited for a stalled disk.
    Stall,
    /// An operation took longer than usual on this disk.
    Slowed,
    /// The disk was replaced by an empty one.
    Wiped,
    /// An older image of the disk was restored.
    StaleImage,
}

impl DiskFault {
    /// The name of the count in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::PowerCut => "disk-power-cut",
            Self::FuseBlown => "disk-fuse-blown",
            Self::UnsyncedLost => "disk-unsynced-lost",
            Self::SectorTorn => "disk-sector-torn",
            Self::NameLost => "disk-name-lost",
            Self::ReadError => "disk-read-error",
            Self::WriteError => "disk-write-error",
            Self::SyncError => "disk-sync-error",
            Self::IgnoredSync => "disk-ignored-sync",
            Self::OutOfSpace => "disk-out-of-space",
            Self::ShortOfSpace => "disk-short-of-space",
            Self::ReadFlip => "disk-read-flip",
            Self::BitRot => "disk-bit-rot",
            Self::LostWrite => "disk-lost-write",
            Self::MisdirectedWrite => "disk-misdirected-write",
            Self::Stall => "disk-stall",
            Self::Slowed => "disk-slowed",
            Self::Wiped => "disk-wiped",
            Self::StaleImage => "disk-stale-image",
        }
    }
}

/// How often each fault struck. A run in which no fault struck shows nothing.
pub type Fired = BTreeMap<DiskFault, u64>;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seed::Seed;

    #[test]
    fn impairment_that_ends_ends_no_other_and_leaves_the_own_speed() {
        let millis = |millis| DiskSpeed::syncing_in(Duration::from_millis(millis));
        let sync = |condition: &Condition| condition.present().0.sync.as_millis();
        let mut disk = Condition::good();
        disk.speed = millis(2);
        let first = disk.begin(Impairment::Slow(millis(90)));
        let second = disk.begin(Impairment::Slow(millis(40)));
        let full = disk.begin(Impairment::Full(500));
        let failing = DiskFaults {
            sync_error: Rate::ALWAYS,
            ..DiskFaults::none()
        };
        let errors = disk.begin(Impairment::Errors(failing));
        assert_eq!(sync(&disk), 90);
        disk.end(first);
        assert_eq!(sync(&disk), 40);
        disk.end(second);
        assert_eq!(disk.present(), (millis(2), Some(500), failing));
        disk.end(errors);
        assert_eq!(disk.present(), (millis(2), Some(500), DiskFaults::none()));
        let _ = disk.begin(Impairment::Full(800));
        assert_eq!(disk.present().1, Some(500));
        disk.end(full);
        assert_eq!(disk.present().1, Some(800));
        disk.heal();
        assert_eq!(disk.present(), (millis(2), None, DiskFaults::none()));
    }

    #[test]
    fn rate_fires_about_as_often_as_it_says() {
        let mut rng = Seed::new(3).rng();
        let fired = (0..100_000)
            .filter(|_| Rate::per_million(50_000).fires(&mut rng))
            .count();
        assert!((4_500..5_500).contains(&fired), "{fired} of 100000 at 5 %");
        assert!(!Rate::NEVER.fires(&mut rng) && Rate::ALWAYS.fires(&mut rng));
    }
}
