//! openraft's state machine: an adapter onto [`State`], which knows nothing of Raft.
//!
//! Durability demands this order:
//!
//! 1. Entries come in a stream and are gathered into batches of bounded size.
//! 2. A batch waits until this node's own log has its entries on disk. openraft applies what a
//!    majority has, so a crash could otherwise leave the state ahead of its own log.
//! 3. The batch is applied on the state's own worker thread, in a SQLite transaction that several
//!    batches share. That transaction also stores the applied log id.
//! 4. The responses go out. A reader of the state reads inside the transaction, or commits the
//!    transaction first (`deferred_commit.rs`).
//!
//! Those transactions are not synced. The state becomes durable at a *durable point*: a commit with
//! an fsync, made when openraft asks for a snapshot. The snapshot *is* that point. Nothing is
//! copied until a follower needs the bytes.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::{Stream, TryStreamExt as _};
use openraft::OptionalSend;
use openraft::storage::{
    ApplyResponder, EntryResponder, RaftLogReader as _, RaftSnapshotBuilder, RaftStateMachine,
};
use parking_lot::Mutex;

use super::batch::{Batch, changes_rights, check_known};
use super::deferred_commit::DeferredCommit;
use super::observe;
use super::snapshot::Content;
use crate::event::Event;
use crate::raft::convert;
use crate::raft::integrity::own_digest::OwnDigest;
use crate::raft::invariants::StateProgress;
use crate::raft::log::Log;
use crate::raft::types::{Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, Types, term_of};
use crate::runtime::{self, Worker, watch};
use crate::runtime::{fault_point, planted};
use crate::state::{Applied, LAYOUT, Snapshots, State, StateError};
use crate::storage::sqlite::{Checkpointer, Databases};

/// The most entries in a batch.
const BATCH_ENTRIES: usize = 1024;
/// The most bytes of commands in a batch. A single entry may be larger.
const BATCH_BYTES: usize = 4 << 20;
/// Number of entries in one step when the node applies what was committed before its start.
/// openraft uses the same number.
const CATCH_UP_ENTRIES: u64 = 64;
/// Bytes of commands after which a checkpoint moves the write-ahead log into the database.
const CHECKPOINT_BYTES: usize = 8 << 20;
/// With less free space than this, each batch is committed at once.
const HELD_ROOM: u64 = 64 << 20;

/// Tells the rest of the node how far applying has come.
#[derive(Clone)]
pub struct Progress {
    /// The index up to which entries are applied and visible.
    pub applied: watch::Receiver<u64>,
    /// The index up to which entries may be visible. Readers see a batch before `applied` moves.
    pub applying: Arc<AtomicU64>,
    /// Counts changes of the tables about the cluster itself: members, tokens.
    pub cluster_changes: watch::Receiver<u64>,
}

/// The state of a node under openraft's trait.
pub struct StateMachine {
    state: Arc<Mutex<State>>,
    deferred: DeferredCommit,
    databases: Databases,
    log: Log,
    snapshots: Snapshots,
    /// Holds the last durable point, which openraft sees as the current snapshot.
    positions: StateProgress,
    pub(in crate::raft) own_digest: OwnDigest,
    cleaner: Worker,
    checkpointer: Arc<Mutex<Checkpointer>>,
    /// Bytes of commands applied since the write-ahead log was last moved into the database, and
    /// bytes that an earlier run left in it.
    unmoved: usize,
    applied: watch::Sender<u64>,
    applying: Arc<AtomicU64>,
    cluster_changes: watch::Sender<u64>,
}

impl StateMachine {
    /// Adapts `state`. The caller has made the state durable, so none of its applied entries can be
    /// lost. Its write-ahead log has `unmoved` bytes of an earlier run.
    pub fn new(
        state: Arc<Mutex<State>>,
        deferred: DeferredCommit,
        log: Log,
        databases: &Databases,
        unmoved: usize,
    ) -> (Self, Progress) {
        let (found, snapshots) = {
            let state = state.lock();
            (state.applied(), state.snapshots())
        };
        let (applied, applied_seen) = watch::channel(found.log_id.map_or(0, |id| id.index));
        let (cluster_changes, cluster_seen) = watch::channel(0);
        let applying = Arc::new(AtomicU64::new(*applied_seen.borrow()));
        let machine = Self {
            state,
            deferred,
            databases: databases.clone(),
            log,
            snapshots,
            positions: StateProgress::found(found),
            own_digest: OwnDigest::default(),
            cleaner: runtime::worker("state-checkpoint"),
            checkpointer: Arc::new(Mutex::new(Checkpointer::new(databases, &LAYOUT))),
            unmoved,
            applied,
            applying: Arc::clone(&applying),
            cluster_changes,
        };
        let progress = Progress {
            applied: applied_seen,
            applying,
            cluster_changes: cluster_seen,
        };
        (machine, progress)
    }

    /// How far this state has come, for the log's checks.
    pub(in crate::raft) fn positions(&self) -> StateProgress {
        self.positions.clone()
    }

    /// Applies what an earlier run knew to be committed. openraft would do so at its start, but it
    /// reads many entries at once whatever their size. After this call openraft finds nothing left
    /// to apply.
    ///
    /// The later entries are decoded too, so that a node never stands for election with a log that
    /// it could not apply. Returns the index of the last of them that changes users or roles, or
    /// zero. An earlier run may have applied that entry without saving that it was committed.
    ///
    /// # Errors
    /// When the log cannot be read, a committed entry cannot be applied, or a later entry is
    /// unknown to this version.
    pub async fn catch_up(&mut self) -> io::Result<u64> {
        let mut log = self.log.clone();
        let committed = self.log.committed().map_or(0, |id| id.index + 1);
        let mut next = self
            .state
            .lock()
            .applied()
            .log_id
            .map_or(0, |id| id.index + 1);
        while next < committed {
            let end = committed.min(
                next + runtime::limit!("limit/batch.entries", CATCH_UP_ENTRIES as usize) as u64,
            );
            let entries = log.entries_stream(next..end).await;
            self.apply(entries.map_ok(|entry| (entry, None))).await?;
            next = end;
        }
        let end = self.log.last().map_or(0, |id| id.index + 1);
        let mut rest = pin!(log.entries_stream(next..end).await);
        let mut rights_index = 0;
        while let Some(entry) = rest.try_next().await? {
            check_known(&entry).map_err(io::Error::other)?;
            if changes_rights(&entry) {
                rights_index = entry.log_id.index;
            }
        }
        Ok(rights_index)
    }

    /// Moves the write-ahead log into the database when it has grown. A first checkpoint runs
    /// concurrently with the writes. A second one moves the pages added meanwhile, while nothing is
    /// written: SQLite starts the file over only if a transaction begins with everything moved, and
    /// under load a transaction is nearly always open.
    fn clean_up(&mut self, bytes: usize) {
        self.unmoved = self.unmoved.saturating_add(bytes);
        if self.unmoved < runtime::limit!("limit/state.checkpoint-bytes", CHECKPOINT_BYTES) {
            return;
        }
        self.unmoved = 0;
        let (cleaner, checkpointer) = (self.cleaner.clone(), Arc::clone(&self.checkpointer));
        let deferred = self.deferred.clone();
        drop(runtime::spawn(async move {
            let for_the_rest = Arc::clone(&checkpointer);
            let moved = match cleaner.run(move || checkpointer.lock().run()).await {
                Ok(_) => {
                    deferred
                        .run(move |state| move_the_rest(state, &mut for_the_rest.lock()))
                        .await
                }
                Err(error) => Err(error.into()),
            };
            if let Err(error) = moved {
                // The next batch or durable point is refused, which ends this instance.
                tracing::warn!(%error, "the state's write-ahead file could not be moved into the database");
            }
        }));
    }

    /// Whether a transaction that is begun now can be expected to find free space when it is
    /// committed. On a disk that is nearly full, acknowledged writes could otherwise be read only
    /// once there is space again.
    fn has_room(&self) -> bool {
        runtime::disk()
            .free_bytes(self.databases.directory())
            .is_ok_and(|free| free >= HELD_ROOM)
    }

    async fn apply_batch(
        &mut self,
        batch: Vec<(Entry, Option<ApplyResponder<Types>>)>,
    ) -> io::Result<()> {
        let Some(last) = batch.last().map(|(entry, _)| entry.log_id) else {
            return Ok(());
        };
        if !planted!("bug/raft.applied-before-durable") {
            self.log.wait_durable(last.index).await?;
        }
        fault_point!("buggify/apply.begun");
        let decoded = Batch::new(&batch).map_err(io::Error::other)?;
        let brief = decoded.is_brief(self.databases.sql()) && self.own_digest.awaited().is_none();
        self.applying.fetch_max(last.index, Ordering::SeqCst);
        let mut responders = batch.into_iter().map(|(_, responder)| responder);
        let mut rest = Some(decoded);
        while let Some(part) = rest.take() {
            let may_hold = self.deferred.is_holding() || self.has_room();
            let positions = self.positions.clone();
            let own_digest = self.own_digest.clone();
            let apply = move |state: &mut State| {
                own_digest.open_view(state);
                let applied = part.apply(state, may_hold, own_digest.awaited())?;
                // Noted under the state's lock, like durable points.
                positions.note_applied(convert::log_id_in(&applied.last));
                Ok::<_, StateError>(applied)
            };
            let applied = if brief {
                self.deferred.run_brief(apply).await
            } else {
                self.deferred.run(apply).await
            };
            let applied = applied.map_err(io::Error::other)?;
            self.log.check_invariants();
            for event in applied.events {
                runtime::observe(|| event);
            }
            let last = applied.last;
            assert!(
                last.index <= self.applying.load(Ordering::SeqCst),
                "an entry is announced before a reader can see it"
            );
            runtime::observe(|| Event::Applied {
                last: (last.term, last.index),
                revision: applied.revision,
            });
            fault_point!("buggify/apply.committed");
            for (response, responder) in applied.responses.into_iter().zip(&mut responders) {
                if let (Some(response), Some(responder)) = (response, responder) {
                    responder.send(response);
                }
            }
            self.clean_up(applied.bytes);
            // There may be no receiver, here and below.
            let _ = self.applied.send(last.index);
            if applied.about_the_cluster {
                self.cluster_changes.send_if_modified(|changes| {
                    *changes += 1;
                    true
                });
            }
            rest = applied.rest;
        }
        assert_eq!(responders.len(), 0, "each entry of a batch is applied");
        Ok(())
    }
}

/// Replaces `state` by the content of another one.
fn copy(other: &Snapshots, state: &mut State) -> Result<Applied, StateError> {
    let mut reader = other.open()?;
    while let Some(message) = reader.next_message()? {
        state.stage(&message)?;
    }
    state.install()
}

fn meta(applied: &Applied) -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: applied.log_id.as_ref().map(convert::log_id_in),
        last_membership: convert::stored_membership_in(applied.membership.as_ref()),
    }
}

/// Makes a durable point, which is a snapshot.
pub struct Builder {
    deferred: DeferredCommit,
    snapshots: Snapshots,
    positions: StateProgress,
}

/// Makes everything applied durable, and notes the new durable point.
///
/// The point is noted under the state's lock. A snapshot may be installed before the builder's task
/// runs again, and the durable point must not fall back below that snapshot.
fn durable_point(state: &mut State, positions: &StateProgress) -> Result<Applied, StateError> {
    state.make_durable()?;
    positions.note_durable(state.applied());
    Ok(state.applied())
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Content;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let positions = self.positions.clone();
        let durable = self
            .deferred
            .run(move |state| durable_point(state, &positions))
            .await
            .map_err(io::Error::other)?;
        fault_point!("buggify/snapshot.durable");
        Ok(Snapshot {
            meta: meta(&durable),
            snapshot: Content::Here(self.snapshots.clone()),
        })
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = Content;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let applied = self.state.lock().applied();
        Ok((
            applied.log_id.as_ref().map(convert::log_id_in),
            convert::stored_membership_in(applied.membership.as_ref()),
        ))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some((entry, responder)) = entries.try_next().await? {
            bytes += entry.payload.weight();
            let compared = runtime::is_observed() && observe::is_compared(entry.log_id.index);
            batch.push((entry, responder));
            let most = runtime::limit!("limit/batch.entries", BATCH_ENTRIES);
            if batch.len() >= most || bytes >= BATCH_BYTES || compared {
                self.apply_batch(std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
        }
        self.apply_batch(batch).await
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            deferred: self.deferred.clone(),
            snapshots: self.snapshots.clone(),
            positions: self.positions.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        content: Content,
    ) -> Result<(), io::Error> {
        fault_point!("buggify/snapshot.received");
        let index = meta.last_log_id.map_or(0, |id| id.index);
        self.applying.fetch_max(index, Ordering::SeqCst);
        let positions = self.positions.clone();
        let install = move |state: &mut State| {
            let installed = match &content {
                Content::Staged(_slot) => state.install(),
                // Another state in this process: the same messages, without a network between.
                Content::Here(other) => copy(other, state),
            }?;
            positions.note_installed(installed);
            Ok::<_, StateError>(observe::of_install(state))
        };
        if let Some(audit) = self.deferred.run(install).await.map_err(io::Error::other)? {
            runtime::observe(|| audit);
        }
        let last = meta.last_log_id;
        fault_point!("buggify/snapshot.installed");
        runtime::observe(|| Event::Installed {
            last: last.map_or((0, 0), |id| (term_of(&id), id.index)),
        });
        let _ = self.applied.send(index);
        self.cluster_changes.send_if_modified(|changes| {
            *changes += 1;
            true
        });
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let point = self.positions.durable_point();
        let snapshot = |point| Snapshot {
            meta: meta(&point),
            snapshot: Content::Here(self.snapshots.clone()),
        };
        Ok(point.log_id.is_some().then(|| snapshot(point)))
    }
}

fn move_the_rest(state: &mut State, checkpointer: &mut Checkpointer) -> Result<(), StateError> {
    state.commit_held()?;
    checkpointer.run()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use openraft::StorageError;
    use openraft::testing::log::{StoreBuilder, Suite};
    use prost::Message as _;

    use super::*;
    use crate::ids::NodeId;
    use crate::proto::etcdserverpb::PutRequest;
    use crate::proto::store::command::Body;
    use crate::raft::apply::snapshot::Incoming;
    use crate::raft::log::segments::tests::{create, flip};
    use crate::raft::log::segments::{Piggyback, Step};
    use crate::raft::types::{Payload, log_id};
    use crate::state::command;
    use crate::storage::sqlite::OpenMode;

    type Real = Types;

    /// The node meets the damage only after it has applied the entries before it. This shows that
    /// it does not read all entries at once.
    #[tokio::test]
    async fn entries_committed_before_the_start_are_read_in_pieces() {
        const LARGE: usize = 1 << 20;
        let directory = tempfile::tempdir().unwrap();
        let databases = Databases::new(directory.path(), None);
        let mut segment_log = create(&databases);
        let entry = |index| {
            let put = Body::Put(PutRequest {
                key: b"key".to_vec().into(),
                value: vec![index as u8; LARGE].into(),
                ..PutRequest::default()
            });
            let payload = Payload {
                command: Some(command(put).encode_to_vec().into()),
                membership: None,
            };
            let log_id = log_id(1, index);
            Entry { log_id, payload }
        };
        let piggyback = Piggyback {
            committed: Some(log_id(1, 18)),
            peer_positions: vec![],
        };
        let entries: Vec<Entry> = (0..20).map(entry).collect();
        segment_log
            .write(&[Step::Append(entries)], &piggyback)
            .unwrap();
        drop(segment_log);
        let log = Log::open(&databases, OpenMode::MustExist, NodeId(1))
            .await
            .unwrap();
        let catch_up = async || {
            let state = Arc::new(Mutex::new(
                State::open(&databases, OpenMode::CreateIfMissing).unwrap(),
            ));
            let deferred = DeferredCommit::new(Arc::clone(&state), runtime::worker("state-writer"));
            let mut machine =
                StateMachine::new(Arc::clone(&state), deferred, log.clone(), &databases, 0);
            let caught_up = machine.0.catch_up().await;
            let applied = state.lock().applied().log_id.map(|id| id.index);
            (caught_up.map_err(|error| error.to_string()), applied)
        };
        let (file, intact) = flip(directory.path(), &[15; 100]);
        let (caught_up, applied) = catch_up().await;
        let damage = caught_up.unwrap_err();
        assert!(damage.contains("entry 15"), "{damage}");
        assert!(applied.is_some_and(|index| (3..15).contains(&index)));
        file.write_at(0, &intact).unwrap();
        while databases.open_connections(&LAYOUT) > 0 {
            runtime::sleep(std::time::Duration::from_millis(1)).await;
        }
        assert_eq!(catch_up().await, (Ok(0), Some(18)));
    }

    fn put(index: u64) -> Entry {
        let put = Body::Put(PutRequest {
            key: b"key".to_vec().into(),
            value: index.to_string().into(),
            ..PutRequest::default()
        });
        let payload = Payload {
            command: Some(command(put).encode_to_vec().into()),
            membership: None,
        };
        let log_id = log_id(1, index);
        Entry { log_id, payload }
    }

    /// Applies the entries up to `last`.
    async fn apply_up_to(machine: &mut StateMachine, last: u64) {
        let first = machine.applied_state().await.unwrap().0;
        let first = first.map_or(0, |id| id.index + 1);
        let entries = (first..=last).map(|index| Ok((put(index), None)));
        machine
            .apply(futures_util::stream::iter(entries))
            .await
            .unwrap();
    }

    #[tokio::test]
    async fn snapshot_that_overtakes_a_build_stays_the_current_one() {
        let (_here, _log, mut machine) = Fresh.build().await.unwrap();
        let (_there, _other_log, mut other) = Fresh.build().await.unwrap();
        apply_up_to(&mut machine, 3).await;
        apply_up_to(&mut other, 9).await;
        let newer = other.get_snapshot_builder().await.build_snapshot().await;
        let newer = newer.unwrap();

        // The durable point is made, and the builder's task does not run again before the install.
        let mut builder = machine.get_snapshot_builder().await;
        let mut building = Box::pin(builder.build_snapshot());
        {
            // Without the lock the worker could finish before the first poll looks at it.
            let _state = machine.state.lock();
            assert!((&mut building).now_or_never().is_none());
        }
        machine
            .install_snapshot(&newer.meta, newer.snapshot)
            .await
            .unwrap();
        let built = building.await.unwrap();
        assert_eq!(built.meta.last_log_id, Some(log_id(1, 3)));

        let current = machine.get_current_snapshot().await.unwrap().unwrap();
        assert_eq!(current.meta.last_log_id, Some(log_id(1, 9)));
    }

    /// The installed state would end before the purged log, which the invariants assert against.
    #[tokio::test]
    async fn snapshot_that_is_not_what_its_head_says_is_refused_before_it_is_installed() {
        let (_here, _log, machine) = Fresh.build().await.unwrap();
        let (_there, _other_log, mut other) = Fresh.build().await.unwrap();
        apply_up_to(&mut other, 3).await;
        other.deferred.commit().await.unwrap();
        for (announced, is_taken) in [(9, false), (3, true)] {
            let slot = Arc::new(tokio::sync::Mutex::new(())).lock_owned().await;
            let mut incoming = Incoming::new(machine.deferred.clone(), slot);
            let mut reader = other.snapshots.open().unwrap();
            while let Some(message) = reader.next_message().unwrap() {
                incoming.write(message).await.unwrap();
            }
            assert_eq!(
                incoming.finish(Some(log_id(1, announced))).is_ok(),
                is_taken
            );
        }
    }

    struct Fresh;

    impl StoreBuilder<Real, Log, StateMachine, tempfile::TempDir> for Fresh {
        async fn build(
            &self,
        ) -> Result<(tempfile::TempDir, Log, StateMachine), StorageError<Real>> {
            let directory = tempfile::tempdir().unwrap();
            let databases = Databases::new(directory.path(), None);
            let log = Log::open(&databases, OpenMode::CreateIfMissing, NodeId(1))
                .await
                .unwrap();
            let state = Arc::new(Mutex::new(
                State::open(&databases, OpenMode::CreateIfMissing).unwrap(),
            ));
            let worker = runtime::worker("state-writer");
            let deferred = DeferredCommit::new(Arc::clone(&state), worker);
            let (machine, _) = StateMachine::new(state, deferred, log.clone(), &databases, 0);
            Ok((directory, log, machine))
        }
    }

    /// The suite is openraft's own.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn stores_are_what_openraft_expects() {
        Suite::test_all(Fresh).await.unwrap();
    }
}
