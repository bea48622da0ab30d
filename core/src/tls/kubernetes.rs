//! The certificates of Kubernetes. Their CAs sign nothing else, so none of them opens the store.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use rcgen::{
    BasicConstraints, DnType, ExtendedKeyUsagePurpose, Issuer, PKCS_ECDSA_P256_SHA256,
    PKCS_ED25519, SanType, SubjectPublicKeyInfo,
};
use rustls::pki_types::CertificateDer;
use x509_parser::extensions::GeneralName;

use super::authority::{Serial, authority_parameters, common_name, end_entity};
use super::name::parse;
use super::{ApiKey, KeyHash, TlsError, Validity};
use crate::runtime::WallTime;

/// How long a certificate is valid.
pub(super) const LIFE: Duration = Duration::from_secs(335 * 24 * 3_600);
/// The OID of the attribute in which Kubernetes reads a group.
const ORGANIZATION: [u64; 4] = [2, 5, 4, 10];

/// The content of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    /// The user.
    pub name: String,
    /// The user's groups: two at most.
    pub groups: Vec<String>,
    /// The DNS names and IPv4 addresses of a server. Empty for a client.
    pub hosts: BTreeSet<String>,
}

impl Subject {
    /// Reads the subject of a certificate, and ignores its dates.
    ///
    /// # Errors
    /// When `authority` has not signed the certificate.
    pub fn of(certificate: &[u8], authority: &[u8]) -> Result<Self, TlsError> {
        let malformed = || TlsError::Malformed {
            what: "certificate of this Kubernetes",
        };
        let certificate = CertificateDer::from(certificate);
        let authority = CertificateDer::from(authority);
        let (parsed, authority) = (parse(&certificate)?, parse(&authority)?);
        let signed = parsed.verify_signature(Some(authority.public_key()));
        signed.map_err(|_| malformed())?;
        let names = parsed.subject_alternative_name().map_err(|_| malformed())?;
        let names = names.iter().flat_map(|names| &names.value.general_names);
        let hosts = names.filter_map(|name| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            GeneralName::IPAddress([a, b, c, d]) => Some(Ipv4Addr::new(*a, *b, *c, *d).to_string()),
            _ => None,
        });
        let hosts = hosts.collect();
        let name = parsed.subject().iter_common_name().next();
        let name = name.and_then(|name| name.as_str().ok());
        let groups = parsed.subject().iter_organization();
        let groups = groups.filter_map(|group| group.as_str().ok());
        let groups = groups.map(str::to_owned).collect();
        let name = name.ok_or_else(malformed)?.to_owned();
        Ok(Self {
            name,
            groups,
            hosts,
        })
    }

    /// Issues a certificate of this subject for the public key `spki`.
    ///
    /// # Errors
    /// When the key is neither P-256 nor Ed25519, or a host is not ASCII.
    pub fn issue(
        &self,
        spki: &[u8],
        (authority, key): (&[u8], &ApiKey),
        serial: Serial,
        now: WallTime,
    ) -> Result<CertificateDer<'static>, TlsError> {
        let public = SubjectPublicKeyInfo::from_der(spki).ok().filter(|public| {
            let algorithm = rcgen::PublicKeyData::algorithm(public);
            [&PKCS_ECDSA_P256_SHA256, &PKCS_ED25519].contains(&algorithm)
        });
        let public = public.ok_or(TlsError::Malformed { what: "P-256 key" })?;
        let mut names = Vec::new();
        for host in &self.hosts {
            names.push(match host.parse() {
                Ok(ip) => SanType::IpAddress(ip),
                Err(_) => SanType::DnsName(host.clone().try_into()?),
            });
        }
        let usage = match names.is_empty() {
            true => ExtendedKeyUsagePurpose::ClientAuth,
            false => ExtendedKeyUsagePurpose::ServerAuth,
        };
        let mut parameters = end_entity(names, vec![usage], serial);
        parameters.distinguished_name = common_name(&self.name);
        // rcgen keeps one value of each type, so the second group names the attribute by its OID.
        let kinds = [
            DnType::OrganizationName,
            DnType::CustomDnType(ORGANIZATION.to_vec()),
        ];
        for (kind, group) in kinds.into_iter().zip(&self.groups) {
            parameters.distinguished_name.push(kind, group.as_str());
        }
        parameters.use_authority_key_identifier_extension = true;
        Validity::starting(now, LIFE).apply(&mut parameters);
        let authority = CertificateDer::from(authority);
        let issuer = Issuer::from_ca_cert_der(&authority, key.pair())?;
        Ok(parameters.signed_by(&public, &issuer)?.der().clone())
    }
}

/// Creates the certificate of a CA with this key.
pub fn create_authority(
    name: &str,
    key: &ApiKey,
    serial: Serial,
    now: WallTime,
) -> Result<CertificateDer<'static>, TlsError> {
    let (hash, below) = (
        KeyHash::of_spki(&key.spki()),
        BasicConstraints::Constrained(0),
    );
    let parameters = authority_parameters(name, hash, below, serial, now);
    Ok(parameters.self_signed(key.pair())?.der().clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subject_comes_back_only_under_its_own_authority() {
        let (serial, now) = (Serial::from_secret([1; 16]), WallTime::from_millis(1 << 41));
        let [own, other] = [(); 2].map(|()| {
            let key = ApiKey::generate().unwrap();
            (create_authority("ca", &key, serial, now).unwrap(), key)
        });
        let subject = Subject {
            name: "system:node:m1".to_owned(),
            groups: vec!["member:1".to_owned(), "system:nodes".to_owned()],
            hosts: ["10.0.0.1", "kubernetes"].map(str::to_owned).into(),
        };
        let spki = ApiKey::generate().unwrap().spki();
        let issued = subject
            .issue(&spki, (&own.0[..], &own.1), serial, now)
            .unwrap();
        assert_eq!(Subject::of(&issued, &own.0).unwrap(), subject);
        assert!(Subject::of(&issued, &other.0).is_err());
    }
}
