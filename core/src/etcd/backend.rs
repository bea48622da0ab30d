//! The interface between the etcd services and a node. It is small, so the services can be tested
//! without Raft.

use std::future::Future;
use std::sync::Arc;

use bytes::Bytes;

use super::ApiSettings;
use crate::etcd_error::EtcdError;
use crate::etcd_file::Export;
use crate::ids::{ClusterId, LeaseId, NodeId, Revision, Term};
use crate::metrics::Exposition;
use crate::proto::etcdserverpb::{AlarmMember, Member, RangeRequest, RangeResponse};
use crate::proto::store::{Caller, Command};
use crate::state::{
    Auth, Changes, Feed, Interest, KeyspaceHash, ReadError, Response, Rights, TimeLeft, Total,
};
use crate::transport::Shortages;

/// A node, as the services see it.
pub trait Backend: Send + Sync + 'static {
    /// Users, roles and their rights, as this node has applied them.
    fn auth(&self) -> Arc<Auth>;

    /// This node's limits and intervals.
    fn settings(&self) -> ApiSettings {
        ApiSettings::default()
    }

    /// Checks that the client may do something. A bare node permits everything. The services get a
    /// wrapper that knows the client (`guard.rs`).
    ///
    /// # Errors
    /// etcd's error when the client lacks the right.
    fn permits(
        &self,
        _needs: impl FnOnce(&Rights<'_>) -> Result<(), EtcdError>,
    ) -> Result<(), EtcdError> {
        Ok(())
    }

    /// Checks that the client's token is still valid. A stream may live longer than its token.
    ///
    /// # Errors
    /// etcd's error when it is not.
    fn check_token(&self) -> Result<(), EtcdError> {
        Ok(())
    }

    /// Whether this node may answer from its state. A new standby may not, until it has caught up.
    fn has_caught_up(&self) -> bool {
        true
    }

    /// Waits until this node has applied the log up to `index`, and everything that it has
    /// acknowledged or shown before. A follower passes the leader's response on before it hears of
    /// the commit.
    fn local_barrier(&self, _index: u64) -> impl Future<Output = Result<(), BarrierError>> + Send {
        std::future::ready(Ok(()))
    }

    /// Makes a token that proves to every node who its owner is, for some minutes. `None` if only
    /// another program signs tokens.
    fn issue_token(&self, owner: &Caller) -> Option<String>;

    /// The owner of a token; `None` if it is not valid.
    fn token_owner(&self, token: &str) -> Option<Caller>;

    /// Fetches what [`Backend::token_owner`] needs to judge a token that this node has not seen.
    fn meet_token(&self, _token: &str) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Runs the slow hashing of a password on a thread where it blocks nothing else. A few hashes
    /// run at a time, and the others wait.
    fn hashing<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + Send;

    /// Replicates a command from any node, and returns the response of the state machine.
    ///
    /// Once the command may have been proposed, it is never proposed again
    /// ([`WriteError::Unknown`]).
    fn propose(
        &self,
        command: Command,
    ) -> impl Future<Output = Result<Response, WriteError>> + Send;

    /// Waits until this node has applied everything that was acknowledged anywhere before the call
    /// (read index).
    fn read_barrier(&self) -> impl Future<Output = Result<(), BarrierError>> + Send;

    /// Reads the present state of this node. After a start it first waits until the saved committed
    /// index is applied again. Reads of one key complete at the first poll.
    fn range(
        &self,
        request: RangeRequest,
        total: Total,
    ) -> impl Future<Output = Result<RangeResponse, ReadError>> + Send;

    /// The revision of the state that ranges read. It may be ahead of [`Backend::revision`].
    fn current_revision(&self) -> impl Future<Output = Result<Revision, ReadError>> + Send {
        async {
            let request = RangeRequest {
                key: Bytes::from_static(b"\0"),
                count_only: true,
                ..RangeRequest::default()
            };
            let header = self.range(request, Total::Counted).await?.header;
            Ok(Revision(header.map_or(0, |header| header.revision)))
        }
    }

    /// The newest changes; `None` while this node has no state.
    fn feed(&self) -> Option<Feed>;

    /// Changes from revision `first` on, for watchers that are behind the feed. They include
    /// everything that the feed had when this was called. With an `interest`, they are its events
    /// of that one revision.
    fn history(
        &self,
        first: Revision,
        interest: Option<Interest>,
    ) -> impl Future<Output = Result<History, ReadError>> + Send;

    /// Completes when this node has had no leader for longer than an election takes.
    fn leader_lost(&self) -> impl Future<Output = ()> + Send;

    /// Asks the leader to renew leases, in one quorum round. Returns the time to live of each in
    /// seconds, or `None` if there is no such lease. The result may cover only the first leases,
    /// but at least one.
    fn renew_leases(
        &self,
        ids: &[LeaseId],
    ) -> impl Future<Output = Result<Vec<Option<i64>>, EtcdError>> + Send;

    /// Asks the leader for the time that a lease has left; `None` if there is no such lease.
    fn lease_time_left(
        &self,
        id: LeaseId,
    ) -> impl Future<Output = Result<Option<TimeLeft>, EtcdError>> + Send;

    /// The keys of a lease, from this node's state.
    fn lease_keys(&self, id: LeaseId)
    -> impl Future<Output = Result<Vec<Bytes>, ReadError>> + Send;

    /// The leases of one moment, in the order in which they expire. The caller has passed the read
    /// barrier.
    fn leases(&self) -> impl Future<Output = Result<Vec<LeaseId>, ReadError>> + Send;

    /// The cluster and the member that respond.
    fn identity(&self) -> Identity;

    /// The pools that this node reports on.
    fn shortages(&self) -> &Shortages;

    /// The term as this node knows it.
    fn term(&self) -> Term;

    /// The newest revision that this node has applied or acknowledged.
    fn revision(&self) -> Revision;

    /// The leader, if this node has heard from it lately.
    fn leader(&self) -> Option<NodeId>;

    /// The members as this node knows them.
    fn members(&self) -> impl Future<Output = Result<Vec<Member>, EtcdError>> + Send;

    /// Removes a member from the cluster, and returns when the removal is done.
    fn remove_member(&self, id: NodeId) -> impl Future<Output = Result<(), EtcdError>> + Send;

    /// The state of this node.
    fn status(&self) -> impl Future<Output = Result<NodeStatus, EtcdError>> + Send;

    /// Everything that prevents writes, here or on another node. Empty when all is well.
    fn alarms(&self) -> Vec<AlarmMember>;

    /// Waits until this node has deleted the history that compaction up to `revision` hid from
    /// readers.
    fn swept(&self, revision: Revision) -> impl Future<Output = Result<(), EtcdError>> + Send;

    /// Deletes compacted history, and gives free pages of this node's databases back to the file
    /// system.
    fn defragment(&self) -> impl Future<Output = Result<(), EtcdError>> + Send;

    /// A hash of this node's keyspace up to a revision, for comparison with other nodes. Revision 0
    /// is the present one.
    fn hash(
        &self,
        revision: Revision,
    ) -> impl Future<Output = Result<KeyspaceHash, ReadError>> + Send;

    /// Begins a copy of this node's keyspace as a file of etcd.
    fn export(&self) -> impl Future<Output = Result<Export, ReadError>> + Send;

    /// Reads the next part of an export: see [`Export::advance`].
    fn advance(
        &self,
        export: Export,
    ) -> impl Future<Output = Result<(Export, Option<Bytes>), ReadError>> + Send;

    /// Transfers leadership to a voter whose log is as long as the leader's.
    fn move_leader(&self, to: NodeId) -> impl Future<Output = Result<(), EtcdError>> + Send;

    /// The data of the status page, as JSON. `None` for a node without a cluster.
    fn overview(&self) -> impl Future<Output = Option<String>> + Send {
        std::future::ready(None)
    }

    /// Adds the node's own metrics to the page `/metrics`.
    fn write_metrics(&self, page: &mut Exposition) -> impl Future<Output = ()> + Send {
        let _ = page;
        std::future::ready(())
    }
}

/// The result of reading past changes.
#[derive(Clone, Debug, PartialEq)]
pub enum History {
    /// A span of changes.
    Changes(Changes),
    /// History below this revision is compacted.
    Compacted(Revision),
}

/// The cluster and the member that respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterId,
    /// The member.
    pub member: NodeId,
}

/// A node's state, in the terms of `etcdctl endpoint status`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeStatus {
    /// Size of the state database's file, in bytes.
    pub database_bytes: u64,
    /// The part of the file that holds data, without SQL.
    pub database_bytes_in_use: u64,
    /// The largest size that the database may have. Zero for no limit.
    pub database_bytes_quota: u64,
    /// The index of the last log entry.
    pub last_index: u64,
    /// The index of the last applied entry.
    pub applied_index: u64,
    /// Whether the node is a learner: it receives the log and does not vote.
    pub learner: bool,
    /// Everything that is wrong, for people.
    pub problems: Vec<String>,
}

/// The reason why a proposal got no response from the state machine. All variants but
/// [`Self::Unknown`] mean that the proposal never takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// Too many proposals are in flight.
    #[error("too much is in flight")]
    Overloaded,
    /// There is no leader to propose to.
    #[error("there is no leader")]
    NoLeader,
    /// The cluster takes no writes because a disk is nearly full.
    #[error("no space is left")]
    NoSpace,
    /// Not every member understands the command.
    #[error("some members have to be upgraded first")]
    NotCapable,
    /// The node is going down.
    #[error("the node is stopping")]
    Stopped,
    /// The proposal may or may not take effect: the deadline passed, the leader changed, or the
    /// connection to the leader broke.
    #[error("the outcome is unknown")]
    Unknown,
}

impl From<WriteError> for EtcdError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Overloaded => Self::TooManyRequests,
            WriteError::NoLeader => Self::NoLeader,
            WriteError::NoSpace => Self::NoSpace,
            WriteError::NotCapable => Self::NotCapable,
            WriteError::Stopped => Self::Stopped,
            // Clients read "leader changed" as "nothing happened". This text says that the outcome
            // is unknown.
            WriteError::Unknown => Self::TimeoutDueToConnectionLost,
        }
    }
}

/// The reason why a node cannot confirm that it is up to date. The client may retry the read
/// anywhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BarrierError {
    /// There is no leader to ask.
    #[error("there is no leader")]
    NoLeader,
    /// The leader lost its quorum or its leadership during the call.
    #[error("the leader changed")]
    LeaderChanged,
    /// No quorum responded in time.
    #[error("no quorum answered in time")]
    NoQuorum,
    /// This node did not apply the needed entries in time.
    #[error("this node is too far behind")]
    Behind,
    /// The node is going down.
    #[error("the node is stopping")]
    Stopped,
    /// The node is up to date, and by its newest users the client may not make the call.
    #[error("{0}")]
    Refused(EtcdError),
}

impl From<BarrierError> for EtcdError {
    fn from(error: BarrierError) -> Self {
        match error {
            BarrierError::NoLeader => Self::NoLeader,
            BarrierError::LeaderChanged => Self::LeaderChanged,
            BarrierError::NoQuorum => Self::Timeout,
            BarrierError::Behind => Self::TimeoutWaitingForAppliedIndex,
            BarrierError::Stopped => Self::Stopped,
            BarrierError::Refused(error) => error,
        }
    }
}
