//! TLS at the client port: the certificate that the node shows, and the clients that it accepts.
//!
//! Each of the two comes from the cluster's CA or from files of the operator, and may change while
//! the node runs. An open connection is judged again when the accepted clients change, and ends
//! when its certificate expires.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use sha2::{Digest as _, Sha256};
use tokio_rustls::TlsAcceptor;
use zeroize::Zeroizing;

use super::client_authority::ApiKey;
use super::handshake::{Accepted, Peer, buffered, explained};
use super::name::{common_name, issuer_among};
use super::provider::api_crypto;
use super::verifier::{ApiClientVerifier, roots};
use super::{TlsError, Validity, config};
use crate::membership::MemberView;
use crate::runtime::{self, Stream, WallTime, watch};

/// How long a client waits at a node that has just joined and has no certificate yet.
const CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(5);

/// An open connection reads the wall clock at least this often, because that clock may be set.
const CLOCK_INTERVAL: Duration = Duration::from_secs(60);

/// The settings of TLS at the client port. The default uses the cluster's CA for both sides.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientTls {
    /// The node's certificate, if it is not from the cluster's CA.
    pub certificate: Option<CertificateFiles>,
    /// The clients that are accepted.
    pub callers: Callers,
}

/// A certificate and its key as PEM files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificate, followed by intermediate ones.
    pub chain: PathBuf,
    /// The private key, as PKCS#8, PKCS#1 or SEC 1.
    pub key: PathBuf,
}

/// The clients that are accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Callers {
    /// Clients with a certificate of the cluster's CA. Its common name is their user.
    #[default]
    OfCluster,
    /// Clients with a certificate of one of the CAs in a PEM file.
    OfFile {
        /// The file.
        path: PathBuf,
        /// Whether the common name is the client's user.
        names_user: bool,
    },
    /// All, without a certificate.
    Anyone,
}

/// A node's key for its client port, with a certificate of the cluster's CA.
#[derive(Clone, Debug)]
pub struct ServerIdentity {
    /// The private key.
    pub key: ApiKey,
    /// The certificate.
    pub certificate: CertificateDer<'static>,
}

/// A value that is built from some bytes, and built again when they change.
struct Source<T> {
    /// The hash of the bytes that were offered last, whether or not they could be used.
    offered: Mutex<Option<[u8; 32]>>,
    value: watch::Sender<Option<T>>,
}

impl<T> Source<T> {
    fn new() -> Self {
        Self {
            offered: Mutex::new(None),
            value: watch::channel(None).0,
        }
    }

    /// Builds the value if `parts` have changed. After an error the old value stays.
    fn offer<'a>(
        &self,
        parts: impl IntoIterator<Item = &'a [u8]>,
        build: impl FnOnce() -> Result<T, TlsError>,
    ) -> Result<(), TlsError> {
        let mut hash = Sha256::new();
        for part in parts {
            hash.update(part.len().to_le_bytes());
            hash.update(part);
        }
        let hash = Some(hash.finalize().into());
        let mut offered = self.offered.lock();
        if std::mem::replace(&mut *offered, hash) != hash {
            let new = build()?;
            self.value.send_if_modified(|value| {
                *value = Some(new);
                true
            });
        }
        Ok(())
    }
}

type Verifier = Arc<dyn ClientCertVerifier>;

/// The TLS configuration of a client port.
pub struct ClientPort {
    settings: ClientTls,
    crypto: Arc<CryptoProvider>,
    shown: Source<Arc<SingleCertAndKey>>,
    verifier: Source<Verifier>,
    /// When the operator's certificate that is in force expires.
    file_expires: Mutex<Option<WallTime>>,
}

impl std::fmt::Debug for ClientPort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ClientPort").field(&self.settings).finish()
    }
}

impl ClientPort {
    /// Reads the operator's files. The parts from the cluster come with [`Self::follow`].
    ///
    /// # Errors
    /// When a file cannot be read or used.
    pub fn new(settings: ClientTls) -> Result<Self, TlsError> {
        let port = Self {
            settings,
            crypto: api_crypto(),
            shown: Source::new(),
            verifier: Source::new(),
            file_expires: Mutex::default(),
        };
        if port.settings.callers == Callers::Anyone {
            let anyone = || Ok(WebPkiClientVerifier::no_client_auth());
            port.verifier.offer([], anyone)?;
        }
        port.read_certificate()?;
        port.read_cas()?;
        Ok(port)
    }

    /// Whether the node shows a certificate of the cluster's CA.
    #[must_use]
    pub fn needs_identity(&self) -> bool {
        self.settings.certificate.is_none()
    }

    /// When the certificate from the operator's file expires. `None` without such a file.
    #[must_use]
    pub fn file_expires(&self) -> Option<WallTime> {
        *self.file_expires.lock()
    }

    /// Whether the accepted clients depend on a file, so that [`Self::reload`] may end connections.
    #[must_use]
    pub fn trusts_file(&self) -> bool {
        matches!(self.settings.callers, Callers::OfFile { .. })
    }

    /// Takes the operator's files if they have changed. Unusable content is logged once, and the
    /// last usable content stays in force.
    pub fn reload(&self) {
        for read in [self.read_certificate(), self.read_cas()] {
            if let Err(error) = read {
                tracing::warn!(%error, "the client port keeps its old certificates");
            }
        }
    }

    fn read_certificate(&self) -> Result<(), TlsError> {
        let Some(files) = &self.settings.certificate else {
            return Ok(());
        };
        let (chain, key) = (File::read(&files.chain), File::read(&files.key));
        self.shown.offer([chain.bytes(), key.bytes()], || {
            let chain = chain.certificates()?;
            let der = PrivateKeyDer::from_pem_slice(key.content()?);
            let der = der.map_err(|_| key.error("it holds no unencrypted private key in PEM"))?;
            let validity = chain.first().and_then(|own| Validity::of(own).ok());
            let shown = self.certify(chain, der).map_err(|error| {
                key.error(format!(
                    "cannot use it with {}: {error}",
                    files.chain.display()
                ))
            })?;
            *self.file_expires.lock() = validity.map(|it| it.not_after);
            Ok(shown)
        })
    }

    fn read_cas(&self) -> Result<(), TlsError> {
        let Callers::OfFile { path, .. } = &self.settings.callers else {
            return Ok(());
        };
        let file = File::read(path);
        self.verifier.offer([file.bytes()], || {
            let roots = roots(&file.certificates()?).map_err(|error| file.error(error))?;
            let builder = WebPkiClientVerifier::builder_with_provider(roots, self.crypto.clone());
            builder.build().map_err(|error| file.error(error))
        })
    }

    /// Takes the CAs and revocations of `view`, and the node's certificate from the cluster.
    ///
    /// # Errors
    /// When a certificate cannot be used.
    pub fn follow(&self, view: &MemberView, own: Option<&ServerIdentity>) -> Result<(), TlsError> {
        let der = |bytes: &[u8]| CertificateDer::from(bytes.to_vec());
        if self.settings.callers == Callers::OfCluster {
            let cas = view.keys.authorities().map(|cas| &cas.clients[..]);
            let cas: Vec<_> = cas.collect();
            let revoked = view.keys.issued.iter().filter(|issued| issued.revoked);
            let revoked: Vec<_> = revoked.map(|issued| &issued.serial[..]).collect();
            self.verifier.offer([&cas[..], &revoked[..]].concat(), || {
                let cas: Vec<_> = cas.iter().copied().map(der).collect();
                let verifier = ApiClientVerifier::new(&cas, &revoked, self.crypto.clone())?;
                Ok(Arc::new(verifier) as Verifier)
            })?;
        }
        let Some(own) = own.filter(|_| self.needs_identity()) else {
            return Ok(());
        };
        let rotation = view.keys.rotation.iter();
        let cross: Vec<_> = rotation.map(|it| der(&it.cross_certificate)).collect();
        let mut chain = vec![own.certificate.clone()];
        chain.extend(issuer_among(&own.certificate, &cross).cloned());
        let parts = chain.iter().map(AsRef::as_ref);
        let certify = || self.certify(chain.clone(), own.key.to_pkcs8());
        self.shown.offer(parts, certify)
    }

    fn certify(
        &self,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Arc<SingleCertAndKey>, TlsError> {
        let certified = CertifiedKey::from_der(chain, key, &self.crypto)?;
        Ok(Arc::new(certified.into()))
    }

    /// Runs the accepting side of a handshake that asks for no certificate. This is for another
    /// port, which shows the same certificate.
    pub(crate) async fn accept_anyone(&self, stream: Box<dyn Stream>) -> io::Result<Accepted> {
        self.reload();
        let mut shown = self.shown.value.subscribe();
        let _ = runtime::timeout(CERTIFICATE_TIMEOUT, shown.wait_for(Option::is_some)).await;
        let shown = shown.borrow().clone();
        let shown = shown.ok_or_else(|| io::Error::other("this node has no certificate yet"))?;
        let anyone = WebPkiClientVerifier::no_client_auth();
        let configuration = config::api_server(self.crypto.clone(), shown, anyone);
        let acceptor = TlsAcceptor::from(configuration.map_err(io::Error::other)?);
        let stream = acceptor.accept(stream).await.map_err(explained)?;
        Ok(Accepted::for_good(buffered(stream), Peer::ANONYMOUS))
    }

    /// Runs the accepting side of the handshake with a client.
    pub(crate) async fn accept(&self, stream: Box<dyn Stream>) -> io::Result<Accepted> {
        self.reload();
        let (mut shown, mut verifiers) = (
            self.shown.value.subscribe(),
            self.verifier.value.subscribe(),
        );
        let ready = async {
            // An error would mean that the senders were dropped, but `self` holds them.
            let _ = shown.wait_for(Option::is_some).await;
            let _ = verifiers.wait_for(Option::is_some).await;
        };
        let _ = runtime::timeout(CERTIFICATE_TIMEOUT, ready).await;
        let shown = shown.borrow().clone();
        let verifier = verifiers.borrow_and_update().clone();
        let (Some(shown), Some(verifier)) = (shown, verifier) else {
            return Err(io::Error::other("this node has no certificate for clients"));
        };
        let configuration = config::api_server(self.crypto.clone(), shown, verifier);
        let acceptor = TlsAcceptor::from(configuration.map_err(io::Error::other)?);
        let stream = acceptor.accept(stream).await.map_err(explained)?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let names_user = match self.settings.callers {
            Callers::OfFile { names_user, .. } => names_user,
            Callers::OfCluster | Callers::Anyone => true,
        };
        let user = chain.first().filter(|_| names_user).and_then(common_name);
        Ok(Accepted {
            peer: Peer::Client { user },
            unauthorized: Box::pin(unauthorized(chain.to_vec(), verifiers)),
            stream: buffered(stream),
        })
    }
}

/// Completes when the certificate that a client has shown expires, or is not accepted any more.
async fn unauthorized(
    chain: Vec<CertificateDer<'static>>,
    mut verifiers: watch::Receiver<Option<Verifier>>,
) {
    let Some((own, intermediates)) = chain.split_first() else {
        return std::future::pending().await;
    };
    let Ok(Validity { not_after, .. }) = Validity::of(own) else {
        return;
    };
    // The last second of a certificate is valid as a whole.
    let end = not_after.millis().saturating_add(1_000);
    while let Some(left @ 1..) = end.checked_sub(runtime::wall().millis()) {
        let wait = Duration::from_millis(left).min(CLOCK_INTERVAL);
        match runtime::timeout(wait, verifiers.changed()).await {
            Err(runtime::Elapsed) => continue,
            Ok(Err(watch::Closed)) => return,
            Ok(Ok(())) => {}
        }
        let now = UnixTime::since_unix_epoch(Duration::from_millis(runtime::wall().millis()));
        let verifier = verifiers.borrow_and_update().clone();
        if verifier.is_none_or(|it| it.verify_client_cert(own, intermediates, now).is_err()) {
            return;
        }
    }
}

/// A file of the operator, as it was read.
struct File<'a> {
    path: &'a Path,
    content: Result<Zeroizing<Vec<u8>>, String>,
}

impl<'a> File<'a> {
    fn read(path: &'a Path) -> Self {
        let content = match runtime::disk().read(path) {
            Ok(Some(bytes)) => Ok(Zeroizing::new(bytes)),
            Ok(None) => Err("there is no such file".to_owned()),
            Err(error) => Err(error.to_string()),
        };
        Self { path, content }
    }

    /// The content. It is empty if the file cannot be read.
    fn bytes(&self) -> &[u8] {
        self.content.as_ref().map_or(&[], |bytes| bytes)
    }

    fn content(&self) -> Result<&[u8], TlsError> {
        let content = self.content.as_ref().map_err(|why| self.error(why))?;
        Ok(content)
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(self.content()?).collect();
        let read = read.ok().filter(|certificates| !certificates.is_empty());
        read.ok_or_else(|| self.error("it holds no certificate in PEM"))
    }

    fn error(&self, why: impl std::fmt::Display) -> TlsError {
        TlsError::File(format!("{}: {why}", self.path.display()))
    }
}
