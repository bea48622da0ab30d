//! The violations of all properties, each with the facts that show it.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::host::HostId;

/// The term and index of a log entry.
pub type EntryId = (u64, u64);

/// A violation of a property.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// Two leaders in one term.
    #[error("one leader: in term {term} both node {first:x} and node {second:x} lead")]
    TwoLeaders {
        /// The term.
        term: u64,
        /// The node that was first seen to lead.
        first: u64,
        /// The other node that leads.
        second: u64,
    },
    /// A node voted twice in a term, or went back to an earlier one.
    #[error("monotonic vote: {host} saved {after:?} after {before:?} (term, node, committed)")]
    VoteWentBack {
        /// The machine of the node.
        host: HostId,
        /// The earlier vote.
        before: (u64, u64, bool),
        /// The later vote.
        after: (u64, u64, bool),
    },
    /// A durable vote was not there when the log was opened.
    #[error(
        "kept vote: {host} promised {promised:?} and opened with {found:?} (term, node, committed)"
    )]
    VoteLost {
        /// The machine of the node.
        host: HostId,
        /// The durable vote.
        promised: (u64, u64, bool),
        /// The vote that was found.
        found: Option<(u64, u64, bool)>,
    },
    /// Durable entries were not there when the log was opened.
    #[error(
        "kept log: {host} promised entries up to {promised:?} and opened with {found:?} (term, index)"
    )]
    EntriesLost {
        /// The machine of the node.
        host: HostId,
        /// The last durable entry.
        promised: EntryId,
        /// The last entry that was found.
        found: Option<EntryId>,
    },
    /// Nodes applied different entries at one index.
    #[error(
        "committed stays: index {index} was applied in term {first} and on {host} in term {second}"
    )]
    CommittedChanged {
        /// The index.
        index: u64,
        /// The machine that applied the other entry.
        host: HostId,
        /// The term of the entry that was applied first.
        first: u64,
        /// The term of the other entry.
        second: u64,
    },
    /// An entry was applied that is not on the disks of a majority.
    #[error(
        "committed on a quorum: {host} applied {entry:?}, which only {holders} of {needed} needed hold durably"
    )]
    NotOnQuorum {
        /// The machine that applied it.
        host: HostId,
        /// The entry.
        entry: EntryId,
        /// How many voters have it.
        holders: usize,
        /// How many have to.
        needed: usize,
    },
    /// A leader lacks an entry that was committed before.
    #[error(
        "leader completeness: {host} leads term {term} with a log up to {last:?}, but {committed:?} was applied"
    )]
    LeaderIncomplete {
        /// The machine of the leader.
        host: HostId,
        /// The term of the leader.
        term: u64,
        /// The last entry of its log.
        last: EntryId,
        /// The highest committed entry.
        committed: EntryId,
    },
    /// A node applied an entry that its own disk did not have.
    #[error(
        "applied behind durable: {host} applied up to {applied:?} while its log was durable up to {durable:?}"
    )]
    AppliedTooEarly {
        /// The machine of the node.
        host: HostId,
        /// The last applied entry.
        applied: EntryId,
        /// The last durable entry.
        durable: EntryId,
    },
    /// A node applied an entry twice, or went back.
    #[error("applied in order: {host} applied up to {after:?} after {before:?}")]
    AppliedWentBack {
        /// The machine of the node.
        host: HostId,
        /// The last applied entry before.
        before: EntryId,
        /// The last applied entry now.
        after: EntryId,
    },
    /// The revision went back, or differs between nodes at one index.
    #[error("revision order: {host} at index {index} is at revision {found}, not {expected}")]
    Revision {
        /// The machine of the node.
        host: HostId,
        /// The index.
        index: u64,
        /// The expected revision: that of another node, or the lowest possible one.
        expected: i64,
        /// The revision of this node.
        found: i64,
    },
    /// Entries were purged that the state does not contain.
    #[error("purged behind applied: {host} purged up to {purged:?} with {applied:?} applied")]
    PurgedTooFar {
        /// The machine of the node.
        host: HostId,
        /// The last purged entry.
        purged: EntryId,
        /// The last applied entry.
        applied: EntryId,
    },
    /// Two logs differ in an entry of the same index and term.
    #[error(
        "log matching: {host} wrote entry {entry:?} as {found:?}, and elsewhere it is {first:?} (term before, checksum)"
    )]
    LogsDiffer {
        /// The machine that wrote the other entry.
        host: HostId,
        /// The term and index of the entry.
        entry: EntryId,
        /// The term of the entry before it, and the checksum that was first reported.
        first: (u64, u32),
        /// The same for the other entry.
        found: (u64, u32),
    },
    /// States differ after the same entries.
    #[error("states equal: after index {index} the states of {first} and {second} differ")]
    StatesDiffer {
        /// The index of the last entry.
        index: u64,
        /// The machine whose digest was reported first.
        first: HostId,
        /// The machine with another digest.
        second: HostId,
    },
    /// A configuration could decide independently of the one before it.
    #[error(
        "safe configuration: {after:?} follows {before:?}, and a majority of each could decide alone"
    )]
    QuorumsApart {
        /// The sets of voters before.
        before: Vec<BTreeSet<u64>>,
        /// The sets of voters after.
        after: Vec<BTreeSet<u64>>,
    },
    /// Two nodes applied different configurations at one index.
    #[error("safe configuration: {host} applied another configuration at index {index}")]
    ConfigurationsDiffer {
        /// The machine that applied the other one.
        host: HostId,
        /// The index.
        index: u64,
    },
    /// A configuration makes no sense: a set has no voters, or a voter is a learner as well.
    #[error("safe configuration: at index {index} {why}")]
    Senseless {
        /// The index of the configuration.
        index: u64,
        /// The mistake.
        why: &'static str,
    },
    /// A removed member is in Raft's configuration.
    #[error(
        "safe configuration: node {node:x} was removed and is in the configuration of index {index}"
    )]
    RemovedTakesPart {
        /// The id of the member.
        node: u64,
        /// The index of the configuration.
        index: u64,
    },
    /// The member table and the configuration name different voters.
    #[error(
        "roles and configuration: as of index {index} {table:x?} are voters by the member table and {configuration:x?} vote"
    )]
    RolesDiffer {
        /// The index.
        index: u64,
        /// The voters in the member table.
        table: BTreeSet<u64>,
        /// The voters in Raft's configuration.
        configuration: BTreeSet<u64>,
    },
    /// Raft replicates to a learner that the member table does not call a standby.
    #[error(
        "roles and configuration: as of index {index} node {node:x} is a learner and no standby"
    )]
    LearnerNoStandby {
        /// The index.
        index: u64,
        /// The learner.
        node: u64,
    },
    /// The decision of a leader took effect in an entry of another term.
    #[error("own term: a command of the leader of term {term} took effect in entry {entry:?}")]
    OtherTerm {
        /// The term that the command names.
        term: u64,
        /// The entry.
        entry: EntryId,
    },
    /// A node set its files aside without need or without a fence.
    #[error("safe repair: {host} set its files aside, although {why}")]
    UnsafeRepair {
        /// The machine of the node.
        host: HostId,
        /// What forbids that.
        why: &'static str,
    },
    /// A voter gave up its log, on which others count.
    #[error(
        "roles and configuration: {host} gave up its log and votes in the configuration of index {index}"
    )]
    VoterWithoutLog {
        /// The machine of the voter.
        host: HostId,
        /// The index of the configuration.
        index: u64,
    },
    /// A token admitted more nodes than it was made for.
    #[error("token once: token {token:x} is for {uses} and admitted {admitted}")]
    TokenUsedAgain {
        /// The first bytes of the token's id.
        token: u64,
        /// How many nodes it was made for.
        uses: usize,
        /// How many nodes it admitted.
        admitted: usize,
    },
    /// A leader plans from a member table that may lack committed changes.
    #[error("current table: the leader of term {term} plans, and has applied only {applied:?}")]
    OldTable {
        /// The leader's term.
        term: u64,
        /// The last entry that it has applied.
        applied: EntryId,
    },
    /// A leader let a lease expire before its time was over.
    #[error("lease lives: lease {lease:x} expired in term {term} after {lived:?} of {ttl:?}")]
    LeaseEarly {
        /// The id of the lease.
        lease: i64,
        /// The term of the leader that saw it expire.
        term: u64,
        /// How long the lease had lived under that leader.
        lived: Duration,
        /// For how long the lease was granted.
        ttl: Duration,
    },
    /// A node has found a flaw in its own state.
    #[error("sound state: after {after} entry {index}, {flaw}")]
    Unsound {
        /// The index of the last applied entry.
        index: u64,
        /// What led to this state.
        after: &'static str,
        /// The flaw.
        flaw: String,
    },
    /// A change of pages had another effect on one node than on another.
    #[error("same effect of SQL: entry {index} had other effects on {first} and {second}")]
    SqlEffectsDiffer {
        /// The index of the entry.
        index: u64,
        /// The machine that applied it first.
        first: HostId,
        /// The machine with another effect.
        second: HostId,
    },
    /// A change of pages did not lead from the version that it names to the next one.
    #[error("named version of SQL: entry {index} {why}")]
    SqlWrongVersion {
        /// The index of the entry.
        index: u64,
        /// The mistake.
        why: String,
    },
    /// A client got results that rest on a change which no node has applied.
    #[error(
        "committed results of SQL: a response rests on change {change:x}, which no node has applied"
    )]
    SqlShownEarly {
        /// The id of the change.
        change: u64,
    },
    /// A transaction handed in its changes after another one had got the write turn.
    #[error(
        "one turn of SQL: turn {turn} of database {database:x} was used after turn {newest:?} was taken"
    )]
    SqlTwoTurns {
        /// The id of the database.
        database: u64,
        /// The turn that was used.
        turn: u64,
        /// The turn that was taken last.
        newest: Option<u64>,
    },
    /// SQL takes more of a node's state than it may.
    #[error("budget of SQL: the state has {bytes} bytes of SQL, and the budget is {budget}")]
    SqlOverBudget {
        /// The stored bytes.
        bytes: u64,
        /// The budget in bytes.
        budget: u64,
    },
    /// A node accepted a call of a member that it knew to be removed.
    #[error(
        "removed not served: {host} let a call of node {node:x} in, which it knew to be removed"
    )]
    RemovedServed {
        /// The machine of the node.
        host: HostId,
        /// The id of the removed member.
        node: u64,
    },
}
