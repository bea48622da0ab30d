//! Gives a directory the identity of a new member.
//!
//! The join writes to a staging directory, and commits when the cluster has admitted the node. A
//! directory therefore keeps its old data if the join fails.

use std::io::ErrorKind;
use std::time::Duration;

use super::identity::identity_of;
use crate::ids::Identity;
use crate::join::JoinLine;
use crate::join::clock_skew::check_clock;
use crate::join::driver::{self, JoinError};
use crate::join::identity_files::IdentityFiles;
use crate::join::joiner::{Attempt, Found, JoinFailure, Wish};
use crate::join::standing::is_given_up;
use crate::membership::addresses;
use crate::node::config::NodeConfig;
use crate::node::error::NodeError;
use crate::proto::join::RoleWanted;
use crate::runtime::{self, BoxFuture};
use crate::state::FEATURE_LEVEL;
use crate::storage::data_dir::{Directory, DirectoryError, NodeRecord};
use crate::storage::file_names::{CA_KEY, IDENTITY};
use crate::storage::staging::{Origin, Staging};
use crate::tls::PeerIdentity;

/// Says whether data in the directory may be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wipe {
    /// The data of another cluster is a reason to refuse.
    Refuse,
    /// The data of another node are deleted when the cluster has admitted this one. A repeated join
    /// with the same line deletes nothing.
    Everything,
}

/// Asks the cluster of `line` to take this node in and makes its data directory. Afterwards the
/// node is started like any other, with
/// [`Beginning::Existing`](crate::storage::data_dir::Beginning::Existing). The call can be repeated
/// after a crash and after a success.
///
/// # Errors
/// When the directory is in use or another cluster's, no member can be reached within `timeout`,
/// or the cluster refuses; a refusal leaves nothing behind.
pub fn join(
    config: &NodeConfig,
    line: JoinLine,
    role: RoleWanted,
    wipe: Wipe,
    timeout: Duration,
) -> BoxFuture<'_, Result<Identity, NodeError>> {
    Box::pin(async move {
        check_clock(runtime::wall()).map_err(NodeError::Clock)?;
        let directory = Directory::new(runtime::disk(), config.data_dir.clone());
        let before = directory.find()?;
        directory.refuse_foreign()?;
        let lock = directory.enter()?;
        let staging = Staging::new(&directory, Origin::Join);
        let files = IdentityFiles::of(staging.directory());
        let has_begun = matches!(
            files.found(),
            Ok(Found::Attempt(Attempt { cluster, .. }) | Found::Member { cluster, .. })
                if cluster == line.cluster
        );
        if wipe == Wipe::Refuse || !has_begun {
            match (member_here(&directory, &line, wipe).await, wipe) {
                (Ok(Some(member)), _) => return Ok(member),
                (Err(refusal), Wipe::Refuse) => return Err(refusal),
                (Ok(None), Wipe::Refuse) => {}
                (_, Wipe::Everything) => staging.discard()?,
            }
        }
        let wish = Wish {
            name: config.name.clone(),
            peer_addresses: addresses(&config.advertise_peer),
            client_addresses: addresses(&config.advertise_client),
            failure_domain: config.failure_domain.clone(),
            role,
            feature_level: FEATURE_LEVEL,
        };
        if let Err(error) = driver::join(line, wish, &files, timeout).await {
            // An attempt stays if the cluster may have admitted its key.
            if matches!(
                (&error, files.found()),
                (JoinError::Failed(_), Ok(Found::Nothing))
            ) {
                staging.discard()?;
                drop(lock);
                directory.leave_as_found(before)?;
            }
            return Err(error.into());
        }
        let kept = files.forget().and_then(|()| files.read());
        let kept = kept.and_then(|kept| kept.ok_or(ErrorKind::NotFound.into()));
        let credentials = kept.map_err(JoinError::Disk)?.credentials;
        let identity = identity_of(&PeerIdentity::from_certificate(credentials.certificate())?);
        // A new member is a spare, which has neither log nor state.
        staging.commit(&NodeRecord::new(identity, &config.name, false))?;
        Ok(identity)
    })
}

/// The member of the line's cluster that owns the directory; `None` if no node does. A second join
/// of a member would use up a token, and leave a member behind that never returns.
///
/// # Errors
/// When the directory has files that only a wipe may replace.
async fn member_here(
    home: &Directory,
    line: &JoinLine,
    wipe: Wipe,
) -> Result<Option<Identity>, NodeError> {
    home.refuse_left()?;
    let directory = home.shown();
    let (has_owner, has_stores) = (home.has(IDENTITY)?, home.has_stores()?);
    let kept = match IdentityFiles::of(home).read() {
        Ok(Some(kept)) if has_owner || !has_stores || wipe == Wipe::Everything => kept,
        _ if has_owner || has_stores || home.has(CA_KEY)? => {
            return Err(DirectoryError::Occupied { directory }.into());
        }
        Ok(_) => return Ok(None),
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            let (file, detail) = (directory, error.to_string());
            return Err(DirectoryError::Unreadable { file, detail }.into());
        }
        Err(error) => return Err(home.io(error).into()),
    };
    let own = PeerIdentity::from_certificate(kept.credentials.certificate())?;
    let (cluster, node) = (own.cluster, own.node);
    if cluster != line.cluster {
        return Err(JoinError::Failed(JoinFailure::OtherCluster { cluster, node }).into());
    }
    if kept.view.tombstones.contains_key(&node) || is_given_up(line, &own).await {
        return Err(DirectoryError::GivenUp { directory }.into());
    }
    if wipe == Wipe::Everything {
        tracing::warn!(
            %node,
            "this node is a member of the cluster already: it goes on, and nothing is wiped. To have it join as a new one, remove it from the \
             cluster first (`quorate remove-node {node}`)"
        );
    }
    Ok(Some(identity_of(&own)))
}
