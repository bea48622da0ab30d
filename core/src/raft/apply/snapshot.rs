//! The state on its way to a follower that the log alone cannot bring up to date.
//!
//! Raft's snapshot is a durable point of the state, and nothing is copied to make one. Bytes are
//! read only when a follower needs them, from a point-in-time view of the state. That view may be
//! newer than the point that openraft asked for. This is safe, because everything applied is
//! committed. The head of the stream says what the view covers.

use std::io;

use bytes::Bytes;
use tokio::sync::OwnedMutexGuard;

use super::deferred_commit::DeferredCommit;
use crate::raft::convert;
use crate::raft::types::LogId;
use crate::runtime;
use crate::state::{Applied, SnapshotReader, Snapshots, Staged};

/// The content of a snapshot, as openraft passes it around.
pub enum Content {
    /// This node's own state. It is read only if a follower needs it.
    Here(Snapshots),
    /// A snapshot from the leader that is complete and staged in the state database. No other may
    /// be received until it is installed.
    Staged(Slot),
}

/// The right to receive a snapshot. There is one staging area, so only one snapshot is received at
/// a time.
pub type Slot = OwnedMutexGuard<()>;

/// A snapshot being sent.
pub struct Outgoing {
    reader: SnapshotReader,
}

impl Outgoing {
    /// Opens a point-in-time view of the state.
    pub async fn open(content: Content) -> io::Result<Self> {
        let Content::Here(snapshots) = content else {
            return Err(io::Error::other(
                "a snapshot that is being received cannot be sent",
            ));
        };
        let reader = runtime::blocking(move || snapshots.open())
            .await
            .map_err(io::Error::other)?;
        Ok(Self { reader })
    }

    /// The last entry and membership that the view covers.
    #[must_use]
    pub fn applied(&self) -> &Applied {
        self.reader.applied()
    }

    /// Reads the next message, and returns it with the rest. None after the last.
    pub async fn next_message(mut self) -> io::Result<Option<(Bytes, Self)>> {
        let read = runtime::blocking(move || {
            let message = self.reader.next_message();
            (message, self)
        });
        let (message, rest) = read.await;
        let message = message.map_err(io::Error::other)?;
        Ok(message.map(|message| (message, rest)))
    }
}

/// A snapshot being received. It is staged beside the state, which stays in use meanwhile.
pub struct Incoming {
    deferred: DeferredCommit,
    slot: Slot,
    staged: Staged,
    /// The last entry that the staged content covers.
    last: Option<LogId>,
}

impl Incoming {
    /// Begins to receive a snapshot.
    #[must_use]
    pub fn new(deferred: DeferredCommit, slot: Slot) -> Self {
        Self {
            deferred,
            slot,
            staged: Staged::Part,
            last: None,
        }
    }

    /// Takes the next message.
    ///
    /// # Errors
    /// When the message is out of sequence or cannot be written.
    pub async fn write(&mut self, message: Bytes) -> io::Result<()> {
        let staging = self
            .deferred
            .run(move |state| (state.stage(&message), state.staged_log_id()));
        let (staged, last) = staging.await;
        self.staged = staged.map_err(io::Error::other)?;
        self.last = last.as_ref().map(convert::log_id_in);
        Ok(())
    }

    /// Ends the snapshot, which can be installed now.
    ///
    /// # Errors
    /// When a message is missing, or the content does not end with the `announced` entry.
    pub fn finish(self, announced: Option<LogId>) -> io::Result<Content> {
        match self.staged {
            Staged::Whole if self.last == announced => Ok(Content::Staged(self.slot)),
            Staged::Whole => Err(io::Error::other("a snapshot is not what its head says")),
            Staged::Part => Err(io::Error::other("the snapshot broke off before its end")),
        }
    }
}
