//! A replica's two stores, log and state, opened so that the log continues where the state ends.

use std::io;
use std::sync::Arc;

use super::log::Log;
use super::log::segments::{PeerPosition, Piggyback, SegmentLog, Step};
use super::rollback::check::NOBODY;
use super::rollback::divergence::Divergence;
use super::rollback::fence::Fence;
use super::types::Vote;
use crate::ids::NodeId;
use crate::runtime;
use crate::state::reader_pool::Readers;
use crate::state::{self, State, StateError};
use crate::storage::data_dir::Unfit;
use crate::storage::sqlite::{DatabaseError, Databases, OpenMode};

/// How a replica's stores are opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stores {
    /// The stores must exist.
    Existing,
    /// The stores may be created: at bootstrap, and when a member begins to receive the log.
    ///
    /// The node has acknowledged nothing with these stores. Their fence covers all earlier stores.
    New,
}

impl Stores {
    fn mode(self) -> OpenMode {
        match self {
            Self::Existing => OpenMode::MustExist,
            Self::New => OpenMode::CreateIfMissing,
        }
    }
}

/// Why a replica did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The log or the state's database cannot be used.
    #[error(transparent)]
    Database(#[from] DatabaseError),
    /// The state cannot be used.
    #[error(transparent)]
    State(#[from] StateError),
    /// This node's disk was rolled back to an older state.
    #[error(
        "{peer} remembers that this node acknowledged more than its disk holds ({remembered}): {}",
        Unfit::Outdated
    )]
    Forgotten {
        /// The name of the peer that remembers.
        peer: String,
        /// The position that it remembers.
        remembered: PeerPosition,
    },
    /// The leader lacks entries that this node has committed.
    #[error("the leader {leader} {divergence}: {}", Unfit::Diverged)]
    Diverged {
        /// The name of the leader.
        leader: String,
        /// The contradiction.
        divergence: Divergence,
    },
    /// The state after this log index has another digest than that of the majority.
    #[error("after log entry {0} {why}", why = Unfit::Differs)]
    Differs(u64),
    /// Another incarnation of this member runs.
    #[error("{voter} refuses this node, because {}", Unfit::SecondCopy)]
    SecondCopy {
        /// The name of the voter that has refused this node.
        voter: String,
    },
    /// Raft refused to start.
    #[error("raft: {0}")]
    Raft(String),
}

impl StartError {
    /// Whether every retry will fail in the same way, whatever happens to the disk.
    #[must_use]
    pub fn is_final(&self) -> bool {
        matches!(
            self,
            Self::State(StateError::UnknownCommand { .. })
                | Self::Forgotten { .. }
                | Self::Diverged { .. }
        )
    }

    /// The file and its damage without any advice, if log or state are damaged or missing.
    #[must_use]
    pub fn damage(&self) -> Option<String> {
        match self {
            Self::Database(error) => error.damage(),
            Self::State(error) => error.damage(),
            _ => None,
        }
    }

    pub(super) fn raft(error: impl std::fmt::Display) -> Self {
        Self::Raft(cause_of(error))
    }

    /// Classifies a failure to apply the log as an error of the state or of the log.
    pub(super) fn not_applied(error: io::Error) -> Self {
        match error.downcast::<StateError>() {
            Ok(error) => Self::State(error),
            Err(error) => error
                .downcast::<DatabaseError>()
                .map_or_else(Self::raft, Self::Database),
        }
    }
}

/// The message of an error of openraft, without the structures and type names before our own words.
pub(super) fn cause_of(error: impl std::fmt::Display) -> String {
    let error = error.to_string();
    let message = error.rsplit("std::io::error::Error: ").next();
    message.unwrap_or_default().to_owned()
}

/// The open stores of a replica.
pub(super) struct OpenStores {
    pub(super) log: Log,
    pub(super) state: State,
    pub(super) readers: Arc<Readers>,
    /// Bytes of the state's write-ahead log.
    pub(super) unmoved: usize,
}

impl OpenStores {
    /// Opens log and state. Nothing else may have them open.
    pub(super) async fn open(
        databases: &Databases,
        stores: Stores,
        node: NodeId,
    ) -> Result<Self, StartError> {
        let rewritten = databases.clone();
        let unmoved = runtime::blocking(move || rewrite_wal(&rewritten)).await?;
        let log = Log::open(databases, stores.mode(), node).await?;
        let mut state = State::open(databases, stores.mode())?;
        // openraft purges its log up to the state's applied id without asking, so the state has to
        // be durable first.
        state.make_durable()?;
        check_follows(log.purged().map_or(0, |id| id.index), &state)?;
        let readers = Arc::new(Readers::open(databases)?);
        Ok(Self {
            log,
            state,
            readers,
            unmoved,
        })
    }
}

/// Creates the stores of the node `me`. Only the first node of a cluster needs no `fence`.
///
/// # Errors
/// When they cannot be created.
pub fn make_stores(
    databases: &Databases,
    me: NodeId,
    fence: Option<Fence>,
) -> Result<(), StartError> {
    rewrite_wal(databases)?;
    let (mut log, _) = SegmentLog::open(runtime::disk(), databases, OpenMode::CreateIfMissing, me)?;
    if let Some(position) = fence.map(|fence| fence.raise(PeerPosition::default())) {
        let fence = Piggyback {
            peer_positions: vec![(NOBODY, position)],
            ..Piggyback::default()
        };
        log.write(&[Step::Vote(Vote::new(position.term, NOBODY))], &fence)?;
    }
    State::open(databases, OpenMode::CreateIfMissing)?.make_durable()?;
    Ok(())
}

/// Rewrites the state's write-ahead log, so that what SQLite reads from it is durable. Returns its
/// bytes.
fn rewrite_wal(databases: &Databases) -> Result<usize, DatabaseError> {
    let unmoved = databases.rewrite_wal(&*runtime::disk(), &state::LAYOUT)?;
    Ok(usize::try_from(unmoved).unwrap_or(usize::MAX))
}

/// Checks that the log continues where the state ends. The log is purged only up to a durable point
/// of the state. A state that ends earlier has lost entries, and applying the log to it would skip
/// them.
///
/// # Errors
/// When entries are missing between the two.
fn check_follows(purged: u64, state: &State) -> Result<(), StateError> {
    let applied = state.applied().log_id.map_or(0, |id| id.index);
    if applied >= purged {
        return Ok(());
    }
    Err(StateError::Damaged(format!(
        "it ends with entry {applied}, and the log begins behind entry {purged}: state.db-wal is damaged or lost, or the file is an older one"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_that_begins_behind_the_state_is_not_applied_to_it() {
        let directory = tempfile::tempdir().unwrap();
        let databases = Databases::new(directory.path(), None);
        let state = State::open(&databases, OpenMode::CreateIfMissing).unwrap();
        assert!(check_follows(0, &state).is_ok());
        let refused = check_follows(3, &state).unwrap_err().to_string();
        assert!(refused.contains("behind entry 3"), "{refused}");
    }
}
