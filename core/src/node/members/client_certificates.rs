//! The certificates of clients of the etcd API: issued, listed and revoked through the log.

use std::sync::Arc;
use std::time::Duration;

use tonic::Status;

use super::admission::{change_keys, refusal, wait_for_first_command};
use super::signing_key::SigningKey;
use crate::join::bootstrap;
use crate::node::context::NodeContext;
use crate::node::discovery::leader::Decider;
use crate::proto::admin::{
    ClientCertificate, ClientCertificateEntry, ClientCertificateRequest, Done,
};
use crate::proto::store::IssuedCertificate;
use crate::proto::store::key_change::Change;
use crate::runtime;
use crate::tls::Validity;
use crate::tls::validity::AUTHORITY_LIFE;

/// The limit of X.509 for a common name.
const LONGEST_NAME: usize = 64;

/// Issues certificates here if the signing key is here, and otherwise at the leader.
pub(crate) struct ClientCertificates {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) signing_key: Arc<SigningKey>,
}

impl ClientCertificates {
    /// Issues a certificate, here or at the leader.
    ///
    /// # Errors
    /// When the request makes no sense, no member can sign, or the cluster does not list the
    /// certificate.
    pub(crate) async fn issue(
        &self,
        request: ClientCertificateRequest,
    ) -> Result<ClientCertificate, Status> {
        self.node.refuse_as_spare()?;
        if self.signing_key.get().is_some() {
            return self.issue_here(request).await;
        }
        match self.node.leader.decider()? {
            Decider::Here => self.issue_here(request).await,
            Decider::There(mut leader) => {
                let request = self.node.in_time(request);
                Ok(leader.issue_client_certificate(request).await?.into_inner())
            }
        }
    }

    /// Issues a certificate with this node's copy of the signing key. The certificate leaves this
    /// node only after the cluster has listed it, so each one can be revoked.
    pub(crate) async fn issue_here(
        &self,
        request: ClientCertificateRequest,
    ) -> Result<ClientCertificate, Status> {
        let name = request.name;
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:@+".contains(&byte);
        if name.is_empty() || name.len() > LONGEST_NAME || !name.bytes().all(plain) {
            return Err(Status::invalid_argument(
                "a client's name has 1 to 64 letters, digits and characters of -._:@+",
            ));
        }
        let life = Duration::from_millis(request.ttl_ms);
        if life.is_zero() || life > AUTHORITY_LIFE {
            return Err(Status::invalid_argument(
                "a certificate is good for more than nothing, and for 20 years at most",
            ));
        }
        wait_for_first_command(&self.node).await;
        let now = self.signing_key.clocks.signing_time().await?;
        // Read before the key. The cluster rejects the generation if a rotation comes in between.
        let generation = self.node.members.newest_view().keys.generation();
        let authority = self.signing_key.require()?;
        let authority = authority.clients();
        let serial = bootstrap::serial();
        let validity = Validity::starting(now, life);
        let certificate = authority.issue_client(&name, &request.public_key, serial, validity);
        let certificate =
            certificate.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let issued = IssuedCertificate {
            serial: serial.bytes().to_vec().into(),
            name: name.clone(),
            expires_at_ms: validity.not_after.millis(),
            generation,
            revoked: false,
        };
        let serial = issued.serial_text();
        let listed = change_keys(&self.node, Change::Issue(issued), now).await;
        listed.map_err(refusal)?;
        tracing::info!(client = name, serial, "a client's certificate was issued");
        Ok(ClientCertificate {
            certificate: certificate.to_vec().into(),
            trusted_cas: vec![authority.certificate().to_vec().into()],
        })
    }

    /// The certificates of the CAs that are trusted, the oldest first.
    ///
    /// # Errors
    /// When no quorum confirms that this node's list is current.
    pub(crate) async fn list(&self) -> Result<Vec<ClientCertificateEntry>, Status> {
        self.node.refuse_as_spare()?;
        self.node.catch_up().await?;
        let roster = self.node.members.roster();
        let roster = roster.map_err(|error| Status::unavailable(error.to_string()))?;
        let keys = roster.and_then(|roster| roster.cluster?.keys);
        let keys = keys.unwrap_or_default();
        let entry = |issued: &IssuedCertificate| ClientCertificateEntry {
            serial: issued.serial_text(),
            name: issued.name.clone(),
            expires_at_ms: issued.expires_at_ms,
            state: match issued.revoked {
                true => "revoked",
                false if issued.expires_at_ms < runtime::wall().millis() => "expired",
                false if issued.generation != keys.generation() => "old-ca",
                false => "valid",
            }
            .to_owned(),
        };
        Ok(keys.issued.iter().map(entry).collect())
    }

    /// Revokes the certificate with the serial number `typed`, or all with that name.
    ///
    /// # Errors
    /// When there is none, or the cluster does not respond.
    pub(crate) async fn revoke(&self, typed: String) -> Result<Done, Status> {
        self.node.refuse_as_spare()?;
        let text = format!("{typed} is revoked: every node refuses it and ends its connections");
        let revoked = change_keys(&self.node, Change::Revoke(typed), runtime::wall()).await;
        revoked.map_err(refusal)?;
        Ok(Done { text })
    }
}
