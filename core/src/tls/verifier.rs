//! The certificate verifiers for rustls. The ordinary verifiers check chains, dates, names and
//! signatures. The verifiers here wrap them and reject more peers. They accept more dates, so
//! that a wrong clock keeps no member out of Raft: see [`verify_node`] and [`ACCEPTED_EARLY`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError,
    PeerIncompatible, RootCertStore, SignatureScheme,
};

use super::key::KeyHash;
use super::name::{self, ANY_MEMBER, PeerIdentity, is_node_dns, node_dns, parse, public_key};
use super::peer::{Standing, judge};
use super::signature_cache::ed25519_once;
use crate::membership::{MemberView, SharedView};

/// A client's certificate is accepted this long before it is valid. A day covers a clock that was
/// set to the wrong time zone.
const ACCEPTED_EARLY: Duration = Duration::from_secs(24 * 3_600);

/// Verifies nodes, on both sides of a connection between two of them.
#[derive(Debug)]
pub struct PeerVerifier {
    view: SharedView,
    crypto: Arc<CryptoProvider>,
    /// Verifies certificates with the signature cache.
    issued: Arc<CryptoProvider>,
}

/// Verifies the certificates that the cluster has issued for clients of the etcd API.
#[derive(Debug)]
pub struct ApiClientVerifier {
    chains: Arc<dyn ClientCertVerifier>,
    /// The serial numbers of revoked certificates.
    revoked: BTreeSet<Vec<u8>>,
    crypto: Arc<CryptoProvider>,
}

/// Verifies the member that a joiner connects to. The joiner knows only the hash of the CA's public
/// key, and the cluster's id.
///
/// The only trusted root is the certificate *of the pinned key*, taken from the server's chain. The
/// ordinary verifier does the rest. It would not be enough to find the pinned key somewhere in the
/// chain: the CA's certificate is public, and any server can append it.
#[derive(Debug)]
pub struct PinnedVerifier {
    pins: Vec<KeyHash>,
    crypto: Arc<CryptoProvider>,
}

impl PeerVerifier {
    /// Judges each handshake by the newest view.
    #[must_use]
    pub fn new(view: SharedView, crypto: Arc<CryptoProvider>) -> Self {
        let issued = CryptoProvider {
            signature_verification_algorithms: ed25519_once(),
            ..CryptoProvider::clone(&crypto)
        };
        Self {
            view,
            crypto,
            issued: Arc::new(issued),
        }
    }
}

/// Verifies at `now`, or at the certificate's beginning if that is at most `early` later.
fn now_or_soon<T>(
    now: UnixTime,
    early: Duration,
    verify: impl Fn(UnixTime) -> Result<T, Error>,
) -> Result<T, Error> {
    let latest = now.as_secs().saturating_add(early.as_secs());
    match verify(now) {
        Err(Error::InvalidCertificate(CertificateError::NotValidYetContext {
            not_before, ..
        })) if not_before.as_secs() <= latest => verify(not_before),
        verdict => verdict,
    }
}

/// Verifies a node's certificate with `verify`, and then judges the node by the view.
///
/// A certificate that is not valid yet is accepted. The CA has signed it already, so one of two
/// clocks is wrong, and no right of a node depends on that date.
///
/// A certificate that has merely expired is accepted if its key is in the member table. Otherwise a
/// member that was switched off for months could never ask for a new one. Removal does not rely on
/// expiry, because it deletes the key from the table.
fn verify_node<T>(
    view: &MemberView,
    end_entity: &CertificateDer<'_>,
    now: UnixTime,
    verify: impl Fn(UnixTime) -> Result<T, Error>,
) -> Result<(T, PeerIdentity), Error> {
    let identity = PeerIdentity::from_certificate(end_entity);
    let is_member = |identity: &PeerIdentity| judge(view, identity) == Ok(Standing::Member);
    let verified =
        match now_or_soon(now, Duration::MAX, &verify) {
            Err(Error::InvalidCertificate(CertificateError::ExpiredContext {
                not_after, ..
            })) if identity.as_ref().is_ok_and(is_member) => verify(not_after)?,
            verdict => verdict?,
        };
    let identity = identity.map_err(other)?;
    judge(view, &identity).map_err(other)?;
    Ok((verified, identity))
}

/// The store of these trusted CAs.
pub(super) fn roots(trusted: &[CertificateDer<'static>]) -> Result<Arc<RootCertStore>, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in trusted {
        roots.add(certificate.clone())?;
    }
    Ok(Arc::new(roots))
}

/// A rejection with a reason for the log. The other side sees an alert without the reason.
fn other(error: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(error))))
}

/// The part of both traits that is the same for all verifiers.
macro_rules! tls13_signatures {
    ($($path:tt)+) => {
        fn verify_tls12_signature(
            &self,
            _message: &[u8],
            _certificate: &CertificateDer<'_>,
            _signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(Error::PeerIncompatible(PeerIncompatible::Tls12NotOffered))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &self.$($path)+.signature_verification_algorithms;
            verify_tls13_signature(message, certificate, signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.$($path)+.signature_verification_algorithms.supported_schemes()
        }
    };
}

impl ClientCertVerifier for PeerVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let view = self.view.get();
        let verifier = WebPkiClientVerifier::builder_with_provider(
            roots(&view.trusted)?,
            Arc::clone(&self.issued),
        )
        .build()
        .map_err(other)?;
        let (verified, _) = verify_node(&view, end_entity, now, |at| {
            verifier.verify_client_cert(end_entity, intermediates, at)
        })?;
        Ok(verified)
    }

    tls13_signatures!(crypto);
}

impl ServerCertVerifier for PeerVerifier {
    /// `server_name` is the name of the dialed node, so that another member at a reused address is
    /// rejected.
    ///
    /// The URI says who the owner is, and has to match too. [`ANY_MEMBER`] stands for that owner.
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let view = self.view.get();
        let verifier = WebPkiServerVerifier::builder_with_provider(
            roots(&view.trusted)?,
            Arc::clone(&self.issued),
        )
        .build()
        .map_err(other)?;
        let mut server_name = server_name.clone();
        if server_name.to_str() == ANY_MEMBER {
            let owner = PeerIdentity::from_certificate(end_entity).map_err(other)?;
            server_name = name::server_name(&node_dns(owner.cluster, owner.node));
        }
        let (verified, identity) = verify_node(&view, end_entity, now, |at| {
            verifier.verify_server_cert(end_entity, intermediates, &server_name, ocsp_response, at)
        })?;
        if is_node_dns(&server_name, identity.cluster, identity.node) {
            Ok(verified)
        } else {
            Err(Error::InvalidCertificate(CertificateError::NotValidForName))
        }
    }

    tls13_signatures!(crypto);
}

impl ApiClientVerifier {
    /// Accepts the clients of `cas`, except those with the `revoked` serial numbers.
    ///
    /// # Errors
    /// When there is no CA, or one cannot be read.
    pub fn new(
        cas: &[CertificateDer<'static>],
        revoked: &[&[u8]],
        crypto: Arc<CryptoProvider>,
    ) -> Result<Self, Error> {
        let chains = WebPkiClientVerifier::builder_with_provider(roots(cas)?, Arc::clone(&crypto));
        Ok(Self {
            chains: chains.build().map_err(other)?,
            revoked: revoked.iter().map(|serial| serial.to_vec()).collect(),
            crypto,
        })
    }
}

impl ClientCertVerifier for ApiClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = now_or_soon(now, ACCEPTED_EARLY, |at| {
            self.chains
                .verify_client_cert(end_entity, intermediates, at)
        })?;
        if self
            .revoked
            .contains(parse(end_entity).map_err(other)?.raw_serial())
        {
            return Err(CertificateError::Revoked.into());
        }
        Ok(verified)
    }

    tls13_signatures!(crypto);
}

/// The server shows no certificate of a pinned key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the server belongs to another cluster, or there is a man in the middle: it shows no certificate of the CA that the join line names. A line from before `rotate-ca` fails in this way too: make a new one with `add-node`"
)]
pub struct PinNotShown;

impl PinnedVerifier {
    /// Trusts the CAs with these key hashes.
    #[must_use]
    pub fn new(pins: Vec<KeyHash>, crypto: Arc<CryptoProvider>) -> Self {
        Self { pins, crypto }
    }
}

impl ServerCertVerifier for PinnedVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_pinned = |certificate: &&CertificateDer<'_>| {
            public_key(certificate).is_ok_and(|key| self.pins.contains(&key.hash()))
        };
        let pinned: Vec<CertificateDer<'static>> = intermediates
            .iter()
            .filter(is_pinned)
            .map(|certificate| certificate.clone().into_owned())
            .collect();
        if pinned.is_empty() {
            return Err(other(PinNotShown));
        }
        WebPkiServerVerifier::builder_with_provider(roots(&pinned)?, Arc::clone(&self.crypto))
            .build()
            .map_err(other)?
            .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    tls13_signatures!(crypto);
}
