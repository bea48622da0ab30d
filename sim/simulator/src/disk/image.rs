//! All files of a disk by name.
//!
//! A change of a name is durable only after a sync, as a change of bytes is ([`FileImage`]). A file
//! may be synced while its entry in the directory is not. Then a crash loses the whole file.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use rand::rngs::SmallRng;

use super::faults::CrashMode;
use super::file_image::{Casualties, FileImage};

/// The identity of a file, which does not depend on its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Inode(u64);

/// A change to a directory that no sync of the directory has covered yet.
#[derive(Debug, Clone)]
enum NameChange {
    Created {
        path: String,
        inode: Inode,
    },
    Removed {
        path: String,
    },
    Renamed {
        from: String,
        to: String,
        inode: Inode,
    },
}

impl NameChange {
    fn path(&self) -> &str {
        match self {
            Self::Created { path, .. }
            | Self::Removed { path }
            | Self::Renamed { to: path, .. } => path,
        }
    }

    fn make(self, names: &mut BTreeMap<String, Inode>) {
        match self {
            Self::Created { path, inode } => drop(names.insert(path, inode)),
            Self::Removed { path } => drop(names.remove(&path)),
            Self::Renamed { from, to, inode } => {
                names.remove(&from);
                names.insert(to, inode);
            }
        }
    }
}

/// All files of one disk, by name and by identity. An image can be saved and restored. To the
/// program this looks like a restored virtual machine, or a disk that was cloned from a backup.
#[derive(Debug, Clone, Default)]
pub struct Image {
    files: BTreeMap<Inode, FileImage>,
    names: BTreeMap<String, Inode>,
    durable_names: BTreeMap<String, Inode>,
    name_changes: Vec<NameChange>,
    /// Directories are durable from the moment they are created. So the simulator does not find a
    /// missing fsync of a parent directory.
    directories: BTreeSet<String>,
    next_inode: u64,
}

impl Image {
    pub(super) fn find(&self, path: &str) -> Option<Inode> {
        self.names.get(path).copied()
    }

    pub(super) fn file(&self, inode: Inode) -> Option<&FileImage> {
        self.files.get(&inode)
    }

    /// The length of a file as the running process sees it.
    pub(super) fn length(&self, inode: Inode) -> Option<usize> {
        self.file(inode).map(|file| file.content().len())
    }

    /// Whether the file has a name for which `wanted` is true.
    pub(super) fn is_named(&self, inode: Inode, wanted: impl Fn(&str) -> bool) -> bool {
        let mut names = self.names.iter();
        names.any(|(name, named)| *named == inode && wanted(name))
    }

    pub(super) fn file_mut(&mut self, inode: Inode) -> Option<&mut FileImage> {
        self.files.get_mut(&inode)
    }

    pub(super) fn create(&mut self, path: &str) -> Inode {
        let inode = Inode(self.next_inode);
        self.next_inode += 1;
        self.files.insert(inode, FileImage::default());
        self.change_name(NameChange::Created {
            path: path.to_owned(),
            inode,
        });
        inode
    }

    pub(super) fn remove(&mut self, path: &str) {
        self.change_name(NameChange::Removed {
            path: path.to_owned(),
        });
        self.collect();
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) {
        if let Some(inode) = self.find(from) {
            self.change_name(NameChange::Renamed {
                from: from.to_owned(),
                to: to.to_owned(),
                inode,
            });
            self.collect();
        }
    }

    fn change_name(&mut self, change: NameChange) {
        change.clone().make(&mut self.names);
        self.name_changes.push(change);
    }

    /// Makes the entries of one directory durable.
    pub(super) fn sync_directory(&mut self, directory: &str) {
        for change in std::mem::take(&mut self.name_changes) {
            if directory_of(change.path()) == directory {
                change.make(&mut self.durable_names);
            } else {
                self.name_changes.push(change);
            }
        }
        self.collect();
    }

    /// Creates a directory and those above it.
    pub(super) fn create_directory(&mut self, directory: &str) {
        let mut directory = directory;
        while !directory.is_empty() {
            self.directories.insert(directory.to_owned());
            directory = directory_of(directory);
        }
    }

    /// Removes a directory. Returns false if it does not exist or is not empty.
    pub(super) fn remove_directory(&mut self, directory: &str) -> bool {
        self.list(directory).is_empty() && self.directories.remove(directory)
    }

    /// Whether a directory exists. The root always does.
    pub(super) fn has_directory(&self, directory: &str) -> bool {
        directory.is_empty() || self.directories.contains(directory)
    }

    /// The names in a directory.
    pub(super) fn list(&self, directory: &str) -> Vec<String> {
        let paths = self.names.keys().chain(&self.directories);
        let inside = paths.filter(|path| directory_of(path) == directory);
        let names =
            inside.map(|path| path[path.rfind('/').map_or(0, |slash| slash + 1)..].to_owned());
        names.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// The name of every file, and the content that the process sees.
    pub(super) fn contents(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.names
            .iter()
            .map(|(path, inode)| (path.as_str(), self.files[inode].content()))
    }

    pub(super) fn used(&self) -> u64 {
        self.files
            .values()
            .map(|file| file.content().len() as u64)
            .sum()
    }

    /// Closes all files, and removes those without a name.
    pub(super) fn close_all(&mut self) {
        for file in self.files.values_mut() {
            file.open = 0;
        }
        self.collect();
    }

    /// Loses the power. Changes that were not synced survive wholly, partly or not at all. Returns
    /// what was lost.
    pub(super) fn crash(&mut self, mode: CrashMode, rng: &mut SmallRng) -> Casualties {
        let mut casualties = Casualties::default();
        for file in self.files.values_mut() {
            let of_file = file.crash(mode, rng);
            casualties.lost += of_file.lost;
            casualties.torn += of_file.torn;
            file.open = 0;
        }
        let changes = std::mem::take(&mut self.name_changes);
        // A journalling file system keeps changes of directories in order, so the first ones
        // survive.
        let survivors = match mode {
            CrashMode::Nothing => 0,
            CrashMode::Prefix | CrashMode::Sectors | CrashMode::Torn => {
                rng.random_range(0..=changes.len())
            }
        };
        casualties.names = changes.len() - survivors;
        for change in changes.into_iter().take(survivors) {
            change.make(&mut self.durable_names);
        }
        self.names = self.durable_names.clone();
        self.collect();
        casualties
    }

    /// Removes files that nothing can reach any more.
    fn collect(&mut self) {
        let named = |names: &BTreeMap<String, Inode>, inode: &Inode| {
            names.values().any(|named| named == inode)
        };
        let (names, durable, changes) = (&self.names, &self.durable_names, &self.name_changes);
        let awaited = |inode: &Inode| {
            changes.iter().any(|change| {
                matches!(change, NameChange::Created { inode: other, .. } | NameChange::Renamed { inode: other, .. } if other == inode)
            })
        };
        self.files.retain(|inode, file| {
            file.open > 0 || named(names, inode) || named(durable, inode) || awaited(inode)
        });
    }
}

/// The directory of a path: all before the last slash.
pub(super) fn directory_of(path: &str) -> &str {
    path.rfind('/').map_or("", |slash| &path[..slash])
}

#[cfg(test)]
mod tests {
    use super::super::file_image::Landing;
    use super::*;
    use crate::seed::Seed;

    #[test]
    fn name_is_durable_only_when_its_directory_is_synced() {
        let mut image = Image::default();
        image.create_directory("data");
        let inode = image.create("data/a");
        image
            .file_mut(inode)
            .unwrap()
            .write(0, b"a", Landing::Honest);
        image.file_mut(inode).unwrap().sync();
        let mut lost = image.clone();
        lost.crash(CrashMode::Nothing, &mut Seed::new(1).rng());
        assert!(lost.list("data").is_empty());
        image.sync_directory("data");
        image.rename("data/a", "data/b");
        image.crash(CrashMode::Nothing, &mut Seed::new(1).rng());
        assert_eq!(image.list("data"), ["a"]);
        assert_eq!(image.contents().next(), Some(("data/a", &b"a"[..])));
    }
}
