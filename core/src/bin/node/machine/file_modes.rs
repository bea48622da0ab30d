//! Keeps other users of the machine out of a node's files.
//!
//! SQLite creates its files with the mode 0644, and a data directory that existed before may be
//! open to everybody. The directory keeps its own mode, because it may belong to another user.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use rustix::fs::Mode;

/// The permission bits of the group and of others.
const OTHERS: u32 = 0o077;

/// Makes each file that this process creates from now on private.
pub(crate) fn create_private() {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

/// Makes the content of a data directory private. A copy of it may have come with other modes. The
/// caller must know that the directory is a node's.
///
/// # Errors
/// The first failure, after all other entries are changed.
pub(crate) fn restrict(directory: &Path) -> io::Result<()> {
    let mut outcome = Ok(());
    for entry in fs::read_dir(directory)? {
        outcome = outcome.and(restrict_entry(&entry?));
    }
    outcome
}

/// A private subdirectory hides all that is in it.
fn restrict_entry(entry: &fs::DirEntry) -> io::Result<()> {
    let restricted = entry.metadata().and_then(|found| {
        let mode = found.permissions().mode();
        if mode & OTHERS == 0 || found.is_symlink() || entry.file_name() == "lost+found" {
            return Ok(());
        }
        fs::set_permissions(entry.path(), fs::Permissions::from_mode(mode & !OTHERS))
    });
    match restricted {
        // The running node has replaced the file.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        restricted => restricted,
    }
}
