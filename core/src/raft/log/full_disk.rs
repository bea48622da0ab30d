//! A disk that is nearly full: which commands a node still takes, and how it gets space back.
//!
//! Compaction and deletion are the way out, so the node still takes them. A deletion needs some
//! space itself, because it writes a row for each key. So the node refuses other writes while there
//! is still room for deletions. A deletion that needs more room than is left is refused, and has to
//! be split.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;

use super::Log;
use crate::proto::store::Command;
use crate::raft::apply::deferred_commit::DeferredCommit;
use crate::runtime;
use crate::state::reader_pool::Readers;
use crate::state::{State, StateError, adds_data};
use crate::storage::data_dir::Directory;
use crate::storage::free_pages::Shrink;

/// Free space that deletions may not use, because the log needs it.
const KEPT_BYTES: u64 = 8 << 20;

/// Decides which commands a node takes when its disk is nearly full.
pub struct FullDisk {
    /// The disk is nearly full. Other writes are refused before openraft sees them, because an
    /// error of the log would end the Raft instance.
    is_full: Arc<AtomicBool>,
    directory: PathBuf,
    /// Weak, because the databases can be opened again only when no reader is left.
    readers: Weak<Readers>,
}

impl FullDisk {
    /// For the stores in `directory`.
    #[must_use]
    pub fn new(is_full: Arc<AtomicBool>, directory: PathBuf, readers: &Arc<Readers>) -> Self {
        Self {
            is_full,
            directory,
            readers: Arc::downgrade(readers),
        }
    }

    /// Whether the node takes `command`.
    pub async fn admits(&self, command: &Command) -> bool {
        if !self.is_full.load(Ordering::Relaxed) {
            return true;
        }
        let (Some(readers), false) = (self.readers.upgrade(), adds_data(command)) else {
            return false;
        };
        let command = command.clone();
        let needed =
            runtime::blocking(move || readers.with(|reader| reader.bytes_to_free(&command)));
        let Ok(needed) = needed.await else {
            return false;
        };
        let directory = Directory::new(runtime::disk(), self.directory.clone());
        let room = || {
            directory
                .free_bytes()
                .map(|free| free.saturating_sub(KEPT_BYTES))
        };
        if room().is_ok_and(|room| room <= needed) && directory.has_reserve() {
            let _measured_below = directory.release_reserve();
        }
        room().is_ok_and(|room| needed <= room)
    }

    /// The positions in `commands` of the commands that the node refuses.
    pub async fn refused(&self, commands: &[Bytes]) -> BTreeSet<usize> {
        let mut refused = BTreeSet::new();
        if !self.is_full.load(Ordering::Relaxed) {
            return refused;
        }
        for (place, command) in commands.iter().enumerate() {
            let admitted = match Command::decode(command.clone()) {
                Ok(command) => self.admits(&command).await,
                Err(_) => false,
            };
            if !admitted {
                refused.insert(place);
            }
        }
        refused
    }
}

/// Gives the spare segments of the log and the free pages of the state back to the file system.
pub struct Defragmenter {
    pub(crate) log: Log,
    pub(crate) state: DeferredCommit,
}

impl Defragmenter {
    /// Does one step, which takes a few MiB of the free disk.
    ///
    /// # Errors
    /// When a database cannot be written.
    pub async fn step(&self) -> io::Result<Shrink> {
        self.log.give_back().await?;
        let shrunk = self.state.run(State::give_back);
        shrunk
            .await
            .map_err(|error: StateError| io::Error::other(error))
    }

    /// Runs steps until the files are small.
    ///
    /// # Errors
    /// When a database cannot be written.
    pub async fn run(&self) -> io::Result<()> {
        while self.step().await? == Shrink::More {
            // Writes that are waiting go first.
            runtime::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }
}
