//! How a data directory gets new content: all of it or none.
//!
//! First start, restore, join and recovery follow one protocol. The data directory may be a mount
//! point, so it is never renamed itself.
//!
//! 1. The command builds all files in a subdirectory that is named after it. The old content is not
//!    touched. If the command is interrupted here, it begins anew; a join continues.
//! 2. The command renames `identity.json` into that subdirectory. This is the **commit point**.
//! 3. The old files are removed. A recovery moves them to `before-recovery-EPOCH/` instead.
//! 4. The new files move into the data directory: `members.view` first, `identity.json` last.
//!
//! Whoever takes the lock of the directory first completes steps 3 and 4 of an interrupted command.
//! The subdirectory shows how far they came. While it has `identity.json`, the content is
//! committed. While it has `members.view` too, every file in the data directory is an old one.

use std::io;
use std::path::{Path, PathBuf};

use super::data_dir::{Directory, DirectoryError, NodeRecord};
use super::file_names::{
    BEFORE_RECOVERY, CA_KEY, IDENTITY, LOCK, MEMBER_VIEW, RESERVE, STAGING, is_ours,
};
use crate::ids::Epoch;
use crate::runtime::Found;

/// A command that gives a data directory new content.
///
/// Only the same command continues after an interruption. Otherwise a start could serve an empty
/// store where the data of a snapshot or of a cluster were to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// `quorate join`.
    Join,
    /// `quorate recover`.
    Recover,
    /// `quorate restore`.
    Restore,
    /// The first start of a cluster, in a directory that was empty.
    Bootstrap,
    /// The first start of a cluster, where no directory was.
    Start,
}

impl Origin {
    /// If several commands were interrupted, the first of these counts.
    const ALL: [Self; 5] = [
        Self::Join,
        Self::Recover,
        Self::Restore,
        Self::Bootstrap,
        Self::Start,
    ];

    /// The command as it is typed.
    pub(super) fn command(self) -> &'static str {
        match self {
            Self::Join => "join",
            Self::Recover => "recover",
            Self::Restore => "restore",
            Self::Bootstrap => "start --bootstrap",
            Self::Start => "start",
        }
    }

    /// The name of the subdirectory in which the command builds.
    pub(super) fn subdirectory(self) -> String {
        format!("{STAGING}{}", self.command().replace(" -", ""))
    }

    /// The commands whose subdirectories are among `names`.
    pub(super) fn among(names: &[String]) -> impl Iterator<Item = Self> {
        let all = Self::ALL.into_iter();
        all.filter(|origin| names.contains(&origin.subdirectory()))
    }
}

/// The subdirectory in which a command builds new content. Only the holder of the data directory's
/// lock may change it.
#[derive(Debug)]
pub struct Staging {
    home: Directory,
    inner: Directory,
    origin: Origin,
}

impl Staging {
    /// The subdirectory of `origin` in the data directory `home`. It need not exist.
    #[must_use]
    pub fn new(home: &Directory, origin: Origin) -> Self {
        let path = home.path().join(origin.subdirectory());
        Self {
            home: home.clone(),
            inner: Directory::new(home.shared_disk(), path),
            origin,
        }
    }

    /// The subdirectory.
    #[must_use]
    pub fn directory(&self) -> &Directory {
        &self.inner
    }

    /// Lets `fill` write new content into the emptied subdirectory, and commits it. `fill` makes
    /// its files durable and closes them. It returns their owner and a result of its own.
    ///
    /// # Errors
    /// Those of `fill`, after which the old content stays, and those of [`commit`](Self::commit).
    pub fn build<T, E: From<DirectoryError>>(
        &self,
        fill: impl FnOnce(&Directory) -> Result<(NodeRecord, T), E>,
    ) -> Result<(NodeRecord, T), E> {
        let created = self.home.disk().create_directory(self.inner.path());
        created
            .and_then(|()| self.clear())
            .map_err(|error| self.home.io(error))?;
        // Return the first error, not the cleanup's.
        let built = fill(&self.inner).inspect_err(|_| drop(self.clear()))?;
        self.commit(&built.0)?;
        Ok(built)
    }

    /// Makes the staged files the content of the data directory, with `record` as their owner.
    ///
    /// # Errors
    /// When the disk fails. The next holder of the lock finds the old content or the new.
    ///
    /// # Panics
    /// When no member view is staged.
    pub fn commit(&self, record: &NodeRecord) -> Result<(), DirectoryError> {
        assert!(self.inner.has(MEMBER_VIEW)?, "staged content has a view");
        self.inner.write_identity(record)?;
        finish(&self.home)
    }

    /// Removes the subdirectory, if it exists and is not committed.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn discard(&self) -> Result<(), DirectoryError> {
        let (disk, path) = (self.home.disk(), self.inner.path());
        if self.inner.has(IDENTITY)? {
            return Ok(());
        }
        let discard = || match disk.find(path)? {
            Found::Nothing => Ok(()),
            _ => self.clear().and_then(|()| disk.remove_directory(path)),
        };
        discard().map_err(|error| self.home.io(error))
    }

    /// Removes the staged files. The view goes first, so the rest never looks like an identity.
    fn clear(&self) -> io::Result<()> {
        let mut files = self.files()?.into_iter();
        files.try_for_each(|name| self.home.disk().remove(&self.inner.path().join(name)))
    }

    /// The staged files, in the order in which they move.
    fn files(&self) -> io::Result<Vec<String>> {
        let mut names = self.home.disk().list(self.inner.path())?;
        names.sort_by_key(|name| (name != MEMBER_VIEW, name == IDENTITY));
        Ok(names)
    }

    /// Replaces the old files with the committed ones. It can be repeated after any step.
    fn switch(&self) -> io::Result<()> {
        let (disk, from, to) = (self.home.disk(), self.inner.path(), self.home.path());
        // The process that committed may have ended before its fsync.
        disk.write_anew(&from.join(IDENTITY))?;
        let files = self.files()?;
        if files.iter().any(|name| name == MEMBER_VIEW) {
            self.retire_old_files()?;
        }
        let mut files = files.iter();
        files.try_for_each(|name| disk.rename(&from.join(name), &to.join(name)))
    }

    fn retire_old_files(&self) -> io::Result<()> {
        let (disk, home) = (self.home.disk(), self.home.path());
        let mut kept = None;
        if self.origin == Origin::Recover {
            let record = disk.read(&self.inner.path().join(IDENTITY))?;
            let record = NodeRecord::decode(&record.unwrap_or_default());
            let epoch = record.map_or(Epoch(0), |record| record.identity.epoch);
            disk.create_directory(kept.insert(before_recovery(home, epoch)))?;
        }
        for name in disk.list(home)? {
            let old = home.join(&name);
            if !is_ours(&name) || name == LOCK || disk.find(&old)? != Found::File {
                continue;
            }
            match &kept {
                // A copy of the signing key would stay when the node loses its vote.
                Some(kept) if name != RESERVE && name != CA_KEY => {
                    disk.rename(&old, &kept.join(name))?;
                }
                _ => disk.remove(&old)?,
            }
        }
        Ok(())
    }
}

/// Where the recovery that began `epoch` keeps the old files of the data directory `home`.
#[must_use]
pub fn before_recovery(home: &Path, epoch: Epoch) -> PathBuf {
    home.join(format!("{BEFORE_RECOVERY}{}", epoch.0))
}

/// The subdirectory with committed content, if a switch is not complete.
pub(super) fn committed(home: &Directory) -> Result<Option<Staging>, DirectoryError> {
    for origin in Origin::among(&home.list()?) {
        let staging = Staging::new(home, origin);
        if staging.inner.has(IDENTITY)? {
            return Ok(Some(staging));
        }
    }
    Ok(None)
}

/// Completes a committed switch. If a node owns the directory then, this removes the remains of
/// interrupted commands. The files of a join stay, because the cluster may have admitted their key.
pub(super) fn finish(home: &Directory) -> Result<(), DirectoryError> {
    if let Some(staging) = committed(home)? {
        staging.switch().map_err(|error| home.io(error))?;
    }
    for origin in Origin::among(&home.list()?) {
        let staging = Staging::new(home, origin);
        if home.has(IDENTITY)? && (origin != Origin::Join || staging.inner.list()?.is_empty()) {
            staging.discard()?;
        }
    }
    Ok(())
}
