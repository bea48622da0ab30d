//! Certificates that are issued after a join: renewals for members, and certificates for clients.

use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use tonic::Status;

use super::signing_key::SigningKey;
use crate::ids::NodeId;
use crate::join::bootstrap;
use crate::join::identity_files::IdentityFiles;
use crate::node::context::NodeContext;
use crate::node::discovery::leader::Decider;
use crate::proto::admin::{ClientCertificate, ClientCertificateRequest};
use crate::proto::join::RenewRequest;
use crate::runtime;
use crate::tls::config::Credentials;
use crate::tls::validity::AUTHORITY_LIFE;
use crate::tls::{Authority, NodeSubject, PublicKey, Validity, name, request};

/// How often a node checks whether its certificate is due for renewal.
const RENEWAL_ROUND: Duration = Duration::from_secs(600);

/// Issues certificates here if the signing key is here, and otherwise at the leader.
pub(crate) struct Certificates {
    node: Arc<NodeContext>,
    signing_key: Arc<SigningKey>,
    files: IdentityFiles,
}

impl Certificates {
    pub(crate) fn new(
        node: Arc<NodeContext>,
        signing_key: Arc<SigningKey>,
        files: IdentityFiles,
    ) -> Self {
        Self {
            node,
            signing_key,
            files,
        }
    }

    fn authority(&self) -> Result<Authority, Status> {
        self.signing_key
            .get()
            .ok_or_else(|| Status::unavailable("this node does not hold the cluster's signing key"))
    }

    /// Signs a new certificate for a member, for the key that it was admitted with and no other.
    pub(crate) fn issue_again(&self, node: NodeId, csr: &[u8]) -> Result<Vec<u8>, Status> {
        let view = self.node.members.newest_view();
        let key = request::check(csr, view.cluster, node)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let member = view.members.get(&node);
        let member = member.ok_or_else(|| Status::permission_denied("not a member"))?;
        if member.key_hash != key.hash().0[..] {
            return Err(Status::permission_denied(
                "a renewed certificate is for the key that the node was admitted with",
            ));
        }
        let mut subject = NodeSubject::of_member(member, view.epoch, view.index);
        if self.signing_key.is_sent_to(node) {
            subject = subject.with_vote(view.index);
        }
        bootstrap::sign(&self.authority()?, &subject, key)
            .map_err(|error| Status::internal(error.to_string()))
    }

    /// Issues a certificate for a client of the etcd API, here or at the leader.
    ///
    /// # Errors
    /// When the request makes no sense, or no member can sign.
    pub(crate) async fn issue_for_client(
        &self,
        request: ClientCertificateRequest,
    ) -> Result<ClientCertificate, Status> {
        self.node.refuse_as_spare()?;
        if self.signing_key.get().is_some() {
            return self.issue_for_client_here(&request);
        }
        match self.node.leader.decider()? {
            Decider::Here => self.issue_for_client_here(&request),
            Decider::There(mut leader) => {
                let request = self.node.in_time(request);
                Ok(leader.issue_client_certificate(request).await?.into_inner())
            }
        }
    }

    /// Issues a certificate for a client with this node's copy of the signing key.
    pub(crate) fn issue_for_client_here(
        &self,
        request: &ClientCertificateRequest,
    ) -> Result<ClientCertificate, Status> {
        let name = &request.name;
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if name.is_empty() || name.len() > 63 || !name.bytes().all(plain) {
            return Err(Status::invalid_argument(
                "a client's name has 1 to 63 letters, digits, hyphens, dots and underscores",
            ));
        }
        let life = Duration::from_millis(request.ttl_ms);
        if life.is_zero() || life > AUTHORITY_LIFE {
            return Err(Status::invalid_argument(
                "a certificate is good for more than nothing, and for 20 years at most",
            ));
        }
        let key = PublicKey::from_spki(&request.public_key)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let authority = self.authority()?;
        let validity = Validity::starting(runtime::wall(), life);
        let certificate = authority.issue_client(name, key, bootstrap::serial(), validity);
        let certificate = certificate.map_err(|error| Status::internal(error.to_string()))?;
        tracing::info!(client = name, "a client's certificate was issued");
        let view = self.node.members.view();
        let trusted = view.trusted.iter().map(|ca| ca.to_vec().into());
        Ok(ClientCertificate {
            certificate: certificate.to_vec().into(),
            trusted_cas: trusted.collect(),
        })
    }

    /// Renews this node's certificate when a third of its life is left.
    pub(crate) async fn run(&self) {
        loop {
            self.renew_if_due().await;
            runtime::sleep(RENEWAL_ROUND).await;
        }
    }

    /// Renews this node's certificate when a third of its life is left, or when this node was
    /// demoted and its certificate still lets it vote.
    pub(crate) async fn renew_if_due(&self) {
        let tls = self.node.replica.peers().tls();
        let is_demoted =
            tls.may_vote() && self.signing_key.get().is_none() && !self.node.members.votes();
        if (is_demoted || tls.validity().needs_renewal(runtime::wall()))
            && let Err(error) = self.renew().await
        {
            tracing::warn!(
                error,
                "the node's certificate could not be renewed; it is tried again"
            );
        }
    }

    /// Gets a new certificate for the same key, with the addresses that the member table has now.
    /// Signed here if the key is here, and otherwise by the leader.
    pub(crate) async fn renew(&self) -> Result<(), String> {
        let tls = self.node.replica.peers().tls();
        let kept = self.files.read().map_err(|error| error.to_string())?;
        let kept = kept.ok_or("the node's identity is not on its disk")?;
        let (key, me) = (kept.credentials.key().clone(), self.node.identity());
        let csr = request::create(&key, me.cluster, me.node).map_err(|error| error.to_string())?;
        let certificate = match self.issue_again(me.node, &csr) {
            Ok(certificate) => certificate,
            Err(_) => self.ask_leader_to_renew(csr).await?,
        };
        let certificate = CertificateDer::from(certificate);
        let validity = Validity::of(&certificate).map_err(|error| error.to_string())?;
        // Clients refuse a certificate that is not valid yet, and the old one still is valid.
        if let Some(why) = validity.not_good_yet(runtime::wall()) {
            return Err(why);
        }
        let view = self.node.members.view();
        let issuer = name::issuer_among(&certificate, &view.trusted);
        let issuer = issuer.ok_or("no trusted CA has signed the new certificate")?;
        let credentials = Credentials::new(key, certificate, issuer.clone())
            .map_err(|error| error.to_string())?;
        self.files
            .keep_certificate(&credentials)
            .map_err(|error| error.to_string())?;
        tls.renew(credentials).map_err(|error| error.to_string())?;
        self.node.replica.peers().redial();
        tracing::info!("the node's certificate was renewed");
        Ok(())
    }

    async fn ask_leader_to_renew(&self, csr: Vec<u8>) -> Result<Vec<u8>, String> {
        let Ok(Decider::There(mut leader)) = self.node.leader.decider() else {
            return Err("no other node leads".to_owned());
        };
        let request = self.node.in_time(RenewRequest { csr: csr.into() });
        let reply = leader.renew(request).await;
        let reply = reply.map_err(|status| status.message().to_owned())?;
        Ok(reply.into_inner().certificate.to_vec())
    }
}
