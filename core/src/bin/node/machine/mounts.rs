//! Deletes a tree of files, but nothing that is mounted into it: a pod's volume may be a directory
//! of the host or of a file server.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use rustix::mount::{MountPropagationFlags as Propagation, UnmountFlags, mount_change, unmount};

/// The entries of a directory that need not exist.
pub(crate) fn entries(folder: impl AsRef<Path>) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| it.path())
}

/// Unmounts all that is below `path`, and deletes the rest. If `path` is a mount point, it stays as
/// an empty directory. If it is a link, its target stays.
///
/// # Errors
/// Before any deletion if a mount stays, and when a file cannot be deleted.
pub(crate) fn remove_tree(path: &Path) -> io::Result<()> {
    if !path.exists() && !path.is_symlink() {
        return Ok(());
    }
    if path.is_symlink() || !path.is_dir() {
        return fs::remove_file(path);
    }
    let real = fs::canonicalize(path)?;
    while let Some(mount) = outermost_mount(&real)? {
        // Otherwise the mounts inside a shared bind mount would also leave their original places.
        let private = mount_change(&mount, Propagation::PRIVATE | Propagation::REC);
        let detached =
            private.and_then(|()| unmount(&mount, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW));
        detached.map_err(|error| {
            io::Error::other(format!("unmounting {}: {error}", mount.display()))
        })?;
    }
    match fs::remove_dir_all(&real) {
        Err(error) if error.kind() == ErrorKind::ResourceBusy && entries(&real).count() == 0 => {
            Ok(())
        }
        removed => removed,
    }
}

fn outermost_mount(folder: &Path) -> io::Result<Option<PathBuf>> {
    let table = fs::read("/proc/self/mounts")?;
    let table = String::from_utf8_lossy(&table);
    let escapes = [
        ("\\040", " "),
        ("\\011", "\t"),
        ("\\012", "\n"),
        ("\\134", "\\"),
    ];
    let plain = |it: &str| {
        escapes
            .iter()
            .fold(it.to_owned(), |text, (from, to)| text.replace(from, to))
    };
    let points = table
        .lines()
        .filter_map(|line| line.split(' ').nth(1))
        .map(plain);
    Ok(points
        .map(PathBuf::from)
        .filter(|it| it.starts_with(folder) && it != folder)
        .min())
}
