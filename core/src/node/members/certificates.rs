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
use crate::runtime::{self, fault_point};
use crate::tls::client_authority::server_hosts;
use crate::tls::client_port::ServerIdentity;
use crate::tls::config::Credentials;
use crate::tls::validity::NODE_LIFE;
use crate::tls::{ApiKey, ClientPort, NodeSubject, TlsError, Validity, name, request};

/// How often a node checks the dates of its certificates, unless its clock is set.
const RENEWAL_ROUND: Duration = Duration::from_secs(600);
/// The first pause after a renewal. It doubles while another renewal is due.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// The longest such pause. A renewal may wait for a clock, and clients wait for the renewal.
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// A failure is logged after so many attempts. The first ones after a start usually find no leader.
const QUIET_ATTEMPTS: u32 = 7;
/// How often the operator's file of trusted CAs is read while no client connects.
const RELOAD_ROUND: Duration = Duration::from_secs(2);

/// Why certificates are renewed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Due {
    /// Only their dates do not fit this node's clock.
    Dates,
    /// They have another CA, right to vote or host than the member view asks for.
    Content,
}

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
    pub(crate) async fn issue_again(
        &self,
        node: NodeId,
        asked: &RenewRequest,
    ) -> Result<RenewReply, Status> {
        // A node without the key does not ask the members for the time.
        self.signing_key.require()?;
        let now = self.signing_key.clocks.signing_time().await?;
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
        let dates = match node == self.node.identity().node {
            true => self.node.replica.peers().tls().validity().renewed(now),
            false => Validity::starting(now, NODE_LIFE),
        };
        let certificate = authority
            .issue_node_for(&subject, key, bootstrap::serial(), dates)
            .map_err(|error| Status::internal(error.to_string()))?;
        let mut reply = RenewReply {
            certificate: certificate.to_vec().into(),
            ..RenewReply::default()
        };
        if !asked.server_key.is_empty() {
            let (clients, serial) = (authority.clients(), bootstrap::serial());
            let issued = clients.issue_server(member, &asked.server_key, serial, now);
            reply.server_certificate = issued.map_err(invalid)?.to_vec().into();
        }
        Ok(reply)
    }

    /// Renews this node's certificates whenever that is due.
    pub(crate) async fn run(&self) {
        let mut views = self.node.replica.peers().shared_view().subscribe();
        let (mut failure, mut attempts) = (LastingFailure::default(), 0);
        loop {
            let (view, checked) = (Arc::clone(&views.borrow_and_update()), runtime::now());
            let Some(due) = self.due(&view) else {
                attempts = 0;
                tokio::select! {
                    biased;
                    _ = runtime::timeout(RENEWAL_ROUND, views.changed()) => {}
                    () = self.signing_key.clocks.set_since(checked) => {}
                }
                continue;
            };
            match self.renew_for(due).await {
                Ok(()) => drop(failure.ends()),
                Err(error) if attempts == QUIET_ATTEMPTS && failure.begins(&error) => {
                    tracing::warn!(
                        error,
                        "the node's certificate could not be renewed; it is tried again"
                    );
                }
                Err(_) => {}
            }
            runtime::sleep((BACKOFF_MIN * (1 << attempts)).min(BACKOFF_MAX)).await;
            attempts = (attempts + 1).min(QUIET_ATTEMPTS);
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
    fn due(&self, view: &MemberView) -> Option<Due> {
        let (tls, me) = (self.node.replica.peers().tls(), self.node.identity().node);
        let row = view.members.get(&me)?;
        let votes = view.voters().contains(&me);
        let has_wrong_right = match tls.may_vote() {
            true => !votes && self.signing_key.get().is_none(),
            false => votes,
        };
        let needs_server = self.needs_server_identity(view);
        let server = self.server.lock().clone().filter(|_| needs_server);
        let has_hosts = |own: &ServerIdentity| name::hosts(&own.certificate) == server_hosts(row);
        if has_wrong_right
            || !self.are_current(view)
            || needs_server && !server.as_ref().is_some_and(has_hosts)
        {
            return Some(Due::Content);
        }
        let server = server.and_then(|own| Validity::of(&own.certificate).ok());
        let mut dates = server.into_iter().chain([tls.validity()]);
        dates
            .any(|it| it.needs_renewal(runtime::wall()))
            .then_some(Due::Dates)
    }

    /// Renews this node's certificates if that is due. [`Self::run`] retries after an error.
    pub(crate) async fn renew_if_due(&self) {
        if let Some(due) = self.due(&self.node.members.view()) {
            let _ = self.renew_for(due).await;
        }
    }

    /// Gets new certificates, signed here if the key is here, and otherwise by the leader. The
    /// member's key stays, and the client port gets a new one.
    pub(crate) async fn renew(&self) -> Result<(), String> {
        self.renew_for(Due::Content).await
    }

    async fn renew_for(&self, due: Due) -> Result<(), String> {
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
        let reply = match self.issue_again(me.node, &asked).await {
            Ok(reply) => reply,
            Err(status) if self.node.replica.leads() => return Err(status.message().to_owned()),
            Err(_) => self.ask_leader_to_renew(asked).await?,
        };
        fault_point!("buggify/certificate.signed");
        let certificate = CertificateDer::from(reply.certificate.to_vec());
        self.check_dates(Validity::of(&certificate).map_err(text)?, due)?;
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

    /// Refuses a new certificate that would be no better than the old one.
    fn check_dates(&self, new: Validity, due: Due) -> Result<(), String> {
        let now = runtime::wall();
        match (due, new.not_good_yet(now)) {
            (Due::Content, _) if self.signing_key.clocks.behind().is_some() => Ok(()),
            // Clients refuse a certificate that is not valid yet, and the old one still is valid.
            (_, Some(why)) => Err(why),
            (Due::Dates, None) if new.needs_renewal(now) => {
                Err("this machine's clock is months ahead of the other members'".to_owned())
            }
            (_, None) => Ok(()),
        }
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
