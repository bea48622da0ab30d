//! The private keys that control planes share: those of both CAs, and that for service accounts.
//!
//! Every API server needs the last one, and its holder can act as any service account. So a control
//! plane gains no right by also holding the keys of the CAs. It signs its own certificates, and can
//! renew them without a leader.

use std::time::Duration;

use bytes::Bytes;
use rustls::pki_types::CertificateDer;

use super::context::Seated;
use super::purpose::Purpose;
use crate::join::bootstrap::serial;
use crate::proto::join::KubernetesSecrets;
use crate::proto::store::KubernetesKeys;
use crate::runtime::WallTime;
use crate::tls::kubernetes::create_authority;
use crate::tls::user_request::UserRequest;
use crate::tls::{ApiKey, TlsError};

/// Private keys, and the public half that belongs to them.
#[derive(Debug)]
pub(super) struct Secrets {
    pub(super) public: KubernetesKeys,
    cluster: ApiKey,
    proxy: ApiKey,
    pub(super) accounts: ApiKey,
}

impl Secrets {
    /// Creates random keys.
    pub(super) fn create(generation: u64, now: WallTime) -> Result<Self, TlsError> {
        let (cluster, proxy) = (ApiKey::generate()?, ApiKey::generate()?);
        let accounts = ApiKey::generate()?;
        let authority = |name: &str, key: &ApiKey| {
            create_authority(name, key, serial(), now).map(|der| Bytes::from(der.to_vec()))
        };
        let public = KubernetesKeys {
            generation,
            cluster_ca: authority("kubernetes", &cluster)?,
            proxy_ca: authority("kubernetes front proxy", &proxy)?,
            accounts_key: accounts.spki().into(),
            exposed: false,
        };
        Ok(Self {
            public,
            cluster,
            proxy,
            accounts,
        })
    }

    /// Reads a message. `None` unless each private key belongs to its public half.
    pub(super) fn open(message: KubernetesSecrets) -> Option<Self> {
        let secrets = Self {
            public: message.public?,
            cluster: ApiKey::from_pkcs8(&message.cluster_key).ok()?,
            proxy: ApiKey::from_pkcs8(&message.proxy_key).ok()?,
            accounts: ApiKey::from_pkcs8(&message.accounts_key).ok()?,
        };
        let public = &secrets.public;
        let is_whole = secrets.cluster.owns(&public.cluster_ca[..].into())
            && secrets.proxy.owns(&public.proxy_ca[..].into())
            && secrets.accounts.spki() == public.accounts_key[..];
        is_whole.then_some(secrets)
    }

    /// The form on disk and between control planes.
    pub(super) fn to_message(&self) -> KubernetesSecrets {
        let der = |key: &ApiKey| Bytes::copy_from_slice(key.to_pkcs8().secret_der());
        KubernetesSecrets {
            public: Some(self.public.clone()),
            cluster_key: der(&self.cluster),
            proxy_key: der(&self.proxy),
            accounts_key: der(&self.accounts),
            secrets_key: Bytes::new(),
        }
    }

    /// Whether these are the private keys of `keys`.
    pub(super) fn are(&self, keys: &KubernetesKeys) -> bool {
        let own = &self.public;
        (&own.cluster_ca, &own.proxy_ca, &own.accounts_key)
            == (&keys.cluster_ca, &keys.proxy_ca, &keys.accounts_key)
    }

    /// Issues a person's certificate. The caller has checked its names.
    pub(super) fn certify_user(
        &self,
        request: &UserRequest,
        now: WallTime,
        life: Duration,
    ) -> Result<CertificateDer<'static>, TlsError> {
        request.issue(
            (&self.public.cluster_ca, &self.cluster),
            serial(),
            now,
            life,
        )
    }

    /// Issues the certificate that `member` has for `purpose`, for the public key `spki`.
    ///
    /// # Errors
    /// When the member may not have it, or the key is of another kind.
    pub(super) fn certify(
        &self,
        member: &Seated<'_>,
        purpose: Purpose,
        spki: &[u8],
        now: WallTime,
    ) -> Result<CertificateDer<'static>, TlsError> {
        let subject = purpose.subject(member);
        let subject = subject.ok_or(TlsError::Request("is not allowed for this member"))?;
        let key = match purpose {
            Purpose::FrontProxy | Purpose::Health => &self.proxy,
            _ => &self.cluster,
        };
        subject.issue(spki, (purpose.authority(&self.public), key), serial(), now)
    }
}
