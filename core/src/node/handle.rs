//! The parts of a running node, each of which owns its own state.

use std::sync::Arc;

use tonic::Status;

use super::clients::lease_keeper::LeaseKeeper;
use super::config::NodeConfig;
use super::context::NodeContext;
use super::directory::node_record::RecordFile;
use super::discovery::known_members::KnownMembers;
use super::discovery::leader_call::LeaderCall;
use super::discovery::leader_search::{LeaderHint, LeaderSearch};
use super::members::admission::{Admission, Invitation, InviteError};
use super::members::certificates::Certificates;
use super::members::member_changes::MemberChanges;
use super::members::member_clocks::MemberClocks;
use super::members::role_transition::RoleTransition;
use super::members::signing_key::SigningKey;
use super::members::status_board::StatusBoard;
use crate::ids::{Identity, NodeId};
use crate::join::JoinLine;
use crate::join::identity_files::IdentityFiles;
use crate::membership::{self, MemberView, SharedView};
use crate::proto::admin::{Done, RemoveNodeRequest};
use crate::proto::store::Token;
use crate::raft::replica::Replica;
use crate::runtime::BoxFuture;
use crate::runtime::watch;
use crate::storage::data_dir::{Directory, NodeRecord};
use crate::tls::Authority;

/// A running node for its process and for its services.
pub struct NodeHandle {
    pub(super) context: Arc<NodeContext>,
    pub(super) search: Arc<LeaderSearch>,
    pub(super) leader: Arc<LeaderCall>,
    pub(super) signing_key: Arc<SigningKey>,
    pub(super) role: Arc<RoleTransition>,
    pub(super) leases: Arc<LeaseKeeper>,
    /// Whether this node has heard from a leader lately.
    pub(super) has_leader: watch::Sender<bool>,
    pub(super) status: Arc<StatusBoard>,
    pub(super) certificates: Arc<Certificates>,
    pub(super) changes: Arc<MemberChanges>,
    pub(super) admission: Arc<Admission>,
    pub(super) clocks: Arc<MemberClocks>,
}

impl NodeHandle {
    pub(super) fn new(
        config: NodeConfig,
        directory: Directory,
        replica: Arc<Replica>,
        record: NodeRecord,
        authority: Option<Authority>,
    ) -> Self {
        let files = IdentityFiles::new(directory.shared_disk(), directory.path());
        let members = Arc::new(KnownMembers::new(Arc::clone(&replica), files.clone()));
        let context = Arc::new(NodeContext {
            config,
            record: Arc::new(RecordFile::new(directory, record)),
            replica,
            members,
        });
        let shared = || Arc::clone(&context);
        let hint = Arc::new(LeaderHint::new(
            Arc::clone(&context.replica),
            Arc::clone(&context.members),
        ));
        let search = LeaderSearch::new(
            Arc::clone(&context.replica),
            Arc::clone(&context.members),
            Arc::clone(&hint),
            context.config.advertise_peer.clone(),
        );
        let leader = Arc::new(LeaderCall::new(shared(), hint));
        let signing_key = Arc::new(SigningKey::new(files.clone(), authority));
        let role = Arc::new(RoleTransition::new(
            Arc::clone(&context.replica),
            Arc::clone(&context.record),
            Arc::clone(&context.members),
        ));
        let status = Arc::new(StatusBoard::new(
            shared(),
            Arc::clone(&leader),
            Arc::clone(&role),
            Arc::clone(&signing_key),
        ));
        let certificates = Certificates::new(
            Arc::clone(&context.replica),
            Arc::clone(&context.members),
            Arc::clone(&leader),
            Arc::clone(&signing_key),
            files,
        );
        let changes = MemberChanges::new(shared(), Arc::clone(&leader), Arc::clone(&status));
        let clocks = Arc::new(MemberClocks::new(
            Arc::clone(&context.replica),
            Arc::clone(&context.members),
        ));
        let admission = Admission::new(
            shared(),
            Arc::clone(&leader),
            Arc::clone(&signing_key),
            Arc::clone(&status),
            Arc::clone(&clocks),
        );
        Self {
            leases: Arc::new(LeaseKeeper::new(Arc::clone(&context.replica))),
            has_leader: watch::channel(true).0,
            certificates: Arc::new(certificates),
            changes: Arc::new(changes),
            admission: Arc::new(admission),
            search: Arc::new(search),
            clocks,
            context,
            leader,
            signing_key,
            role,
            status,
        }
    }

    /// The ids of this node and its cluster.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.context.identity()
    }

    /// The node's configuration.
    #[must_use]
    pub fn config(&self) -> &NodeConfig {
        &self.context.config
    }

    /// The node's data directory.
    #[must_use]
    pub fn directory(&self) -> &Directory {
        self.context.record.directory()
    }

    /// The node's part in Raft.
    #[must_use]
    pub fn replica(&self) -> &Arc<Replica> {
        &self.context.replica
    }

    /// Whether this node has a log and a state. A spare has neither.
    #[must_use]
    pub fn holds_log(&self) -> bool {
        self.context.record.holds_log()
    }

    /// The leader, as far as this node knows.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.leader.leader()
    }

    /// The member view as it was last learned.
    #[must_use]
    pub fn view(&self) -> &SharedView {
        self.context.members.shared()
    }

    /// The member view as the state has it now.
    #[must_use]
    pub fn newest_view(&self) -> Arc<MemberView> {
        self.context.members.newest_view()
    }

    /// The cluster as this node sees it. `None` unless it leads.
    #[must_use]
    pub fn own_status(&self) -> Option<Arc<membership::Status>> {
        self.status.latest()
    }

    /// Makes a token and the join line for it.
    ///
    /// # Errors
    /// When the cluster does not take the token, or no line can be made of what is known.
    pub fn invite(
        &self,
        invitation: Invitation,
    ) -> BoxFuture<'_, Result<(JoinLine, Token), InviteError>> {
        Box::pin(self.admission.invite(invitation))
    }

    /// Removes a member, through the leader.
    ///
    /// # Errors
    /// When there is no such member, it does not answer and is not to be forced out, or the cluster
    /// would lose its quorum.
    pub fn remove(&self, request: RemoveNodeRequest) -> BoxFuture<'_, Result<Done, Status>> {
        Box::pin(self.changes.remove(request))
    }

    /// Takes this node out of the cluster and returns when it is out.
    ///
    /// # Errors
    /// When it is the only member, or the cluster is not done in time. Asked again, it goes on.
    pub fn leave(&self) -> BoxFuture<'_, Result<Done, Status>> {
        Box::pin(self.changes.leave())
    }

    /// Completes when this node has been removed from its cluster.
    pub fn wait_gone(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.changes.wait_until_removed())
    }
}
