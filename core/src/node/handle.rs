//! The parts of a running node, each of which owns its own state.

use std::sync::{Arc, OnceLock, Weak};

use tonic::Status;

use super::clients::lease_keeper::LeaseKeeper;
use super::config::NodeConfig;
use super::context::NodeContext;
use super::directory::node_record::RecordFile;
use super::discovery::known_members::KnownMembers;
use super::discovery::leader::Leader;
use super::discovery::peer_port::PeerPort;
use super::guards::sql_guard::{SqlBudget, SqlGuard};
use super::members::admission::{Admission, Invitation, InviteError};
use super::members::certificates::Certificates;
use super::members::client_certificates::ClientCertificates;
use super::members::member_changes::MemberChanges;
use super::members::member_clocks::MemberClocks;
use super::members::role_transition::RoleTransition;
use super::members::rotation::Rotator;
use super::members::signing_key::SigningKey;
use super::members::status_board::StatusBoard;
use super::sql::SqlService;
use crate::ids::{Identity, LeaseId, NodeId};
use crate::join::JoinLine;
use crate::join::identity_files::IdentityFiles;
use crate::membership::{self, MemberView, SharedView};
use crate::proto::admin::{
    ClientCertificate, ClientCertificateRequest, Done, ManageSqlRequest, RemoveNodeRequest,
    RotateCaRequest, SqlReply, SqlRequest,
};
use crate::proto::store::Token;
use crate::raft::replica::Replica;
use crate::runtime::{BoxFuture, watch};
use crate::storage::data_dir::{Directory, NodeRecord};
use crate::tls::{Authority, ClientPort};
use crate::transport::grpc::Service;

/// The handle by which a process and its services use a running node.
pub struct NodeHandle {
    pub(super) context: Arc<NodeContext>,
    pub(super) signing_key: Arc<SigningKey>,
    pub(super) role: Arc<RoleTransition>,
    pub(super) leases: Arc<LeaseKeeper>,
    /// Whether this node has heard from a leader lately.
    pub(super) has_leader: watch::Sender<bool>,
    pub(super) status: Arc<StatusBoard>,
    pub(super) certificates: Arc<Certificates>,
    pub(super) client_certificates: ClientCertificates,
    pub(super) rotator: Arc<Rotator>,
    pub(super) changes: Arc<MemberChanges>,
    pub(super) admission: Arc<Admission>,
    pub(crate) clocks: Arc<MemberClocks>,
    /// Serves the calls about Kubernetes, if this node runs it.
    kubernetes: OnceLock<Weak<dyn Service>>,
    pub(super) sql: Arc<SqlService>,
}

impl NodeHandle {
    pub(super) fn new(
        config: NodeConfig,
        directory: Directory,
        replica: Arc<Replica>,
        record: NodeRecord,
        signers: Vec<Authority>,
        client_port: Option<Arc<ClientPort>>,
        peer_port: Arc<PeerPort>,
    ) -> Self {
        let files = IdentityFiles::new(directory.shared_disk(), directory.path());
        let members = Arc::new(KnownMembers::new(Arc::clone(&replica), files.clone()));
        let record = Arc::new(RecordFile::new(directory, record));
        let leader = Leader::new(replica.clone(), record.clone(), peer_port.clone());
        let leader = Arc::new(leader);
        let leases = Arc::new(LeaseKeeper::new(replica.clone(), leader.clone()));
        let role = RoleTransition::new(replica.clone(), record.clone(), members.clone());
        let role = Arc::new(role);
        let clocks = Arc::new(MemberClocks::new(replica.clone(), members.clone()));
        let budget = SqlBudget {
            min_free: config.min_free_bytes,
            quota: config.quota_bytes,
        };
        let context = Arc::new(NodeContext {
            sql_guard: Arc::new(SqlGuard::new(replica.clone(), budget)),
            config,
            record,
            replica,
            members,
            leader,
            peer_port,
        });
        let node = || Arc::clone(&context);
        let signing_key = Arc::new(SigningKey::new(
            node(),
            clocks.clone(),
            files.clone(),
            signers,
        ));
        let certificates = Certificates::new(node(), signing_key.clone(), files, client_port);
        let certificates = Arc::new(certificates);
        let status = StatusBoard::new(
            node(),
            role.clone(),
            signing_key.clone(),
            certificates.clone(),
        );
        let status = Arc::new(status);
        let admission = Admission::new(node(), signing_key.clone(), status.clone(), clocks.clone());
        Self {
            has_leader: watch::channel(true).0,
            sql: Arc::new(SqlService::new(node())),
            client_certificates: ClientCertificates {
                node: node(),
                signing_key: signing_key.clone(),
            },
            rotator: Arc::new(Rotator {
                node: node(),
                signing_key: signing_key.clone(),
                status: status.clone(),
                clocks: clocks.clone(),
            }),
            certificates,
            changes: Arc::new(MemberChanges::new(node(), status.clone())),
            admission: Arc::new(admission),
            kubernetes: OnceLock::new(),
            leases,
            clocks,
            context,
            signing_key,
            role,
            status,
        }
    }

    /// Passes the calls about Kubernetes to `service` from now on. A second call has no effect.
    pub(crate) fn attach_kubernetes(&self, service: &Arc<dyn Service>) {
        let _ = self.kubernetes.set(Arc::downgrade(service));
    }

    /// The service for the calls about Kubernetes.
    pub(super) fn kubernetes(&self) -> Result<Arc<dyn Service>, Status> {
        let service = self.kubernetes.get().and_then(Weak::upgrade);
        service.ok_or_else(|| Status::unavailable(match self.context.is_client_port_closed() {
true => "this node does not run Kubernetes, and its client port refuses all calls: restart it with --kubernetes",
false => "this node does not run Kubernetes",
}))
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

    /// The addresses at which the other members reach this node now.
    #[must_use]
    pub fn peer_addresses(&self) -> Vec<String> {
        self.context.peer_port.addresses()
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

    /// What this node has mended from its peers, and has yet to mend.
    #[must_use]
    pub fn repairs(&self) -> crate::proto::peer::RepairReport {
        self.role.repair.report()
    }

    /// The member to which this node forwards its clients' requests first, while it forwards.
    #[must_use]
    pub fn forwards_to(&self) -> Option<NodeId> {
        let first = self.context.forwarding_targets().first().copied();
        first.filter(|_| self.context.forwards())
    }

    /// The leader, as far as this node knows.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.context.leader.get()
    }

    /// The member view as it was last learned.
    #[must_use]
    pub fn view(&self) -> &SharedView {
        self.replica().peers().shared_view()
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

    /// The text of that status, with its alarms and findings. `None` unless this node leads.
    #[must_use]
    pub fn status_text(&self) -> Option<String> {
        Some(self.status.latest_reply()?.text)
    }

    /// The leases whose time the leader counts. `None` if no leader responds.
    pub fn counted_leases(&self) -> BoxFuture<'_, Option<Vec<LeaseId>>> {
        Box::pin(async { self.leases.by_expiry().await.ok() })
    }

    /// Creates a token and its join line.
    ///
    /// # Errors
    /// When the cluster refuses the token, or no member has an address for the join line.
    pub fn invite(
        &self,
        invitation: Invitation,
    ) -> BoxFuture<'_, Result<(JoinLine, Token), InviteError>> {
        Box::pin(self.admission.invite(invitation))
    }

    /// Removes a member, through the leader.
    ///
    /// # Errors
    /// When the member does not exist, the member does not respond and the removal is not forced,
    /// or the cluster would lose its quorum.
    pub fn remove(&self, request: RemoveNodeRequest) -> BoxFuture<'_, Result<Done, Status>> {
        Box::pin(self.changes.remove(request))
    }

    /// Replaces the cluster's CAs, and waits until the members use the new ones.
    ///
    /// # Errors
    /// When the cluster does not take the request, or a member is absent. The rotation continues in
    /// the second case.
    pub fn rotate_ca(&self, request: RotateCaRequest) -> BoxFuture<'_, Result<Done, Status>> {
        Box::pin(self.rotator.rotate(request))
    }

    /// Issues a certificate for a client of the etcd API.
    ///
    /// # Errors
    /// When the request is invalid, no member can sign, or the cluster does not list the result.
    pub fn issue_client_certificate(
        &self,
        request: ClientCertificateRequest,
    ) -> BoxFuture<'_, Result<ClientCertificate, Status>> {
        Box::pin(self.client_certificates.issue(request))
    }

    /// Revokes the certificate of a client by its serial number, or all with that name.
    ///
    /// # Errors
    /// When there is none, or the cluster does not respond.
    pub fn revoke_client_certificate(&self, typed: String) -> BoxFuture<'_, Result<Done, Status>> {
        Box::pin(self.client_certificates.revoke(typed))
    }

    /// Serves a request for an SQL database. The caller may name any database without its token.
    pub fn sql(&self, request: SqlRequest) -> BoxFuture<'_, SqlReply> {
        Box::pin(self.sql.route(request))
    }

    /// Creates, lists, drops, exports or imports SQL databases.
    ///
    /// # Errors
    /// On a spare, without a quorum, and when the command is refused.
    pub fn manage_sql(&self, request: ManageSqlRequest) -> BoxFuture<'_, Result<Done, Status>> {
        Box::pin(self.sql.manage(request))
    }

    /// Removes this node from the cluster and waits until the removal is complete.
    ///
    /// # Errors
    /// When this node is the only member, or the removal times out. A second call keeps waiting.
    pub fn leave(&self) -> BoxFuture<'_, Result<Done, Status>> {
        Box::pin(self.changes.leave())
    }

    /// Completes when this node has been removed from its cluster.
    pub fn wait_gone(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.changes.wait_until_removed())
    }

    /// Lets the status page name `command` in place of `quorate`. JSON must not need to escape it.
    /// A second call has no effect.
    pub fn show_command(&self, command: String) {
        let _ = self.status.command.set(command);
    }

    /// Lets the status page show Kubernetes. `ask` returns the JSON that `quorate status` has about
    /// it. A second call has no effect.
    pub fn show_kubernetes(
        &self,
        ask: impl Fn() -> BoxFuture<'static, Option<String>> + Send + Sync + 'static,
    ) {
        let _ = self.status.kubernetes.set(Box::new(ask));
    }
}
