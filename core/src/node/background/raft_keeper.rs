//! Keeps Raft running for as long as the node does.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use crate::node::directory::node_record::RecordFile;
use crate::node::error::NodeError;
use crate::node::members::role_transition::RoleTransition;
use crate::raft::replica::Replica;
use crate::raft::stores::StartError;
use crate::runtime::{self, Instant};
use crate::storage::data_dir::Unfit;

/// Starts Raft again after an error of the disk, once the disk can be written. Lets the node vote
/// as soon as enough peers have said what they remember of it.
pub(crate) struct RaftKeeper {
    pub(crate) replica: Arc<Replica>,
    pub(crate) record: Arc<RecordFile>,
    pub(crate) role: Arc<RoleTransition>,
}

impl RaftKeeper {
    /// Runs until a peer remembers more than this node holds, until the leader contradicts the log,
    /// or until an entry is unknown to this version.
    pub(crate) async fn run(self) -> StartError {
        match self.keep_running().await {
            Ok(never) => match never {},
            Err(error) => error,
        }
    }

    async fn keep_running(&self) -> Result<Infallible, StartError> {
        let replica = &self.replica;
        let round = replica.timing().floor() * 4;
        let mut stalled = false;
        loop {
            runtime::next_round(round).await;
            if let Some(error) = replica.problem().take_fatal() {
                if matches!(error, StartError::Diverged { .. }) {
                    // After another start a snapshot could replace the only copy of some writes.
                    let _refusal = self.record.write_unfit(Unfit::Diverged);
                }
                return Err(error);
            }
            stalled = self.note_stall(stalled);
            self.leave_stalled_disk().await;
            if !self.record.holds_log() {
                continue;
            }
            if let Some(reason) = replica.ended() {
                self.run_again(reason).await?;
            }
            let deadline = runtime::now() + replica.rollback_check().timeout() * 2;
            self.compare_memory(deadline).await?;
            replica.rollback_check().look_after_longest_log().await;
            replica.rollback_check().allow_elections();
        }
    }

    /// Logs the beginning and the end of a stall of the disk. Returns whether the disk stalls.
    fn note_stall(&self, stalled: bool) -> bool {
        let stalls = self.replica.disk_stalls();
        if stalls && !stalled {
            tracing::warn!(
                "this node's disk is stalled: an fsync does not return. The node acknowledges no \
                 entry until it does, so the other members may count it as lost"
            );
        } else if stalled && !stalls {
            tracing::info!("this node's disk finishes writes again");
        }
        stalls
    }

    /// Transfers leadership if this node leads and its disk stalls.
    async fn leave_stalled_disk(&self) {
        let (replica, leadership) = (&self.replica, self.replica.leadership());
        let is_stalled = || replica.disk_stalls();
        if !leadership.is_here() || !is_stalled() || !leadership.is_dispensable() {
            return;
        }
        let timeout = replica.timing().election().1;
        let heir = leadership.transfer_to(|_| is_stalled(), timeout).await;
        if let Some(heir) = heir {
            let heir = replica.peers().name(heir);
            tracing::warn!(
                heir,
                "this node's disk finishes no write: another node was asked to lead"
            );
        }
    }

    /// Compares this node's log and vote with what its peers remember of them
    /// ([`Replica::rollback_check`]). The peer that remembers more may not be there at the next
    /// start, so the finding is written down, and the node does not start on this directory again.
    ///
    /// # Errors
    /// When a peer remembers more than this node holds.
    pub(crate) async fn compare_memory(&self, deadline: Instant) -> Result<(), StartError> {
        let compared = self.replica.rollback_check().run(deadline).await;
        if compared.is_err() {
            let _refusal = self.record.write_unfit(Unfit::Outdated);
        }
        compared
    }

    async fn run_again(&self, reason: String) -> Result<(), StartError> {
        let replica = &self.replica;
        tracing::error!(%reason, "raft ended; reads go on from what is there, and it is started again when the disk works");
        replica.problem().set(Some(reason.clone()));
        let mut told = reason;
        replica.stop().await;
        while let Err(error) = self.role.restart_raft().await {
            match error {
                NodeError::Start(error) if error.is_final() => return Err(error),
                error => told = error.to_string(),
            }
            replica.problem().set(Some(told.clone()));
            runtime::sleep(Duration::from_secs(1)).await;
        }
        // Any other problem belongs to a role that the node was given meanwhile.
        replica.problem().clear(&told);
        tracing::info!("raft runs again");
        Ok(())
    }
}
