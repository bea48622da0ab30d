//! A member's own certificates: one for the other members, and one for its client port. Both are
//! renewed together.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use tonic::Status;

use super::signing_key::SigningKey;
use crate::ids::NodeId;
use crate::join::bootstrap;
use crate::join::identity_files::IdentityFiles;
use crate::membership::MemberView;
use crate::node::context::NodeContext;
use crate::node::discovery::leader::Decider;
use crate::node::lasting_failure::LastingFailure;
use crate::proto::join::{RenewReply, RenewRequest};
use crate::runtime::{self, fault_point, limit};
use crate::tls::client_authority::server_hosts;
use crate::tls::client_port::ServerIdentity;
use crate::tls::config::Credentials;
use crate::tls::{ApiKey, ClientPort, NodeSubject, TlsError, Validity, name, request};

/// How often a node checks the dates of its certificates.
const RENEWAL_ROUND: Duration = Duration::from_secs(600);
/// The first pause after a renewal. It doubles while another renewal is due.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// The longest such pause.
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// How often the operator's file of trusted CAs is read while no client connects.
const RELOAD_ROUND: Duration = Duration::from_secs(2);

/// Renews certificates here if the signing key is here, and otherwise at the leader.
pub(crate) struct Certificates {
    node: Arc<NodeContext>,
    signing_key: Arc<SigningKey>,
    files: IdentityFiles,
    /// `None` if clients are served without TLS.
    client_port: Option<Arc<ClientPort>>,
    /// The cluster's certificate for the client port.
    server: Mutex<Option<ServerIdentity>>,
    /// Held during a renewal, so that an older certificate never replaces a newer one.
    renewing: tokio::sync::Mutex<()>,
}

impl Certificates {
    pub(crate) fn new(
        node: Arc<NodeContext>,
        signing_key: Arc<SigningKey>,
        files: IdentityFiles,
        client_port: Option<Arc<ClientPort>>,
    ) -> Self {
        // A lost or damaged file is replaced by a renewal.
        let view = node.members.view();
        let server = client_port
            .as_ref()
            .and_then(|_| files.server_identity(&view));
        Self {
            node,
            signing_key,
            files,
            client_port,
            server: Mutex::new(server),
            renewing: tokio::sync::Mutex::default(),
        }
    }

    /// The TLS configuration of the client port, if it has one.
    pub(crate) fn client_port(&self) -> Option<Arc<ClientPort>> {
        self.client_port.clone()
    }

    /// Signs new certificates for a member. Its certificate as a member is for the key that it was
    /// admitted with and no other.
    pub(crate) fn issue_again(
        &self,
        node: NodeId,
        asked: &RenewRequest,
    ) -> Result<RenewReply, Status> {
        let invalid = |error: TlsError| Status::invalid_argument(error.to_string());
        let view = self.node.members.newest_view();
        let key = request::check(&asked.csr, view.cluster, node).map_err(invalid)?;
        let member = view.members.get(&node);
        let member = member.ok_or_else(|| Status::permission_denied("not a member"))?;
        if member.key_hash != key.hash().0[..] {
            return Err(Status::permission_denied(
                "a renewed certificate is for the key that the node was admitted with",
            ));
        }
        let authority = self.signing_key.require()?;
        let mut subject = NodeSubject::of_member(member, view.epoch, view.index);
        // A standby that has the key, or is being sent the key, is about to vote.
        if self.signing_key.is_sent_to(node) || node == self.node.identity().node {
            subject = subject.with_vote(view.index);
        }
        let certificate = bootstrap::sign(&authority, &subject, key)
            .map_err(|error| Status::internal(error.to_string()))?;
        let mut reply = RenewReply {
            certificate: certificate.into(),
            ..RenewReply::default()
        };
        if !asked.server_key.is_empty() {
            let (clients, serial) = (authority.clients(), bootstrap::serial());
            let issued = clients.issue_server(member, &asked.server_key, serial, runtime::wall());
            reply.server_certificate = issued.map_err(invalid)?.to_vec().into();
        }
        Ok(reply)
    }

    /// Renews this node's certificates whenever that is due.
    pub(crate) async fn run(&self) {
        let mut views = self.node.replica.peers().shared_view().subscribe();
        let (mut failure, mut backoff) = (LastingFailure::default(), BACKOFF_MIN);
        loop {
            let view = Arc::clone(&views.borrow_and_update());
            if !self.is_due(&view) {
                backoff = BACKOFF_MIN;
                let round = limit!("limit/renewal.seconds", RENEWAL_ROUND.as_secs() as usize);
                let _ = runtime::timeout(Duration::from_secs(round as u64), views.changed()).await;
                continue;
            }
            match self.renew().await {
                Ok(()) => drop(failure.ends()),
                // The first attempts after a start usually find no leader yet.
                Err(error) if backoff == BACKOFF_MAX && failure.begins(&error) => {
                    tracing::warn!(
                        error,
                        "the node's certificate could not be renewed; it is tried again"
                    );
                }
                Err(_) => {}
            }
            runtime::sleep(backoff).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    /// Keeps the client port in step with the member view and with the operator's files.
    pub(crate) async fn keep_client_port(&self) {
        let Some(port) = &self.client_port else {
            return;
        };
        let mut views = self.node.replica.peers().shared_view().subscribe();
        let round = if port.trusts_file() {
            RELOAD_ROUND
        } else {
            RENEWAL_ROUND
        };
        loop {
            self.update_client_port();
            if runtime::timeout(round, views.changed()).await.is_err() {
                port.reload();
            }
        }
    }

    fn update_client_port(&self) {
        // The view is read under the lock, so that an older view never replaces a newer one.
        let server = self.server.lock();
        if let Some(port) = &self.client_port
            && let Err(error) = port.follow(&self.node.members.view(), server.as_ref())
        {
            tracing::error!(%error, "the client port cannot use the cluster's certificates");
        }
    }

    /// Whether the client port shows a certificate of the cluster.
    fn needs_server_identity(&self, view: &MemberView) -> bool {
        let row = view.members.get(&self.node.identity().node);
        let mut port = self.client_port.iter();
        port.any(|port| port.needs_identity()) && row.is_some_and(|row| !row.spare_only)
    }

    /// Whether the CAs that sign in `view` have issued all certificates of this node.
    pub(crate) fn are_current(&self, view: &MemberView) -> bool {
        let Some(cas) = &view.keys.current else {
            return true;
        };
        let clients = [CertificateDer::from(cas.clients.to_vec())];
        let is_current =
            |own: &ServerIdentity| name::issuer_among(&own.certificate, &clients).is_some();
        self.node.replica.peers().tls().issuer()[..] == cas.members[..]
            && (!self.needs_server_identity(view)
                || self.server.lock().as_ref().is_some_and(is_current))
    }

    /// A renewal is due when a third of a certificate's life is left, after a rotation, when the
    /// right to vote does not match the role, and when the client addresses have changed.
    fn is_due(&self, view: &MemberView) -> bool {
        let (tls, me) = (self.node.replica.peers().tls(), self.node.identity().node);
        let Some(row) = view.members.get(&me) else {
            return false;
        };
        let votes = view.voters().contains(&me);
        let has_wrong_right = match tls.may_vote() {
            true => !votes && self.signing_key.get().is_none(),
            false => votes,
        };
        let now = runtime::wall();
        let is_good = |own: &ServerIdentity| {
            name::hosts(&own.certificate) == server_hosts(row)
                && Validity::of(&own.certificate).is_ok_and(|dates| !dates.needs_renewal(now))
        };
        has_wrong_right
            || tls.validity().needs_renewal(now)
            || !self.are_current(view)
            || self.needs_server_identity(view) && !self.server.lock().as_ref().is_some_and(is_good)
    }

    /// Renews this node's certificates if that is due. [`Self::run`] retries after an error.
    pub(crate) async fn renew_if_due(&self) {
        if self.is_due(&self.node.members.view()) {
            let _ = self.renew().await;
        }
    }

    /// Gets new certificates, signed here if the key is here, and otherwise by the leader. The
    /// member's key stays, and the client port gets a new one.
    pub(crate) async fn renew(&self) -> Result<(), String> {
        let _one_at_a_time = self.renewing.lock().await;
        let text = |error: TlsError| error.to_string();
        let tls = self.node.replica.peers().tls();
        let me = self.node.identity();
        let needs_server = self.needs_server_identity(&self.node.members.view());
        let server_key = needs_server
            .then(ApiKey::generate)
            .transpose()
            .map_err(text)?;
        let asked = RenewRequest {
            csr: request::create(&tls.key(), me.cluster, me.node)
                .map_err(text)?
                .into(),
            server_key: server_key
                .as_ref()
                .map_or_else(Vec::new, ApiKey::spki)
                .into(),
        };
        let reply = match self.issue_again(me.node, &asked) {
            Ok(reply) => reply,
            Err(_) => self.ask_leader_to_renew(asked).await?,
        };
        fault_point!("buggify/certificate.signed");
        let certificate = CertificateDer::from(reply.certificate.to_vec());
        // Clients refuse a certificate that is not valid yet, and the old one still is valid.
        if let Some(why) = Validity::of(&certificate)
            .map_err(text)?
            .not_good_yet(runtime::wall())
        {
            return Err(why);
        }
        let view = self.node.members.view();
        let issuer = name::issuer_among(&certificate, &view.trusted);
        let issuer = issuer.ok_or("no trusted CA has signed the new certificate")?;
        let credentials = Credentials::new(tls.key(), certificate, issuer.clone()).map_err(text)?;
        let kept = self.files.keep_certificate(&credentials);
        kept.map_err(|error| error.to_string())?;
        tls.renew(credentials).map_err(text)?;
        self.node.replica.peers().redial();
        if let Some(key) = server_key {
            let certificate = CertificateDer::from(reply.server_certificate.to_vec());
            let server = ServerIdentity { key, certificate };
            let kept = self.files.keep_server_identity(&server);
            kept.map_err(|error| error.to_string())?;
            *self.server.lock() = Some(server);
            self.update_client_port();
        }
        tracing::info!("the node's certificate was renewed");
        fault_point!("buggify/certificate.kept");
        Ok(())
    }

    async fn ask_leader_to_renew(&self, asked: RenewRequest) -> Result<RenewReply, String> {
        let Ok(Decider::There(mut leader)) = self.node.leader.decider() else {
            return Err("no other node leads".to_owned());
        };
        let reply = leader.renew(self.node.in_time(asked)).await;
        Ok(reply
            .map_err(|status| status.message().to_owned())?
            .into_inner())
    }
}
