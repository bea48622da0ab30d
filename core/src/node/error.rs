//! Why a node does not start.

use std::io;

use crate::ids::Revision;
use crate::join::driver::JoinError;
use crate::raft::stores::StartError;
use crate::runtime::WallTime;
use crate::state::{HIGHEST_JUMP, StateError};
use crate::storage::data_dir::DirectoryError;
use crate::storage::sqlite::DatabaseError;
use crate::tls::TlsError;

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The data directory does not allow it.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// An address cannot be listened on.
    #[error("cannot listen on {address}: {error}")]
    Listen {
        /// The address.
        address: String,
        /// Why.
        #[source]
        error: io::Error,
    },
    /// The node finds its address itself, and none leads to the other members.
    #[error(
        "this machine has no route to the other members: connect it to their network, or give --listen-peer HOST:PORT"
    )]
    NoAddress,
    /// The replica cannot be started.
    #[error(transparent)]
    Start(#[from] StartError),
    /// Keys and certificates cannot be made or used.
    #[error("keys and certificates: {0}")]
    Tls(#[from] TlsError),
    /// The node may not begin with an empty log yet, for this reason.
    #[error("{0}")]
    Waits(String),
    /// The machine's clock is wrong, and a new cluster's certificates would be too.
    #[error("{0}")]
    Clock(String),
    /// A restore or a recovery has no revision to begin with.
    #[error(transparent)]
    Jump(#[from] JumpError),
    /// The cluster does not take this node.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// During a restore or a recovery, the state rejected a command that every state accepts.
    #[error("the state refused: {0}")]
    Rejected(String),
}

impl From<StateError> for NodeError {
    fn from(error: StateError) -> Self {
        Self::Start(error.into())
    }
}

impl From<DatabaseError> for NodeError {
    fn from(error: DatabaseError) -> Self {
        Self::Start(error.into())
    }
}

/// Why there is no revision to begin with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JumpError {
    /// The clock is far in the future.
    #[error(
        "this machine's clock shows {0}, and the new revision follows from it: set the clock first, or give --revision"
    )]
    ClockAhead(WallTime),
    /// The data have a revision that the clock has not reached.
    #[error(
        "the data have revision {known}, and this machine's clock ({now}) gives a lower one: set the clock first. \
         If it is right, give --revision with a number above every revision that a client has seen"
    )]
    ClockBehind {
        /// The time.
        now: WallTime,
        /// The revision of the data.
        known: Revision,
    },
    /// The operator's revision is too low or too high.
    #[error("--revision must be above {0}, the revision of the data, and at most {HIGHEST_JUMP}")]
    OutOfRange(Revision),
}
