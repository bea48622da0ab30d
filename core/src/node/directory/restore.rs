//! A new cluster of one node begins with the keyspace of a snapshot file.
//!
//! The keyspace becomes the state after the first log entry. That entry does not exist: the log
//! counts it as removed, so a node that joins gets the state instead of an empty log. The next
//! entries create the cluster, and grant the leases that keys name and the file lacks.

use std::io::{Read, Seek};

use super::first_start::create_identity;
use super::own_entries;
use super::revision_jump::first_revision;
use crate::etcd_file::{COMPACT_REV_KEY, Import, ImportError, Summary};
use crate::ids::{Identity, Revision};
use crate::join::clock_skew::check_clock;
use crate::membership::MemberView;
use crate::node::config::NodeConfig;
use crate::node::error::NodeError;
use crate::proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use crate::proto::store::command::Body;
use crate::proto::store::{ClusterInit, LeaseGrant, LogId};
use crate::runtime::{self, Access};
use crate::state::kubernetes_secrets::StoredSecrets;
use crate::state::{self, Reader, State, StateError};
use crate::storage::data_dir::{Directory, KUBERNETES, NodeRecord};
use crate::storage::sqlite::{Checkpointer, Databases, OpenMode};
use crate::storage::staging::Origin;
use crate::tls::secrets_key::{FOLDER, SecretsKey};

/// The entry whose state the file is.
const IMPORTED: LogId = LogId { term: 1, index: 1 };
/// Messages of the file between two checkpoints: some megabytes.
const CHECKPOINT_EVERY: u32 = 32;
/// Time to live of a key whose lease is not in the file. The key was meant to expire, so it must
/// not stay for ever.
const LOST_LEASE_SECONDS: i64 = 60;

/// What becomes of the Secrets of Kubernetes that Quorate has had encrypted.
pub enum EncryptedSecrets {
    /// A file with such Secrets is refused.
    Refuse,
    /// They must be of this key, which the new node keeps.
    Open(SecretsKey),
    /// They are deleted.
    Delete,
}

/// A new cluster.
#[derive(Clone, Debug)]
pub struct Restored {
    /// The cluster's only node.
    pub identity: Identity,
    /// The revision at which it begins.
    pub revision: Revision,
    /// Number of keys.
    pub keys: i64,
    /// Number of leases.
    pub leases: usize,
}

/// Why no cluster was made.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The directory has content.
    #[error(
        "{directory}: the directory is not empty. A restore makes a new cluster and replaces nothing: name another directory \
         with --data-dir, or move this one aside. If an earlier restore has filled it, run `quorate start --existing`"
    )]
    Inhabited {
        /// The directory.
        directory: String,
    },
    /// The key of the Secrets was not given.
    #[error(
        "the snapshot has Secrets of Kubernetes that are encrypted with the key {name}, and that key was not given. Add --secrets-key FILE, \
         with the output of `quorate kubernetes secrets-key` or with kubernetes/{FOLDER}/{name} from the data directory of a \
         control plane. If the key is lost, --without-secrets restores all but these Secrets ({count})"
    )]
    LacksKey {
        /// The name of the key.
        name: String,
        /// The number of its Secrets.
        count: usize,
    },
    /// The file cannot be used.
    #[error(transparent)]
    File(ImportError),
    /// The directory cannot be used.
    #[error(transparent)]
    Node(NodeError),
}

impl From<ImportError> for RestoreError {
    fn from(error: ImportError) -> Self {
        match error {
            // The file is not to blame for a full disk.
            ImportError::State(error) if !matches!(error, StateError::Snapshot(_)) => error.into(),
            error => Self::File(error),
        }
    }
}

impl<E> From<E> for RestoreError
where
    NodeError: From<E>,
{
    fn from(error: E) -> Self {
        Self::Node(error.into())
    }
}

/// Makes a new cluster of one node in an empty directory. The node can be started afterwards.
/// The cluster begins at the `chosen` revision, or at that of the clock.
///
/// # Errors
/// When the directory has content or cannot be written, when the file is damaged, or when its
/// Secrets need another key. The directory is then as it was.
pub fn restore(
    config: &NodeConfig,
    file: &mut Import<impl Read + Seek>,
    chosen: Option<Revision>,
    secrets: &EncryptedSecrets,
) -> Result<Restored, RestoreError> {
    check_clock(runtime::wall()).map_err(NodeError::Clock)?;
    let revision = first_revision(file.summary().revision, chosen, runtime::wall())?;
    let directory = Directory::new(runtime::disk(), config.data_dir.clone());
    let before = directory.find()?;
    if !directory.is_vacant()? {
        let directory = directory.shown();
        return Err(RestoreError::Inhabited { directory });
    }
    let (_lock, staging) = directory.begin(Origin::Restore)?;
    let built = staging.build(|staged| create_cluster(staged, config, file, revision, secrets));
    if built.is_err() {
        // Return the first error, not the cleanup's.
        let _ = staging
            .discard()
            .and_then(|()| directory.leave_as_found(before));
    }
    Ok(built?.1)
}

fn create_cluster(
    staged: &Directory,
    config: &NodeConfig,
    file: &mut Import<impl Read + Seek>,
    revision: Revision,
    secrets: &EncryptedSecrets,
) -> Result<(NodeRecord, Restored), RestoreError> {
    let (record, view) = create_identity(staged, config)?;
    let identity = record.identity;
    let place = staged.databases();
    let mut state = State::open(&place, OpenMode::CreateIfMissing)?;
    take_keyspace(&place, &mut state, file, revision)?;
    let leases = Reader::open(&place)?.missing_leases()?;
    let mut commands = vec![first_command(identity, &view)];
    commands.extend(leases.into_iter().map(|lease| {
        Body::LeaseGrant(LeaseGrant {
            id: lease.0,
            ttl_seconds: LOST_LEASE_SECONDS,
        })
    }));
    commands.extend(compaction_of_kubernetes(file.summary(), revision));
    commands.extend(unreadable_secrets(&place, secrets)?);
    own_entries::write(&place, &mut state, identity.node, commands)?;
    let restored = describe(&place, identity)?;
    if let EncryptedSecrets::Open(key) = secrets {
        let kept = keep_key(config, key);
        kept.map_err(|error| NodeError::Rejected(format!("writing {}: {error}", key.file())))?;
    }
    Ok((record, restored))
}

/// The deletions of the Secrets that no API server could read. One such Secret would keep all API
/// servers from becoming ready.
fn unreadable_secrets(
    place: &Databases,
    wanted: &EncryptedSecrets,
) -> Result<Vec<Body>, RestoreError> {
    let stored = StoredSecrets::read(&Reader::open(place)?);
    let stored = stored.map_err(|error| NodeError::Rejected(error.to_string()))?;
    let delete = |key| {
        Body::DeleteRange(DeleteRangeRequest {
            key,
            ..DeleteRangeRequest::default()
        })
    };
    let mut deletions = Vec::new();
    for (name, keys) in stored.encrypted {
        let count = keys.len();
        match wanted {
            EncryptedSecrets::Open(key) if key.name() == name => {}
            EncryptedSecrets::Delete => deletions.extend(keys.into_iter().map(delete)),
            _ => return Err(RestoreError::LacksKey { name, count }),
        }
    }
    Ok(deletions)
}

fn keep_key(config: &NodeConfig, key: &SecretsKey) -> std::io::Result<()> {
    let (disk, directory) = (runtime::disk(), config.data_dir.join(KUBERNETES));
    disk.create_directory(&directory.join(FOLDER))?;
    disk.write(
        &directory.join(key.file()),
        key.to_text().as_bytes(),
        Access::Private,
    )
}

/// Replaces the empty state with that of the file.
fn take_keyspace(
    place: &Databases,
    state: &mut State,
    file: &mut Import<impl Read + Seek>,
    revision: Revision,
) -> Result<(), RestoreError> {
    // Without checkpoints the write-ahead log would grow as large as the database.
    let mut checkpointer = Checkpointer::new(place, &state::LAYOUT);
    let mut messages = 0;
    file.send(IMPORTED, revision, |message| {
        state.stage(message)?;
        messages += 1;
        if messages % CHECKPOINT_EVERY == 0 {
            checkpointer.run()?;
        }
        Ok(())
    })?;
    state.install()?;
    checkpointer.run()?;
    Ok(())
}

fn first_command(identity: Identity, view: &MemberView) -> Body {
    let trusted = view.trusted.iter().map(|ca| ca.to_vec().into());
    Body::ClusterInit(ClusterInit {
        cluster_id: identity.cluster.0,
        epoch: identity.epoch.0,
        first: view.members.get(&identity.node).cloned(),
        trusted_cas: trusted.collect(),
        client_ca: view.client_ca(),
        at_ms: runtime::wall().millis(),
    })
}

/// The API servers of Kubernetes agree on compactions by a key, which holds the compacted revision.
/// Their caches forget everything up to it. An API server that knew the key and does not find it
/// panics.
fn compaction_of_kubernetes(summary: &Summary, revision: Revision) -> Option<Body> {
    summary.is_kubernetes.then(|| {
        Body::Put(PutRequest {
            key: COMPACT_REV_KEY.into(),
            value: revision.0.to_string().into(),
            ..PutRequest::default()
        })
    })
}

fn describe(place: &Databases, identity: Identity) -> Result<Restored, RestoreError> {
    let reader = Reader::open(place)?;
    let everything = RangeRequest {
        key: b"\0".as_slice().into(),
        range_end: b"\0".as_slice().into(),
        count_only: true,
        ..RangeRequest::default()
    };
    let counted = reader.range(&everything);
    let counted = counted.map_err(|error| NodeError::Rejected(error.to_string()))?;
    Ok(Restored {
        identity,
        revision: reader.revisions()?.current,
        keys: counted.count,
        leases: reader.leases()?.len(),
    })
}
