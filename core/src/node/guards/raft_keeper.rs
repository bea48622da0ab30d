//! Keeps Raft running for as long as the node does.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use crate::node::NodeError;
use crate::node::directory::node_record::RecordFile;
use crate::node::members::role_transition::RoleTransition;
use crate::raft::replica::Replica;
use crate::raft::stores::StartError;
use crate::runtime::{self, Instant, watch};

/// A leader whose disk finishes no write for this long transfers leadership. A leader responds to a
/// write only after its own disk has the entry, and controllers of Kubernetes lose their leases
/// after ten seconds without a write.
const DISK_STALLED: Duration = Duration::from_secs(2);

/// Why Raft is started again on a disk that has become slow.
const TOO_SLOW: &str =
    "no leader for long, and this disk syncs too slowly for an election: its times are made longer";

/// Starts Raft again after an error of the disk, once the disk can be written. Lets the node vote
/// as soon as enough peers have said what they remember of it.
pub(crate) struct RaftKeeper {
    pub(crate) replica: Arc<Replica>,
    pub(crate) record: Arc<RecordFile>,
    pub(crate) role: Arc<RoleTransition>,
    /// Says whether this node has heard from a leader lately.
    pub(crate) has_leader: watch::Sender<bool>,
}

impl RaftKeeper {
    /// Runs until a peer remembers more than this node holds, or until the log holds an entry that
    /// this version does not know.
    pub(crate) async fn run(self) -> StartError {
        match self.keep_running().await {
            Ok(never) => match never {},
            Err(error) => error,
        }
    }

    async fn keep_running(&self) -> Result<Infallible, StartError> {
        let replica = &self.replica;
        let round = replica.timing().heartbeat() * 4;
        let mut leaderless = None;
        loop {
            runtime::sleep(round).await;
            if let Some(unknown) = replica.problem().take_unknown() {
                return Err(unknown);
            }
            self.note_leader();
            self.leave_stalled_disk().await;
            if !self.record.holds_log() {
                leaderless = None;
                continue;
            }
            if let Some(reason) = replica.ended() {
                self.run_again(reason).await?;
            } else if replica.leader().is_some() {
                leaderless = None;
            } else if runtime::now() - *leaderless.get_or_insert_with(runtime::now)
                >= replica.timeout_without_leader()
                && replica.refit_timing()
            {
                leaderless = None;
                self.run_again(TOO_SLOW.to_owned()).await?;
            }
            let deadline = runtime::now() + replica.rollback_check().timeout() * 2;
            self.compare_memory(deadline).await?;
            replica.rollback_check().look_after_longest_log().await;
            replica.rollback_check().allow_elections();
        }
    }

    /// Tells the watch streams that want a leader whether this node is in touch with one.
    fn note_leader(&self) {
        let has_leader = self.replica.leadership().is_in_touch();
        self.has_leader.send_if_modified(|known| {
            let changed = *known != has_leader;
            *known = has_leader;
            changed
        });
    }

    /// Transfers leadership if this node leads and its disk stalls.
    async fn leave_stalled_disk(&self) {
        let (replica, leadership) = (&self.replica, self.replica.leadership());
        // On disks that are always slow, the next leader would be no better.
        let limit = DISK_STALLED.max(replica.last_sync() * 4);
        let is_stalled = || replica.stalled_for() >= limit;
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
            let _refusal = self.record.write_outdated();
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
