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
    CA_KEY, DATABASES, IDENTITY, JOIN_ATTEMPT, JOIN_STAGING, LEFT_PREFIX, LOCK, LOG_DATABASE,
    MEMBER_VIEW, NODE_CERTIFICATE, NODE_KEY, PROBE, RECOVERY, RESERVE, STATE_DATABASE, is_ours,
};
use super::node_record::RecordError;
pub use super::node_record::{Founding, NodeRecord};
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

/// The path of the directory before a join began there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Before {
    /// Nothing.
    Nothing,
    /// A directory that was empty or belonged to a node.
    Directory,
}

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

    fn find(&self, file: &str) -> Result<Found, DirectoryError> {
        let found = self.disk.find(&self.path.join(file));
        found.map_err(|error| self.io(error))
    }

    fn read(&self, file: &str) -> Result<Option<Vec<u8>>, DirectoryError> {
        let content = self.disk.read(&self.path.join(file));
        content.map_err(|error| self.io(error))
    }

    fn list(&self) -> Result<Vec<String>, DirectoryError> {
        self.disk.list(&self.path).map_err(|error| self.io(error))
    }

    /// The node that owns the directory; none when a new cluster may be created.
    ///
    /// # Errors
    /// When a start is not allowed. The message names the directory and the way out.
    pub fn inspect(&self, beginning: Beginning) -> Result<Option<NodeRecord>, DirectoryError> {
        let record = self.look(beginning)?;
        if record.is_some() && self.find(RECOVERY)? != Found::Nothing {
            return Err(DirectoryError::HalfRecovered {
                directory: self.shown(),
            });
        }
        match record {
            Some(NodeRecord { outdated, name, .. }) if outdated => Err(self.outdated(name)),
            record => Ok(record),
        }
    }

    /// The error for a directory that was rolled back to an older state.
    pub fn outdated(&self, name: String) -> DirectoryError {
        DirectoryError::Outdated {
            directory: self.shown(),
            name,
        }
    }

    /// Like [`Directory::inspect`], for a recovery. It may run where an earlier recovery was
    /// interrupted, and it compares the data with those of other nodes by itself.
    ///
    /// # Errors
    /// Those of [`Directory::inspect`], except that an interrupted recovery and outdated data are
    /// allowed.
    pub fn look(&self, beginning: Beginning) -> Result<Option<NodeRecord>, DirectoryError> {
        let directory = self.shown();
        let found = match self.disk.find(&self.path).map_err(|error| self.io(error))? {
            // A start was interrupted before it made anything else.
            Found::Directory if !self.holds_anything()? => Found::EmptyDirectory,
            found => found,
        };
        match (found, beginning) {
            (Found::Nothing, Beginning::Existing) => Err(DirectoryError::Missing { directory }),
            (Found::EmptyDirectory, Beginning::Usual | Beginning::Existing) => {
                Err(DirectoryError::Empty { directory })
            }
            (Found::Nothing, _) | (Found::EmptyDirectory, Beginning::Bootstrap) => Ok(None),
            (Found::File, _) => Err(DirectoryError::Foreign {
                directory,
                found: "a file".to_owned(),
            }),
            (Found::Directory, _) => {
                let record = self.record()?;
                if beginning == Beginning::Bootstrap {
                    return Err(DirectoryError::Inhabited {
                        directory,
                        name: record.name,
                        cluster: record.identity.cluster,
                    });
                }
                Ok(Some(record))
            }
        }
    }

    /// Reads who owns the directory, and checks that the log is there if the node has one.
    fn record(&self) -> Result<NodeRecord, DirectoryError> {
        let Some(content) = self.read(IDENTITY)? else {
            return Err(self.without_identity()?);
        };
        if let Some(founding) = Founding::decode(&content) {
            return Err(DirectoryError::Unfinished {
                directory: self.shown(),
                founding,
            });
        }
        let record = match NodeRecord::decode(&content) {
            Ok(record) => record,
            Err(RecordError::Newer(found)) => {
                return Err(DirectoryError::Future {
                    file: self.path.join(IDENTITY).display().to_string(),
                    found,
                });
            }
            Err(RecordError::Damaged(detail)) => return Err(self.damaged_identity(detail)?),
        };
        if record.holds_log && self.find(LOG_DATABASE)? != Found::File {
            return Err(DirectoryError::LogMissing {
                directory: self.shown(),
                file: LOG_DATABASE,
            });
        }
        Ok(record)
    }

    /// The error for a directory that has files, but no `identity.json`.
    fn without_identity(&self) -> Result<DirectoryError, DirectoryError> {
        let directory = self.shown();
        if let Some(left) = self.read(&format!("{LEFT_PREFIX}{IDENTITY}"))? {
            let name = NodeRecord::name_in(&left);
            return Ok(DirectoryError::Left { directory, name });
        }
        let names = self.list()?;
        // A file is written beside its place first, with this suffix.
        let whole = |name: &String| name.strip_suffix(".new").unwrap_or(name).to_owned();
        let names: Vec<_> = names.iter().map(whole).collect();
        let has = |file: &str| names.iter().any(|name| name == file);
        Ok(if has(LOG_DATABASE) || has(STATE_DATABASE) {
            DirectoryError::IdentityLost {
                directory,
                detail: "is missing".to_owned(),
            }
        } else if has(CA_KEY) {
            DirectoryError::NoData { directory }
        } else if has(JOIN_ATTEMPT) || has(JOIN_STAGING) || has(MEMBER_VIEW) {
            DirectoryError::HalfJoined { directory }
        } else if has(NODE_KEY) || has(NODE_CERTIFICATE) {
            DirectoryError::NoData { directory }
        } else {
            let found = names.into_iter().next().unwrap_or_default();
            DirectoryError::Foreign { directory, found }
        })
    }

    fn damaged_identity(&self, detail: String) -> Result<DirectoryError, DirectoryError> {
        let has_database =
            self.find(LOG_DATABASE)? == Found::File || self.find(STATE_DATABASE)? == Found::File;
        Ok(if has_database {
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

    /// Whether a machine may join with this directory: it is missing or empty, or holds only what
    /// an earlier join or an earlier member left. The join itself finds out which of these it is.
    ///
    /// # Errors
    /// When the directory holds files of another program, which not even a wipe may touch.
    pub fn look_before_join(&self) -> Result<Before, DirectoryError> {
        let directory = self.shown();
        match self.disk.find(&self.path).map_err(|error| self.io(error))? {
            Found::Nothing => Ok(Before::Nothing),
            Found::EmptyDirectory => Ok(Before::Directory),
            Found::File => Err(DirectoryError::Foreign {
                directory,
                found: "a file".to_owned(),
            }),
            Found::Directory => match self.list()?.into_iter().find(|name| !is_ours(name)) {
                None => Ok(Before::Directory),
                Some(found) => Err(DirectoryError::Foreign { directory, found }),
            },
        }
    }

    /// Where a join writes its files while old data are still here.
    pub fn joining(&self) -> PathBuf {
        self.path.join(JOIN_STAGING)
    }

    /// Whether the directory holds anything besides the lock and an `identity.json` that was not
    /// written to its end.
    pub fn holds_anything(&self) -> Result<bool, DirectoryError> {
        let nothing = [LOCK, &format!("{IDENTITY}.new")];
        let names = self.list()?;
        Ok(names.iter().any(|name| !nothing.contains(&name.as_str())))
    }

    /// Refuses a join without a wipe where a node has left its cluster and no other owns the
    /// directory since.
    ///
    /// # Errors
    /// [`DirectoryError::Left`] in that case.
    pub fn refuse_left(&self) -> Result<(), DirectoryError> {
        let left = self.find(&format!("{LEFT_PREFIX}{IDENTITY}"))?;
        if self.is_settled()? || left != Found::File {
            return Ok(());
        }
        self.record().map(drop)
    }

    /// Whether a node owns the directory.
    ///
    /// # Errors
    /// When the directory cannot be read.
    pub fn is_settled(&self) -> Result<bool, DirectoryError> {
        Ok(self.find(IDENTITY)? == Found::File)
    }

    /// Removes everything that a node kept here. The identity goes first, so that an interrupted
    /// wipe leaves no directory that looks like a node's.
    ///
    /// # Errors
    /// When a file cannot be removed.
    pub fn wipe(&self) -> Result<(), DirectoryError> {
        let identity = self.disk.remove(&self.path.join(IDENTITY));
        identity.map_err(|error| self.io(error))?;
        self.remove_all_but_identity()
    }

    fn remove_all_but_identity(&self) -> Result<(), DirectoryError> {
        let goes = |name: &String| is_ours(name) && ![LOCK, IDENTITY].contains(&name.as_str());
        for name in self.list()?.into_iter().filter(goes) {
            if self.find(&name)? == Found::File {
                let removed = self.disk.remove(&self.path.join(name));
                removed.map_err(|error| self.io(error))?;
            }
        }
        Ok(())
    }

    /// Begins to create a new cluster: locks the directory, which is missing, empty, or
    /// [unfinished](Self::is_unfinished) and then cleared. It stays unfinished until
    /// [`write_identity`](Self::write_identity).
    ///
    /// # Errors
    /// When another process uses or has used the directory, or it cannot be written.
    pub fn begin(&self, founding: Founding) -> Result<Lock, DirectoryError> {
        let content = founding.encode();
        let found = self.disk.find(&self.path).map_err(|error| self.io(error))?;
        if found == Found::Nothing {
            // In one step: an empty directory would look like a volume that is not mounted.
            let disk = &self.disk;
            let made = disk.create_directory_with(&self.path, IDENTITY, &content);
            made.map_err(|error| self.io(error))?;
        }
        let lock = self.enter()?;
        if found == Found::Nothing && self.list()? == [IDENTITY, LOCK] {
            return Ok(lock);
        }
        if self.holds_anything()? && !self.is_unfinished()? {
            return Err(DirectoryError::InUse {
                directory: self.shown(),
            });
        }
        // This makes room for the file on a full disk.
        self.remove_all_but_identity()?;
        let path = self.path.join(IDENTITY);
        let written = self.disk.write(&path, &content, Access::Public);
        written.map_err(|error| self.io(error))?;
        Ok(lock)
    }

    /// Whether the creation of a new cluster began here and has not ended.
    pub fn is_unfinished(&self) -> Result<bool, DirectoryError> {
        // Nothing is read from a directory without the file.
        Ok(self.is_settled()? && matches!(self.record(), Err(DirectoryError::Unfinished { .. })))
    }

    /// Removes what the creation of a cluster has left that did not end.
    ///
    /// # Errors
    /// When a file cannot be removed.
    pub fn clear_unfinished(&self) -> Result<(), DirectoryError> {
        if self.is_unfinished()? {
            self.remove_all_but_identity()?;
            let identity = self.disk.remove(&self.path.join(IDENTITY));
            identity.map_err(|error| self.io(error))?;
        }
        Ok(())
    }

    /// Removes what [`Directory::enter`] created, after a join that failed. Nothing happens when
    /// the directory holds anything else.
    ///
    /// # Errors
    /// When a file cannot be removed.
    pub fn leave_as_found(&self, before: Before) -> Result<(), DirectoryError> {
        if self.holds_anything()? {
            return Ok(());
        }
        let leave = || -> io::Result<()> {
            self.disk.remove(&self.path.join(LOCK))?;
            match before {
                Before::Nothing => self.disk.remove_directory(&self.path),
                Before::Directory => Ok(()),
            }
        };
        leave().map_err(|error| self.io(error))
    }

    /// Creates the directory if it is missing, and locks it until the returned lock is dropped.
    ///
    /// # Errors
    /// When another process holds the lock, or the directory cannot be created.
    pub fn enter(&self) -> Result<Lock, DirectoryError> {
        self.disk
            .create_directory(&self.path)
            .map_err(|error| self.io(error))?;
        self.disk
            .lock(&self.path.join(LOCK))
            .map_err(|error| match error.kind() {
                io::ErrorKind::WouldBlock => DirectoryError::InUse {
                    directory: self.shown(),
                },
                _ => self.io(error),
            })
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

    /// Notes that a recovery begins which gives up `lost` members, and returns how many it is in
    /// all: an interrupted recovery may have removed some from the member table already.
    ///
    /// # Errors
    /// When the note cannot be written. Then nothing may be changed.
    pub fn begin_recovery(&self, lost: u32) -> Result<u32, DirectoryError> {
        let before = self.read(RECOVERY)?;
        let before = before.and_then(|text| String::from_utf8(text).ok()?.parse().ok());
        let lost = before.unwrap_or(0).max(lost);
        let (path, text) = (self.path.join(RECOVERY), lost.to_string());
        let written = self.disk.write(&path, text.as_bytes(), Access::Public);
        written.map_err(|error| self.io(error))?;
        Ok(lost)
    }

    /// Notes that a recovery has replaced everything. This is its last step.
    ///
    /// # Errors
    /// When the note cannot be removed. Then the node does not start, and the recovery has to be
    /// repeated.
    pub fn end_recovery(&self) -> Result<(), DirectoryError> {
        let ended = self.disk.remove(&self.path.join(RECOVERY));
        ended.map_err(|error| self.io(error))
    }

    /// Whether any file of the databases is here.
    ///
    /// # Errors
    /// When the directory cannot be read.
    pub fn has_stores(&self) -> Result<bool, DirectoryError> {
        Ok(!self.stores()?.is_empty())
    }

    /// The names of the databases' files.
    fn stores(&self) -> Result<Vec<String>, DirectoryError> {
        let mut files = self.list()?;
        files.retain(|name| DATABASES.iter().any(|store| name.starts_with(store)));
        Ok(files)
    }

    /// Removes the databases of a node that has become a spare, or the remains of an earlier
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

    /// Removes the log of a node whose data go on without it.
    ///
    /// # Errors
    /// When a file cannot be removed.
    pub fn remove_log(&self) -> Result<(), DirectoryError> {
        let remove = || -> io::Result<()> {
            for name in self.disk.list(&self.path)? {
                if name.starts_with(LOG_DATABASE) && name != LOG_DATABASE {
                    self.disk.remove(&self.path.join(name))?;
                }
            }
            // Last, because a new database would take over the write-ahead log of the old one.
            self.disk.remove(&self.path.join(LOG_DATABASE))
        };
        remove().map_err(|error| self.io(error))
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
