//! Keeps Raft running for as long as the node does.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::event::Event;
use crate::node::directory::node_record::RecordFile;
use crate::node::discovery::peer_port::PeerPort;
use crate::node::error::NodeError;
use crate::node::members::role_transition::RoleTransition;
use crate::raft::replica::Replica;
use crate::raft::stores::StartError;
use crate::runtime;
use crate::storage::data_dir::Unfit;

/// Starts Raft again after an error of the disk, once the disk can be written. Lets the node vote
/// as soon as enough peers have said what they remember of it.
pub(crate) struct RaftKeeper {
    pub(crate) replica: Arc<Replica>,
    pub(crate) record: Arc<RecordFile>,
    pub(crate) role: Arc<RoleTransition>,
    pub(crate) peer_port: Arc<PeerPort>,
    /// Why the first start of Raft has failed, until the keeper tries again.
    pub(crate) failed_start: Mutex<Option<String>>,
}

impl RaftKeeper {
    /// Runs until an error that no repair ends.
    pub(crate) async fn run(self) -> StartError {
        loop {
            let Err(error) = self.keep_running().await;
            if let Err(error) = self.survive(error).await {
                return error;
            }
        }
    }

    /// Whether the node should forward until its full disk lets Raft start, and not end on `error`.
    pub(crate) fn waits_for_room(&self, error: &StartError) -> bool {
        self.replica.problem().is_full()
            && self.replica.peers().view().voters().len() > 1
            && !error.is_final()
            && self.role.repair.flaw_of(error).is_none()
    }

    /// Begins the repair that `error` asks for.
    ///
    /// # Errors
    /// With the same error if the node has to end: it is a second copy, an entry is unknown to this
    /// version, or nobody else has its data.
    pub(crate) async fn survive(&self, error: StartError) -> Result<(), StartError> {
        if matches!(error, StartError::SecondCopy { .. }) {
            runtime::observe(|| Event::Recovered {
                path: "second copy refused",
            });
            // Without the mark, the next start could meet a partition that hides the other copy.
            if let Err(error) = self.record.set_flaw(Some(Unfit::SecondCopy.into())) {
                tracing::error!(%error, "cannot write down that this directory is a second copy");
            }
            self.replica.stop().await;
            self.replica
                .peers()
                .announce_end_of_copy(&self.peer_port.addresses().join(","))
                .await;
        }
        let flaw = self.role.repair.flaw_of(&error).ok_or(error)?;
        self.role.suspend(flaw).await;
        Ok(())
    }

    /// Checks whether a voter has refused this node as a second copy. Of two copies that a
    /// partition has kept apart, the one that has a leader stays.
    fn check_incarnation(&self) -> Result<(), StartError> {
        let (replica, peers) = (&self.replica, self.replica.peers());
        let stays = || replica.rollback_check().passed() && replica.leadership().is_in_touch();
        match peers.incarnations().take_refusal() {
            Some(voter) if !stays() => Err(StartError::SecondCopy {
                voter: peers.name(voter),
            }),
            _ => Ok(()),
        }
    }

    async fn keep_running(&self) -> Result<Infallible, StartError> {
        let replica = &self.replica;
        let round = replica.timing().floor() * 4;
        let mut stalled = false;
        loop {
            runtime::next_round(round).await;
            if let Some(error) = replica.problem().take_fatal() {
                return Err(error);
            }
            self.check_incarnation()?;
            self.role.wake_if_damaged();
            stalled = self.note_stall(stalled);
            self.leave_stalled_disk().await;
            if !self.record.holds_log() {
                continue;
            }
            let failed_start = self.failed_start.lock().take();
            if let Some(reason) = failed_start.or_else(|| replica.ended()) {
                self.run_again(reason).await?;
            }
            let deadline = runtime::now() + replica.rollback_check().timeout() * 2;
            replica.rollback_check().run(deadline).await?;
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

    async fn run_again(&self, reason: String) -> Result<(), StartError> {
        let replica = &self.replica;
        tracing::error!(%reason, "raft ended; reads go on from what is there, and it is started again when the disk works");
        replica.problem().note_end(&reason);
        let mut told = reason;
        replica.stop().await;
        while let Err(error) = self.role.restart_raft().await {
            match error {
                NodeError::Start(error)
                    if error.is_final() || self.role.repair.flaw_of(&error).is_some() =>
                {
                    return Err(error);
                }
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
