//! The node behind the etcd services.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use bytes::Bytes;
use tokio::sync::Semaphore;
use tonic::Code;

use super::lease_keeper::LeaseKeeper;
use super::node_metrics::NodeMetrics;
use super::user_tokens::UserTokens;
use crate::etcd::{ApiSettings, Backend, BarrierError, History, Identity, NodeStatus, WriteError};
use crate::etcd_error::EtcdError;
use crate::etcd_file::Export;
use crate::ids::{LeaseId, NodeId, Revision, Term};
use crate::metrics::Exposition;
use crate::node::guards::quota_guard::QuotaGuard;
use crate::node::jwt::Jwt;
use crate::node::members::member_changes::MemberChanges;
use crate::proto::admin::RemoveNodeRequest;
use crate::proto::etcdserverpb::{AlarmMember, AlarmType, Member, RangeRequest, RangeResponse};
use crate::proto::store::{self, Caller, Command};
use crate::raft::leadership::TransferError;
use crate::raft::proposer;
use crate::raft::read_index::ReadError as BarrierFailure;
use crate::raft::replica::Replica;
use crate::runtime::{self, watch};
use crate::state::{
    Auth, Feed, Interest, KeyspaceHash, ReadError, Rejection, Response, State, StateError,
    TimeLeft, Total, alarms,
};
use crate::transport::Shortages;

/// The most clients that run long reads at the same time. The others wait for their turn.
pub const CLIENT_SCANS: usize = 4;

/// Number of passwords that are hashed at the same time. Each takes a whole core for about 50 ms.
const HASHES: usize = 2;

/// Serves the etcd services from this node's replica.
pub(crate) struct EtcdBackend {
    replica: Arc<Replica>,
    /// One permit for each client that runs a long read. The remaining threads are for the log, for
    /// snapshots and for reports.
    scans: Arc<Semaphore>,
    hashes: Arc<Semaphore>,
    tokens: UserTokens,
    /// The keys of JSON Web Tokens. If they are configured, no other user tokens are valid.
    jwt: Option<Arc<Jwt>>,
    leases: Arc<LeaseKeeper>,
    changes: Arc<MemberChanges>,
    /// Whether this node has heard from a leader lately.
    has_leader: watch::Sender<bool>,
    metrics: NodeMetrics,
    settings: ApiSettings,
    quota: Option<Arc<QuotaGuard>>,
    /// The highest revision that this node has acknowledged, or named as its own.
    named: AtomicI64,
    /// The highest term that this node has named. Raft has none while it starts again.
    named_term: AtomicU64,
}

impl EtcdBackend {
    pub(crate) fn new(
        replica: Arc<Replica>,
        leases: Arc<LeaseKeeper>,
        changes: Arc<MemberChanges>,
        has_leader: watch::Sender<bool>,
        jwt: Option<Arc<Jwt>>,
        metrics: NodeMetrics,
        quota: Option<Arc<QuotaGuard>>,
    ) -> Self {
        Self {
            replica,
            scans: Arc::new(Semaphore::new(CLIENT_SCANS)),
            hashes: Arc::new(Semaphore::new(HASHES)),
            tokens: UserTokens::new(),
            jwt,
            leases,
            changes,
            has_leader,
            settings: metrics.node.config.api,
            metrics,
            quota,
            named: AtomicI64::new(0),
            named_term: AtomicU64::new(0),
        }
    }

    /// Notes the revision of a response that a client is about to get.
    fn acknowledge(&self, response: &Response) {
        let header = match response {
            Response::Put(response) => response.header,
            Response::DeleteRange(response) => response.header,
            Response::Txn(response) => response.header,
            Response::Compact(response) => response.header,
            Response::LeaseGrant(response) => response.header,
            Response::LeaseRevoke(response) => response.header,
            _ => None,
        };
        if let Some(header) = header {
            self.named.fetch_max(header.revision, Ordering::SeqCst);
        }
    }

    /// Reads for a client on a thread that may block.
    async fn scan<T: Send + 'static>(&self, read: impl FnOnce() -> T + Send + 'static) -> T {
        in_turn::<T>(&self.scans, read).await
    }

    /// Serves a short read from the state's open transaction, if there is one.
    async fn range_held(
        &self,
        request: &RangeRequest,
        total: Total,
    ) -> Result<Option<RangeResponse>, ReadError> {
        let Some(transaction) = self.replica.serving_transaction() else {
            return Ok(None);
        };
        let request = request.clone();
        if request.range_end.is_empty() {
            let read = move |state: &mut State| state.range_held(&request, total);
            return transaction.run_brief(read).await;
        }
        // The next batch waits for the reads that are queued before it, so only a few may be
        // queued.
        let permit = Arc::clone(&self.scans).acquire_owned().await;
        let read = move |state: &mut State| {
            let _permit = permit;
            state.range_held(&request, total)
        };
        transaction.run(read).await
    }

    /// Serves a read of a past revision from the last commit, if that commit has the revision.
    async fn range_past(
        &self,
        request: &RangeRequest,
        total: Total,
    ) -> Result<Option<RangeResponse>, ReadError> {
        let held = self.replica.serving_transaction();
        let current = held.and_then(|held| held.revision_after(request.revision));
        let (Some(current), Some(readers)) = (current, self.replica.committed()) else {
            return Ok(None);
        };
        let request = request.clone();
        let read = move || readers.with(|reader| reader.range_with(&request, total));
        let mut response = match self.scan(read).await {
            Err(ReadError::Rejected(Rejection::FutureRevision)) => return Ok(None),
            response => response?,
        };
        let header = response.header.get_or_insert_default();
        header.revision = header.revision.max(current.0);
        Ok(Some(response))
    }

    /// Returns the outcome of a read. A failure is logged, unless Raft is being restarted.
    fn noted<T>(&self, outcome: Result<T, impl Into<ReadError>>) -> Result<T, ReadError> {
        outcome
            .map_err(Into::into)
            .inspect_err(|error| match error {
                ReadError::Rejected(_)
                | ReadError::TooLong
                | ReadError::State(StateError::Closed) => {}
                ReadError::State(error) => self
                    .replica
                    .problem()
                    .note_failed_read(error, runtime::now()),
            })
    }
}

/// Runs a job on a thread that may block, when there is a permit for it.
async fn in_turn<T: Send + 'static>(
    permits: &Arc<Semaphore>,
    job: impl FnOnce() -> T + Send + 'static,
) -> T {
    let permit = Arc::clone(permits).acquire_owned().await;
    runtime::blocking(move || {
        let response = job();
        // The permit is released only here, because a job keeps running after its client has gone
        // away.
        drop(permit);
        response
    })
    .await
}

fn closed() -> ReadError {
    ReadError::State(StateError::Closed)
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "the shape that map_err wants"
)]
fn barrier_error(error: BarrierFailure) -> BarrierError {
    match error {
        BarrierFailure::NoLeader => BarrierError::NoLeader,
        BarrierFailure::NotLeader(_) => BarrierError::LeaderChanged,
        BarrierFailure::NoQuorum => BarrierError::NoQuorum,
        BarrierFailure::Late => BarrierError::Behind,
    }
}

impl Backend for EtcdBackend {
    fn auth(&self) -> Arc<Auth> {
        self.replica.auth()
    }

    fn settings(&self) -> ApiSettings {
        self.settings
    }

    fn has_caught_up(&self) -> bool {
        // A node without a state has no users either, so it would let everybody in.
        self.replica.committed().is_some() && self.replica.has_caught_up()
    }

    async fn local_barrier(&self, index: u64) -> Result<(), BarrierError> {
        let passed = self.replica.local_barrier(index).await;
        passed.map_err(barrier_error)
    }

    fn issue_token(&self, owner: &Caller) -> Option<String> {
        if let Some(jwt) = &self.jwt {
            return jwt.issue(owner, runtime::wall());
        }
        let cluster = self.identity().cluster;
        let key = self.replica.peers().tls().key();
        Some(self.tokens.issue(cluster, &key, owner))
    }

    fn token_owner(&self, token: &str) -> Option<Caller> {
        if let Some(jwt) = &self.jwt {
            return jwt.owner(token, runtime::wall());
        }
        let view = self.replica.peers().view();
        self.tokens.owner(&view, token)
    }

    async fn meet_token(&self, token: &str) {
        if self.jwt.is_none() {
            let (peers, timeout) = (self.replica.peers(), self.replica.timing().election().1);
            // In a box, so that the future of a usual call stays small.
            Box::pin(self.tokens.read_clock(peers, token, timeout)).await;
        }
    }

    async fn hashing<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        in_turn::<T>(&self.hashes, work).await
    }

    async fn propose(&self, command: Command) -> Result<Response, WriteError> {
        let _room = match &self.quota {
            Some(quota) => quota.admit(&command).await?,
            None => None,
        };
        self.replica
            .propose(&command)
            .await
            .inspect(|response| self.acknowledge(response))
            .map_err(|error| match error {
                proposer::ProposeError::Overloaded => WriteError::Overloaded,
                proposer::ProposeError::NoLeader | proposer::ProposeError::NotLeader(_) => {
                    WriteError::NoLeader
                }
                proposer::ProposeError::NoSpace => WriteError::NoSpace,
                proposer::ProposeError::NotCapable => WriteError::NotCapable,
                proposer::ProposeError::Refused(_) => WriteError::Stopped,
                proposer::ProposeError::Unknown => WriteError::Unknown,
            })
    }

    async fn read_barrier(&self) -> Result<(), BarrierError> {
        let Some(read_index) = self.replica.read_index() else {
            return Err(BarrierError::Stopped);
        };
        read_index.pass().await.map_err(barrier_error)
    }

    async fn range(&self, request: RangeRequest, total: Total) -> Result<RangeResponse, ReadError> {
        if let Some(response) = self.noted(self.range_held(&request, total).await)? {
            return Ok(response);
        }
        if let Some(response) = self.noted(self.range_past(&request, total).await)? {
            return Ok(response);
        }
        let readers = self.noted(self.replica.serving_readers().await)?;
        let readers = readers.ok_or_else(closed)?;
        let response = if request.range_end.is_empty() {
            // This read takes a few microseconds, less than a hand-over to another thread.
            readers.with(|reader| reader.range_with(&request, total))
        } else {
            self.scan(move || readers.with(|reader| reader.range_with(&request, total)))
                .await
        };
        self.noted(response)
    }

    fn feed(&self) -> Option<Feed> {
        self.replica.feed()
    }

    async fn history(
        &self,
        first: Revision,
        interest: Option<Interest>,
    ) -> Result<History, ReadError> {
        self.replica.wait_until_readable().await;
        let readers = self.noted(self.replica.serving_readers().await)?;
        let readers = readers.ok_or_else(closed)?;
        let read = move || {
            readers.with(
                |reader| match reader.changes_for(first, interest.as_ref()) {
                    Err(ReadError::Rejected(Rejection::Compacted)) => {
                        Ok(History::Compacted(reader.revisions()?.compacted))
                    }
                    changes => changes.map(History::Changes),
                },
            )
        };
        let history = self.scan(read).await;
        self.noted(history)
    }

    async fn leader_lost(&self) {
        let mut has_leader = self.has_leader.subscribe();
        // The flag may be a moment old.
        let is_lost = |has_leader: &bool| !has_leader && !self.replica.leadership().is_in_touch();
        // The node ends the stream itself when it stops.
        if has_leader.wait_for(is_lost).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    async fn renew_leases(&self, ids: &[LeaseId]) -> Result<Vec<Option<i64>>, EtcdError> {
        self.leases.renew(ids).await
    }

    async fn lease_time_left(&self, id: LeaseId) -> Result<Option<TimeLeft>, EtcdError> {
        self.leases.time_left(id).await
    }

    async fn lease_keys(&self, id: LeaseId) -> Result<Vec<Bytes>, ReadError> {
        let readers = self.noted(self.replica.serving_readers().await)?;
        let readers = readers.ok_or_else(closed)?;
        let keys = self
            .scan(move || readers.with(|reader| reader.lease_keys(id)))
            .await;
        self.noted(keys)
    }

    async fn leases(&self) -> Result<Vec<LeaseId>, ReadError> {
        // The leader's clock has every lease. This node's state is of another moment.
        self.leases.by_expiry().await.map_err(|_| closed())
    }

    fn identity(&self) -> Identity {
        let identity = self.replica.peers().identity();
        Identity {
            cluster: identity.cluster,
            member: identity.node,
        }
    }

    fn shortages(&self) -> &Shortages {
        &self.metrics.status.shortages
    }

    fn term(&self) -> Term {
        let term = self.replica.durable_term();
        Term(self.named_term.fetch_max(term, Ordering::SeqCst).max(term))
    }

    fn revision(&self) -> Revision {
        let applied = self.replica.highest_revision().0;
        Revision(self.named.fetch_max(applied, Ordering::SeqCst).max(applied))
    }

    fn leader(&self) -> Option<NodeId> {
        self.replica.leadership().for_clients()
    }

    async fn members(&self) -> Result<Vec<Member>, EtcdError> {
        let members = self.replica.members().await;
        let mut members = members.map_err(|_| EtcdError::Stopped)?;
        let view = self.replica.peers().view();
        // A new cluster serves before its first command has put its only member into the state.
        if members.is_empty() && view.members.len() == 1 {
            members.extend(view.members.values().cloned());
        }
        // The state was closed meanwhile.
        if members.is_empty() {
            return Err(BarrierError::Behind.into());
        }
        Ok(members.into_iter().map(as_etcd).collect())
    }

    async fn status(&self) -> Result<NodeStatus, EtcdError> {
        let report = self
            .replica
            .report()
            .await
            .map_err(|_| EtcdError::Stopped)?;
        let mut problems = Vec::new();
        if !report.problem.is_empty() {
            problems.push(report.problem);
        }
        let node = self.replica.peers().identity().node;
        let membership = self.replica.membership();
        let votes = membership
            .is_some_and(|stored| stored.membership().voter_ids().any(|voter| voter == node));
        Ok(NodeStatus {
            database_bytes: report.database_bytes,
            database_bytes_in_use: report.database_bytes_in_use,
            database_bytes_quota: self.quota.as_ref().map_or(0, |guard| guard.quota()),
            last_index: report.last.map_or(0, |id| id.index),
            applied_index: report.applied.map_or(0, |id| id.index),
            learner: !votes,
            problems,
        })
    }

    fn alarms(&self) -> Vec<AlarmMember> {
        let replica = &self.replica;
        let raised = [
            (replica.problem().is_full(), AlarmType::Nospace),
            (replica.problem().damage().is_some(), AlarmType::Corrupt),
        ];
        let member_id = self.replica.peers().identity().node.0;
        let raised = raised.into_iter().filter(|(is_raised, _)| *is_raised);
        let here = raised.map(|(_, alarm)| AlarmMember {
            member_id,
            alarm: alarm.into(),
        });
        let readers = self.replica.committed();
        let replicated =
            readers.and_then(|readers| readers.with(|reader| alarms(reader.connection())).ok());
        let mut all = replicated.unwrap_or_default();
        let news: Vec<_> = here.filter(|alarm| !all.contains(alarm)).collect();
        all.extend(news);
        all
    }

    async fn remove_member(&self, id: NodeId) -> Result<(), EtcdError> {
        let members = self.replica.members().await;
        let members = members.map_err(|_| EtcdError::Stopped)?;
        let member = members.iter().find(|member| member.id == id.0);
        let member = member.ok_or(EtcdError::MemberNotFound)?;
        let request = RemoveNodeRequest {
            // Another member's name may equal this member's id. Names are looked up first.
            node: if member.name.is_empty() {
                id.to_string()
            } else {
                member.name.clone()
            },
            // etcd removes dead members, too.
            force: true,
            strict: true,
        };
        let removed = self.changes.remove(request).await;
        removed.map(drop).map_err(|status| match status.code() {
            Code::NotFound => EtcdError::MemberNotFound,
            Code::FailedPrecondition => EtcdError::MemberNotEnoughStarted,
            _ => EtcdError::Unhealthy,
        })?;
        // The next list of members from this node must lack the removed one.
        if id != self.identity().member {
            self.read_barrier().await?;
        }
        Ok(())
    }

    async fn swept(&self, _revision: Revision) -> Result<(), EtcdError> {
        // A follower has the response to the compaction before it has applied the compaction.
        self.read_barrier().await.map_err(|_| EtcdError::Timeout)?;
        self.replica
            .upkeep()
            .sweep()
            .await
            .map_err(|_| EtcdError::Stopped)
    }

    async fn defragment(&self) -> Result<(), EtcdError> {
        let swept = self.replica.upkeep().sweep().await;
        swept.map_err(|_| EtcdError::Stopped)?;
        let defragmenter = self
            .replica
            .upkeep()
            .defragmenter()
            .ok_or(EtcdError::Stopped)?;
        defragmenter.run().await.map_err(|error| {
            tracing::warn!(%error, "the databases could not be made smaller");
            match error.kind() {
                io::ErrorKind::StorageFull => EtcdError::NoSpace,
                _ => EtcdError::Stopped,
            }
        })
    }

    async fn hash(&self, revision: Revision) -> Result<KeyspaceHash, ReadError> {
        let snapshots = self.noted(self.replica.snapshots().await)?;
        let snapshots = snapshots.ok_or_else(closed)?;
        let hash = self.scan(move || snapshots.hash_kv(revision)).await;
        self.noted(hash)
    }

    async fn export(&self) -> Result<Export, ReadError> {
        let snapshots = self.noted(self.replica.snapshots().await)?;
        let snapshots = snapshots.ok_or_else(closed)?;
        let export = self.scan(move || snapshots.versions().map(Export::new));
        self.noted(export.await)
    }

    async fn advance(&self, mut export: Export) -> Result<(Export, Option<Bytes>), ReadError> {
        let read = move || {
            let bytes = export.advance()?;
            Ok::<_, StateError>((export, bytes))
        };
        let read = self.scan(read).await;
        self.noted(read)
    }

    async fn move_leader(&self, to: NodeId) -> Result<(), EtcdError> {
        let moved = self.replica.leadership().move_when_level(to).await;
        moved.map_err(|error| match error {
            TransferError::NotLeader => EtcdError::NotLeader,
            TransferError::NotReady => EtcdError::BadLeaderTransferee,
            TransferError::Stopped => EtcdError::Stopped,
            TransferError::Late => EtcdError::Timeout,
        })
    }

    async fn overview(&self) -> Option<String> {
        Some(self.metrics.overview.json().await)
    }

    async fn write_metrics(&self, page: &mut Exposition) {
        self.metrics.write(page, &self.alarms()).await;
    }
}

fn as_etcd(member: store::Member) -> Member {
    // etcd's clients want URLs; an operator may have configured either.
    let urls = |scheme: &str, addresses: Vec<String>| {
        let url = |address: String| {
            if address.contains("://") {
                address
            } else {
                format!("{scheme}://{address}")
            }
        };
        addresses.into_iter().map(url).collect()
    };
    Member {
        id: member.id,
        name: member.name,
        peer_ur_ls: urls("https", member.peer_addresses),
        client_ur_ls: urls("http", member.client_addresses),
        is_learner: member.role != i32::from(store::Role::Voter),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_listed_by_urls_with_the_scheme_that_they_speak() {
        let member = as_etcd(store::Member {
            peer_addresses: vec!["10.0.0.1:2380".to_owned()],
            client_addresses: vec![
                "127.0.0.1:2379".to_owned(),
                "https://10.0.0.1:2379".to_owned(),
            ],
            ..store::Member::default()
        });
        assert_eq!(member.peer_ur_ls, ["https://10.0.0.1:2380"]);
        let clients = ["http://127.0.0.1:2379", "https://10.0.0.1:2379"];
        assert_eq!(member.client_ur_ls, clients);
    }
}
