//! The first node has no cluster to join: it makes the cluster's CA and signs its own certificate.

use zeroize::Zeroizing;

use super::joiner::Membership;
use crate::ids::{ClusterId, Epoch, LogIndex, NodeId};
use crate::membership::view::MemberView;
use crate::proto::store::Member;
use crate::runtime;
use crate::tls::peer::stored_hash;
use crate::tls::validity::PROGRAM_BEGAN;
use crate::tls::{Authority, NodeSubject, PrivateKey, Serial, TlsError};

/// Keys and certificates of a new cluster and its first node.
#[derive(Clone, Debug)]
pub struct Founded {
    /// The CA, whose key goes to a file of its own.
    pub authority: Authority,
    /// The first node's identity.
    pub membership: Membership,
    /// The first node's row of the member table, for the first command of the log.
    pub member: Member,
}

/// Makes keys and certificates for a cluster and its first node. The certificate says "admitted at
/// index 0": every view has applied that.
pub fn found(cluster: ClusterId, epoch: Epoch, member: Member) -> Result<Founded, TlsError> {
    let now = runtime::wall();
    let authority = Authority::create(cluster, key(), serial(), now)?;
    let node = NodeId(member.id);
    let key = key();
    let subject = NodeSubject::of_member(&member, epoch, LogIndex(0));
    let certificate = authority.issue_node(&subject, key.public(), serial(), now)?;
    let member = Member {
        key_hash: stored_hash(key.public().hash()),
        ..member
    };
    let view = MemberView::first(cluster, epoch, authority.certificates(), member.clone());
    Ok(Founded {
        authority,
        membership: Membership {
            node,
            key,
            certificate,
            view,
        },
        member,
    })
}

/// Signs a certificate for a node that does not run, and so cannot ask the members for the time.
/// The node renews the certificate if its dates are wrong.
pub fn sign(
    authority: &Authority,
    subject: &NodeSubject,
    key: crate::tls::PublicKey,
) -> Result<Vec<u8>, TlsError> {
    let now = runtime::wall().max(PROGRAM_BEGAN);
    Ok(authority.issue_node(subject, key, serial(), now)?.to_vec())
}

/// A random key.
#[must_use]
pub fn key() -> PrivateKey {
    let mut seed = Zeroizing::new([0; 32]);
    runtime::secret(&mut *seed);
    PrivateKey::from_seed(*seed)
}

/// A random serial number.
#[must_use]
pub fn serial() -> Serial {
    let mut bytes = [0; 16];
    runtime::secret(&mut bytes);
    Serial::from_secret(bytes)
}
