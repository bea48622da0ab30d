//! A person's request for a client certificate of Kubernetes.
//!
//! The certificate gets only the key, the user and the groups of the request. Its subject is
//! encoded anew, so an API server reads exactly the names that were checked.

use std::time::Duration;

use rcgen::{ExtendedKeyUsagePurpose, Issuer, SigningKey as _, SubjectPublicKeyInfo};
use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{Any, FromDer as _};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::x509::AttributeTypeAndValue;

use super::authority::{Serial, end_entity};
use super::kubernetes::LIFE;
use super::{ApiKey, TlsError, Validity, pem};
use crate::runtime::WallTime;

const UNREADABLE: TlsError = TlsError::Request("cannot be read");
// Tags of DER.
const BIT_STRING: u8 = 0x03;
const OID: u8 = 0x06;
const UTF8_STRING: u8 = 0x0c;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
// The encoded OIDs 2.5.4.3 and 2.5.4.10.
const COMMON_NAME: [u8; 3] = [0x55, 4, 3];
const ORGANIZATION: [u8; 3] = [0x55, 4, 10];
/// The position of the subject among the fields of a certificate (RFC 5280, 4.1).
const SUBJECT: usize = 5;

/// A request that its own key has signed.
#[derive(Debug)]
pub struct UserRequest {
    /// The common name.
    pub user: String,
    /// The organizations.
    pub groups: Vec<String>,
    key: SubjectPublicKeyInfo,
}

impl UserRequest {
    /// Reads a request.
    ///
    /// # Errors
    /// When it is damaged, has a weak or unknown key, or does not name exactly one user.
    pub fn from_pem(text: &str) -> Result<Self, TlsError> {
        let blocks = pem::read("CERTIFICATE REQUEST", text).unwrap_or_default();
        // kubectl shows the first block to the approver, whatever its form is.
        let ([der], 1) = (&blocks[..], text.matches("-----BEGIN").count()) else {
            return Err(UNREADABLE);
        };
        let (_, request) = X509CertificationRequest::from_der(der).map_err(|_| UNREADABLE)?;
        let weak = "needs a signature by its key: RSA from 2048 bits, P-256, P-384 or Ed25519";
        request
            .verify_signature()
            .map_err(|_| TlsError::Request(weak))?;
        let content = &request.certification_request_info;
        let text =
            |it: &AttributeTypeAndValue<'_>| it.as_str().map(str::to_owned).map_err(|_| UNREADABLE);
        let [user] = Vec::from_iter(content.subject.iter_common_name())[..] else {
            return Err(TlsError::Request("needs exactly one common name"));
        };
        Ok(Self {
            user: text(user)?,
            groups: content
                .subject
                .iter_organization()
                .map(text)
                .collect::<Result<_, _>>()?,
            key: SubjectPublicKeyInfo::from_der(content.subject_pki.raw)?,
        })
    }

    /// Issues the certificate. It lasts for `life`, but no longer than those of the programs.
    ///
    /// # Errors
    /// When the certificate of the CA is damaged.
    pub fn issue(
        &self,
        (authority, key): (&[u8], &ApiKey),
        serial: Serial,
        now: WallTime,
        life: Duration,
    ) -> Result<CertificateDer<'static>, TlsError> {
        let mut parameters = end_entity(
            Vec::new(),
            vec![ExtendedKeyUsagePurpose::ClientAuth],
            serial,
        );
        parameters.use_authority_key_identifier_extension = true;
        Validity::starting(now, life.min(LIFE)).apply(&mut parameters);
        let issuer = Issuer::from_ca_cert_der(&authority.into(), key.pair())?;
        // rcgen cannot write a list of groups. So its subject is replaced, and the rest signed
        // anew.
        let (draft, subject) = (parameters.signed_by(&self.key, &issuer)?, self.subject());
        let [content, algorithm, _] = fields(draft.der())?[..] else {
            return Err(UNREADABLE);
        };
        let mut content = fields(content)?;
        *content.get_mut(SUBJECT).ok_or(UNREADABLE)? = &subject;
        let content = encode(SEQUENCE, &content);
        let signature = encode(BIT_STRING, &[&[0], &key.pair().sign(&content)?]);
        Ok(encode(SEQUENCE, &[&content, algorithm, &signature]).into())
    }

    fn subject(&self) -> Vec<u8> {
        let groups = self.groups.iter().map(|group| (ORGANIZATION, group));
        let names = groups
            .chain([(COMMON_NAME, &self.user)])
            .flat_map(|(kind, name)| {
                let (kind, name) = (
                    encode(OID, &[&kind]),
                    encode(UTF8_STRING, &[name.as_bytes()]),
                );
                encode(SET, &[&encode(SEQUENCE, &[&kind, &name])])
            });
        encode(SEQUENCE, &[&Vec::from_iter(names)])
    }
}

/// The encoded fields of a sequence.
fn fields(sequence: &[u8]) -> Result<Vec<&[u8]>, TlsError> {
    let read = |der| Any::from_der(der).map_err(|_| UNREADABLE);
    let (mut rest, mut fields) = (read(sequence)?.1.data, Vec::new());
    while !rest.is_empty() {
        let (field, after) = rest.split_at(rest.len() - read(rest)?.0.len());
        fields.push(field);
        rest = after;
    }
    Ok(fields)
}

fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = content.len().to_be_bytes();
    let length = &length[(content.len() | 1).leading_zeros() as usize / 8..];
    match content.len() {
        0..0x80 => [&[tag], length, &content].concat(),
        _ => [&[tag, 0x80 | length.len() as u8], length, &content].concat(),
    }
}
