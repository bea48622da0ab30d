//! Creates a cluster of one node with an empty keyspace.

use super::identity::{first_member, new_id};
use super::own_entries;
use crate::ids::{ClusterId, Epoch, Identity, NodeId};
use crate::join::bootstrap;
use crate::join::identity_files::IdentityFiles;
use crate::membership::MemberView;
use crate::node::config::NodeConfig;
use crate::node::error::NodeError;
use crate::raft::stores::make_stores;
use crate::runtime::Lock;
use crate::storage::data_dir::{Beginning, Directory, NodeRecord};
use crate::storage::staging::Origin;

/// Fills a vacant directory with the first node of a new cluster, and keeps the directory locked.
///
/// # Errors
/// When another process uses the directory, or a key or a file cannot be created.
pub(crate) fn create_cluster(
    directory: &Directory,
    beginning: Beginning,
    config: &NodeConfig,
) -> Result<(Lock, NodeRecord), NodeError> {
    let (lock, staging) = directory.begin(beginning.origin().unwrap_or(Origin::Start))?;
    let (record, ()) = staging.build(|staged| {
        let (record, _) = create_identity(staged, config)?;
        let databases = staged.databases();
        make_stores(&databases, record.identity.node, None)?;
        own_entries::write_first(&databases, record.identity.node)?;
        Ok::<_, NodeError>((record, ()))
    })?;
    Ok((lock, record))
}

/// Writes keys, certificates and member view of the first node of a new cluster.
pub(super) fn create_identity(
    staged: &Directory,
    config: &NodeConfig,
) -> Result<(NodeRecord, MemberView), NodeError> {
    let identity = Identity {
        cluster: ClusterId(new_id()),
        epoch: Epoch(1),
        node: NodeId(new_id()),
    };
    let member = first_member(identity.node, config);
    let founded = bootstrap::found(identity.cluster, identity.epoch, member)?;
    let files = IdentityFiles::of(staged);
    let kept = files.keep_signers(&[founded.authority]);
    kept.and_then(|()| files.store(&founded.membership))
        .map_err(|error| staged.io(error))?;
    let record = NodeRecord::new(identity, &config.name, true);
    Ok((record, founded.membership.view))
}
