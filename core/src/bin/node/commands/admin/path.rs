//! The path of a node's admin socket.
//!
//! The socket is `admin/socket` in the data directory. Only the owner may enter `admin` (0700), and
//! the owner can read the node's keys anyway. The kernel limits a socket's path to 108 bytes, and
//! data directories may be longer. So both sides use the short path `/proc/self/fd/N` of the open
//! directory.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

const DIRECTORY: &str = "admin";
const SOCKET: &str = "socket";

/// The directory of a socket, held open. [`SocketPath::short`] is valid as long as this value
/// lives.
pub(super) struct SocketPath {
    directory: File,
    shown: PathBuf,
}

impl SocketPath {
    /// Creates the directory if it is missing.
    pub(super) fn make(data_dir: &Path) -> io::Result<Self> {
        let path = data_dir.join(DIRECTORY);
        match DirBuilder::new().mode(0o700).create(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                let closed = fs::set_permissions(&path, PermissionsExt::from_mode(0o700));
                closed.map_err(|error| match error.kind() {
                    io::ErrorKind::PermissionDenied => io::Error::new(
                        error.kind(),
                        "another user owns it, so the node was started by that user: change the owner of the \
                         data directory and of everything in it",
                    ),
                    _ => error,
                })?;
            }
            made => made?,
        }
        match_owner(&path, data_dir)?;
        Self::open(data_dir)
    }

    /// Opens the directory that a running node has created.
    pub(super) fn open(data_dir: &Path) -> io::Result<Self> {
        let path = data_dir.join(DIRECTORY);
        Ok(Self {
            directory: File::open(&path)?,
            shown: path.join(SOCKET),
        })
    }

    /// A path of bounded length.
    pub(super) fn short(&self) -> PathBuf {
        let descriptor = self.directory.as_raw_fd();
        PathBuf::from(format!("/proc/self/fd/{descriptor}/{SOCKET}"))
    }

    /// The full path, for messages.
    pub(super) fn shown(&self) -> std::path::Display<'_> {
        self.shown.display()
    }
}

/// Gives a directory that root has created to the owner of the data directory. Otherwise the node's
/// own user could not start the node any more.
fn match_owner(path: &Path, data_dir: &Path) -> io::Result<()> {
    let (made, wanted) = (fs::metadata(path)?, fs::metadata(data_dir)?);
    if made.uid() == wanted.uid() {
        return Ok(());
    }
    chown(path, Some(wanted.uid()), Some(wanted.gid()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_by_root_leaves_the_admin_directory_to_the_nodes_own_user() {
        let data_dir = tempfile::tempdir().unwrap();
        // Only root can give a directory away.
        let user = match chown(data_dir.path(), Some(1234), None) {
            Ok(()) => 1234,
            Err(_) => fs::metadata(data_dir.path()).unwrap().uid(),
        };
        SocketPath::make(data_dir.path()).unwrap();
        let made = fs::metadata(data_dir.path().join(DIRECTORY)).unwrap();
        assert_eq!(made.uid(), user);
        assert_eq!(made.permissions().mode() & 0o777, 0o700);
    }
}
