//! Errors of the state machine, by what the caller has to do.
//!
//! A [`Rejection`] is a response: every replica gives the same rejection to the same command,
//! nothing was changed, and the client is told. A [`StateError`] is local: this node cannot apply
//! what others may have applied, so it must stop before the next entry. A [`ReadError`] concerns
//! one read.

use quorate_sql::store::Refusal;

use crate::etcd_error::EtcdError;
use crate::storage::sqlite::DatabaseError;

/// Why a command changed nothing. This depends on the command and the state only, so it is the same
/// on every replica.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// A request without a key.
    #[error("key is not provided")]
    KeyNotProvided,
    /// A put keeps the value or lease of a key that does not exist, or a transaction has an empty
    /// operation.
    #[error("key not found")]
    KeyNotFound,
    /// A put has a value and `ignore_value`.
    #[error("value is provided")]
    ValueProvided,
    /// A put has a lease and `ignore_lease`.
    #[error("lease is provided")]
    LeaseProvided,
    /// A transaction has too many operations.
    #[error("too many operations in txn request")]
    TooManyOperations,
    /// A transaction changes a key twice.
    #[error("duplicate key given in txn request")]
    DuplicateKey,
    /// The sort order or target does not exist.
    #[error("invalid sort option")]
    InvalidSort,
    /// The revision is compacted.
    #[error("mvcc: required revision has been compacted")]
    Compacted,
    /// The revision is higher than the current one.
    #[error("mvcc: required revision is a future revision")]
    FutureRevision,
    /// No such lease.
    #[error("requested lease not found")]
    LeaseNotFound,
    /// The lease's id is taken.
    #[error("lease already exists")]
    LeaseExists,
    /// A leader saw the lease expire and lost its leadership before the entry was committed. The
    /// next leader decides again.
    #[error("the lease was judged in an earlier term")]
    ExpiryOutdated,
    /// The alarm `NOSPACE` is raised.
    #[error("mvcc: database space exceeded")]
    NoSpace,
    /// The alarm `CORRUPT` is raised.
    #[error("corrupt cluster")]
    Corrupt,
    /// The cluster already has another identity.
    #[error("the cluster is initialised already")]
    ClusterExists,
    /// No such member.
    #[error("member not found")]
    MemberNotFound,
    /// The id belongs to another node, or did once.
    #[error("this node id is or was in use")]
    MemberIdUsed,
    /// Another member has this name.
    #[error("another member has this name")]
    MemberNameTaken,
    /// The token does not exist, was revoked, or belongs to another key.
    #[error("the token is not known")]
    TokenUnknown,
    /// The token has expired, by the cluster's time.
    #[error("the token has expired")]
    TokenExpired,
    /// The token has no uses left.
    #[error("the token is used up")]
    TokenUsedUp,
    /// The token is bound to a node of another name.
    #[error("the token is for a node of another name")]
    TokenForAnother,
    /// A token of this id exists.
    #[error("a token of this id exists")]
    TokenExists,
    /// The command has to wait until the members have changed to the new CAs.
    #[error(
        "the members are changing to a new CA. Try again afterwards; `quorate status` says what the rotation waits for"
    )]
    Rotating,
    /// No certificate of a client has this name or serial number.
    #[error("no certificate has this name or serial number: see `quorate client-cert list`")]
    CertificateUnknown,
    /// The list of the clients' certificates is full.
    #[error(
        "too many certificates of clients have not expired yet. `quorate rotate-ca` ends all of them"
    )]
    TooManyCertificates,
    /// The new epoch is not above the current one, or the revision cannot jump that far.
    #[error("the epoch or the revision cannot move so")]
    RecoveryOutdated,
    /// An SQL database of this name exists.
    #[error("a database of this name exists")]
    SqlExists,
    /// No SQL database has this name.
    #[error("no database has this name: see `quorate sql list`")]
    SqlUnknown,
    /// The change of an SQL database was made on another version, or under another leader.
    #[error("the leader has changed, and the transaction did not commit")]
    SqlOutdated,
    /// The caller may not do this, or users and roles cannot change like this.
    #[error("{0}")]
    Auth(EtcdError),
    /// A required part of the command is missing.
    #[error("the command is malformed: {0}")]
    Malformed(&'static str),
}

/// Why this node cannot apply an entry. The node stops, because its state would otherwise diverge.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The state database failed.
    #[error(transparent)]
    Database(#[from] DatabaseError),
    /// A newer version wrote the command.
    #[error(
        "log entry {index} holds a command that this version does not know ({detail}); start the newer version that the other nodes run"
    )]
    UnknownCommand {
        /// Index of the log entry.
        index: u64,
        /// The unknown part.
        detail: String,
    },
    /// The content of the database contradicts itself.
    #[error(
        "state.db: {0}. Nothing was changed. If the cluster works without this node, remove the node from it, move its directory aside and join anew. If this is the only copy, run `quorate recover` here, and restore a backup only if that fails"
    )]
    Damaged(String),
    /// Raft is being restarted, or the node is a spare.
    #[error("the state is not open")]
    Closed,
    /// Applied entries could not be committed. An earlier error says why.
    #[error(
        "state.db: applied entries could not be committed. The log is applied again from the last commit"
    )]
    Lost,
    /// The messages of a snapshot do not form a complete one.
    #[error("the snapshot received is not complete: {0}")]
    Snapshot(String),
}

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// A response for the client.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The read would take more memory than [`LONGEST_RESPONSE`](super::LONGEST_RESPONSE).
    #[error("the range is too long to be read at once: ask for fewer keys")]
    TooLong,
    /// A failure of this node.
    #[error(transparent)]
    State(#[from] StateError),
}

impl StateError {
    /// The file and its damage without any advice, if the file is damaged or missing.
    #[must_use]
    pub fn damage(&self) -> Option<String> {
        match self {
            Self::Damaged(detail) => Some(format!("state.db is damaged ({detail})")),
            Self::Database(error) => error.damage(),
            _ => None,
        }
    }

    /// Whether the disk returned something other than what was written.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        matches!(
            self,
            Self::Damaged(_) | Self::Database(DatabaseError::Corrupt { .. })
        )
    }
}

impl From<Refusal> for Rejection {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Exists => Self::SqlExists,
            Refusal::Unknown => Self::SqlUnknown,
            Refusal::Outdated => Self::SqlOutdated,
            Refusal::Malformed(what) => Self::Malformed(what),
        }
    }
}

impl From<EtcdError> for ReadError {
    fn from(error: EtcdError) -> Self {
        Self::Rejected(Rejection::Auth(error))
    }
}

impl From<DatabaseError> for ReadError {
    fn from(error: DatabaseError) -> Self {
        Self::State(error.into())
    }
}

/// Adds the file name to an error of SQLite, so that the state machine can use `?`.
impl From<rusqlite::Error> for StateError {
    fn from(error: rusqlite::Error) -> Self {
        Self::Database(DatabaseError::new(super::schema::LAYOUT.file, error))
    }
}

impl From<rusqlite::Error> for ReadError {
    fn from(error: rusqlite::Error) -> Self {
        Self::State(error.into())
    }
}

impl From<prost::DecodeError> for StateError {
    fn from(error: prost::DecodeError) -> Self {
        Self::Damaged(format!("a stored message cannot be decoded: {error}"))
    }
}
