//! A program's key and certificate. They share a file, so no crash separates them.

use rustls::pki_types::CertificateDer;

use crate::runtime::WallTime;
use crate::tls::kubernetes::Subject;
use crate::tls::{ApiKey, Validity, pem};

/// A key with a certificate whose signature was verified.
#[derive(Clone, Debug)]
pub struct Credential {
    /// The key, which this node has created.
    pub key: ApiKey,
    /// The certificate.
    pub certificate: CertificateDer<'static>,
    /// The content of the certificate.
    pub subject: Subject,
    /// The dates of the certificate.
    pub validity: Validity,
    /// The certificate of the CA that signed it.
    authority: Vec<u8>,
}

impl Credential {
    /// `None` unless `authority` has signed the certificate for this key.
    pub(super) fn new(
        key: ApiKey,
        certificate: CertificateDer<'static>,
        authority: &[u8],
    ) -> Option<Self> {
        Some(Self {
            subject: Subject::of(&certificate, authority).ok()?,
            validity: Validity::of(&certificate).ok()?,
            authority: authority.to_vec(),
            key: key.owns(&certificate).then_some(key)?,
            certificate,
        })
    }

    /// Reads a file. `None` if it is damaged, or if another CA has signed it.
    #[must_use]
    pub fn from_pem(file: &[u8], authority: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(file).ok()?;
        let key = ApiKey::from_pkcs8(pem::pkcs8_from_pem(text).first()?).ok()?;
        let certificate = pem::certificates_from_pem(text).ok()?.pop()?;
        Self::new(key, certificate, authority)
    }

    pub(super) fn key_pem(&self) -> String {
        pem::pkcs8_to_pem(&self.key.to_pkcs8()).as_str().to_owned()
    }

    pub(super) fn certificate_pem(&self) -> String {
        pem::certificate_to_pem(&self.certificate)
    }

    /// Whether it has this subject and this CA.
    pub(super) fn fits(&self, subject: &Subject, authority: &[u8]) -> bool {
        self.subject == *subject && self.authority == authority
    }

    /// Whether it fits and needs no renewal yet.
    pub(super) fn is_current(&self, subject: &Subject, authority: &[u8], now: WallTime) -> bool {
        self.fits(subject, authority) && !self.validity.needs_renewal(now)
    }
}
