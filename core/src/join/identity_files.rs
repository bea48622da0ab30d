//! The identity files that a join writes.
//!
//! ```text
//! join-attempt.json   the id and key of a join that has not ended; gone when it has
//! node.key            the node's private key (PEM, 0600)
//! node.crt            its certificate, and that of the CA which issued it (PEM)
//! members.view        the newest member view that it has seen
//! ca.key, ca.crt      the cluster's signing key (0600) and its certificate, on voters only
//! ```
//!
//! The view is written last: a directory that has one has a usable identity.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use zeroize::Zeroizing;

use super::joiner::{Attempt, Found, Membership};
use crate::ids::{ClusterId, NodeId};
use crate::membership::view::MemberView;
use crate::runtime::{self, Access, Disk};
use crate::storage::file_names::{
    CA_CERTIFICATE, CA_KEY, JOIN_ATTEMPT, MEMBER_VIEW, NODE_CERTIFICATE, NODE_KEY,
};
use crate::tls::config::Credentials;
use crate::tls::pem::{certificate_to_pem, certificates_from_pem, key_from_pem, key_to_pem};
use crate::tls::{Authority, PeerIdentity, PrivateKey, name};

/// The files of a node's identity, in its data directory.
#[derive(Clone, Debug)]
pub struct IdentityFiles {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
}

/// As the attempt stands in its file; numbers are strings, because JSON's own lose the last digits
/// of 64 bits.
#[derive(serde::Serialize, serde::Deserialize)]
struct AttemptFile {
    cluster: String,
    node: String,
    seed: [u8; 32],
}

/// The key of a field that [`MemberView`] does not have: 32 bits with the number 15. It ends the
/// file, and covers what is before it. Files of the first versions have none.
const CHECKSUM: u8 = 15 << 3 | 5;

fn with_checksum(mut message: Vec<u8>) -> Vec<u8> {
    let checksum = crc32fast::hash(&message);
    message.push(CHECKSUM);
    message.extend(checksum.to_le_bytes());
    message
}

/// Reads a view. `None` if it is not as it was written.
fn read_view(bytes: &[u8]) -> Option<MemberView> {
    let message = match bytes.split_last_chunk::<5>() {
        Some((message, [CHECKSUM, checksum @ ..])) => {
            let is_right = u32::from_le_bytes(*checksum) == crc32fast::hash(message);
            is_right.then_some(message)?
        }
        _ => bytes,
    };
    MemberView::decode(message).ok()
}

/// The node's identity, and the members that it knew when it last ran.
#[derive(Clone, Debug)]
pub struct KeptIdentity {
    /// Key and certificates.
    pub credentials: Credentials,
    /// The newest view that was kept.
    pub view: MemberView,
}

/// The parts of an identity, each as far as it is here and can be read.
#[derive(Clone, Debug)]
pub struct IdentityParts {
    /// The node's key.
    pub key: Option<PrivateKey>,
    /// The node's certificate, and that of the CA which issued it.
    pub certificates: Option<[CertificateDer<'static>; 2]>,
    /// The newest view that was kept.
    pub view: Option<MemberView>,
    /// The cluster's signing key.
    pub signing_key: Option<PrivateKey>,
    /// The certificate that was kept with the signing key.
    pub authority: Option<CertificateDer<'static>>,
}

impl IdentityFiles {
    /// The files below `directory`.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, directory: &Path) -> Self {
        Self {
            disk,
            directory: directory.to_owned(),
        }
    }

    /// The identity or unfinished join that is here.
    ///
    /// # Errors
    /// When a file cannot be read, or is not what it should be.
    pub fn found(&self) -> io::Result<Found> {
        if let Some(kept) = self.read()? {
            let identity = PeerIdentity::from_certificate(kept.credentials.certificate())
                .map_err(io::Error::other)?;
            return Ok(Found::Member {
                cluster: identity.cluster,
                node: identity.node,
            });
        }
        match self.disk.read(&self.path(JOIN_ATTEMPT))? {
            None => Ok(Found::Nothing),
            Some(bytes) => {
                let bytes = Zeroizing::new(bytes);
                let file: AttemptFile =
                    serde_json::from_slice(&bytes).map_err(|_| damaged(JOIN_ATTEMPT))?;
                let number =
                    |text: &str| u64::from_str_radix(text, 16).map_err(|_| damaged(JOIN_ATTEMPT));
                let cluster = ClusterId(number(&file.cluster)?);
                let node = NodeId(number(&file.node)?);
                Ok(Found::Attempt(Attempt {
                    cluster,
                    node,
                    seed: Zeroizing::new(file.seed),
                }))
            }
        }
    }

    /// Keeps an attempt.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn save(&self, attempt: &Attempt) -> io::Result<()> {
        self.disk.create_directory(&self.directory)?;
        let file = AttemptFile {
            cluster: attempt.cluster.to_string(),
            node: attempt.node.to_string(),
            seed: *attempt.seed,
        };
        let bytes = Zeroizing::new(serde_json::to_vec(&file).expect("strings and bytes are JSON"));
        self.disk
            .write(&self.path(JOIN_ATTEMPT), &bytes, Access::Private)
    }

    /// Keeps a membership, and forgets the attempt that led to it.
    ///
    /// # Errors
    /// When it cannot be written; then the attempt is still there.
    pub fn store(&self, membership: &Membership) -> io::Result<()> {
        self.disk.create_directory(&self.directory)?;
        let issuer = name::issuer_among(&membership.certificate, &membership.view.trusted);
        let issuer = issuer
            .ok_or_else(|| io::Error::other("the certificate is of no CA that is trusted"))?;
        let chain = certificate_to_pem(&membership.certificate) + &certificate_to_pem(issuer);
        self.disk.write(
            &self.path(NODE_KEY),
            key_to_pem(&membership.key).as_bytes(),
            Access::Private,
        )?;
        self.disk.write(
            &self.path(NODE_CERTIFICATE),
            chain.as_bytes(),
            Access::Public,
        )?;
        self.keep_view(&membership.view)?;
        self.forget()
    }

    /// Keeps a newer view.
    ///
    /// # Errors
    /// When it cannot be written; then the older one stands.
    pub fn keep_view(&self, view: &MemberView) -> io::Result<()> {
        self.disk.write(
            &self.path(MEMBER_VIEW),
            &with_checksum(view.encode()),
            Access::Public,
        )
    }

    /// Keeps a renewed certificate.
    ///
    /// # Errors
    /// When it cannot be written; then the older one stands.
    pub fn keep_certificate(&self, credentials: &Credentials) -> io::Result<()> {
        let chain = certificate_to_pem(credentials.certificate())
            + &certificate_to_pem(credentials.authority());
        self.disk.write(
            &self.path(NODE_CERTIFICATE),
            chain.as_bytes(),
            Access::Public,
        )
    }

    /// Forgets an attempt; nothing happens when there is none.
    ///
    /// # Errors
    /// When it is there and cannot be removed.
    pub fn forget(&self) -> io::Result<()> {
        self.disk.remove(&self.path(JOIN_ATTEMPT))
    }

    /// Removes all of it but the signing key, the view first, so that what is left of it is taken
    /// for nothing; then the directory.
    ///
    /// # Errors
    /// When a file cannot be removed, or something else is in the directory.
    pub fn clear(&self) -> io::Result<()> {
        if self.disk.find(&self.directory)? == runtime::Found::Nothing {
            return Ok(());
        }
        for file in [MEMBER_VIEW, JOIN_ATTEMPT, NODE_KEY, NODE_CERTIFICATE] {
            self.disk.remove(&self.path(file))?;
        }
        self.disk.remove_directory(&self.directory)
    }

    /// The node's identity. `None` when it is no member of a cluster.
    ///
    /// # Errors
    /// When a file cannot be read, or is not what it should be.
    pub fn read(&self) -> io::Result<Option<KeptIdentity>> {
        let Some(view) = self.disk.read(&self.path(MEMBER_VIEW))? else {
            return Ok(None);
        };
        let view = read_view(&view).ok_or_else(|| damaged(MEMBER_VIEW))?;
        let key = key_from_pem(&self.text(NODE_KEY)?).map_err(|_| damaged(NODE_KEY))?;
        let chain = certificates_from_pem(&self.text(NODE_CERTIFICATE)?)
            .map_err(|_| damaged(NODE_CERTIFICATE))?;
        let [certificate, authority] =
            <[_; 2]>::try_from(chain).map_err(|_| damaged(NODE_CERTIFICATE))?;
        let credentials =
            Credentials::new(key, certificate, authority).map_err(io::Error::other)?;
        Ok(Some(KeptIdentity { credentials, view }))
    }

    /// The parts of the identity that can be read. A damaged part is as good as a missing one: both
    /// can often be made anew from the others.
    ///
    /// # Errors
    /// When the disk cannot be read.
    pub fn parts(&self) -> io::Result<IdentityParts> {
        let text = |file| match self.text(file) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(None),
            Err(error) => Err(error),
        };
        let key = |file| Ok::<_, io::Error>(text(file)?.and_then(|pem| key_from_pem(&pem).ok()));
        let chain = |file| {
            let certificates = text(file)?.and_then(|pem| certificates_from_pem(&pem).ok());
            Ok::<_, io::Error>(certificates.unwrap_or_default())
        };
        let view = self.disk.read(&self.path(MEMBER_VIEW))?;
        Ok(IdentityParts {
            key: key(NODE_KEY)?,
            certificates: chain(NODE_CERTIFICATE)?.try_into().ok(),
            view: view.and_then(|bytes| read_view(&bytes)),
            signing_key: key(CA_KEY)?,
            authority: chain(CA_CERTIFICATE)?.into_iter().next(),
        })
    }

    /// Keeps the cluster's signing key, as a node that may come to lead.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn keep_signer(&self, authority: &Authority) -> io::Result<()> {
        let certificate = certificate_to_pem(authority.certificate());
        self.disk.write(
            &self.path(CA_CERTIFICATE),
            certificate.as_bytes(),
            Access::Public,
        )?;
        self.disk.write(
            &self.path(CA_KEY),
            key_to_pem(authority.key()).as_bytes(),
            Access::Private,
        )
    }

    /// The cluster's signing key, if it is here.
    ///
    /// # Errors
    /// When a file cannot be read, or is not what it should be.
    pub fn signer(&self, cluster: ClusterId) -> io::Result<Option<Authority>> {
        if self.disk.read(&self.path(CA_KEY))?.is_none() {
            return Ok(None);
        }
        let key = key_from_pem(&self.text(CA_KEY)?).map_err(|_| damaged(CA_KEY))?;
        let chain = certificates_from_pem(&self.text(CA_CERTIFICATE)?)
            .map_err(|_| damaged(CA_CERTIFICATE))?;
        let certificate = chain
            .into_iter()
            .next()
            .ok_or_else(|| damaged(CA_CERTIFICATE))?;
        Authority::open(cluster, key, certificate)
            .map(Some)
            .map_err(io::Error::other)
    }

    /// Deletes the signing key: the node does not vote any more. This does not reach copies of the
    /// file; the answer to a stolen key is another CA.
    ///
    /// # Errors
    /// When it is there and cannot be removed.
    pub fn forget_signer(&self) -> io::Result<()> {
        self.disk.remove(&self.path(CA_KEY))
    }

    fn text(&self, file: &'static str) -> io::Result<Zeroizing<String>> {
        let bytes = self
            .disk
            .read(&self.path(file))?
            .ok_or_else(|| damaged(file))?;
        String::from_utf8(bytes)
            .map(Zeroizing::new)
            .map_err(|_| damaged(file))
    }

    fn path(&self, file: &str) -> PathBuf {
        self.directory.join(file)
    }
}

fn damaged(file: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("{file} is missing or damaged"),
    )
}
