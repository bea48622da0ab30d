//! The member view of a running node: read from its state or received from the leader, and kept on
//! disk for the next start.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::event::Event;
use crate::ids::NodeId;
use crate::join::identity_files::IdentityFiles;
use crate::membership::{MemberView, SaidOfLog};
use crate::node::directory::stored_view::view_of;
use crate::raft::replica::Replica;
use crate::raft::rpc::peers::with_timeout;
use crate::runtime::{self, WallTime};
use crate::state::{Reader, Roster, StateError};

/// Keeps the member view of [`Peers`](crate::raft::rpc::peers::Peers) up to date.
pub(crate) struct KnownMembers {
    replica: Arc<Replica>,
    files: IdentityFiles,
    /// Log index of the last change of a member, as far as it is known here.
    changed_at: AtomicU64,
    /// The view that is on disk.
    kept: Mutex<Arc<MemberView>>,
}

impl KnownMembers {
    pub(crate) fn new(replica: Arc<Replica>, files: IdentityFiles) -> Self {
        // A member with an older view than the present one may have missed a change.
        let changed_at = AtomicU64::new(replica.peers().view().index.0);
        Self {
            kept: Mutex::new(replica.peers().view()),
            replica,
            files,
            changed_at,
        }
    }

    /// The view as it was last learned.
    pub(crate) fn view(&self) -> Arc<MemberView> {
        self.replica.peers().view()
    }

    /// Reads the members from the state and returns the newest view. Returns the last known view if
    /// the state cannot be read or has no members yet.
    pub(crate) fn newest_view(&self) -> Arc<MemberView> {
        let _ = self.learn();
        self.view()
    }

    /// Log index of the last change of a member. A node with an older view needs this node's
    /// view.
    pub(crate) fn changed_at(&self) -> u64 {
        self.changed_at.load(Ordering::Relaxed)
    }

    /// Whether this node is a voter by its own view.
    pub(crate) fn votes(&self) -> bool {
        let me = self.replica.peers().identity().node;
        self.view().voters().contains(&me)
    }

    /// The other members that hold data: the leader first, then voters, then standbys.
    pub(crate) fn holders(&self) -> Vec<NodeId> {
        self.view().holders(self.replica.peers().identity().node)
    }

    /// Sends the newest member view to a member that may not receive the log. Returns what the
    /// member then reports of its own log.
    ///
    /// # Errors
    /// When the member refuses the view or does not respond.
    pub(crate) async fn show_view(&self, to: NodeId) -> Result<SaidOfLog, String> {
        let view = self.newest_view();
        let mut message = view.to_message();
        // The view names the leader of the moment at which its index was first read.
        if let Some(leader) = self.replica.leader() {
            message.leader = leader.0;
        }
        let request = with_timeout(message, self.replica.timing().request_timeout());
        let response = self.replica.peers().membership(to).show(request).await;
        let response = response.map_err(|status| status.message().to_owned())?;
        Ok(SaidOfLog {
            as_of: view.index.0,
            holds_log: response.into_inner().holds_log,
        })
    }

    /// Reads the cluster's tables. `None` before the cluster's first command is applied here.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(crate) fn roster(&self) -> Result<Option<Roster>, StateError> {
        let Some(readers) = self.replica.committed() else {
            return Ok(None);
        };
        let roster = readers.with(Reader::roster)?;
        Ok(Some(roster).filter(|roster| roster.cluster.is_some()))
    }

    /// Calls [`Self::read`] and ignores an error, for callers that retry anyway.
    pub(crate) fn learn(&self) -> Option<WallTime> {
        self.read().unwrap_or_default()
    }

    /// Reads members, tombstones and trusted CAs from the state, so that handshakes and dials use
    /// them. A new view is kept on disk. Returns the highest wall time that any command carried.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(crate) fn read(&self) -> Result<Option<WallTime>, StateError> {
        let problem = self.replica.problem();
        let note = |error: &StateError| problem.note_failed_read(error, runtime::now());
        let Some(roster) = self.roster().inspect_err(note)? else {
            return Ok(None);
        };
        let clock = roster.clock;
        if let Some(view) = view_of(roster, &self.view(), self.replica.leader()) {
            self.take(view);
        }
        Ok(Some(clock))
    }

    /// Uses `view` from now on if it is newer than the known one.
    pub(crate) fn take(&self, view: MemberView) {
        let (peers, known) = (self.replica.peers(), self.view());
        let (changed, index) = (!same_members(&view, &known), view.index.0);
        if peers.shared_view().offer(view) && changed {
            self.observe_removed(Some(&known));
            self.changed_at.store(index, Ordering::Relaxed);
            peers.forget_outdated(&known);
            if let Err(error) = self.keep() {
                tracing::warn!(%error, "the member view cannot be written to disk");
            }
        }
    }

    /// Uses `view` in place of one from a history that the cluster has lost, whatever its index.
    ///
    /// # Errors
    /// When the view cannot be written.
    pub(crate) fn replace(&self, view: MemberView) -> std::io::Result<()> {
        self.replica.peers().shared_view().devalue();
        self.changed_at.store(view.index.0, Ordering::Relaxed);
        self.take(view);
        self.files.keep_view(&self.view())
    }

    /// Writes the view to disk unless it is there, and returns it.
    ///
    /// # Errors
    /// When the view cannot be written.
    pub(crate) fn keep(&self) -> std::io::Result<Arc<MemberView>> {
        let mut kept = self.kept.lock();
        let view = self.view();
        if !same_members(&view, &kept) {
            self.files.keep_view(&view)?;
            *kept = Arc::clone(&view);
        }
        Ok(view)
    }

    /// Reports the removed members to the simulator, except those that `before` contained already.
    pub(crate) fn observe_removed(&self, before: Option<&MemberView>) {
        for removed in self.view().tombstones.keys() {
            if !before.is_some_and(|before| before.tombstones.contains_key(removed)) {
                runtime::observe(|| Event::RemovedNodeRefused { node: removed.0 });
            }
        }
    }
}

fn same_members(one: &MemberView, other: &MemberView) -> bool {
    one.epoch == other.epoch
        && one.members == other.members
        && one.tombstones == other.tombstones
        && one.trusted == other.trusted
        && one.keys == other.keys
        && one.kubernetes == other.kubernetes
}
