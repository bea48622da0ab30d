//! Reads of the state, which never go back behind what this node has told a client.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Replica;
use crate::ids::Revision;
use crate::raft::apply::deferred_commit::DeferredCommit;
use crate::raft::instance::Instance;
use crate::raft::read_index::ReadError;
use crate::runtime;
use crate::state::reader_pool::Readers;
use crate::state::{Digest, Snapshots, StateError};

impl Replica {
    /// A committed log index. Nothing that this process has told a client is newer.
    #[must_use]
    pub fn highest_index(&self) -> u64 {
        let applying = |instance: &Instance| instance.progress.applying.load(Ordering::SeqCst);
        let applying = self.instance.with(applying).unwrap_or_default();
        let reached = self.reached.load(Ordering::SeqCst);
        applying.max(reached).max(self.peers.passed_on())
    }

    /// The highest revision that any instance of this replica has applied.
    #[must_use]
    pub fn highest_revision(&self) -> Revision {
        let applied = self.instance.with(|it| it.deferred.highest_revision());
        let reached = Revision(self.reached_revision.load(Ordering::SeqCst));
        applied.map_or(reached, |applied| applied.max(reached))
    }

    /// Waits until the state has the log up to `index`, and all that this process has told.
    ///
    /// # Errors
    /// When the state does not get there within the request timeout.
    pub async fn local_barrier(&self, index: u64) -> Result<(), ReadError> {
        let index = index.max(self.peers.passed_on());
        let closed = self.instance.with(|instance| {
            let (barrier, index) = (&instance.local_barrier, index.max(instance.recovered));
            (!barrier.is_open(index)).then(|| (barrier.clone(), index))
        });
        match closed {
            Some(Some((barrier, index))) => {
                // In a box, so that the future of a usual read stays small.
                Box::pin(barrier.pass(index, self.timing().request_timeout())).await
            }
            None if self.reached.load(Ordering::SeqCst) < index => Err(ReadError::Late),
            Some(None) | None => Ok(()),
        }
    }

    /// Opens readers of the state that see everything this node has applied.
    ///
    /// # Errors
    /// When the applied entries cannot be committed to the database.
    pub async fn readers(&self) -> Result<Option<Arc<Readers>>, StateError> {
        self.commit_applied().await?;
        Ok(self.committed())
    }

    /// Opens readers of the state for a response to a client. They see what any instance of this
    /// process has applied, and what an earlier run knew to be committed. Returns None if the state
    /// does not get that far.
    ///
    /// The last entries that an instance applied may be lost when it ends. A read that has passed
    /// its read index must not be served without them: that would be a stale read.
    ///
    /// # Errors
    /// When what is applied cannot be committed to the database.
    pub async fn serving_readers(&self) -> Result<Option<Arc<Readers>>, StateError> {
        self.recovered_readers(true).await
    }

    /// As [`Self::serving_readers`], without a commit. Only views of SQL see all through these.
    pub async fn sql_readers(&self) -> Option<Arc<Readers>> {
        self.recovered_readers(false).await.ok()?
    }

    async fn recovered_readers(&self, commits: bool) -> Result<Option<Arc<Readers>>, StateError> {
        loop {
            let turn = self.turns.load(Ordering::SeqCst);
            if self.wait_recovered().await.is_err() {
                return Ok(None);
            }
            if commits {
                self.commit_applied().await?;
            }
            let readers = self.committed();
            if self.uncommitted.load(Ordering::SeqCst) {
                return Ok(None);
            }
            if self.turns.load(Ordering::SeqCst) == turn {
                return Ok(readers);
            }
        }
    }

    /// The open transaction of the state, if there is one that may serve reads of clients.
    #[must_use]
    pub fn serving_transaction(&self) -> Option<DeferredCommit> {
        // A read that meets damage ends the transaction, and Raft with it. After known damage,
        // reads stay out of the transaction.
        if self.problem.damage().is_some() {
            return None;
        }
        let serving = |instance: &Instance| {
            let serves = instance.deferred.is_holding() && instance.has_recovered();
            serves.then(|| instance.deferred.clone())
        };
        self.instance.with(serving).flatten()
    }

    /// Readers of the state as committed to SQLite. They see every applied change of the cluster
    /// tables, but may miss the last applied changes of the keyspace.
    #[must_use]
    pub fn committed(&self) -> Option<Arc<Readers>> {
        self.readers.lock().clone()
    }

    async fn commit_applied(&self) -> Result<(), StateError> {
        match self.instance.with(|instance| instance.deferred.clone()) {
            Some(deferred) => deferred.commit().await,
            // While Raft is being started again, readers see what they saw before.
            None => Ok(()),
        }
    }

    /// Waits until this run has applied again what an earlier one knew to be committed. A restarted
    /// state may be older than the state that has already served reads.
    ///
    /// # Errors
    /// When the entries are not applied within the request timeout, for instance because the
    /// cluster has no quorum.
    pub async fn wait_recovered(&self) -> io::Result<()> {
        let timeout = self.timing().request_timeout();
        self.instance.wait_recovered(timeout).await
    }

    /// Makes point-in-time views of the state and all that is applied to it, while it is open.
    ///
    /// # Errors
    /// When what is applied cannot be committed to the database.
    pub async fn snapshots(&self) -> Result<Option<Snapshots>, StateError> {
        self.commit_applied().await?;
        let snapshots = self
            .instance
            .with(|instance| instance.state.lock().snapshots());
        Ok(snapshots)
    }

    /// Computes the digest of everything replicated, and what it covers. Reads the whole state.
    ///
    /// # Errors
    /// When the state is not open or cannot be read.
    pub async fn digest(&self) -> io::Result<Digest> {
        let snapshots = self.snapshots().await.map_err(io::Error::other)?;
        let snapshots = snapshots.ok_or_else(|| io::Error::other("the state is not open"))?;
        runtime::blocking(move || snapshots.digest())
            .await
            .map_err(io::Error::other)
    }
}
