//! A disk that fails: the files of one simulated machine, and SQLite's access to them.
//!
//! # What survives
//!
//! A process sees its writes at once. Only a sync makes them *durable*: bytes by a sync of their
//! file, names by a sync of their directory. When the power goes, all other changes have happened
//! wholly, partly or not at all, as [`CrashMode`] and the seed decide. This is all that POSIX
//! promises. A real file system often keeps more, but a program that relies on that is wrong.
//!
//! A disk can also lie and break ([`DiskFaults`]). Writes are acknowledged and lost, or land
//! elsewhere, bits are wrong, and reads, writes and syncs fail. The bytes of a failed sync never
//! become durable, although later syncs succeed: the kernel reports the error once and forgets the
//! dirty pages.
//!
//! # The crash
//!
//! First [`Disk::cut_power`] makes every operation fail, and then the program's tasks are dropped,
//! so that no destructor writes. A *fuse* cuts the power at exactly the n-th write, sync or rename
//! from now. [`Disk::restart`] decides which unsynced changes survive, and begins a new generation.
//! Every call of a handle from an older generation fails, even if its task still runs.
//!
//! # Time
//!
//! Nothing here waits. Operations add up the time that they would have taken, and the runtime's
//! blocking call asks [`Disk::take_owed`] how long to sleep.
//!
//! # Files
//!
//! `file_image` holds the bytes of a file with their undo records, and `image` the names of files.
//! Every operation passes `state`, which has the fuse, the faults and the counters. `power` says
//! without a lock whether the disk has power. `lock` holds SQLite's locks and shared memory, and
//! `handle` is an open file. `vfs` is the disk as SQLite sees it. `files` and `open_file` implement
//! the runtime's `Disk` and `File`. `faults` names what can go wrong.

mod faults;
mod file_image;
mod files;
mod handle;
mod image;
mod lock;
mod open_file;
mod power;
mod state;
mod vfs;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_vfs::Registration;

pub use self::faults::{
    CrashMode, DiskFault, DiskFaults, DiskSpeed, Fired, FuseEffect, Impairment, ImpairmentId, Rate,
    Reach,
};
pub use self::file_image::SECTOR;
pub use self::files::{FileLock, Mount};
pub use self::image::Image;
pub use self::state::{DiskUse, WallClock};
pub(crate) use self::vfs::seed_sqlite;

use self::faults::Condition;
use self::power::Power;
use self::state::State;
use self::vfs::DiskVfs;
use crate::outages::Outages;
use crate::seed::Seed;

/// The disk of one simulated machine. All clones are the same disk.
#[derive(Clone)]
pub struct Disk {
    inner: Arc<Inner>,
}

struct Inner {
    state: Mutex<State>,
    power: Arc<Power>,
    registration: Registration<DiskVfs>,
}

impl Disk {
    /// An empty disk without faults. All its decisions follow from `seed`.
    #[must_use]
    pub fn new(seed: Seed) -> Self {
        let state = State::new(seed);
        let inner = Arc::new_cyclic(|weak| Inner {
            power: Arc::clone(&state.power),
            state: Mutex::new(state),
            registration: DiskVfs::register(weak.clone()),
        });
        Self { inner }
    }

    /// The name of the file system to open a database with. It is valid as long as the disk lives.
    #[must_use]
    pub fn vfs(&self) -> &str {
        self.inner.registration.name()
    }

    /// The disk as the machine's present process sees it.
    #[must_use]
    pub fn mount(&self) -> Mount {
        Mount::new(Arc::clone(&self.inner))
    }

    /// Sets the clock that SQLite's `now` reads.
    pub fn set_clock(&self, clock: WallClock) {
        self.inner.state.lock().clock = Some(clock);
    }

    /// Sets where the disk reports that its power is gone.
    pub(crate) fn set_outages(&self, outages: Outages) {
        self.inner.power.set_outages(outages);
    }

    fn alter<T>(&self, change: impl FnOnce(&mut Condition) -> T) -> T {
        self.inner.state.lock().alter(change)
    }

    /// Begins an impairment. Other impairments continue.
    #[must_use]
    pub fn begin(&self, impairment: Impairment) -> ImpairmentId {
        self.alter(|condition| condition.begin(impairment))
    }

    /// Ends one impairment, and no other. Nothing happens if a heal has ended it already.
    pub fn end(&self, impairment: ImpairmentId) {
        self.alter(|condition| condition.end(impairment));
    }

    /// Sets how often operations go wrong, until a heal.
    pub fn set_faults(&self, faults: DiskFaults) {
        self.alter(|condition| condition.faults = faults);
    }

    /// Sets how long operations take while nothing is wrong.
    pub fn set_speed(&self, speed: DiskSpeed) {
        self.alter(|condition| condition.speed = speed);
    }

    /// How many bytes are stored.
    #[must_use]
    pub fn stored(&self) -> u64 {
        self.inner.state.lock().image.used()
    }

    /// Sets how many bytes fit, until a heal. Without a number there is no limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.alter(|condition| condition.capacity = bytes);
    }

    /// Delays the next operation by `time`.
    pub fn stall(&self, time: Duration) {
        self.inner.state.lock().stall += time;
    }

    /// Plans a power cut: `operations` more writes, syncs and renames succeed, and the next one
    /// fails. `None` cancels the plan.
    pub fn set_fuse(&self, operations: Option<u64>) {
        self.inner.state.lock().fuse = operations.map(|left| (left, FuseEffect::PowerCut));
    }

    /// Like [`Self::set_fuse`], with any effect.
    pub fn set_fuse_with(&self, operations: u64, effect: FuseEffect) {
        self.inner.state.lock().fuse = Some((operations, effect));
    }

    /// Turns a power cut into the death of the process at that moment: the page cache is intact.
    pub fn restart_with_cache(&self) {
        self.inner.power.restore();
        self.end_process();
    }

    /// Cuts the power now.
    pub fn cut_power(&self) {
        self.inner.state.lock().cut();
    }

    /// Takes all further draws from another seed.
    pub(crate) fn reseed(&self, seed: Seed) {
        self.inner.state.lock().rng = seed.rng();
    }

    /// Whether the power is on.
    #[must_use]
    pub fn is_powered(&self) -> bool {
        self.inner.power.is_on()
    }

    /// Turns the power on again. `mode` says which unsynced changes survive. If the power is on, it
    /// is cut first.
    pub fn restart(&self, mode: CrashMode) {
        self.inner.state.lock().crash(mode);
    }

    /// Ends the process on a machine that keeps its power. Nothing written is lost, but locks and
    /// handles are gone.
    pub fn end_process(&self) {
        let mut state = self.inner.state.lock();
        if state.power.is_on() {
            state.image.close_all();
            state.begin_life();
        }
    }

    /// Removes everything, as if the disk were replaced. The machine must be down.
    pub fn wipe(&self) {
        let mut state = self.inner.state.lock();
        state.image = Image::default();
        state.count(DiskFault::Wiped);
        state.begin_life();
    }

    /// The content that would survive if the power went now, without any unsynced change.
    #[must_use]
    pub fn save(&self) -> Image {
        let mut image = self.inner.state.lock().image.clone();
        // This mode draws no random number, so any generator will do.
        image.crash(CrashMode::Nothing, &mut Seed::new(0).rng());
        image
    }

    /// Puts an older image back. The machine must be down.
    pub fn restore(&self, image: Image) {
        let mut state = self.inner.state.lock();
        state.image = image;
        state.count(DiskFault::StaleImage);
        state.begin_life();
    }

    /// Ends all faults and the limit of space, and cancels a planned power cut. The disk keeps its
    /// speed.
    pub fn heal(&self) {
        let mut state = self.inner.state.lock();
        state.alter(Condition::heal);
        state.fuse = None;
        state.stall = Duration::ZERO;
    }

    /// The names of all files that are not empty, in order.
    #[must_use]
    pub fn files(&self) -> Vec<String> {
        let state = self.inner.state.lock();
        let filled = state
            .image
            .contents()
            .filter(|(_, bytes)| !bytes.is_empty());
        filled.map(|(path, _)| path.to_owned()).collect()
    }

    /// Flips `bits` stored bits of a file for good. Returns how many were flipped.
    pub fn rot(&self, path: &str, bits: u32) -> u32 {
        let mut state = self.inner.state.lock();
        let State { image, rng, .. } = &mut *state;
        let Some(file) = image.find(path).and_then(|inode| image.file_mut(inode)) else {
            return 0;
        };
        let turned = (0..bits).filter(|_| file.rot(rng).is_some()).count();
        for _ in 0..turned {
            state.count(DiskFault::BitRot);
        }
        u32::try_from(turned).expect("no more than were asked for")
    }

    /// The time that operations took since the last call.
    #[must_use]
    pub fn take_owed(&self) -> Duration {
        std::mem::take(&mut self.inner.state.lock().owed)
    }

    /// The time that operations took since the last call, if it is at least `least`. A shorter time
    /// is kept for the next call.
    #[must_use]
    pub fn take_owed_from(&self, least: Duration) -> Option<Duration> {
        let mut state = self.inner.state.lock();
        (state.owed >= least).then(|| std::mem::take(&mut state.owed))
    }

    /// Whether an operation has met a stall since the last call. Its caller has to wait while the
    /// disk [is stalled](Self::is_stalled).
    pub(crate) fn take_met_stall(&self) -> bool {
        std::mem::take(&mut self.inner.state.lock().has_met_stall)
    }

    /// Whether an [`Impairment::Stalled`] lasts.
    pub(crate) fn is_stalled(&self) -> bool {
        self.inner.state.lock().condition.is_stalled()
    }

    /// How often each fault struck.
    #[must_use]
    pub fn fired(&self) -> Fired {
        self.inner.state.lock().fired.clone()
    }

    /// How much the disk was used.
    #[must_use]
    pub fn used(&self) -> DiskUse {
        self.inner.state.lock().used
    }

    /// A digest of all names and of the content that the process sees.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let state = self.inner.state.lock();
        let mut hash = crate::trace::Digest::new();
        for (path, content) in state.image.contents() {
            hash.update(path.as_bytes());
            hash.update(content);
        }
        hash.value()
    }
}
