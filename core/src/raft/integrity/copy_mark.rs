//! Remembers that the state has come as a snapshot, until a comparison confirms it.
//!
//! A snapshot has the hidden damage of its sender. Sender and receiver would then be a majority
//! against the one sound voter. So an unconfirmed copy is no witness.

use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::runtime::{self, Access};
use crate::storage::file_names::STATE_COPIED;

/// The mark, in memory and in a file beside the state.
pub(in crate::raft) struct CopyMark {
    file: PathBuf,
    /// The log index of the snapshot.
    index: Mutex<Option<u64>>,
}

impl CopyMark {
    pub(in crate::raft) fn new(directory: &Path) -> Self {
        Self {
            file: directory.join(STATE_COPIED),
            index: Mutex::default(),
        }
    }

    /// Reads the file. One that cannot be read counts as a mark.
    pub(in crate::raft) fn load(&self) {
        let content = runtime::disk().read(&self.file).unwrap_or(Some(Vec::new()));
        *self.index.lock() =
            content.map(|text| String::from_utf8_lossy(&text).parse().unwrap_or(0));
    }

    pub(in crate::raft) fn is_set(&self) -> bool {
        self.index.lock().is_some()
    }

    /// Sets the mark, before a snapshot up to `index` is installed.
    pub(in crate::raft) fn set(&self, index: u64) -> io::Result<()> {
        let mut marked = self.index.lock();
        let index = index.max(marked.unwrap_or(0));
        *marked = Some(index);
        runtime::disk().write(&self.file, index.to_string().as_bytes(), Access::Private)
    }

    /// Removes the mark, if the confirmed state at `index` contains the snapshot.
    pub(super) fn confirm(&self, index: u64) {
        let mut marked = self.index.lock();
        if marked.is_some_and(|marked| marked <= index)
            && runtime::disk().remove(&self.file).is_ok()
        {
            *marked = None;
        }
    }
}
