//! The name of every file in a data directory.
//!
//! A file whose name is missing here would survive a wipe, so no other module spells such a name.

/// Says which node of which cluster the directory belongs to. It is written last, so it vouches
/// for the other files.
pub const IDENTITY: &str = "identity.json";
/// The node's private key.
pub const NODE_KEY: &str = "node.key";
/// The node's certificate, followed by the certificate of the CA that signed it.
pub const NODE_CERTIFICATE: &str = "node.crt";
/// The private key and the certificate that the node shows at its client port.
pub const SERVER_IDENTITY: &str = "server.pem";
/// The private keys of the cluster's CAs. Voters hold them, and a standby that is about to vote.
pub const CA_KEY: &str = "ca.key";
/// The certificates that belong to [`CA_KEY`].
pub const CA_CERTIFICATE: &str = "ca.crt";
/// The newest member view that the node has seen.
pub const MEMBER_VIEW: &str = "members.view";
/// A join that has begun and not ended. It holds the seed of the node's key.
pub const JOIN_ATTEMPT: &str = "join-attempt.json";
/// Names the newest segment of the Raft log. It is written last when a log is created.
pub const LOG_HEAD: &str = "log.head";
/// The number of revisions that the only voter has yet to skip, after it has dropped a batch.
pub const LOG_DROPPED: &str = "log.dropped";
/// The database of the applied state.
pub const STATE_DATABASE: &str = "state.db";
/// The log index of a received snapshot that no comparison has confirmed yet.
pub const STATE_COPIED: &str = "state.db.copied";
/// Locked by the process that uses the directory.
pub const LOCK: &str = "lock";
/// Space that is given back when the disk is full.
pub const RESERVE: &str = "reserve";
/// Says that the node has raised the alarm `NOSPACE` itself.
pub const QUOTA_ALARM: &str = "quota-alarm";
/// Written to measure how long an fsync takes.
pub const PROBE: &str = "probe";
/// Prefix of the subdirectories in which commands build new content.
pub const STAGING: &str = "staging.";
/// Prefix of the subdirectories in which recoveries keep the old content.
pub const BEFORE_RECOVERY: &str = "before-recovery-";
/// Prefix of the subdirectories in which repairs keep the old log and state.
pub const BEFORE_REPAIR: &str = "before-repair-";
/// The directory of the admin socket.
pub const ADMIN: &str = "admin";
/// Prefix of the files that a node keeps after it has left its cluster.
pub const LEFT_PREFIX: &str = "left.";

/// A file of the Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogFile {
    /// [`LOG_HEAD`].
    Head,
    /// The segment of this number, counted from 1.
    Segment(u64),
    /// A file that waits to become a segment. The log does not need it.
    Spare(u64),
}

impl LogFile {
    /// The name of the file.
    #[must_use]
    pub fn name(self) -> String {
        match self {
            Self::Head => LOG_HEAD.to_owned(),
            Self::Segment(number) => format!("log.{number:08}.wal"),
            Self::Spare(number) => format!("log.{number:08}.spare"),
        }
    }

    /// The file of this name; none if the log has no such file.
    #[must_use]
    pub fn of(name: &str) -> Option<Self> {
        let number = name.split('.').nth(1)?.parse().unwrap_or(1_u64).max(1);
        let files = [Self::Head, Self::Segment(number), Self::Spare(number)];
        files.into_iter().find(|file| file.name() == name)
    }
}

/// Whether a file of this name belongs to the log or the state. Prefixes count, as in [`is_ours`].
#[must_use]
pub fn is_store(name: &str) -> bool {
    name.starts_with(STATE_DATABASE)
        || name.starts_with(LOG_HEAD)
        || name.starts_with(LOG_DROPPED)
        || LogFile::of(name).is_some()
}

/// Whether a node creates files of this name. Prefixes count, because SQLite and atomic
/// replacement create files beside the named ones.
#[must_use]
pub fn is_ours(name: &str) -> bool {
    const OURS: &[&str] = &[
        IDENTITY,
        NODE_KEY,
        NODE_CERTIFICATE,
        SERVER_IDENTITY,
        CA_KEY,
        CA_CERTIFICATE,
        MEMBER_VIEW,
        JOIN_ATTEMPT,
        LOCK,
        RESERVE,
        QUOTA_ALARM,
        PROBE,
        quorate_sql::SCRATCH_FILE,
        STAGING,
        BEFORE_RECOVERY,
        BEFORE_REPAIR,
        ADMIN,
        LEFT_PREFIX,
    ];
    is_store(name) || OURS.iter().any(|ours| name.starts_with(ours))
}
