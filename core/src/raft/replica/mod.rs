//! A node's part in Raft: the stores, the instance over them, and the ways to write and to read.
//!
//! An IO error ends an openraft instance for good, so a [`Replica`] *has* an instance. When the
//! instance ends, the replica keeps the reason for `status`, serves reads from the stored state,
//! and opens everything anew once the disk can be written again.
//!
//! `life_cycle.rs` starts and ends instances. `reads.rs` opens the state for reads.

mod life_cycle;
mod reads;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::apply::snapshot::Incoming;
use super::apply::state_machine::Progress;
use super::dropped_batches::DroppedBatches;
use super::instance::{CurrentInstance, Instance};
use super::integrity::copy_mark::CopyMark;
use super::integrity::own_digest::OwnDigest;
use super::leadership::Leadership;
use super::problem::Problem;
use super::proposer::{Pause, ProposeError, Proposer};
use super::read_index::ReadIndex;
use super::reconfigure::Reconfigure;
use super::rollback::check::RollbackCheck;
use super::rollback::divergence::{Outline, OwnLog};
use super::rpc::peers::Peers;
use super::stores::StartError;
use super::timing::config::Timing;
use super::types::{LogId, Metrics, NodeRaft, StoredMembership, Vote};
use super::upkeep::Upkeep;
use crate::ids::{NodeId, Revision};
use crate::proto::{peer, store};
use crate::runtime;
use crate::state::reader_pool::Readers;
use crate::state::{Auth, Feed, Reader, Response, SharedAuth, State, StateError, command, members};
use crate::storage::sqlite::Databases;

/// A disk that finishes no write for this long is stalled. A leader responds to a write only after
/// its own disk has the entry, and controllers of Kubernetes lose their leases after ten seconds
/// without a write.
const DISK_STALLED: Duration = Duration::from_secs(2);

/// The problem of a node whose disk is stalled.
const STALLED: &str = "its disk is stalled: an fsync does not return";

/// Why a node without Raft refuses a command.
pub(crate) const NO_RAFT: &str = "raft does not run on this node: run the command on another voter";

/// A node's part in Raft.
pub struct Replica {
    databases: Databases,
    peers: Arc<Peers>,
    instance: Arc<CurrentInstance>,
    rollback_check: RollbackCheck,
    leadership: Leadership,
    reconfigure: Reconfigure,
    upkeep: Upkeep,
    pub(super) copy_mark: CopyMark,
    dropped: Arc<DroppedBatches>,
    /// The users of the etcd API, also while Raft is being started again.
    auth: SharedAuth,
    /// Open from the first start on, so that reads go on while Raft is being started again.
    readers: Mutex<Option<Arc<Readers>>>,
    /// Counts the beginnings and ends of instances.
    turns: AtomicU64,
    /// The last value of `turns` whose instance has proved that the disk works. The first instance
    /// needs no proof.
    proved: AtomicU64,
    /// The highest index that any instance of this replica has applied. A client may have read that
    /// state, even if it was never committed to SQLite.
    reached: AtomicU64,
    /// The revision of that state.
    reached_revision: AtomicI64,
    /// The term of the vote that the log had when it was last opened.
    opened_term: AtomicU64,
    /// Set when an instance has ended, and SQLite lacks entries that a client may have seen.
    uncommitted: AtomicBool,
    /// Why the node takes no writes.
    problem: Problem,
    /// While leadership is transferred, nothing is added to the log.
    pause: Pause,
    snapshot_slot: Arc<tokio::sync::Mutex<()>>,
}

impl Replica {
    /// Makes a replica that does not run yet.
    #[must_use]
    pub fn new(databases: Databases, peers: Arc<Peers>) -> Arc<Self> {
        let (instance, pause) = (CurrentInstance::none(), Pause::default());
        Arc::new(Self {
            rollback_check: RollbackCheck::new(Arc::clone(&instance), Arc::clone(&peers)),
            leadership: Leadership::new(Arc::clone(&instance), Arc::clone(&peers), pause.clone()),
            reconfigure: Reconfigure::new(Arc::clone(&instance)),
            dropped: DroppedBatches::new(databases.directory(), Arc::clone(&peers)),
            copy_mark: CopyMark::new(databases.directory()),
            upkeep: Upkeep::new(Arc::clone(&instance)),
            databases,
            peers,
            instance,
            auth: SharedAuth::default(),
            readers: Mutex::new(None),
            turns: AtomicU64::new(0),
            proved: AtomicU64::new(1),
            opened_term: AtomicU64::new(0),
            reached: AtomicU64::new(0),
            reached_revision: AtomicI64::new(1),
            uncommitted: AtomicBool::new(false),
            problem: Problem::default(),
            pause,
            snapshot_slot: Arc::default(),
        })
    }

    /// The check that comes before this node's first vote.
    #[must_use]
    pub fn rollback_check(&self) -> &RollbackCheck {
        &self.rollback_check
    }

    /// The way to make another node lead.
    #[must_use]
    pub fn leadership(&self) -> &Leadership {
        &self.leadership
    }

    /// The way to change who votes.
    #[must_use]
    pub fn reconfigure(&self) -> &Reconfigure {
        &self.reconfigure
    }

    /// The work that keeps log and state small.
    #[must_use]
    pub fn upkeep(&self) -> &Upkeep {
        &self.upkeep
    }

    /// Why this node takes no writes.
    #[must_use]
    pub fn problem(&self) -> &Problem {
        &self.problem
    }

    /// The last batches of the log that starts have dropped.
    #[must_use]
    pub fn dropped_batches(&self) -> &DroppedBatches {
        &self.dropped
    }

    /// The other nodes.
    #[must_use]
    pub fn peers(&self) -> &Arc<Peers> {
        &self.peers
    }

    /// The databases, open or not.
    #[must_use]
    pub fn databases(&self) -> &Databases {
        &self.databases
    }

    /// The timing of the moment, which follows the links and the disks.
    #[must_use]
    pub fn timing(&self) -> Timing {
        self.peers.pace().timing()
    }

    /// The handle of openraft, while it runs.
    #[must_use]
    pub fn raft(&self) -> Option<NodeRaft> {
        self.instance.raft()
    }

    /// The handle of openraft, once the rollback check has passed.
    pub(super) fn checked_raft(&self) -> Option<NodeRaft> {
        self.instance.checked_raft()
    }

    /// Looks at the instance, while Raft runs.
    pub(super) fn with_instance<T>(&self, look: impl FnOnce(&Instance) -> T) -> Option<T> {
        self.instance.with(look)
    }

    /// This node's part in the comparison of states, while Raft runs.
    pub(super) fn own_digest(&self) -> Option<OwnDigest> {
        self.instance.with(|instance| instance.own_digest.clone())
    }

    /// The way to write, while Raft runs.
    #[must_use]
    pub fn proposer(&self) -> Option<Proposer> {
        self.instance.with(|instance| instance.proposer.clone())
    }

    /// The way to linearizable reads, while Raft runs.
    #[must_use]
    pub fn read_index(&self) -> Option<ReadIndex> {
        self.instance.with(|instance| instance.read_index.clone())
    }

    /// The users of the etcd API and their rights, as of the last applied entry.
    #[must_use]
    pub fn auth(&self) -> Arc<Auth> {
        self.auth.get()
    }

    /// The newest changes of the state, while Raft runs.
    #[must_use]
    pub fn feed(&self) -> Option<Feed> {
        self.instance
            .with(|instance| instance.deferred.feed().clone())
    }

    /// Whether clients of this node wait for changes of the keyspace.
    pub(super) fn is_watched(&self) -> bool {
        let watched = |instance: &Instance| instance.deferred.feed().has_subscribers();
        self.instance.with(watched).unwrap_or_default()
    }

    /// Waits until readers can see every change in the feed. The feed gets a change a moment before
    /// they do.
    pub async fn wait_until_readable(&self) {
        if let Some(deferred) = self.instance.with(|instance| instance.deferred.clone()) {
            deferred.run(|_| ()).await;
        }
    }

    /// The revision up to which commands are applied, while Raft runs.
    #[must_use]
    pub fn revision(&self) -> Option<Revision> {
        self.instance.with(|instance| instance.deferred.revision())
    }

    /// How far applying has come, while Raft runs.
    #[must_use]
    pub fn progress(&self) -> Option<Progress> {
        self.instance.with(|instance| instance.progress.clone())
    }

    /// Whether the state has everything from before this node was given its log. Until then it is
    /// empty or half filled: old keys are missing, and authentication may be off.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        let applied = self
            .instance
            .with(|instance| *instance.progress.applied.borrow());
        let applied = applied.unwrap_or_else(|| self.reached.load(Ordering::SeqCst));
        applied >= self.rollback_check.elects_from().0
    }

    /// How often the tables about the cluster itself have changed since Raft was started, while it
    /// runs.
    #[must_use]
    pub fn cluster_changes(&self) -> Option<u64> {
        self.instance
            .with(|instance| *instance.progress.cluster_changes.borrow())
    }

    /// The vote that this node holds.
    #[must_use]
    pub fn vote(&self) -> Option<Vote> {
        self.instance.with(|instance| instance.log.vote()).flatten()
    }

    /// The metrics that openraft publishes, while it runs.
    #[must_use]
    pub fn metrics(&self) -> Option<Metrics> {
        self.instance.metrics()
    }

    /// The last entry that is certainly committed, as far as the log knows.
    #[must_use]
    pub fn known_committed(&self) -> Option<LogId> {
        self.instance
            .with(|instance| instance.log.committed())
            .flatten()
    }

    /// The outline of the log up to the entry `last`.
    ///
    /// # Errors
    /// When Raft does not run, or the log cannot be read.
    pub async fn outline(&self, last: LogId) -> io::Result<Outline> {
        let log = self.instance.with(|instance| instance.log.clone());
        log.ok_or_else(|| io::Error::other("raft does not run"))?
            .outline(last)
            .await
    }

    /// What a leader's messages are compared with, while Raft runs.
    pub(super) fn own_log(&self) -> Option<OwnLog> {
        self.instance.with(|instance| instance.log.own_log())?
    }

    /// Waits while the entry at `index` is in the log and not yet on the disk.
    ///
    /// # Errors
    /// When Raft does not run, or the log cannot be written any more.
    pub(super) async fn wait_durable(&self, index: u64) -> io::Result<()> {
        match self.instance.with(|instance| instance.log.clone()) {
            Some(log) => log.wait_durable(index).await,
            None => Err(io::Error::other("it does not run")),
        }
    }

    /// The leader, as far as this node knows.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.leadership.leader()
    }

    /// Whether this node leads.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.leadership.is_here()
    }

    /// How many leaders this node has followed, while Raft runs.
    #[must_use]
    pub fn leaders_seen(&self) -> Option<u64> {
        self.instance.with(|instance| instance.log.leaders_seen())
    }

    /// The term as this node knows it.
    #[must_use]
    pub fn term(&self) -> u64 {
        let term = |raft: &NodeRaft| raft.metrics().borrow().current_term;
        self.instance
            .with(|instance| term(&instance.raft))
            .unwrap_or(0)
    }

    /// The term of the vote on the disk, or of an earlier one. A later term in memory is
    /// lost if its write fails, and the cluster may never get there.
    #[must_use]
    pub fn durable_term(&self) -> u64 {
        let term = |raft: &NodeRaft| raft.metrics().borrow().vote.leader_id.term;
        self.instance
            .with(|instance| term(&instance.raft))
            .unwrap_or(0)
            .max(self.opened_term.load(Ordering::SeqCst))
    }

    /// The membership that Raft uses, which may not be committed.
    #[must_use]
    pub fn membership(&self) -> Option<StoredMembership> {
        self.instance.with(|instance| {
            let metrics = instance.raft.metrics();
            let metrics = metrics.borrow();
            metrics.membership_config.as_ref().clone()
        })
    }

    /// Bytes of free pages in the state's file.
    #[must_use]
    pub fn reusable_bytes(&self) -> u64 {
        let size = self.committed().map(|readers| readers.with(Reader::size));
        size.and_then(Result::ok)
            .map_or(0, |(all, in_use)| all.saturating_sub(in_use))
    }

    /// Why the Raft instance ended by itself, or can do no more than follow its leader.
    ///
    /// openraft reports an error only when it writes. A follower that waits for a snapshot writes
    /// nothing, so the stores are asked too.
    #[must_use]
    pub fn ended(&self) -> Option<String> {
        self.instance.ended(&self.databases)
    }

    /// The member table.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub async fn members(&self) -> Result<Vec<store::Member>, StateError> {
        match self.committed() {
            Some(readers) => readers.with(|reader| members(reader.connection())),
            None => Ok(Vec::new()),
        }
    }

    /// Brings a command into the log and waits for its response.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn command(&self, body: store::command::Body) -> Result<Response, ProposeError> {
        self.propose(&command(body)).await
    }

    /// As [`Self::command`], for a command in its envelope, which may name a user.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose(&self, command: &store::Command) -> Result<Response, ProposeError> {
        if !self.is_understood(command) {
            return Err(ProposeError::NotCapable);
        }
        match self.proposer() {
            Some(proposer) => proposer.propose(command).await,
            None => Err(ProposeError::Refused(NO_RAFT.to_owned())),
        }
    }

    /// Whether every member understands a command, as far as this node knows. A member that does
    /// not would stop when it finds the command in its log. Spare-only members never get the log,
    /// so their feature level does not count.
    fn is_understood(&self, command: &store::Command) -> bool {
        command.feature_level <= 1 || {
            let view = self.peers.view();
            let mut members = view.members.values().filter(|member| !member.spare_only);
            members.all(|member| member.feature_level >= command.feature_level)
        }
    }

    /// How long an fsync of the log takes. One slow write does not count.
    pub(super) fn usual_sync(&self) -> Duration {
        let usual = self.instance.with(|instance| instance.log.usual_sync());
        usual.unwrap_or_default()
    }

    /// Whether the log's disk has finished no write for far longer than it usually takes.
    #[must_use]
    pub fn disk_stalls(&self) -> bool {
        self.stalled_for() >= DISK_STALLED.max(self.usual_sync() * 4)
    }

    /// Whether clients are better served by another member: Raft does not run here or has ended
    /// lately, or the disk is full, stalled or damaged.
    #[must_use]
    pub fn avoids_disk(&self) -> bool {
        self.turns.load(Ordering::SeqCst) != self.proved.load(Ordering::SeqCst)
            || self.problem.is_full()
            || self.problem.damage().is_some()
            || self.disk_stalls()
    }

    /// The number of the present instance, if an earlier one has ended and this one has not proved
    /// yet that the disk works. The time between two instances has a number too.
    #[must_use]
    pub fn on_probation(&self) -> Option<u64> {
        let turn = self.turns.load(Ordering::SeqCst);
        (turn > self.proved.load(Ordering::SeqCst)).then_some(turn)
    }

    /// Notes that the running instance of this number works. A later instance stays on probation.
    pub fn end_probation(&self, instance: u64) {
        self.proved.store(instance, Ordering::SeqCst);
    }

    /// How long the log's disk has finished no write although writes are waiting.
    #[must_use]
    pub fn stalled_for(&self) -> Duration {
        let stalled = self.instance.with(|instance| instance.log.stalled_for());
        stalled.unwrap_or_default()
    }

    /// Begins an election without waiting for a timeout, on the only voter of a new cluster.
    ///
    /// # Errors
    /// When Raft does not run.
    pub async fn elect(&self) -> Result<(), StartError> {
        let raft = self.raft();
        let raft = raft.ok_or_else(|| StartError::raft("it does not run"))?;
        raft.trigger().elect(false).await.map_err(StartError::raft)
    }

    /// Begins to receive a snapshot. There is room for one at a time.
    ///
    /// # Errors
    /// When Raft does not run, or another snapshot is being received.
    pub(super) fn receive_snapshot(&self) -> io::Result<Incoming> {
        let deferred = self.instance.with(|instance| instance.deferred.clone());
        let deferred = deferred.ok_or_else(|| io::Error::other("raft does not run"))?;
        let slot = Arc::clone(&self.snapshot_slot).try_lock_owned();
        let slot = slot.map_err(|_| io::Error::other("another snapshot is being received"))?;
        Ok(Incoming::new(deferred, slot))
    }

    /// Reports this node's status.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub async fn report(&self) -> io::Result<peer::ReportResponse> {
        let stalled = self.disk_stalls().then(|| STALLED.to_owned());
        let mut report = peer::ReportResponse {
            node: self.peers.identity().node.0,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            problem: self.problem.reason().or(stalled).unwrap_or_default(),
            disk_full: self.problem.is_full(),
            dropped_batch: self.dropped.is_recent(),
            compares_memory: self.raft().is_some() && !self.rollback_check.passed(),
            wall_ms: runtime::wall().millis(),
            ..peer::ReportResponse::default()
        };
        let Some(instance) = self.instance.lock().clone() else {
            return Ok(report);
        };
        instance.report(&mut report);
        // The figures below may wait for the same disk.
        if self.disk_stalls() {
            return Ok(report);
        }
        // The leader asks for a report each second, so a report must not cause a commit.
        let deferred = &instance.deferred;
        if deferred.is_holding() {
            let usage = deferred.run(State::usage).await;
            let usage = usage.map_err(io::Error::other)?;
            report.sql = Some(usage.sql);
            report.revision = deferred.revision().0;
            report.compacted = deferred.feed().compacted().0;
            report.database_bytes = usage.file_bytes;
            report.database_bytes_in_use = usage.bytes;
            return Ok(report);
        }
        let Some(readers) = self.committed() else {
            return Ok(report);
        };
        let figures = runtime::blocking(move || {
            readers.with(|reader| {
                Ok::<_, StateError>((reader.revisions()?, reader.size()?, reader.usage().ok()))
            })
        });
        let (revisions, (bytes, in_use), usage) = figures.await.map_err(io::Error::other)?;
        report.revision = revisions.current.0;
        report.compacted = revisions.compacted.0;
        report.database_bytes = bytes;
        // A damaged table must not keep the node from reporting its damage.
        report.sql = usage.as_ref().map(|usage| usage.sql);
        report.database_bytes_in_use = usage.map_or(in_use, |usage| usage.bytes);
        Ok(report)
    }
}
