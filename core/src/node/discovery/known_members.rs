//! The member view of a running node: read from its state or received from the leader, and kept on
//! disk for the next start.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rustls::pki_types::CertificateDer;

use crate::event::Event;
use crate::ids::{Epoch, NodeId};
use crate::join::identity_files::IdentityFiles;
use crate::membership::{MemberView, Role, SharedView};
use crate::proto::store::Member;
use crate::raft::replica::Replica;
use crate::runtime::{self, WallTime};
use crate::state::{Reader, Roster, StateError};

/// Every member that this node knows.
pub(crate) struct KnownMembers {
    replica: Arc<Replica>,
    files: IdentityFiles,
    /// Log index of the last change of a member, as far as it is known here.
    changed_at: AtomicU64,
}

impl KnownMembers {
    pub(crate) fn new(replica: Arc<Replica>, files: IdentityFiles) -> Self {
        // A member with an older view than the present one may have missed a change.
        let changed_at = AtomicU64::new(replica.peers().tls().view().get().index.0);
        Self {
            replica,
            files,
            changed_at,
        }
    }

    /// The view that is shared with TLS and with all who dial.
    pub(crate) fn shared(&self) -> &SharedView {
        self.replica.peers().tls().view()
    }

    /// The view as it was last learned.
    pub(crate) fn view(&self) -> Arc<MemberView> {
        self.shared().get()
    }

    /// Reads the members from the state and returns the newest view. The last known one stands when
    /// the state cannot be read, or has no members yet.
    pub(crate) fn newest_view(&self) -> Arc<MemberView> {
        let _ = self.learn();
        self.view()
    }

    /// Log index of the last change of a member. A node with an older view should be shown this
    /// one.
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
        let view = self.view();
        let me = self.replica.peers().identity().node;
        let mut holders: Vec<(bool, Role, NodeId)> = view
            .members
            .values()
            .map(|row| (NodeId(row.id), Role::from_stored(row.role)))
            .filter(|(node, _)| *node != me)
            .filter_map(|(node, role)| Some((view.leader != Some(node), role?, node)))
            .filter(|(_, role, _)| role.holds_data())
            .collect();
        holders.sort_unstable();
        holders.into_iter().map(|(_, _, node)| node).collect()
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

    /// As [`Self::read`], for callers that ask again anyway.
    pub(crate) fn learn(&self) -> Option<WallTime> {
        self.read().unwrap_or_default()
    }

    /// Reads members, tombstones and trusted CAs from the state, so that handshakes and dials use
    /// them. A new view is kept on disk. Returns the highest wall time that any command carried.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(crate) fn read(&self) -> Result<Option<WallTime>, StateError> {
        let roster = self.roster().inspect_err(|error| {
            self.replica
                .problem()
                .note_failed_read(error, runtime::now())
        })?;
        let Some(roster) = roster else {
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
        let known = self.view();
        let changed = !same_members(&view, &known);
        let index = view.index.0;
        if self.shared().offer(view) && changed {
            self.observe_removed(Some(&known));
            self.changed_at.store(index, Ordering::Relaxed);
            self.replica.peers().forget_removed();
            self.forget_moved(&known);
            if let Err(error) = self.files.keep_view(&self.view()) {
                tracing::warn!(%error, "the member view cannot be written to disk");
            }
        }
    }

    /// Drops learned addresses of removed members, and of those whose row was changed to a new
    /// address since `before`.
    fn forget_moved(&self, before: &MemberView) {
        let view = self.view();
        let address_of = |view: &MemberView, node| {
            let row: Option<&Member> = view.members.get(&node);
            row.map(|row| row.peer_addresses.clone())
        };
        self.shared().address_book().retain(|node| {
            let now = address_of(&view, node);
            now.is_some() && now == address_of(before, node)
        });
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

/// The view that a roster describes, for a node that knew `known`. `None` before the cluster's
/// first command.
pub(crate) fn view_of(
    roster: Roster,
    known: &MemberView,
    leader: Option<NodeId>,
) -> Option<MemberView> {
    let cluster = roster.cluster?;
    let trusted: Vec<_> = roster
        .trusted
        .iter()
        .map(|der| CertificateDer::from(der.to_vec()))
        .collect();
    let members = roster.members.into_iter();
    let tombstones = roster.tombstones.into_iter();
    Some(MemberView {
        epoch: Epoch(cluster.epoch),
        index: roster.applied,
        leader,
        members: members.map(|row| (NodeId(row.id), row)).collect(),
        tombstones: tombstones
            .map(|row| (NodeId(row.id), row))
            .collect::<BTreeMap<_, _>>(),
        // With a view that trusts no CA, the node could never receive a better one.
        trusted: if trusted.is_empty() {
            known.trusted.clone()
        } else {
            trusted
        },
        cluster: known.cluster,
    })
}

fn same_members(one: &MemberView, other: &MemberView) -> bool {
    one.epoch == other.epoch
        && one.members == other.members
        && one.tombstones == other.tombstones
        && one.trusted == other.trusted
}
