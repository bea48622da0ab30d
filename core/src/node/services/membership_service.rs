//! The service between members beside Raft: relayed joins, the signing key, new certificates.

use std::sync::Arc;

use tonic::Status;

use crate::ids::NodeId;
use crate::join::service::{Gate, decide_relayed};
use crate::node::handle::NodeHandle;
use crate::node::members::fencing;
use crate::node::sql::Unsent;
use crate::proto::admin::{
    ClientCertificate, ClientCertificateRequest, Done, RemoveNodeRequest, StatusReply,
    StatusRequest,
};
use crate::proto::join::{
    Described, Description, FenceReply, FenceRequest, MemberView, ProbeRequest, ProbeResponse,
    RelayedSubmit, RenewReply, RenewRequest, SignerHandOver, SignerTaken, SubmitReply, ViewTaken,
};
use crate::raft::rollback::incarnations::Check;
use crate::raft::rpc::server::sender;
use crate::runtime::{fails, fault_point};
use crate::tls::handshake::Peer;
use crate::tls::{ApiKey, Authority, ClientAuthority, PrivateKey};
use crate::transport::Holder;
use crate::transport::grpc::{Call, Served, Service, unknown_method};

/// The service of one node.
pub(crate) struct MembershipService {
    node: Arc<NodeHandle>,
    /// A member may relay more requests to join than its own gate would let through.
    relayed: Gate,
}

impl MembershipService {
    pub(crate) fn new(node: Arc<NodeHandle>) -> Self {
        let relayed = Gate::default();
        Self { node, relayed }
    }

    /// Only a leader has a status of its own.
    fn refuse_unless_leading(&self) -> Result<(), Status> {
        match self.node.status.latest() {
            Some(_) => Ok(()),
            None => Err(Status::unavailable("this node does not lead")),
        }
    }

    /// Keeps a signing key, if it belongs to a CA that the cluster trusts. Returns whether the key
    /// is new here.
    async fn take_signing_key(&self, offered: &SignerHandOver) -> Result<bool, Status> {
        let seed = <[u8; 32]>::try_from(&offered.seed[..])
            .map_err(|_| Status::invalid_argument("a signing key has 32 bytes"))?;
        let view = self.node.context.members.newest_view();
        let mut named = view.keys.authorities();
        let cas = named.find(|cas| cas.members == offered.certificate);
        let cas = cas.ok_or_else(|| {
            Status::permission_denied("the cluster does not trust this authority")
        })?;
        let clients = ApiKey::from_pkcs8(&offered.client_key)
            .and_then(|key| ClientAuthority::open(view.cluster, key, cas.clients.to_vec().into()));
        let authority = clients.and_then(|clients| {
            let key = PrivateKey::from_seed(seed);
            Authority::open(view.cluster, key, cas.members.to_vec().into(), clients)
        });
        let authority = authority.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let is_new = self.node.signing_key.find(cas).is_none();
        if is_new && cas.generation == view.keys.generation() {
            // A member with the key may be promoted at once, and then has to be able to lead.
            let renewed = self.node.certificates.renew().await;
            renewed.map_err(|error| {
                Status::unavailable(format!("there is no certificate for a voter: {error}"))
            })?;
            // The new certificate lacks the right to vote if the leader has cancelled this call
            // meanwhile.
            if !self.node.context.replica.peers().tls().may_vote() {
                return Err(Status::unavailable("the new certificate is not a voter's"));
            }
        }
        let kept = self.node.signing_key.keep(authority);
        kept.map_err(|error| Status::unavailable(format!("the key cannot be kept: {error}")))?;
        Ok(is_new)
    }
}

impl Service for MembershipService {
    fn call<'a>(&'a self, path: &'a str, peer: &'a Peer, call: Call<'a>) -> Served<'a> {
        Box::pin(async move {
            let from = sender(peer)?;
            match path {
                "/quorate.join.v1.Membership/Relay" => call.unary(|it| self.relay(from, it)).await,
                "/quorate.join.v1.Membership/Renew" => call.unary(|it| self.renew(from, it)).await,
                "/quorate.join.v1.Membership/Show" => call.unary(|it| self.show(it)).await,
                "/quorate.join.v1.Membership/Status" => call.unary(|it| self.status(it)).await,
                "/quorate.join.v1.Membership/Remove" => call.unary(|it| self.remove(it)).await,
                "/quorate.join.v1.Membership/IssueClientCertificate" => {
                    call.unary(|it| self.issue_client_certificate(it)).await
                }
                "/quorate.join.v1.Membership/Describe" => {
                    call.unary(|it| self.describe(from, it)).await
                }
                "/quorate.join.v1.Membership/Sql" => {
                    let (sql, mut unsent) = (&self.node.sql, Unsent::default());
                    let place = &mut unsent;
                    let response = call
                        .unary(|it| async move { Ok(sql.serve_member(it, place).await) })
                        .await?;
                    Ok(unsent.attach(response))
                }
                "/quorate.join.v1.Membership/Fence" => call.unary(|it| self.fence(from, it)).await,
                "/quorate.join.v1.Membership/Probe" => call.unary(|it| self.probe(from, it)).await,
                "/quorate.join.v1.Membership/HandOverSigner" => {
                    call.unary(|it| self.hand_over_signer(from, it)).await
                }
                "/quorate.join.v1.Membership/Enroll"
                | "/quorate.join.v1.Membership/Progress"
                | "/quorate.join.v1.Membership/Certify"
                | "/quorate.join.v1.Membership/ShareSecrets"
                | "/quorate.join.v1.Membership/ClaimAddress"
                | "/quorate.join.v1.Membership/Programs" => {
                    let service = self.node.kubernetes()?;
                    service.call(path, peer, call).await
                }
                _ => Err(unknown_method(path)),
            }
        })
    }
}

impl MembershipService {
    async fn relay(&self, from: NodeId, relayed: RelayedSubmit) -> Result<SubmitReply, Status> {
        self.relayed
            .pass(&Holder::Member(from), crate::runtime::now())?;
        Ok(decide_relayed(&*self.node.admission, relayed).await)
    }

    async fn renew(&self, from: NodeId, request: RenewRequest) -> Result<RenewReply, Status> {
        self.node.certificates.issue_again(from, &request).await
    }

    async fn show(&self, request: MemberView) -> Result<ViewTaken, Status> {
        let view = crate::membership::MemberView::from_message(request)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        if fails!("buggify/view.not-taken") {
            return Err(Status::unavailable("as the run asks for"));
        }
        self.node.context.members.take(view);
        fault_point!("buggify/view.taken");
        Ok(ViewTaken {
            holds_log: self.node.role.may_hold_log(),
        })
    }

    async fn status(&self, _: StatusRequest) -> Result<StatusReply, Status> {
        // A node that has just stopped leading must not forward the request, which could loop.
        let status = self.node.status.latest_reply();
        status.ok_or_else(|| Status::unavailable("this node does not lead"))
    }

    async fn remove(&self, request: RemoveNodeRequest) -> Result<Done, Status> {
        self.refuse_unless_leading()?;
        self.node.changes.remove_here(request).await
    }

    async fn issue_client_certificate(
        &self,
        request: ClientCertificateRequest,
    ) -> Result<ClientCertificate, Status> {
        self.node.client_certificates.issue_here(request).await
    }

    async fn describe(&self, from: NodeId, request: Description) -> Result<Described, Status> {
        self.refuse_unless_leading()?;
        self.node
            .replica()
            .peers()
            .check_incarnation(from, request.incarnation, Check::Always)
            .await?;
        let described = self.node.changes.describe_here(from, request);
        described.await?;
        Ok(Described {})
    }

    async fn fence(&self, from: NodeId, request: FenceRequest) -> Result<FenceReply, Status> {
        let (replica, members) = (self.node.replica(), &self.node.context.members);
        let status = self
            .node
            .status
            .latest()
            .ok_or_else(|| Status::unavailable("this node does not lead"))?;
        replica
            .peers()
            .check_incarnation(from, request.incarnation, Check::Always)
            .await?;
        let write = self.node.changes.change_row(from, |row| row);
        fencing::give(replica, members, &status, (from, request), write).await
    }

    async fn probe(&self, from: NodeId, request: ProbeRequest) -> Result<ProbeResponse, Status> {
        self.node
            .replica()
            .peers()
            .check_incarnation(from, request.incarnation, Check::IfNew)
            .await?;
        let leader = &self.node.context.leader;
        Ok(leader.respond(from, &request))
    }

    async fn hand_over_signer(
        &self,
        from: NodeId,
        request: SignerHandOver,
    ) -> Result<SignerTaken, Status> {
        if self.take_signing_key(&request).await? {
            let from = self.node.replica().peers().name(from);
            tracing::info!(from, "the cluster's signing key was taken over");
        }
        Ok(SignerTaken {})
    }
}
