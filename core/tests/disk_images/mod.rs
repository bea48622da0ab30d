//! A disk that copies a directory before each change, for every moment at which the machine could
//! lose power.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use quorate::runtime::std_disk::StdDisk;
use quorate::runtime::tokio::TokioRuntime;
use quorate::runtime::{self, Access, Disk, Entered, File, Found, Lock, Open, WallTime};

thread_local! {
    /// A wrong time that overrides the wall clock on this thread.
    static CLOCK: Cell<Option<WallTime>> = const { Cell::new(None) };
    /// A number of free bytes that overrides that of the disk on this thread.
    static FREE_BYTES: Cell<Option<u64>> = const { Cell::new(None) };
}

/// The copies of one directory.
pub(crate) struct DiskImages {
    from: PathBuf,
    to: PathBuf,
    images: usize,
}

/// The running recordings. Tests run at the same time, each with its own directory.
static RECORDINGS: Mutex<Vec<DiskImages>> = Mutex::new(Vec::new());

/// The recording of one directory, until it ends.
pub(crate) struct ImageGuard {
    from: PathBuf,
    _entered: Entered,
}

impl DiskImages {
    /// Copies `from` into a numbered directory in `to` before each change that this thread makes.
    pub(crate) fn begin(from: &Path, to: &Path) -> ImageGuard {
        RECORDINGS.lock().unwrap().push(DiskImages {
            from: from.to_owned(),
            to: to.to_owned(),
            images: 0,
        });
        ImageGuard {
            from: from.to_owned(),
            _entered: runtime::enter(&RUNTIME),
        }
    }
}

impl ImageGuard {
    /// Ends the recording and returns the number of copies.
    pub(crate) fn end(self) -> usize {
        let mut recordings = RECORDINGS.lock().unwrap();
        let ours = recordings
            .iter()
            .position(|recording| recording.from == self.from);
        recordings.swap_remove(ours.unwrap()).images
    }
}

/// Copies the directory that contains `changed`.
fn take_image(changed: &Path) {
    let mut recordings = RECORDINGS.lock().unwrap();
    for recording in recordings
        .iter_mut()
        .filter(|recording| changed.starts_with(&recording.from))
    {
        copy(
            &recording.from,
            &recording.to.join(recording.images.to_string()),
        );
        recording.images += 1;
    }
}

pub(crate) fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().into_string().unwrap();
        // SQLite creates this file again from the one beside it.
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &to.join(name));
        } else if entry.file_type().unwrap().is_file() && !name.ends_with("-shm") {
            std::fs::copy(entry.path(), to.join(name)).unwrap();
        }
    }
}

/// The real disk, with a copy before each change.
#[derive(Clone, Debug)]
struct ImagingDisk;

impl Disk for ImagingDisk {
    fn vfs(&self) -> Option<String> {
        None
    }

    fn find(&self, path: &Path) -> io::Result<Found> {
        StdDisk.find(path)
    }

    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        StdDisk.read(path)
    }

    fn write(&self, path: &Path, content: &[u8], access: Access) -> io::Result<()> {
        take_image(path);
        StdDisk.write(path, content, access)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        take_image(from);
        StdDisk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        take_image(path);
        StdDisk.remove(path)
    }

    fn write_anew(&self, path: &Path) -> io::Result<u64> {
        take_image(path);
        StdDisk.write_anew(path)
    }

    /// Takes no copies at the writes to the open file.
    fn open(&self, path: &Path, open: Open) -> io::Result<Box<dyn File>> {
        take_image(path);
        StdDisk.open(path, open)
    }

    fn rename_unsynced(&self, directory: &Path, from: &str, to: &str) -> io::Result<()> {
        take_image(directory);
        StdDisk.rename_unsynced(directory, from, to)
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        StdDisk.sync_directory(directory)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        StdDisk.list(directory)
    }

    fn create_directory(&self, directory: &Path) -> io::Result<()> {
        StdDisk.create_directory(directory)
    }

    fn create_directory_with(&self, directory: &Path, inner: &str) -> io::Result<()> {
        StdDisk.create_directory_with(directory, inner)
    }

    fn remove_directory(&self, directory: &Path) -> io::Result<()> {
        take_image(directory);
        StdDisk.remove_directory(directory)
    }

    fn free_bytes(&self, directory: &Path) -> io::Result<u64> {
        FREE_BYTES
            .get()
            .map_or_else(|| StdDisk.free_bytes(directory), Ok)
    }

    fn reserve(&self, path: &Path, bytes: u64) -> io::Result<()> {
        StdDisk.reserve(path, bytes)
    }

    fn lock(&self, path: &Path) -> io::Result<Lock> {
        StdDisk.lock(path)
    }
}

/// The production runtime with that disk, and with the time of [`CLOCK`].
const RUNTIME: TokioRuntime = TokioRuntime {
    wall: || CLOCK.get().unwrap_or_else(TokioRuntime::REAL.wall),
    disk: || Arc::new(ImagingDisk),
};

/// Gives `body` the disk that makes copies.
pub(crate) fn with_disk<T>(body: impl FnOnce() -> T) -> T {
    let _entered = runtime::enter(&RUNTIME);
    body()
}

/// Shows a wrong wall clock to `body`.
pub(crate) fn at_time<T>(time: WallTime, body: impl FnOnce() -> T) -> T {
    CLOCK.set(Some(time));
    let result = with_disk(body);
    CLOCK.set(None);
    result
}

/// Shows `body` a disk with this many free bytes.
pub(crate) fn with_free_bytes<T>(bytes: u64, body: impl FnOnce() -> T) -> T {
    FREE_BYTES.set(Some(bytes));
    let result = with_disk(body);
    FREE_BYTES.set(None);
    result
}
