//! The files that repairs have set aside, and the bounds on them.
//!
//! Each repair moves log and state into a subdirectory `before-repair-N`, and then writes a note
//! there. An interrupted repair has left no note, and the next attempt continues in its
//! subdirectory.
//!
//! | content | stays |
//! |---|---|
//! | log and state with writes that no other member has | until an operator removes them |
//! | log and state that may have such writes, as [`UNSHARED`] says | for [`MOST_REPAIRS`] repairs |
//! | other logs and states | until the next repair, or until the disk is full |
//! | notes and lists of entries | for [`KEPT_NOTES`] repairs |

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use super::data_dir::{Directory, DirectoryError};
use super::file_names::{BEFORE_REPAIR, STATE_DATABASE};
use crate::runtime::{Access, Found, WallTime};

/// Says when and why the files beside it were set aside.
const NOTE: &str = "repair.json";
/// Lists the entries of the old log that the cluster does not have.
pub const UNSHARED: &str = "unshared-entries.txt";
/// How many notes stay.
pub const KEPT_NOTES: u64 = 8;
/// A node begins at most so many repairs in a [`DAY`].
pub const MOST_REPAIRS: usize = 3;
/// The time for which a repair counts as recent.
pub const DAY: Duration = Duration::from_secs(24 * 3600);
/// The most subdirectories with writes that no other member has.
pub const MOST_ONLY_COPIES: usize = 2;

/// When and why files were set aside.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RepairNote {
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// What was wrong with the files.
    pub cause: String,
    /// Whether the files hold committed writes that no other member has.
    pub is_only_copy: bool,
}

/// The repairs of a data directory, as they were when they were read.
#[derive(Clone, Debug)]
pub struct Repairs {
    home: Directory,
    notes: BTreeMap<u64, RepairNote>,
    /// The number of the next repair, or of an interrupted one.
    next: u64,
}

impl Repairs {
    /// Reads the notes in the data directory `home`. Beside a damaged note, files count as an only
    /// copy.
    ///
    /// # Errors
    /// When the disk cannot be read.
    pub fn read(home: &Directory) -> Result<Self, DirectoryError> {
        let mut repairs = Self {
            home: home.clone(),
            notes: BTreeMap::new(),
            next: 1,
        };
        let number = |name: &String| name.strip_prefix(BEFORE_REPAIR)?.parse::<u32>().ok();
        for number in home.list()?.iter().filter_map(number).map(u64::from) {
            let place = repairs.place(number);
            let content = home.disk().read(&place.path().join(NOTE));
            let content = content.map_err(|error| home.io(error))?;
            repairs.next = repairs.next.max(number + u64::from(content.is_some()));
            let Some(content) = content else { continue };
            let note = match serde_json::from_slice(&content) {
                Ok(note) => note,
                Err(_) => RepairNote {
                    at_ms: 0,
                    cause: String::new(),
                    is_only_copy: place.has_stores()?,
                },
            };
            repairs.notes.insert(number, note);
        }
        Ok(repairs)
    }

    /// The number of repairs so far.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.next - 1
    }

    /// Whether the last repair has moved all files, and no new ones exist yet.
    ///
    /// # Errors
    /// When the disk cannot be read.
    pub fn has_moved_all(&self) -> Result<bool, DirectoryError> {
        Ok(!self.home.has_stores()? && self.place(self.next).find()? == Found::Nothing)
    }

    /// The notes that are less than `span` away from `now`, the oldest first.
    pub fn within(&self, span: Duration, now: WallTime) -> impl Iterator<Item = &RepairNote> {
        let age = move |note: &RepairNote| Duration::from_millis(now.millis().abs_diff(note.at_ms));
        self.notes.values().filter(move |note| age(note) < span)
    }

    /// Whether there were too many repairs to begin another one `now`.
    #[must_use]
    pub fn are_too_many(&self, now: WallTime) -> bool {
        self.within(DAY, now).count() >= MOST_REPAIRS
    }

    /// The paths of the subdirectories with writes that no other member has.
    #[must_use]
    pub fn only_copies(&self) -> Vec<String> {
        let only = self.notes.iter().filter(|(_, note)| note.is_only_copy);
        only.map(|(number, _)| self.place(*number).shown())
            .collect()
    }

    /// Moves log and state aside, with a list of `unshared` entries unless that is empty. Returns
    /// the path of their subdirectory. Nothing may have the files open.
    ///
    /// # Errors
    /// When the disk fails. The call can be repeated.
    pub fn set_aside(self, note: &RepairNote, unshared: &str) -> Result<String, DirectoryError> {
        self.move_files(&self.home.stores()?, note, unshared)
    }

    /// Like [`Self::set_aside`], but the log stays. The database goes before its write-ahead log,
    /// so a crash leaves no half of a state that could pass for a whole one.
    ///
    /// # Errors
    /// When the disk fails. The call can be repeated.
    pub fn set_state_aside(self, note: &RepairNote) -> Result<String, DirectoryError> {
        let mut files = self.home.stores()?;
        files.retain(|name| name.starts_with(STATE_DATABASE));
        self.move_files(&files, note, "")
    }

    fn move_files(
        &self,
        stores: &[String],
        note: &RepairNote,
        unshared: &str,
    ) -> Result<String, DirectoryError> {
        self.make_room()?;
        let (disk, place) = (self.home.disk(), self.place(self.next));
        let path = |name: &str| place.path().join(name);
        let is_listed = unshared.is_empty() || place.has(UNSHARED)?;
        let moved = || -> io::Result<()> {
            disk.create_directory(place.path())?;
            if !is_listed {
                disk.write(&path(UNSHARED), unshared.as_bytes(), Access::Private)?;
            }
            for name in stores {
                disk.rename(&self.home.path().join(name), &path(name))?;
            }
            disk.write(
                &path(NOTE),
                &serde_json::to_vec_pretty(note)?,
                Access::Private,
            )
        };
        moved().map_err(|error| self.home.io(error))?;
        Ok(place.shown())
    }

    /// Removes old notes, and the logs and states whose time is over.
    ///
    /// # Errors
    /// When a file cannot be removed.
    pub fn make_room(&self) -> Result<(), DirectoryError> {
        for (number, _) in self.notes.iter().filter(|(_, note)| !note.is_only_copy) {
            let (disk, place) = (self.home.disk(), self.place(*number));
            if number + MOST_REPAIRS as u64 <= self.next || !place.has(UNSHARED)? {
                place.remove_stores()?;
            }
            if number + KEPT_NOTES <= self.next {
                // A file of an operator keeps the subdirectory.
                let _ = disk.remove(&place.path().join(UNSHARED));
                let _ = disk.remove(&place.path().join(NOTE));
                let _ = disk.remove_directory(place.path());
            }
        }
        Ok(())
    }

    fn place(&self, number: u64) -> Directory {
        let path = self.home.path().join(format!("{BEFORE_REPAIR}{number}"));
        Directory::new(self.home.shared_disk(), path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_files_are_bounded_and_an_only_copy_stays() {
        let folder = tempfile::tempdir().unwrap();
        let home = Directory::new(crate::runtime::disk(), folder.path().to_owned());
        let read = || Repairs::read(&home).unwrap();
        let with_files =
            || Vec::from_iter((1..=20).filter(|it| read().place(*it).has(STATE_DATABASE).unwrap()));
        for at_ms in 1..=20 {
            assert_eq!(read().are_too_many(WallTime::from_millis(at_ms)), at_ms > 3);
            home.disk()
                .write(&home.path().join(STATE_DATABASE), b"data", Access::Private)
                .unwrap();
            let note = RepairNote {
                at_ms,
                cause: String::new(),
                is_only_copy: at_ms == 2,
            };
            read()
                .set_aside(&note, if at_ms % 9 == 1 { "entry" } else { "" })
                .unwrap();
        }
        assert_eq!((read().count(), with_files()), (20, vec![2, 19, 20]));
        assert_eq!(home.list().unwrap().len() as u64, KEPT_NOTES + 1);
        assert!(!read().are_too_many(WallTime::from_millis(20) + DAY));
        read().make_room().unwrap();
        assert_eq!(with_files(), [2, 19]);
    }
}
