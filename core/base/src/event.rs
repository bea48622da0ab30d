//! Events that a node reports to a simulator, which checks them against what the node promises.
//!
//! In production the calls that report them compile to nothing.

use std::time::Duration;

/// An event on a node. Log ids are pairs of term and index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The log was opened.
    LogOpened {
        /// The node.
        node: u64,
        /// Term, candidate, and whether a quorum granted the vote.
        vote: Option<(u64, u64, bool)>,
        /// The last entry.
        last: Option<(u64, u64)>,
    },
    /// The vote is durable.
    VoteSaved {
        /// The term of the vote.
        term: u64,
        /// The candidate.
        node: u64,
        /// Whether a quorum granted it.
        committed: bool,
    },
    /// Appended entries are durable.
    LogFlushed {
        /// The last entry.
        last: (u64, u64),
        /// The term of the entry before the first of them; 0 if there is none.
        after: u64,
        /// The term of each entry, and a checksum of its payload.
        entries: Vec<(u64, u32)>,
    },
    /// Entries are about to be truncated.
    LogTruncated {
        /// Index of the first entry to go.
        from: u64,
    },
    /// Entries are purged, because the state holds their effect.
    LogPurged {
        /// The last purged entry.
        to: (u64, u64),
    },
    /// Entries are applied, and their responses are about to be sent.
    Applied {
        /// The last entry.
        last: (u64, u64),
        /// The revision of the keyspace after it.
        revision: i64,
    },
    /// These revisions change no key. Every node reports the same for the same entry.
    RevisionsSkipped {
        /// The first of them.
        first: i64,
        /// The last of them.
        last: i64,
    },
    /// A snapshot replaced the state.
    Installed {
        /// The last entry that the snapshot covers.
        last: (u64, u64),
    },
    /// The node's role no longer needs a log, and the node begins to delete it.
    LogGivenUp,
    /// A repair begins to move log and state aside.
    LogSetAside {
        /// The entry that the leader has committed without the node.
        fence: (u64, u64),
    },
    /// A membership configuration is applied. It has been in force since it was appended.
    Configured {
        /// The entry with the configuration.
        at: (u64, u64),
        /// The voters: one set, or two while the configuration is joint.
        voters: Vec<Vec<u64>>,
        /// The learners.
        standbys: Vec<u64>,
    },
    /// The member table changed.
    Members {
        /// Log index of the change.
        index: u64,
        /// Each member and its role, as stored.
        roles: Vec<(u64, i32)>,
        /// The removed members.
        removed: Vec<u64>,
    },
    /// A token was issued.
    TokenIssued {
        /// The beginning of its id.
        token: u64,
        /// The number of nodes that it admits.
        uses: u32,
    },
    /// A node was admitted with a token. Every node reports the same for the same entry.
    TokenUsed {
        /// The beginning of its id.
        token: u64,
        /// The admitted node.
        node: u64,
    },
    /// A lease was granted. Every node reports the same for the same entry.
    LeaseGranted {
        /// The entry's index.
        at: u64,
        /// The lease.
        lease: i64,
        /// The time to live.
        ttl: Duration,
    },
    /// A lease was revoked with its keys. Every node reports the same for the same entry.
    LeaseRevoked {
        /// The entry's index.
        at: u64,
        /// The lease.
        lease: i64,
        /// The term in which its leader saw it expire; `None` when a client revoked it.
        expired_in: Option<u64>,
    },
    /// The time that a lease has left was checkpointed. Every node reports the same for the same
    /// entry.
    LeaseCheckpointed {
        /// The entry's index.
        at: u64,
        /// The lease.
        lease: i64,
        /// The term of the leader that has counted.
        term: u64,
        /// The time that is left; `None` for the whole time to live.
        remaining: Option<Duration>,
    },
    /// A part of a change of an SQL database was applied or refused. Every node reports the same
    /// for the same entry.
    SqlChanged {
        /// The entry.
        at: (u64, u64),
        /// The id of the change.
        change: u64,
        /// The database and the version on which the change was made, and the size that it names.
        named: SqlVersion,
        /// The number of the part, from 0.
        part: u32,
        /// Whether no part follows.
        is_last: bool,
        /// The database before the entry.
        before: SqlVersion,
        /// The database after the entry.
        after: SqlVersion,
        /// Whether the state refused the entry.
        is_refused: bool,
    },
    /// A transaction has got the write turn of an SQL database.
    SqlTurnTaken {
        /// The id of the database.
        database: u64,
        /// The number of the turn.
        turn: u64,
    },
    /// A transaction hands its changes in.
    SqlTurnUsed {
        /// The id of the database.
        database: u64,
        /// The number of its turn.
        turn: u64,
    },
    /// A client is about to get results that rest on a change of an SQL database.
    SqlShown {
        /// The id of the change.
        change: u64,
    },
    /// The node has measured another size of the SQL pages in its state.
    SqlStored {
        /// The bytes of live, old and staged pages.
        bytes: u64,
    },
    /// The node has checked what its state means.
    Audited {
        /// Log index of the state.
        index: u64,
        /// What led to this state, such as "the snapshot up to".
        after: &'static str,
        /// The first flaw, in words.
        flaw: Option<String>,
    },
    /// The digest of the whole replicated state.
    Digested {
        /// Log index of the state.
        index: u64,
        /// The digest.
        digest: u128,
    },
    /// The node has scanned its files, or has learned that its state differs from the majority's.
    Scanned {
        /// Log index of the state.
        index: u64,
        /// The digest, or the damage in words.
        outcome: Result<u128, String>,
    },
    /// The node refuses all contact with a removed node from now on.
    RemovedNodeRefused {
        /// The removed node.
        node: u64,
    },
    /// The node accepted a call of another member.
    CallAccepted {
        /// The calling member.
        node: u64,
        /// The name of the method, or `heartbeat`.
        method: &'static str,
    },
    /// The node became the leader.
    Led {
        /// The term.
        term: u64,
    },
    /// The leader takes its member table for current, and plans changes of roles from it.
    Planned {
        /// The leader's term.
        term: u64,
    },
    /// The node took a recovery path. Tests check that each such path is taken.
    Recovered {
        /// The name of the path.
        path: &'static str,
    },
}

/// One state of an SQL database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SqlVersion {
    /// The id of the database.
    pub database: u64,
    /// The log index of its last change.
    pub version: u64,
    /// Its size in pages.
    pub pages: u32,
}
