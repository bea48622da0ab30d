//! Loads a node's identity from its directory, and replaces lost parts.
//!
//! The files of an identity can be lost while the databases are intact, for instance when a disk is
//! repaired. Most of them can be made anew:
//!
//! | lost | made from |
//! |---|---|
//! | `identity.json` | the node's certificate and the member view |
//! | `members.view` | the member table in the state and the log; before there is one, the flags |
//! | `node.crt` | the node's key and the cluster's signing key, on voters |
//! | `ca.crt` | the trusted CAs in the member view |
//! | `server.pem` | a renewal |
//! | `ca.key` | the leader gives it to every voter that lacks it |
//!
//! A lost `node.key` cannot be replaced, because the other members know the node by it. Then the
//! machine joins anew, or [`recover`](super::recover) continues with its data. A recovery needs
//! only the state.

use rustls::pki_types::CertificateDer;

use super::stored_view::view_of;
use super::surviving_log::SurvivingLog;
use crate::ids::{ClusterId, Epoch, Identity, LogIndex, NodeId};
use crate::join::bootstrap;
use crate::join::identity_files::{IdentityFiles, IdentityParts, certificates_of};
use crate::membership::MemberView;
use crate::node::config::NodeConfig;
use crate::node::error::NodeError;
use crate::proto::store;
use crate::raft::log::segments::Inspection;
use crate::raft::stores::StartError;
use crate::runtime;
use crate::state::{self, FEATURE_LEVEL, Reader, Roster, State};
use crate::storage::data_dir::{Beginning, Directory, DirectoryError, NodeRecord};
use crate::storage::file_names::{
    CA_KEY, LOG_HEAD, MEMBER_VIEW, NODE_CERTIFICATE, NODE_KEY, STATE_DATABASE,
};
use crate::storage::sqlite::OpenMode;
use crate::tls::config::Credentials;
use crate::tls::peer::stored_hash;
use crate::tls::{Authority, NodeSubject, PeerIdentity, name};

/// A node's identity when it starts.
pub(crate) struct StartingNode {
    pub(crate) record: NodeRecord,
    pub(crate) credentials: Credentials,
    /// The newest view that the node kept.
    pub(crate) view: MemberView,
    /// The signing keys that are here, the newest first.
    pub(crate) signers: Vec<Authority>,
}

impl StartingNode {
    /// Loads the node that owns a directory, and makes lost files anew where that is possible.
    ///
    /// # Errors
    /// When a part of its identity is lost for good.
    pub(crate) fn load(
        directory: &Directory,
        record: NodeRecord,
        config: &NodeConfig,
    ) -> Result<Self, NodeError> {
        let files = IdentityFiles::of(directory);
        let parts = files.parts().map_err(|error| directory.io(error))?;
        let lost = |file: &str| DirectoryError::Unreadable {
            file: directory.path().join(file).display().to_string(),
            detail: "the file is missing or damaged".to_owned(),
        };
        let view = if let Some(view) = parts.view.clone() {
            view
        } else {
            let roster = read_roster(directory, &record, &parts)?;
            let view = roster.and_then(|roster| match roster.cluster {
                Some(_) => view_from_state(roster, &record, &parts),
                None => first_view(&record, &parts, config),
            });
            let view = view.ok_or_else(|| lost(MEMBER_VIEW))?;
            restored(directory, MEMBER_VIEW, files.keep_view(&view))?;
            view
        };
        let signers = parts.signers(&view);
        if !signers.is_empty() && parts.authorities != certificates_of(&signers) {
            restored(directory, "ca.crt", files.keep_signers(&signers))?;
        }
        let authority = find_authority(&signers, &view.keys);
        let found = credentials(&record, &parts, authority.as_ref(), &view)?;
        let (credentials, is_new) = found.ok_or_else(|| {
            lost(match parts.key {
                Some(_) => NODE_CERTIFICATE,
                None => NODE_KEY,
            })
        })?;
        if is_new {
            restored(
                directory,
                NODE_CERTIFICATE,
                files.keep_certificate(&credentials),
            )?;
        }
        Ok(Self {
            record,
            credentials,
            view,
            signers,
        })
    }
}

fn restored(
    directory: &Directory,
    file: &str,
    written: std::io::Result<()>,
) -> Result<(), NodeError> {
    written.map_err(|error| directory.io(error))?;
    tracing::warn!(file, "the file was missing or damaged, and was made anew");
    Ok(())
}

/// The node that owns the directory; `None` when a new cluster may be created. Writes
/// `identity.json` again if it is lost.
///
/// # Errors
/// When a start is not allowed.
pub(crate) fn find_owner(
    directory: &Directory,
    beginning: Beginning,
) -> Result<Option<NodeRecord>, NodeError> {
    Ok(match directory.inspect(beginning) {
        Err(
            DirectoryError::IdentityLost { .. }
            | DirectoryError::NoData { .. }
            | DirectoryError::Unreadable { .. },
        ) if restore_record(directory)? => directory.inspect(beginning)?,
        found => found?,
    })
}

/// Writes `identity.json` from the node's certificate and the member view. Returns `false` when
/// other files are lost too.
fn restore_record(directory: &Directory) -> Result<bool, NodeError> {
    let _lock = directory.enter()?;
    let holds_log = directory.has(LOG_HEAD)?;
    // A node with the signing key was no spare, so its databases are lost.
    let has_lost_data = !holds_log && directory.has(CA_KEY)?;
    if has_lost_data || holds_log != directory.has(STATE_DATABASE)? {
        return Ok(false);
    }
    let parts = IdentityFiles::of(directory).parts();
    let parts = parts.map_err(|error| directory.io(error))?;
    let (Some(own), Some(view)) = (certified(&parts), parts.view) else {
        return Ok(false);
    };
    let Some(row) = view.members.get(&own.node) else {
        return Ok(false);
    };
    if holds_log && !has_entries(directory)? {
        return Ok(false);
    }
    directory.write_identity(&NodeRecord {
        // The node may have begun with an empty log as late as this view.
        elects_from: view.index,
        ..NodeRecord::new(identity_of(&own), &row.name, holds_log)
    })?;
    tracing::warn!("identity.json was missing or damaged, and was made anew");
    Ok(true)
}

/// The ids that a node's certificate names.
pub(super) fn identity_of(certified: &PeerIdentity) -> Identity {
    Identity {
        cluster: certified.cluster,
        epoch: certified.epoch,
        node: certified.node,
    }
}

fn has_entries(directory: &Directory) -> Result<bool, StartError> {
    let log = Inspection::of(directory.shared_disk(), directory.path())?;
    // The start finds the damage again, and may mend it.
    Ok(log.damage.is_some() || log.contents.last.is_some())
}

/// Reads the cluster's tables from the state; `None` on a spare. After a power loss the state may
/// end before the entry that gave this node its log. The entries up to that one are committed, so
/// they are taken from the log.
///
/// # Errors
/// When the state cannot be opened.
fn read_roster(
    directory: &Directory,
    record: &NodeRecord,
    parts: &IdentityParts,
) -> Result<Option<Roster>, StartError> {
    if !record.holds_log {
        return Ok(None);
    }
    let place = directory.databases();
    place.rewrite_wal(directory.disk(), &state::LAYOUT)?;
    // Held open, as readers need a writer beside them.
    let mut state = State::open(&place, OpenMode::MustExist)?;
    let roster = Reader::open(&place)?.roster()?;
    let admitted = certified(parts).map_or(LogIndex(0), |own| own.admitted);
    let known = admitted.max(record.elects_from);
    if roster.applied >= known {
        return Ok(Some(roster));
    }
    match SurvivingLog::examine(directory) {
        Ok(log) => Ok(Some(log.roster(&mut state, known)?)),
        // Raft reports a log that cannot be read.
        Err(_) => Ok(Some(roster)),
    }
}

/// The identity in the node's certificate.
fn certified(parts: &IdentityParts) -> Option<PeerIdentity> {
    let [own, _] = parts.certificates.as_ref()?;
    PeerIdentity::from_certificate(own).ok()
}

/// The view with which a node has created its cluster. `None` if it has joined one.
fn first_view(
    record: &NodeRecord,
    parts: &IdentityParts,
    config: &NodeConfig,
) -> Option<MemberView> {
    let own = certified(parts).filter(|own| own.admitted == LogIndex(0))?;
    let unknown = MemberView::empty(own.cluster, own.epoch, Vec::new());
    let cas = parts.signers(&unknown).pop()?.certificates();
    let member = store::Member {
        name: record.name.clone(),
        key_hash: stored_hash(own.key.hash()),
        ..first_member(own.node, config)
    };
    Some(MemberView::first(own.cluster, own.epoch, cas, member))
}

/// The row of the node that creates a cluster, without its key.
pub(super) fn first_member(node: NodeId, config: &NodeConfig) -> store::Member {
    store::Member {
        id: node.0,
        role: store::Role::Voter.into(),
        ..as_member(config)
    }
}

/// The member view that the state has.
pub(crate) fn view_from_state(
    roster: Roster,
    record: &NodeRecord,
    parts: &IdentityParts,
) -> Option<MemberView> {
    let Identity { cluster, epoch, .. } = record.identity;
    let issuer = parts.certificates.iter().map(|[_, issuer]| issuer.clone());
    let known = MemberView::empty(cluster, epoch, issuer.collect());
    view_of(roster, &known, None).filter(|view| !view.trusted.is_empty())
}

/// The record of a node that has lost `identity.json` and other files, for a recovery. Its key or
/// certificate tells which member it is. Without them it is the one that the operator has named, or
/// the only member that holds data, if there is only one.
pub(crate) fn record_from_state(
    roster: &Roster,
    parts: &IdentityParts,
    name: Option<&str>,
) -> Option<NodeRecord> {
    let cluster = roster.cluster.as_ref()?;
    let key = parts.key.as_ref();
    let key_hash = key.map(|key| stored_hash(key.public().hash()));
    let named = certified(parts);
    let is_own = |row: &&store::Member| {
        key_hash.as_ref() == Some(&row.key_hash) || named.is_some_and(|own| own.node.0 == row.id)
    };
    let holds_data = |row: &&store::Member| row.role() != store::Role::Spare;
    let is_named = |row: &&store::Member| name.is_none_or(|name| row.name == name);
    let own = roster.members.iter().find(is_own).or_else(|| {
        let holders = roster.members.iter().filter(holds_data);
        let mut holders = holders.filter(is_named);
        holders.next().filter(|_| holders.next().is_none())
    })?;
    let identity = Identity {
        cluster: ClusterId(cluster.cluster_id),
        epoch: Epoch(cluster.epoch),
        node: NodeId(own.id),
    };
    Some(NodeRecord::new(identity, &own.name, true))
}

/// The CAs that sign by `keys`, if they are among `signers`.
pub(crate) fn find_authority(signers: &[Authority], keys: &store::Keys) -> Option<Authority> {
    let current = keys.current.as_ref()?;
    signers.iter().find(|signer| signer.is(current)).cloned()
}

/// The node's key and certificate, and whether the certificate is new. A lost certificate is
/// signed again for the key with which the node was admitted. `None` when that is impossible.
pub(crate) fn credentials(
    record: &NodeRecord,
    parts: &IdentityParts,
    authority: Option<&Authority>,
    view: &MemberView,
) -> Result<Option<(Credentials, bool)>, NodeError> {
    let Some(key) = parts.key.clone() else {
        return Ok(None);
    };
    // A certificate with a flipped bit can be read, and no other member accepts it.
    let is_genuine = |[certificate, issuer]: &[CertificateDer<'static>; 2]| {
        name::is_signed_by(certificate, issuer) && name::is_signed_by(issuer, issuer)
    };
    if let Some([certificate, issuer]) = parts.certificates.clone().filter(is_genuine)
        && let Ok(kept) = Credentials::new(key.clone(), certificate, issuer)
    {
        return Ok(Some((kept, false)));
    }
    let row = view.members.get(&record.identity.node);
    let row = row.filter(|row| row.key_hash == stored_hash(key.public().hash()));
    let (Some(row), Some(authority)) = (row, authority) else {
        return Ok(None);
    };
    let subject = NodeSubject::of_member(row, record.identity.epoch, view.index);
    let certificate = bootstrap::sign(authority, &subject, key.public())?;
    let issuer = authority.certificate().clone();
    Ok(Some((
        Credentials::new(key, certificate.into(), issuer)?,
        true,
    )))
}

/// A random id that is not zero.
pub(crate) fn new_id() -> u64 {
    let mut bytes = [0; 8];
    loop {
        runtime::secret(&mut bytes);
        match u64::from_le_bytes(bytes) {
            0 => {}
            id => return id,
        }
    }
}

/// A node as a row of the member table, by what its configuration says.
pub(crate) fn as_member(config: &NodeConfig) -> store::Member {
    store::Member {
        name: config.name.clone(),
        peer_addresses: config.advertise_peer.clone(),
        client_addresses: config.advertise_client.clone(),
        failure_domain: config.failure_domain.clone(),
        feature_level: FEATURE_LEVEL,
        ..store::Member::default()
    }
}
