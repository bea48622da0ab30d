//! The service between members beside Raft: relayed joins, the signing key, new certificates.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use tonic::{Request, Response, Status};

use crate::join::service::decide_relayed;
use crate::node::handle::NodeHandle;
use crate::proto::admin::{
    ClientCertificate, ClientCertificateRequest, Done, RemoveNodeRequest, StatusReply,
    StatusRequest,
};
use crate::proto::join::membership_server::Membership;
use crate::proto::join::{
    Described, Description, MemberView, ProbeRequest, ProbeResponse, RelayedSubmit, RenewReply,
    RenewRequest, SignerHandOver, SignerTaken, SubmitReply, ViewTaken,
};
use crate::raft::rpc_server::sender;
use crate::runtime::{fails, fault_point};
use crate::tls::{Authority, PrivateKey};

/// The service of one node.
pub(crate) struct MembershipService {
    node: Arc<NodeHandle>,
}

impl MembershipService {
    pub(crate) fn new(node: Arc<NodeHandle>) -> Self {
        Self { node }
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
        let certificate = CertificateDer::from(offered.certificate.to_vec());
        let view = self.node.context.members.view();
        if !view.trusted.contains(&certificate) {
            return Err(Status::permission_denied(
                "the cluster does not trust this authority",
            ));
        }
        let authority = Authority::open(view.cluster, PrivateKey::from_seed(seed), certificate)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let is_new = self.node.signing_key.get().is_none();
        if is_new {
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

#[tonic::async_trait]
impl Membership for MembershipService {
    async fn relay(
        &self,
        request: Request<RelayedSubmit>,
    ) -> Result<Response<SubmitReply>, Status> {
        let relayed = request.into_inner();
        let reply = decide_relayed(&*self.node.admission, relayed).await;
        Ok(Response::new(reply))
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<RenewReply>, Status> {
        let from = sender(&request)?;
        let csr = &request.get_ref().csr;
        let certificate = self.node.certificates.issue_again(from, csr)?;
        Ok(Response::new(RenewReply {
            certificate: certificate.into(),
        }))
    }

    async fn show(&self, request: Request<MemberView>) -> Result<Response<ViewTaken>, Status> {
        let view = crate::membership::MemberView::from_message(request.into_inner())
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        if fails!("buggify/view.not-taken") {
            return Err(Status::unavailable("as the run asks for"));
        }
        self.node.context.members.take(view);
        fault_point!("buggify/view.taken");
        Ok(Response::new(ViewTaken {
            holds_log: self.node.role.may_hold_log(),
        }))
    }

    async fn status(
        &self,
        _request: Request<StatusRequest>,
    ) -> Result<Response<StatusReply>, Status> {
        // A node that has just stopped leading must not forward the request, which could loop.
        let status = self.node.status.latest_reply();
        let status = status.ok_or_else(|| Status::unavailable("this node does not lead"))?;
        Ok(Response::new(status))
    }

    async fn remove(&self, request: Request<RemoveNodeRequest>) -> Result<Response<Done>, Status> {
        self.refuse_unless_leading()?;
        let removed = self.node.changes.remove_here(request.into_inner()).await;
        removed.map(Response::new)
    }

    async fn issue_client_certificate(
        &self,
        request: Request<ClientCertificateRequest>,
    ) -> Result<Response<ClientCertificate>, Status> {
        self.node
            .certificates
            .issue_for_client_here(request.get_ref())
            .map(Response::new)
    }

    async fn describe(&self, request: Request<Description>) -> Result<Response<Described>, Status> {
        let from = sender(&request)?;
        self.refuse_unless_leading()?;
        let described = self.node.changes.describe_here(from, request.into_inner());
        described.await?;
        Ok(Response::new(Described {}))
    }

    async fn probe(
        &self,
        request: Request<ProbeRequest>,
    ) -> Result<Response<ProbeResponse>, Status> {
        let (from, leader) = (sender(&request)?, &self.node.context.leader);
        Ok(Response::new(leader.respond(from, request.get_ref())))
    }

    async fn hand_over_signer(
        &self,
        request: Request<SignerHandOver>,
    ) -> Result<Response<SignerTaken>, Status> {
        let from = sender(&request)?;
        if self.take_signing_key(request.get_ref()).await? {
            let from = self.node.replica().peers().name(from);
            tracing::info!(from, "the cluster's signing key was taken over");
        }
        Ok(Response::new(SignerTaken {}))
    }
}
