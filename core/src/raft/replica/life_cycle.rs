//! How a replica starts and ends its Raft instances.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;

use super::Replica;
use crate::raft::apply::deferred_commit::DeferredCommit;
use crate::raft::apply::state_machine::StateMachine;
use crate::raft::instance::Instance;
use crate::raft::local_barrier::LocalBarrier;
use crate::raft::log::full_disk::FullDisk;
use crate::raft::proposer::Proposer;
use crate::raft::read_index::ReadIndex;
use crate::raft::rpc::client::Network;
use crate::raft::runtime::with_pace;
use crate::raft::stores::{OpenStores, StartError, Stores};
use crate::raft::types::NodeRaft;
use crate::runtime;

impl Replica {
    /// Opens the stores and starts Raft over them. Reads fail until the stores are open, and
    /// everything that an earlier run left open is closed first.
    ///
    /// # Errors
    /// When a store cannot be used or Raft refuses it; see [`StartError`].
    pub async fn start(self: &Arc<Self>, stores: Stores) -> Result<(), StartError> {
        if self.problem.newer_epoch().is_some() {
            return Err(StartError::raft("the cluster is in a newer epoch"));
        }
        let node = self.peers.identity().node;
        self.release().await;
        let OpenStores {
            log,
            mut state,
            readers,
            unmoved,
        } = OpenStores::open(&self.databases, stores, node).await?;
        let skips_revisions = self.dropped.note(&log)?;
        let term = log.vote().map_or(0, |vote| vote.leader_id.term);
        self.opened_term.store(term, Ordering::SeqCst);
        self.copy_mark.load();
        state.show_auth(self.auth.clone());
        let state = Arc::new(Mutex::new(state));
        let known = log.committed().map_or(0, |id| id.index);
        let recovered = known.max(self.reached.load(Ordering::SeqCst));
        let deferred = DeferredCommit::new(Arc::clone(&state), runtime::worker("state-writer"));
        let (mut machine, progress) = StateMachine::new(
            Arc::clone(&state),
            deferred.clone(),
            log.clone(),
            &self.databases,
            unmoved,
        );
        log.enforce_invariants(machine.positions());
        let own_digest = machine.own_digest.clone();
        let caught_up = machine.catch_up().await;
        let rights_index = caught_up.map_err(StartError::not_applied)?;
        let timing = self.timing();
        let mut config = timing.raft_config();
        // This node does not stand for election before the rollback check.
        config.enable_elect = false;
        let config = config.validate().map_err(StartError::raft)?;
        let network = Network {
            peers: Arc::clone(&self.peers),
            log: log.clone(),
            notice_hold: timing.floor() / 10,
        };
        let raft = NodeRaft::new(node, Arc::new(config), network, log.clone(), machine);
        let raft = with_pace(Arc::clone(self.peers.pace()), raft).await;
        let raft = raft.map_err(StartError::raft)?;
        if skips_revisions {
            let skip =
                Arc::clone(&self.dropped).skip(raft.clone(), log.clone(), self.pause.begin());
            drop(runtime::spawn(skip));
        }
        let backoff = timing.floor() / 2;
        let read_index = ReadIndex::new(
            raft.clone(),
            Arc::clone(&self.peers),
            progress.applied.clone(),
            backoff,
        );
        self.rollback_check.begin();
        *self.instance.lock() = Some(Instance {
            proposer: Proposer::new(
                raft.clone(),
                Arc::clone(&self.peers),
                FullDisk::new(
                    self.problem.full_flag(),
                    self.databases.directory().to_owned(),
                    &readers,
                ),
                log.unwritten(),
                self.pause.clone(),
                backoff,
            ),
            local_barrier: LocalBarrier::new(
                progress.applied.clone(),
                read_index.clone(),
                rights_index,
            ),
            read_index,
            raft,
            log,
            state,
            deferred,
            progress,
            own_digest,
            recovered,
        });
        self.uncommitted.store(false, Ordering::SeqCst);
        self.turns.fetch_add(1, Ordering::SeqCst);
        // The readers are published only after the instance, which holds `recovered`. Until the
        // state reaches that index, it may be older than what clients have read before.
        *self.readers.lock() = Some(readers);
        self.problem.set(None);
        if stores == Stores::New {
            self.rollback_check.pass();
        }
        Ok(())
    }

    /// Ends Raft and closes the stores.
    pub async fn stop(&self) {
        let Some(instance) = self.take_instance() else {
            return;
        };
        if let Err(error) = instance.raft.shutdown().await {
            tracing::warn!(%error, "raft did not end in order");
        }
        if let Err(error) = instance.log.flush().await {
            tracing::warn!(%error, "the newest positions of peers are not on the disk");
        }
        self.note_reached(&instance);
        // An open transaction would keep the state from being opened again.
        match instance.deferred.commit().await {
            // The instance may have ended before it had applied again what an earlier one had told.
            Ok(()) if !instance.local_barrier.is_open(instance.recovered) => {}
            Ok(()) => self.uncommitted.store(false, Ordering::SeqCst),
            Err(error) => {
                tracing::warn!(%error, "the last applied commands could not be committed; the log has them");
            }
        }
    }

    /// Remembers how far an instance has applied. A client may have seen that state.
    fn note_reached(&self, instance: &Instance) {
        let applied = *instance.progress.applied.borrow();
        self.reached.fetch_max(applied, Ordering::SeqCst);
        let revision = instance.deferred.highest_revision().0;
        self.reached_revision.fetch_max(revision, Ordering::SeqCst);
    }

    /// Takes the instance out, and counts its end in `turns`.
    fn take_instance(&self) -> Option<Instance> {
        let mut instance = self.instance.lock();
        if let Some(instance) = &*instance {
            // Set while the lock is held. A task that finds no instance then also sees these
            // values.
            self.note_reached(instance);
            self.uncommitted.store(true, Ordering::SeqCst);
            self.turns.fetch_add(1, Ordering::SeqCst);
        }
        instance.take()
    }

    /// Closes the readers, and waits up to one request timeout for other users of the stores: a
    /// request, or a snapshot that is being sent or received. If a store is still open then, the
    /// next start fails.
    async fn release(&self) {
        *self.readers.lock() = None;
        let deadline = runtime::now() + self.timing().request_timeout();
        while self.databases.is_in_use() && runtime::now() < deadline {
            runtime::sleep(self.timing().floor() / 4).await;
        }
    }

    /// Forgets how far this process has served clients, in a history that the cluster has lost.
    /// Reads would otherwise wait for indexes that the cluster has not reached.
    pub fn forget_history(&self) {
        self.reached.store(0, Ordering::SeqCst);
        self.reached_revision.store(1, Ordering::SeqCst);
        self.peers.forget_passed_on();
    }

    /// Ends Raft and closes the readers too: this node becomes a spare, or is mended.
    pub async fn close(&self) {
        self.stop().await;
        self.release().await;
        self.problem.set(None);
    }
}
