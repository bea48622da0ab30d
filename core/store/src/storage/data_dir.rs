//! The data directory: who owns it, and whether a node may start on it.
//!
//! The danger is a directory that looks new and is not: a volume that is not mounted, a typo, a
//! replaced disk. A node that created a new cluster there would answer its clients from an empty
//! store. So a cluster is created only where *no* directory was, or when the operator asks for it.
//!
//! [`file_names`](super::file_names) lists the files, and [`storage`](super) says in which order
//! they are written.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use super::directory_error::DirectoryError;
use super::file_names::{
    CA_KEY, IDENTITY, LEFT_PREFIX, LOCK, LOG_HEAD, MEMBER_VIEW, NODE_CERTIFICATE, NODE_KEY, PROBE,
    RESERVE, STAGING, STATE_DATABASE, is_ours, is_store,
};
use super::node_record::RecordError;
pub use super::node_record::{NodeRecord, Unfit};
use super::sqlite::Databases;
use super::staging::{self, Origin, Staging};
use crate::runtime::{Access, Disk, Found, Lock};

/// The way in which a start may use the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Beginning {
    /// Start the node that owns the directory. Create a new cluster only if there is no directory.
    Usual,
    /// Create a new cluster in a directory that is missing or empty.
    Bootstrap,
    /// Start the node that owns the directory, and never create anything. For services: there, a
    /// missing directory is a volume that is not mounted.
    Existing,
}

impl Beginning {
    /// The command that may create a cluster; `None` if this start never does.
    #[must_use]
    pub fn origin(self) -> Option<Origin> {
        match self {
            Self::Usual => Some(Origin::Start),
            Self::Bootstrap => Some(Origin::Bootstrap),
            Self::Existing => None,
        }
    }
}

/// A new file system has this directory at its root.
const LOST_AND_FOUND: &str = "lost+found";
/// The subdirectory with the programs of Kubernetes and their files. It may exist before the node.
pub const KUBERNETES: &str = "kubernetes";

/// A data directory.
#[derive(Clone, Debug)]
pub struct Directory {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl Directory {
    /// The directory at `path`.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, path: PathBuf) -> Self {
        Self { disk, path }
    }

    /// The disk that holds the directory.
    #[must_use]
    pub fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Another handle on its disk.
    #[must_use]
    pub fn shared_disk(&self) -> Arc<dyn Disk> {
        Arc::clone(&self.disk)
    }

    /// The path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The databases in the directory.
    #[must_use]
    pub fn databases(&self) -> Databases {
        Databases::new(&self.path, self.disk.vfs())
    }

    /// The path, for messages.
    #[must_use]
    pub fn shown(&self) -> String {
        self.path.display().to_string()
    }

    /// An error of the disk as an error of this directory.
    #[must_use]
    pub fn io(&self, error: io::Error) -> DirectoryError {
        let directory = self.shown();
        match error.kind() {
            io::ErrorKind::PermissionDenied => DirectoryError::Denied { directory },
            _ => DirectoryError::Io { directory, error },
        }
    }

    /// What is at the path of the directory.
    ///
    /// # Errors
    /// When the disk cannot be read.
    pub fn find(&self) -> Result<Found, DirectoryError> {
        self.disk.find(&self.path).map_err(|error| self.io(error))
    }

    /// Whether the directory has this file.
    ///
    /// # Errors
    /// When the disk cannot be read.
    pub fn has(&self, file: &str) -> Result<bool, DirectoryError> {
        let found = self.disk.find(&self.path.join(file));
        Ok(found.map_err(|error| self.io(error))? == Found::File)
    }

    fn read(&self, file: &str) -> Result<Option<Vec<u8>>, DirectoryError> {
        let content = self.disk.read(&self.path.join(file));
        content.map_err(|error| self.io(error))
    }

    /// The names in the directory, without those that say nothing about its content.
    pub(super) fn list(&self) -> Result<Vec<String>, DirectoryError> {
        let mut names = self.disk.list(&self.path).map_err(|error| self.io(error))?;
        names.retain(|name| ![LOCK, LOST_AND_FOUND, KUBERNETES].contains(&name.as_str()));
        Ok(names)
    }

    fn foreign(&self, found: &str) -> DirectoryError {
        DirectoryError::Foreign {
            directory: self.shown(),
            found: found.to_owned(),
        }
    }

    /// The node that owns the directory; none when a new cluster may be created.
    ///
    /// # Errors
    /// When a start is not allowed. The message names the directory and the way out.
    pub fn inspect(&self, beginning: Beginning) -> Result<Option<NodeRecord>, DirectoryError> {
        match self.look(beginning)? {
            Some(NodeRecord {
                unfit: Some(reason @ Unfit::SecondCopy),
                name,
                ..
            }) => Err(self.unfit(name, reason)),
            record => Ok(record),
        }
    }

    /// The error for a directory whose data do not fit the cluster of the node `name`.
    pub fn unfit(&self, name: String, reason: Unfit) -> DirectoryError {
        DirectoryError::Unfit {
            reason,
            directory: self.shown(),
            name,
        }
    }

    /// Like [`Directory::inspect`], but accepts a second copy: a recovery compares its data with
    /// those of other nodes by itself.
    ///
    /// # Errors
    /// The other errors of [`Directory::inspect`].
    pub fn look(&self, beginning: Beginning) -> Result<Option<NodeRecord>, DirectoryError> {
        let directory = self.shown();
        match (self.find()?, beginning) {
            (Found::Nothing, Beginning::Existing) => Err(DirectoryError::Missing { directory }),
            (Found::Nothing, _) => Ok(None),
            (Found::File, _) => Err(self.foreign("a file")),
            (Found::EmptyDirectory | Found::Directory, _) => {
                if staging::committed(self)?.is_some() {
                    drop(self.enter()?);
                }
                match (self.record(), beginning) {
                    (Ok(record), Beginning::Bootstrap) => Err(DirectoryError::Inhabited {
                        directory,
                        name: record.name,
                        cluster: record.identity.cluster,
                    }),
                    (Err(DirectoryError::Empty { .. }), Beginning::Bootstrap) => Ok(None),
                    // The mount point of a missing volume would not have this subdirectory.
                    (Err(DirectoryError::Empty { .. }), Beginning::Usual)
                        if matches!(
                            self.disk.find(&self.path.join(KUBERNETES)),
                            Ok(Found::Directory | Found::EmptyDirectory)
                        ) =>
                    {
                        Ok(None)
                    }
                    (Err(DirectoryError::Unfinished { origin, .. }), _)
                        if Some(origin) == beginning.origin() =>
                    {
                        Ok(None)
                    }
                    (record, _) => record.map(Some),
                }
            }
        }
    }

    /// Reads who owns the directory.
    fn record(&self) -> Result<NodeRecord, DirectoryError> {
        let Some(content) = self.read(IDENTITY)? else {
            return Err(self.without_identity()?);
        };
        let record = match NodeRecord::decode(&content) {
            Ok(record) => record,
            Err(RecordError::OtherFormat(found)) => {
                return Err(DirectoryError::OtherFormat {
                    file: self.path.join(IDENTITY).display().to_string(),
                    found,
                });
            }
            Err(RecordError::Damaged(detail)) => return Err(self.damaged_identity(detail)?),
        };
        Ok(record)
    }

    /// Checks that the log is there.
    ///
    /// # Errors
    /// [`DirectoryError::LogMissing`] if it is not.
    pub fn require_log(&self) -> Result<(), DirectoryError> {
        if !self.has(LOG_HEAD)? {
            return Err(DirectoryError::LogMissing {
                directory: self.shown(),
                file: LOG_HEAD,
            });
        }
        Ok(())
    }

    /// The error for a directory without `identity.json`.
    fn without_identity(&self) -> Result<DirectoryError, DirectoryError> {
        let directory = self.shown();
        if let Some(left) = self.read(&format!("{LEFT_PREFIX}{IDENTITY}"))? {
            let name = NodeRecord::decode(&left).map_or_else(|_| "?".to_owned(), |left| left.name);
            return Ok(DirectoryError::Left { directory, name });
        }
        let names = self.list()?;
        let has = |files: &[&str]| names.iter().any(|name| files.contains(&name.as_str()));
        let mut others = names.iter().filter(|name| !name.starts_with(STAGING));
        let unfinished = Origin::among(&names).next();
        Ok(if names.iter().any(|name| is_store(name)) {
            DirectoryError::IdentityLost {
                directory,
                detail: "is missing".to_owned(),
            }
        } else if has(&[CA_KEY, MEMBER_VIEW, NODE_KEY, NODE_CERTIFICATE]) {
            DirectoryError::NoData { directory }
        } else if let Some(found) = others.next() {
            self.foreign(found)
        } else if let Some(origin) = unfinished {
            DirectoryError::Unfinished { directory, origin }
        } else {
            DirectoryError::Empty { directory }
        })
    }

    fn damaged_identity(&self, detail: String) -> Result<DirectoryError, DirectoryError> {
        Ok(if self.has_stores()? {
            DirectoryError::IdentityLost {
                directory: self.shown(),
                detail: format!("is damaged ({detail})"),
            }
        } else {
            DirectoryError::Unreadable {
                file: self.path.join(IDENTITY).display().to_string(),
                detail,
            }
        })
    }

    /// Refuses a directory with files of another program, which not even `join --wipe` may touch.
    ///
    /// # Errors
    /// [`DirectoryError::Foreign`] in that case.
    pub fn refuse_foreign(&self) -> Result<(), DirectoryError> {
        let found = match self.find()? {
            Found::Nothing | Found::EmptyDirectory => None,
            Found::File => Some("a file".to_owned()),
            Found::Directory => self.list()?.into_iter().find(|name| !is_ours(name)),
        };
        found.map_or(Ok(()), |found| Err(self.foreign(&found)))
    }

    /// Refuses a directory whose node has left its cluster.
    ///
    /// # Errors
    /// [`DirectoryError::Left`] in that case.
    pub fn refuse_left(&self) -> Result<(), DirectoryError> {
        if self.has(IDENTITY)? || !self.has(&format!("{LEFT_PREFIX}{IDENTITY}"))? {
            return Ok(());
        }
        Err(self.without_identity()?)
    }

    /// Whether a new cluster would replace nothing of value here. The directory is missing or
    /// empty, or an earlier creation of a cluster did not commit.
    ///
    /// # Errors
    /// When the disk cannot be read.
    pub fn is_vacant(&self) -> Result<bool, DirectoryError> {
        let worthless = [Origin::Start, Origin::Bootstrap, Origin::Restore];
        let worthless = worthless.map(Origin::subdirectory);
        Ok(match self.find()? {
            Found::Nothing | Found::EmptyDirectory => true,
            Found::File => false,
            Found::Directory => {
                self.list()?.iter().all(|name| worthless.contains(name))
                    && staging::committed(self)?.is_none()
            }
        })
    }

    /// Locks a [vacant](Self::is_vacant) directory for the creation of a cluster.
    ///
    /// # Errors
    /// When another process uses or has filled the directory, or it cannot be written.
    pub fn begin(&self, origin: Origin) -> Result<(Lock, Staging), DirectoryError> {
        if self.find()? == Found::Nothing {
            // In one step: an empty directory would look like a volume that is not mounted.
            let inner = origin.subdirectory();
            let made = self.disk.create_directory_with(&self.path, &inner);
            made.map_err(|error| self.io(error))?;
        }
        let lock = self.enter()?;
        if !self.is_vacant()? {
            return Err(DirectoryError::InUse {
                directory: self.shown(),
            });
        }
        Ok((lock, Staging::new(self, origin)))
    }

    /// Removes what [`Directory::enter`] created, after a command that failed. `before` is what
    /// [`Directory::find`] returned before that. Nothing happens when the directory has content.
    ///
    /// # Errors
    /// When a file cannot be removed.
    pub fn leave_as_found(&self, before: Found) -> Result<(), DirectoryError> {
        if !self.list()?.is_empty() {
            return Ok(());
        }
        let leave = || -> io::Result<()> {
            self.disk.remove(&self.path.join(LOCK))?;
            match before {
                Found::Nothing => self.disk.remove_directory(&self.path),
                _ => Ok(()),
            }
        };
        leave().map_err(|error| self.io(error))
    }

    /// Creates the directory if it is missing, and locks it until the returned lock is dropped.
    /// Completes an interrupted switch to [committed content](super::staging).
    ///
    /// # Errors
    /// When another process holds the lock, or the directory cannot be written.
    pub fn enter(&self) -> Result<Lock, DirectoryError> {
        let created = self.disk.create_directory(&self.path);
        let lock = created.and_then(|()| self.disk.lock(&self.path.join(LOCK)));
        let lock = lock.map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => DirectoryError::InUse {
                directory: self.shown(),
            },
            _ => self.io(error),
        })?;
        staging::finish(self)?;
        Ok(lock)
    }

    /// Writes who owns the directory, durably.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn write_identity(&self, record: &NodeRecord) -> Result<(), DirectoryError> {
        let path = self.path.join(IDENTITY);
        let written = self.disk.write(&path, &record.encode(), Access::Public);
        written.map_err(|error| self.io(error))
    }

    /// Whether any file of the log or the state is here.
    ///
    /// # Errors
    /// When the directory cannot be read.
    pub fn has_stores(&self) -> Result<bool, DirectoryError> {
        Ok(!self.stores()?.is_empty())
    }

    /// The names of the files of log and state.
    pub(super) fn stores(&self) -> Result<Vec<String>, DirectoryError> {
        let mut files = self.list()?;
        files.retain(|name| is_store(name));
        Ok(files)
    }

    /// Removes log and state of a node that has become a spare, or the remains of an earlier
    /// removal.
    ///
    /// # Errors
    /// When a file cannot be removed.
    pub fn remove_stores(&self) -> Result<(), DirectoryError> {
        for name in self.stores()? {
            let removed = self.disk.remove(&self.path.join(name));
            removed.map_err(|error| self.io(error))?;
        }
        Ok(())
    }

    /// Keeps the state of a node that leaves as a copy, when the node gives up its log. The
    /// write-ahead log is renamed first, so that no copy of the database is ever without it.
    ///
    /// # Errors
    /// When a file cannot be renamed.
    pub fn keep_state(&self) -> Result<(), DirectoryError> {
        let keep = |file: &str| match self.disk.find(&self.path.join(file))? {
            Found::File => self.disk.rename(
                &self.path.join(file),
                &self.path.join(format!("{LEFT_PREFIX}{file}")),
            ),
            _ => Ok(()),
        };
        keep(&format!("{STATE_DATABASE}-wal"))
            .and_then(|()| keep(STATE_DATABASE))
            .map_err(|error| self.io(error))
    }

    /// Marks the directory as that of a node that has left its cluster, so that it does not start
    /// again by accident. The state stays as a copy, and the log is deleted.
    ///
    /// # Errors
    /// When a file cannot be renamed or removed.
    pub fn vacate(&self) -> Result<(), DirectoryError> {
        let (from, to) = (self.path.join(IDENTITY), format!("{LEFT_PREFIX}{IDENTITY}"));
        let renamed = self.disk.rename(&from, &self.path.join(to));
        renamed.map_err(|error| self.io(error))?;
        self.keep_state()?;
        self.remove_stores()
    }

    /// Bytes that may still be written.
    ///
    /// # Errors
    /// When the file system does not say.
    pub fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes(&self.path)
    }

    /// Writes a small file and removes it, each durably.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub fn probe(&self) -> Result<(), DirectoryError> {
        let path = self.path.join(PROBE);
        let written = self.disk.write(&path, b"probe", Access::Private);
        written
            .and_then(|()| self.disk.remove(&path))
            .map_err(|error| self.io(error))
    }

    /// Allocates a file of `bytes`, to be given back when the disk is full.
    ///
    /// # Errors
    /// When there is no room for it.
    pub fn reserve(&self, bytes: u64) -> io::Result<()> {
        self.disk.reserve(&self.path.join(RESERVE), bytes)
    }

    /// Whether space is reserved.
    #[must_use]
    pub fn has_reserve(&self) -> bool {
        self.has(RESERVE).unwrap_or_default()
    }

    /// Gives the reserved space back.
    ///
    /// # Errors
    /// When the file cannot be removed.
    pub fn release_reserve(&self) -> io::Result<()> {
        self.disk.remove(&self.path.join(RESERVE))
    }
}

#[cfg(test)]
mod tests;
