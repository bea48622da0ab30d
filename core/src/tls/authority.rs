//! The cluster's certificate authorities, whose keys together are the signing key.

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyUsagePurpose, SanType, SerialNumber,
};
use rustls::pki_types::CertificateDer;

use super::client_authority::ClientAuthority;
use super::key::{KeyHash, PrivateKey, PublicKey};
use super::name::{PeerIdentity, cluster_dns, node_dns, public_key};
use super::validity::{AUTHORITY_LIFE, NODE_LIFE, PROGRAM_BEGAN, Validity};
use super::{TlsError, request};
use crate::ids::{ClusterId, Epoch, LogIndex, NodeId};
use crate::membership::Role;
use crate::proto::store::{Authorities, Member};
use crate::runtime::WallTime;

/// A certificate's serial number, which takes 16 bytes in every encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Serial([u8; 16]);

impl Serial {
    /// Makes a serial number from secret bytes. The first byte is kept between 0x40 and 0x7f. DER
    /// drops a leading zero and adds a byte before a set sign bit, so the length of certificates
    /// would vary and a simulation would not repeat.
    #[must_use]
    pub fn from_secret(mut bytes: [u8; 16]) -> Self {
        bytes[0] = bytes[0] & 0x3f | 0x40;
        Self(bytes)
    }

    /// The bytes, as a certificate has them.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}

/// The node that a certificate is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSubject {
    /// The epoch of the cluster.
    pub epoch: Epoch,
    /// The node.
    pub node: NodeId,
    /// The log index at which it was admitted.
    pub admitted: LogIndex,
    /// The log index since which the node may vote and lead. Zero if it may not.
    pub votes: LogIndex,
    /// Whether the node joined with `--role spare`. It may read nothing, so its certificate has no
    /// name that a joining machine would accept.
    pub spare_only: bool,
}

impl NodeSubject {
    /// The subject for a row of the member table as of the index `as_of`.
    #[must_use]
    pub fn of_member(member: &Member, epoch: Epoch, as_of: LogIndex) -> Self {
        let subject = Self {
            epoch,
            node: NodeId(member.id),
            admitted: LogIndex(member.admitted_index),
            votes: LogIndex(0),
            spare_only: member.spare_only,
        };
        if Role::from_stored(member.role).is_some_and(Role::votes) {
            subject.with_vote(as_of)
        } else {
            subject
        }
    }

    /// Adds the right to vote and lead from this index on.
    #[must_use]
    pub fn with_vote(self, as_of: LogIndex) -> Self {
        Self {
            // Zero would take the right away. The first node votes before its log has an entry.
            votes: as_of.max(LogIndex(1)),
            ..self
        }
    }
}

/// The members' CA with its key, and the CAs that go with it. All of them are created, stored,
/// handed over and rotated together.
#[derive(Clone, Debug)]
pub struct Authority {
    cluster: ClusterId,
    key: PrivateKey,
    certificate: CertificateDer<'static>,
    clients: ClientAuthority,
}

impl Authority {
    /// Creates new CAs. `key` is for the members' CA, and the other keys are random.
    pub fn create(
        cluster: ClusterId,
        key: PrivateKey,
        serial: Serial,
        now: WallTime,
    ) -> Result<Self, TlsError> {
        let (name, below) = (
            format!("quorate {:016x}", cluster.0),
            BasicConstraints::Constrained(0),
        );
        let parameters = authority_parameters(&name, key.public().hash(), below, serial, now);
        let clients = ClientAuthority::create(cluster, serial, now)?;
        let certificate = parameters.self_signed(&key)?.der().clone();
        Ok(Self {
            cluster,
            key,
            certificate,
            clients,
        })
    }

    /// Opens the CA from its stored key and certificate.
    pub fn open(
        cluster: ClusterId,
        key: PrivateKey,
        certificate: CertificateDer<'static>,
        clients: ClientAuthority,
    ) -> Result<Self, TlsError> {
        if public_key(&certificate)? != key.public() {
            return Err(TlsError::KeyMismatch);
        }
        Ok(Self {
            cluster,
            key,
            certificate,
            clients,
        })
    }

    /// The CA certificate, which others trust.
    #[must_use]
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// The CA key.
    #[must_use]
    pub fn key(&self) -> &PrivateKey {
        &self.key
    }

    /// The CA of the client port.
    #[must_use]
    pub fn clients(&self) -> &ClientAuthority {
        &self.clients
    }

    /// The certificates of all CAs, as the cluster replicates them. The generation is 0.
    #[must_use]
    pub fn certificates(&self) -> Authorities {
        Authorities {
            generation: 0,
            members: self.certificate.to_vec().into(),
            clients: self.clients.certificate().to_vec().into(),
        }
    }

    /// Whether these are the CAs that `replicated` describes.
    #[must_use]
    pub fn is(&self, replicated: &Authorities) -> bool {
        self.certificate[..] == replicated.members[..]
    }

    /// Issues the certificate that a node shows to other members.
    pub fn issue_node(
        &self,
        subject: &NodeSubject,
        key: PublicKey,
        serial: Serial,
        now: WallTime,
    ) -> Result<CertificateDer<'static>, TlsError> {
        self.issue_node_for(subject, key, serial, Validity::starting(now, NODE_LIFE))
    }

    /// As [`Self::issue_node`], with these dates.
    pub fn issue_node_for(
        &self,
        subject: &NodeSubject,
        key: PublicKey,
        serial: Serial,
        dates: Validity,
    ) -> Result<CertificateDer<'static>, TlsError> {
        let NodeSubject {
            epoch,
            node,
            admitted,
            votes,
            spare_only,
        } = *subject;
        let identity = PeerIdentity {
            cluster: self.cluster,
            epoch,
            node,
            admitted,
            votes,
            key,
        };
        let mut names = vec![
            SanType::URI(identity.uri().try_into()?),
            SanType::DnsName(node_dns(self.cluster, node).try_into()?),
            SanType::DnsName(cluster_dns(self.cluster).try_into()?),
        ];
        if spare_only {
            // The first two names are those of the node itself.
            names.truncate(2);
        }
        let usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let mut parameters = end_entity(names, usages, serial);
        parameters.distinguished_name = request::subject(node);
        dates.apply(&mut parameters);
        self.sign(&parameters, key)
    }

    fn sign(
        &self,
        parameters: &CertificateParams,
        key: PublicKey,
    ) -> Result<CertificateDer<'static>, TlsError> {
        let issuer = Issuer::from_ca_cert_der(&self.certificate, &self.key)?;
        Ok(parameters.signed_by(&key, &issuer)?.der().clone())
    }
}

/// The certificate of a CA. Its name contains the key's hash, because a cluster trusts two CAs of
/// one kind during a rotation.
pub(super) fn authority_parameters(
    name: &str,
    key: KeyHash,
    below: BasicConstraints,
    serial: Serial,
    now: WallTime,
) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = common_name(&format!("{name} {}", &key.to_string()[..16]));
    parameters.serial_number = Some(SerialNumber::from_slice(&serial.0));
    parameters.is_ca = IsCa::Ca(below);
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    // This clock may be ahead. A node's certificate is replaced when the clock is corrected, but
    // the CA's certificate is not.
    let usual = Validity::starting(now, AUTHORITY_LIFE);
    let validity = Validity {
        not_before: usual.not_before.min(PROGRAM_BEGAN),
        ..usual
    };
    validity.apply(&mut parameters);
    parameters
}

pub(super) fn end_entity(
    names: Vec<SanType>,
    usages: Vec<ExtendedKeyUsagePurpose>,
    serial: Serial,
) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.subject_alt_names = names;
    parameters.is_ca = IsCa::ExplicitNoCa;
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = usages;
    parameters.serial_number = Some(SerialNumber::from_slice(&serial.0));
    parameters
}

pub(super) fn common_name(name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    subject
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallTime = WallTime::from_millis(1_764_000_000_000);

    fn issue(seed: u8, serial: [u8; 16]) -> CertificateDer<'static> {
        let authority = Authority::create(
            ClusterId(1),
            PrivateKey::from_seed([seed; 32]),
            Serial::from_secret(serial),
            NOW,
        )
        .unwrap();
        let subject = NodeSubject {
            epoch: Epoch(1),
            node: NodeId(seed.into()),
            admitted: LogIndex(5),
            votes: LogIndex(0),
            spare_only: false,
        };
        let key = PrivateKey::from_seed([seed ^ 0xff; 32]).public();
        authority
            .issue_node(&subject, key, Serial::from_secret(serial), NOW)
            .unwrap()
    }

    #[test]
    fn a_ca_that_a_fast_clock_has_made_is_good_when_the_clock_is_set() {
        let (key, serial) = (PrivateKey::from_seed([1; 32]), Serial::from_secret([1; 16]));
        let fast = NOW + AUTHORITY_LIFE;
        let authority = Authority::create(ClusterId(1), key, serial, fast).unwrap();
        let validity = Validity::of(authority.certificate()).unwrap();
        assert_eq!(validity.not_good_yet(NOW), None);
        assert!(validity.not_after > fast);
    }

    #[test]
    fn a_certificate_says_whose_it_is() {
        let identity = PeerIdentity::from_certificate(&issue(9, [3; 16])).unwrap();
        assert_eq!((identity.cluster, identity.epoch), (ClusterId(1), Epoch(1)));
        assert_eq!((identity.node, identity.admitted), (NodeId(9), LogIndex(5)));
        assert_eq!(identity.key, PrivateKey::from_seed([9 ^ 0xff; 32]).public());
    }

    #[test]
    fn only_a_voter_s_certificate_says_that_it_may_vote() {
        let votes = |role: Role, as_of| {
            let member = Member {
                role: role.to_stored().into(),
                ..Member::default()
            };
            NodeSubject::of_member(&member, Epoch(1), LogIndex(as_of)).votes
        };
        assert_eq!(votes(Role::Spare, 7), LogIndex(0));
        assert_eq!(votes(Role::Standby, 7), LogIndex(0));
        assert_eq!(votes(Role::Voter, 7), LogIndex(7));
        assert_eq!(votes(Role::Voter, 0), LogIndex(1));
    }

    #[test]
    fn certificates_have_one_length_and_repeat() {
        let first = issue(1, [0; 16]);
        for (seed, serial) in [(2, [0xff; 16]), (77, [0x80; 16]), (200, [1; 16])] {
            assert_eq!(issue(seed, serial).len(), first.len(), "seed {seed}");
        }
        assert_eq!(issue(1, [0; 16]), first);
    }

    #[test]
    fn a_kept_authority_opens_with_its_own_key_only() {
        let key = PrivateKey::from_seed([1; 32]);
        let authority =
            Authority::create(ClusterId(1), key.clone(), Serial::from_secret([0; 16]), NOW)
                .unwrap();
        let open = |key| {
            let (certificate, clients) = (authority.certificate(), authority.clients());
            Authority::open(ClusterId(1), key, certificate.clone(), clients.clone())
        };
        assert!(open(key).is_ok());
        assert!(open(PrivateKey::from_seed([2; 32])).is_err());
    }
}
