//! The rustls configurations. Each is TLS 1.3 on the runtime's clock without resumption. They
//! differ in who has to authenticate.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::CertificateDer;
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, ServerConfig, WantsVerifier};

use super::TlsError;
use super::key::{KeyHash, PrivateKey};
use super::name::PeerIdentity;
use super::provider::{clock, crypto};
use super::validity::Validity;
use super::verifier::{ApiClientVerifier, PeerVerifier, PinnedVerifier};
use crate::membership::SharedView;

/// ALPN protocol between members.
pub const PEER_PROTOCOL: &[u8] = b"quorate-peer/1";

/// ALPN protocol of a member that forwards the requests of its clients.
pub const FORWARD_PROTOCOL: &[u8] = b"quorate-forward/1";

/// ALPN protocol for strangers that hold a join line.
pub const JOIN_PROTOCOL: &[u8] = b"quorate-join/1";

/// ALPN protocol for clients of the etcd API.
pub const HTTP2_PROTOCOL: &[u8] = b"h2";

/// A node's key, its certificate, and the certificate of the CA that issued it.
#[derive(Clone, Debug)]
pub struct Credentials {
    key: PrivateKey,
    certificate: CertificateDer<'static>,
    validity: Validity,
    authority: CertificateDer<'static>,
    /// The chain and key for handshakes. Shared, because every configuration would calculate the
    /// key pair again.
    shown: Arc<SingleCertAndKey>,
}

impl Credentials {
    /// Combines a key and its certificates.
    ///
    /// # Errors
    /// When the certificate is for another key.
    pub fn new(
        key: PrivateKey,
        certificate: CertificateDer<'static>,
        authority: CertificateDer<'static>,
    ) -> Result<Self, TlsError> {
        if PeerIdentity::from_certificate(&certificate)?.key != key.public() {
            return Err(TlsError::KeyMismatch);
        }
        // The chain includes the CA's certificate, in which a joiner finds the pinned key.
        let chain = vec![certificate.clone(), authority.clone()];
        let shown = CertifiedKey::new(chain, Arc::new(key.clone()));
        Ok(Self {
            key,
            validity: Validity::of(&certificate)?,
            certificate,
            authority,
            shown: Arc::new(shown.into()),
        })
    }

    /// The node's certificate.
    #[must_use]
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// The dates between which the certificate is valid.
    #[must_use]
    pub fn validity(&self) -> Validity {
        self.validity
    }

    /// The certificate of the CA that issued it.
    #[must_use]
    pub fn authority(&self) -> &CertificateDer<'static> {
        &self.authority
    }

    /// The node's key.
    #[must_use]
    pub fn key(&self) -> &PrivateKey {
        &self.key
    }

    fn shown(&self) -> Arc<SingleCertAndKey> {
        Arc::clone(&self.shown)
    }
}

/// Accepts members.
pub fn peer_server(
    credentials: &Credentials,
    view: SharedView,
) -> Result<Arc<ServerConfig>, TlsError> {
    let verifier = Arc::new(PeerVerifier::new(view, crypto()));
    server(
        credentials,
        Some(verifier),
        &[PEER_PROTOCOL, FORWARD_PROTOCOL],
    )
}

/// Dials members.
pub fn peer_client(
    credentials: &Credentials,
    view: SharedView,
) -> Result<Arc<ClientConfig>, TlsError> {
    let verifier = Arc::new(PeerVerifier::new(view, crypto()));
    let config = client_builder(verifier)?.with_client_cert_resolver(credentials.shown());
    Ok(finish_client(config, PEER_PROTOCOL))
}

/// Accepts strangers that want to join. They have no certificate yet, and reach only the join
/// service.
pub fn stranger_server(credentials: &Credentials) -> Result<Arc<ServerConfig>, TlsError> {
    server(credentials, None, &[JOIN_PROTOCOL])
}

/// Dials a member as a stranger. Trusts only CAs with these key hashes.
pub fn joiner_client(pins: Vec<KeyHash>) -> Result<Arc<ClientConfig>, TlsError> {
    let verifier = Arc::new(PinnedVerifier::new(pins, crypto()));
    let config = client_builder(verifier)?.with_no_client_auth();
    Ok(finish_client(config, JOIN_PROTOCOL))
}

/// Accepts clients of the etcd API, which must show a certificate of this cluster.
pub fn api_server(
    credentials: &Credentials,
    view: SharedView,
) -> Result<Arc<ServerConfig>, TlsError> {
    let verifier = Arc::new(ApiClientVerifier::new(view, crypto()));
    server(credentials, Some(verifier), &[HTTP2_PROTOCOL])
}

/// Dials the etcd API of a cluster whose CAs are `trusted`, with the key and certificates of a
/// client or node.
pub fn api_client(
    trusted: &[CertificateDer<'static>],
    chain: Vec<CertificateDer<'static>>,
    key: &PrivateKey,
) -> Result<Arc<ClientConfig>, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in trusted {
        roots.add(certificate.clone())?;
    }
    let builder =
        ClientConfig::builder_with_details(crypto(), clock()).with_protocol_versions(&[&TLS13])?;
    let config = builder
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key.to_pkcs8())?;
    Ok(finish_client(config, HTTP2_PROTOCOL))
}

fn server(
    credentials: &Credentials,
    clients: Option<Arc<dyn ClientCertVerifier>>,
    protocols: &[&[u8]],
) -> Result<Arc<ServerConfig>, TlsError> {
    let builder: ConfigBuilder<ServerConfig, WantsVerifier> =
        ServerConfig::builder_with_details(crypto(), clock()).with_protocol_versions(&[&TLS13])?;
    let builder = match clients {
        Some(verifier) => builder.with_client_cert_verifier(verifier),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(credentials.shown());
    config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.max_early_data_size = 0;
    Ok(Arc::new(config))
}

fn client_builder(
    verifier: Arc<dyn ServerCertVerifier>,
) -> Result<ConfigBuilder<ClientConfig, rustls::client::WantsClientCert>, TlsError> {
    let builder =
        ClientConfig::builder_with_details(crypto(), clock()).with_protocol_versions(&[&TLS13])?;
    // This is safe: each verifier runs the ordinary one and then rejects more.
    Ok(builder
        .dangerous()
        .with_custom_certificate_verifier(verifier))
}

fn finish_client(mut config: ClientConfig, protocol: &[u8]) -> Arc<ClientConfig> {
    config.alpn_protocols = vec![protocol.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_early_data = false;
    Arc::new(config)
}
