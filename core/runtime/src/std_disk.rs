//! The operating system's file system, for the files outside SQLite.
//!
//! This is the only file of the library that uses `std::fs`, except for the sockets in `tokio.rs`.
#![expect(
    clippy::disallowed_methods,
    reason = "this is the one place where real files are read and written"
)]

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use super::disk::{Access, Disk, File, Found, Lock, Open};

/// The operating system's file system.
#[derive(Clone, Copy, Debug)]
pub struct StdDisk;

impl StdDisk {
    fn sync_directory_of(path: &Path) -> io::Result<()> {
        let parent = path
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty())
            .unwrap_or(Path::new("."));
        fs::File::open(parent)?.sync_all()
    }

    fn beside(path: &Path) -> PathBuf {
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(".new");
        path.with_file_name(name)
    }
}

impl Disk for StdDisk {
    fn vfs(&self) -> Option<String> {
        None
    }

    fn find(&self, path: &Path) -> io::Result<Found> {
        match fs::metadata(path) {
            Ok(meta) if meta.is_dir() => {
                let empty = fs::read_dir(path)?.next().is_none();
                Ok(if empty {
                    Found::EmptyDirectory
                } else {
                    Found::Directory
                })
            }
            Ok(_) => Ok(Found::File),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Found::Nothing),
            Err(error) => Err(error),
        }
    }

    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        match fs::read(path) {
            Ok(content) => Ok(Some(content)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn write(&self, path: &Path, content: &[u8], access: Access) -> io::Result<()> {
        let mode = match access {
            Access::Private => 0o600,
            Access::Public => 0o644,
        };
        let new = Self::beside(path);
        // A file from an earlier crash may have other permissions.
        self.remove(&new)?;
        let mut file = fs::OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(&new)?;
        file.write_all(content)?;
        file.sync_all()?;
        self.rename(&new, path)
    }

    fn write_anew(&self, path: &Path) -> io::Result<u64> {
        let file = match fs::OpenOptions::new().read(true).write(true).open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
            Err(error) => return Err(error),
        };
        let mut chunk = vec![0; 256 << 10];
        let mut at = 0;
        loop {
            let length = file.read_at(&mut chunk, at)?;
            if length == 0 {
                break;
            }
            file.write_all_at(&chunk[..length], at)?;
            at += length as u64;
        }
        file.sync_all()?;
        Self::sync_directory_of(path)?;
        Ok(at)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)?;
        Self::sync_directory_of(to)?;
        if from.parent() != to.parent() {
            Self::sync_directory_of(from)?;
        }
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        match fs::remove_file(path) {
            Ok(()) => Self::sync_directory_of(path),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn open(&self, path: &Path, open: Open) -> io::Result<Box<dyn File>> {
        let file = fs::OpenOptions::new()
            .read(true)
            .write(true)
            .create(open == Open::OrCreate)
            .truncate(false)
            .mode(0o600)
            .open(path)?;
        Ok(Box::new(StdFile(file)))
    }

    fn rename_unsynced(&self, directory: &Path, from: &str, to: &str) -> io::Result<()> {
        fs::rename(directory.join(from), directory.join(to))
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        fs::File::open(directory)?.sync_all()
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        let mut names = fs::read_dir(directory)?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect::<io::Result<Vec<_>>>()?;
        names.sort();
        Ok(names)
    }

    fn create_directory(&self, directory: &Path) -> io::Result<()> {
        let made: Vec<&Path> = directory
            .ancestors()
            .take_while(|ancestor| !ancestor.as_os_str().is_empty() && !ancestor.exists())
            .collect();
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)?;
        // New parent directories must survive a power failure too, or everything below them is
        // lost. The directory itself is synced even if it existed: another process may have created
        // it and died before its own fsync.
        Self::sync_directory_of(directory)?;
        made.into_iter()
            .filter(|ancestor| *ancestor != directory)
            .try_for_each(Self::sync_directory_of)
    }

    fn create_directory_with(&self, directory: &Path, inner: &str) -> io::Result<()> {
        let name = directory.file_name().unwrap_or_default();
        let new = directory.with_file_name(format!(".{}.new", name.to_string_lossy()));
        self.create_directory(&new)?;
        // An earlier attempt may have left empty subdirectories.
        for name in self.list(&new)? {
            if self.remove_directory(&new.join(name)).is_ok() {
                continue;
            }
            let problem = format!("{} is in the way", new.display());
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, problem));
        }
        self.create_directory(&new.join(inner))?;
        self.rename(&new, directory)
    }

    fn remove_directory(&self, directory: &Path) -> io::Result<()> {
        fs::remove_dir(directory)?;
        Self::sync_directory_of(directory)
    }

    fn free_bytes(&self, directory: &Path) -> io::Result<u64> {
        let space = rustix::fs::statvfs(directory)?;
        Ok(space.f_bavail.saturating_mul(space.f_frsize))
    }

    fn reserve(&self, path: &Path, bytes: u64) -> io::Result<()> {
        let file = fs::OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)?;
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, bytes)?;
        file.sync_all()
    }

    fn lock(&self, path: &Path) -> io::Result<Lock> {
        let file = fs::OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)?;
        file.try_lock().map_err(io::Error::from)?;
        Ok(Box::new(file))
    }
}

/// An open file of the operating system.
#[derive(Debug)]
struct StdFile(fs::File);

impl File for StdFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self
                .0
                .read_at(&mut buffer[filled..], offset + filled as u64)
            {
                Ok(0) => break,
                Ok(length) => filled += length,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.0.set_len(length)
    }

    /// Calls fdatasync, which covers the length and leaves out the timestamps.
    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_that_is_in_the_way_is_not_changed() {
        let parent = tempfile::tempdir().unwrap();
        let strange = parent.path().join(".data.new");
        StdDisk.create_directory(&strange).unwrap();
        let file = strange.join("state.db");
        StdDisk.write(&file, b"precious", Access::Private).unwrap();
        let data = parent.path().join("data");
        let refused = StdDisk.create_directory_with(&data, "inner");
        assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&file).unwrap(), b"precious");
        // An attempt that was interrupted leaves only an empty subdirectory.
        StdDisk.remove(&file).unwrap();
        StdDisk.create_directory(&strange.join("other")).unwrap();
        StdDisk.create_directory_with(&data, "inner").unwrap();
        assert_eq!(StdDisk.list(&data).unwrap(), ["inner"]);
    }
}
