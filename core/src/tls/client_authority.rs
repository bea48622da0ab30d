//! The CA of the client port, and the keys on both sides of that port.
//!
//! Many clients cannot verify Ed25519, among them gRPC for Python and Java. So this CA and all its
//! certificates use ECDSA with P-256. They carry the key identifiers that strict verifiers require.
//!
//! ECDSA draws from the operating system, and its signatures vary in length. A simulation has to
//! repeat, so it uses Ed25519 here too.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair,
    PKCS_ECDSA_P256_SHA256, PKCS_ED25519, PublicKeyData, SanType, SubjectPublicKeyInfo,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::authority::{Serial, authority_parameters, common_name, end_entity};
use super::key::{KeyHash, PrivateKey};
use super::name::{client_uri, parse};
use super::validity::{NODE_LIFE, Validity};
use super::{TlsError, request};
use crate::ids::{ClusterId, NodeId};
use crate::membership::address::is_reserved;
use crate::membership::{Address, addresses};
use crate::proto::store::Member;
use crate::runtime::{self, WallTime};

const MALFORMED_KEY: TlsError = TlsError::Malformed { what: "P-256 key" };

/// A private key for the client port: of its CA, a node or a client. It is never printed.
#[derive(Clone)]
pub struct ApiKey(Arc<KeyPair>);

impl ApiKey {
    /// Creates a random key.
    pub fn generate() -> Result<Self, TlsError> {
        if runtime::is_simulated() {
            let mut seed = [0; 32];
            runtime::secret(&mut seed);
            return Self::from_pkcs8(PrivateKey::from_seed(seed).to_pkcs8().secret_der());
        }
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        Ok(Self(Arc::new(pair)))
    }

    /// Reads PKCS#8 in DER.
    pub fn from_pkcs8(der: &[u8]) -> Result<Self, TlsError> {
        let pair = KeyPair::try_from(&PrivatePkcs8KeyDer::from(der));
        Ok(Self(Arc::new(pair.map_err(|_| MALFORMED_KEY)?)))
    }

    /// PKCS#8 in DER.
    #[must_use]
    pub fn to_pkcs8(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(self.0.serialize_der().into())
    }

    /// The public key, as `SubjectPublicKeyInfo` in DER.
    #[must_use]
    pub fn spki(&self) -> Vec<u8> {
        self.0.subject_public_key_info()
    }

    pub(super) fn pair(&self) -> &KeyPair {
        &self.0
    }

    /// Whether `certificate` is for this key.
    #[must_use]
    pub fn owns(&self, certificate: &CertificateDer<'_>) -> bool {
        parse(certificate).is_ok_and(|parsed| parsed.public_key().raw == self.spki())
    }
}

impl fmt::Debug for ApiKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ApiKey(of {})", KeyHash::of_spki(&self.spki()))
    }
}

/// The hosts for which a member's certificate at the client port is valid: those of its client
/// addresses, and loopback. A spare-only member gets none, because it must not pose as the store.
#[must_use]
pub fn server_hosts(member: &Member) -> BTreeSet<String> {
    if member.spare_only {
        return BTreeSet::new();
    }
    let addresses = addresses(&member.client_addresses);
    let hosts = addresses.iter().map(Address::host);
    let hosts = hosts.filter(|host| !is_reserved(host));
    let hosts = hosts.chain(["localhost", "127.0.0.1", "::1"]);
    // An IP address has several spellings.
    let spelled = |host: &str| match host.parse::<std::net::IpAddr>() {
        Ok(ip) => ip.to_string(),
        Err(_) => host.to_owned(),
    };
    hosts.map(spelled).collect()
}

/// The CA of the client port: its key and its certificate.
#[derive(Clone, Debug)]
pub struct ClientAuthority {
    cluster: ClusterId,
    key: ApiKey,
    certificate: CertificateDer<'static>,
}

impl ClientAuthority {
    /// Creates a CA with a random key.
    pub fn create(cluster: ClusterId, serial: Serial, now: WallTime) -> Result<Self, TlsError> {
        let key = ApiKey::generate()?;
        // One CA may stand below this one: its successor, during a rotation.
        let parameters = parameters(cluster, &key, BasicConstraints::Constrained(1), serial, now);
        Ok(Self {
            cluster,
            certificate: parameters.self_signed(&*key.0)?.der().clone(),
            key,
        })
    }

    /// Opens the CA from its stored key and certificate.
    pub fn open(
        cluster: ClusterId,
        key: ApiKey,
        certificate: CertificateDer<'static>,
    ) -> Result<Self, TlsError> {
        if !key.owns(&certificate) {
            return Err(TlsError::KeyMismatch);
        }
        Ok(Self {
            cluster,
            key,
            certificate,
        })
    }

    /// The CA certificate, which clients trust.
    #[must_use]
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// The CA key.
    #[must_use]
    pub fn key(&self) -> &ApiKey {
        &self.key
    }

    /// Issues the certificate that `member` shows at its client port, for the public key `spki`.
    ///
    /// # Errors
    /// When the member may have no such certificate, or the key is of another kind.
    pub fn issue_server(
        &self,
        member: &Member,
        spki: &[u8],
        serial: Serial,
        now: WallTime,
    ) -> Result<CertificateDer<'static>, TlsError> {
        let mut names = Vec::new();
        for host in server_hosts(member) {
            names.push(match host.parse() {
                Ok(ip) => SanType::IpAddress(ip),
                Err(_) => SanType::DnsName(host.try_into()?),
            });
        }
        if names.is_empty() {
            return Err(TlsError::Request("is of a member that serves no clients"));
        }
        let mut parameters = end_entity(names, vec![ExtendedKeyUsagePurpose::ServerAuth], serial);
        parameters.distinguished_name = request::subject(NodeId(member.id));
        Validity::starting(now, NODE_LIFE).apply(&mut parameters);
        self.sign(parameters, spki)
    }

    /// Issues a certificate for a client of the etcd API, for the public key `spki`.
    ///
    /// # Errors
    /// When the key is of another kind.
    pub fn issue_client(
        &self,
        name: &str,
        spki: &[u8],
        serial: Serial,
        validity: Validity,
    ) -> Result<CertificateDer<'static>, TlsError> {
        let names = vec![SanType::URI(client_uri(self.cluster, name).try_into()?)];
        let mut parameters = end_entity(names, vec![ExtendedKeyUsagePurpose::ClientAuth], serial);
        parameters.distinguished_name = common_name(name);
        validity.apply(&mut parameters);
        self.sign(parameters, spki)
    }

    /// Signs the name and key of the CA that replaces this one. Nodes show the result with their
    /// new certificates. So clients that trust only this CA keep working, and new clients never
    /// have to trust it.
    pub fn cross_sign(
        &self,
        next: &Self,
        serial: Serial,
        now: WallTime,
    ) -> Result<CertificateDer<'static>, TlsError> {
        let below = BasicConstraints::Constrained(0);
        let parameters = parameters(self.cluster, &next.key, below, serial, now);
        self.sign(parameters, &next.key.spki())
    }

    fn sign(
        &self,
        mut parameters: CertificateParams,
        spki: &[u8],
    ) -> Result<CertificateDer<'static>, TlsError> {
        let key = SubjectPublicKeyInfo::from_der(spki).map_err(|_| MALFORMED_KEY)?;
        if ![&PKCS_ECDSA_P256_SHA256, &PKCS_ED25519].contains(&key.algorithm()) {
            return Err(MALFORMED_KEY);
        }
        parameters.use_authority_key_identifier_extension = true;
        let issuer = Issuer::from_ca_cert_der(&self.certificate, &*self.key.0)?;
        Ok(parameters.signed_by(&key, &issuer)?.der().clone())
    }
}

fn parameters(
    cluster: ClusterId,
    key: &ApiKey,
    below: BasicConstraints,
    serial: Serial,
    now: WallTime,
) -> CertificateParams {
    let name = format!("quorate clients {:016x}", cluster.0);
    authority_parameters(&name, KeyHash::of_spki(&key.spki()), below, serial, now)
}
