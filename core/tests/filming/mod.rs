//! A disk that copies a directory before each change, for every moment at which the machine could
//! lose power.

use std::cell::Cell;
use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use quorate::runtime::std_disk::StdDisk;
use quorate::runtime::tokio::TokioRuntime as Real;
use quorate::runtime::{Access, Disk, Found, Instant, Runtime, WallTime};

thread_local! {
    /// A wrong time that overrides the wall clock on this thread.
    pub(crate) static CLOCK: Cell<Option<WallTime>> = const { Cell::new(None) };
}

/// The copies of one directory.
pub(crate) struct Film {
    from: PathBuf,
    to: PathBuf,
    shots: usize,
}

/// The running films. Tests that film run at the same time, each with its own directory.
static FILMS: Mutex<Vec<Film>> = Mutex::new(Vec::new());

/// The film of one directory, until it ends.
pub(crate) struct Filming(PathBuf);

impl Film {
    /// Copies `from` into a numbered directory in `to` before each change to it.
    pub(crate) fn begin(from: &Path, to: &Path) -> Filming {
        FILMS.lock().unwrap().push(Film {
            from: from.to_owned(),
            to: to.to_owned(),
            shots: 0,
        });
        Filming(from.to_owned())
    }
}

impl Filming {
    /// Ends the film and returns the number of copies.
    pub(crate) fn end(self) -> usize {
        let mut films = FILMS.lock().unwrap();
        let ours = films.iter().position(|film| film.from == self.0);
        films.swap_remove(ours.unwrap()).shots
    }
}

/// Copies the directory that contains `changed`.
fn shoot(changed: &Path) {
    let mut films = FILMS.lock().unwrap();
    for film in films
        .iter_mut()
        .filter(|film| changed.starts_with(&film.from))
    {
        copy(&film.from, &film.to.join(film.shots.to_string()));
        film.shots += 1;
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
pub(crate) struct Filmed;

impl Disk for Filmed {
    type Lock = <StdDisk as Disk>::Lock;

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
        shoot(path);
        StdDisk.write(path, content, access)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        shoot(from);
        StdDisk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        shoot(path);
        StdDisk.remove(path)
    }

    fn write_anew(&self, path: &Path) -> io::Result<u64> {
        shoot(path);
        StdDisk.write_anew(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        StdDisk.list(directory)
    }

    fn create_directory(&self, directory: &Path) -> io::Result<()> {
        StdDisk.create_directory(directory)
    }

    fn create_directory_with(
        &self,
        directory: &Path,
        file: &str,
        content: &[u8],
    ) -> io::Result<()> {
        StdDisk.create_directory_with(directory, file, content)
    }

    fn remove_directory(&self, directory: &Path) -> io::Result<()> {
        shoot(directory);
        StdDisk.remove_directory(directory)
    }

    fn free_bytes(&self, directory: &Path) -> io::Result<u64> {
        StdDisk.free_bytes(directory)
    }

    fn reserve(&self, path: &Path, bytes: u64) -> io::Result<()> {
        StdDisk.reserve(path, bytes)
    }

    fn lock(&self, path: &Path) -> io::Result<Self::Lock> {
        StdDisk.lock(path)
    }
}

/// The production runtime with that disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct World;

impl Runtime for World {
    type Stream = <Real as Runtime>::Stream;
    type Listener = <Real as Runtime>::Listener;
    type Disk = Filmed;
    type Task<T: Send + 'static> = <Real as Runtime>::Task<T>;
    type Sleep = <Real as Runtime>::Sleep;
    type Worker = <Real as Runtime>::Worker;

    fn now() -> Instant {
        Real::now()
    }

    fn wall() -> WallTime {
        CLOCK.get().unwrap_or_else(Real::wall)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Real::sleep(duration)
    }

    fn spawn<F>(future: F) -> Self::Task<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        Real::spawn(future)
    }

    fn random() -> u64 {
        Real::random()
    }

    fn secret(bytes: &mut [u8]) {
        Real::secret(bytes);
    }

    async fn listen(address: &str) -> io::Result<Self::Listener> {
        Real::listen(address).await
    }

    async fn connect(address: &str) -> io::Result<Self::Stream> {
        Real::connect(address).await
    }

    async fn blocking<T: Send + 'static>(job: impl FnOnce() -> T + Send + 'static) -> T {
        Real::blocking(job).await
    }

    fn worker(name: &str) -> Self::Worker {
        Real::worker(name)
    }

    fn disk() -> Filmed {
        Filmed
    }
}
