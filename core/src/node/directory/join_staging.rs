//! Where a join keeps what it makes while it is not certain of it.
//!
//! An empty directory takes everything at once. One with the data of another life keeps them until
//! the new life is certain: the join goes on in a directory beside them, and old data are deleted
//! when the cluster has admitted the node and its new identity is durable. A line that is of no use
//! costs nothing, and every step can be repeated:
//!
//! 1. the attempt, then the membership, are written to `joining/`;
//! 2. what the other life kept is deleted, its `identity.json` first;
//! 3. the membership is written to its place, and `joining/` removed, its view first;
//! 4. `identity.json` says who lives here now.

use std::io::ErrorKind;

use crate::join::JoinLine;
use crate::join::driver::{JoinError, is_given_up};
use crate::join::identity_files::{IdentityFiles, KeptIdentity};
use crate::join::joiner::{Found, Membership};
use crate::storage::data_dir::{Directory, DirectoryError};
use crate::tls::PeerIdentity;

use crate::node::{NodeError, Wipe};

/// Where a join takes place.
pub(crate) enum JoinStaging {
    /// In the directory itself.
    Here(IdentityFiles),
    /// Beside the data of another life.
    Beside(IdentityFiles),
}

impl JoinStaging {
    /// Looks at what is in the directory, and removes nothing of value.
    ///
    /// # Errors
    /// When the directory cannot be looked at, or it has the files of another life and the operator
    /// has not asked to wipe it.
    pub(crate) async fn choose(
        directory: &Directory,
        line: &JoinLine,
        wipe: Wipe,
    ) -> Result<Self, NodeError> {
        let files = |path| IdentityFiles::new(directory.shared_disk(), path);
        let (here, beside) = (files(directory.path()), files(&directory.joining()));
        let wiping = wipe == Wipe::Everything;
        let begun = beside.found().is_ok_and(|found| is_of(&found, line));
        if begun && (wiping || !directory.is_settled()?) {
            return Ok(Self::Beside(beside));
        }
        if !wiping {
            directory.refuse_left()?;
            refuse_another_life(directory, &here, line).await?;
            return Ok(Self::Here(here));
        }
        if !directory.holds_anything()? || goes_on(directory, &here, line).await? {
            return Ok(Self::Here(here));
        }
        beside.clear().map_err(JoinError::Disk)?;
        Ok(Self::Beside(beside))
    }

    /// The files that the join writes.
    pub(crate) fn files(&self) -> &IdentityFiles {
        match self {
            Self::Here(files) | Self::Beside(files) => files,
        }
    }

    /// The node is admitted and its identity is stored: now the directory is its own.
    ///
    /// # Errors
    /// When old data cannot be deleted or the new cannot be written; repeated, it goes on.
    pub(crate) fn take(&self, directory: &Directory) -> Result<(), NodeError> {
        let beside = match self {
            Self::Beside(files) => files,
            Self::Here(_) => {
                // Left by a removal that was interrupted.
                let rest = IdentityFiles::new(directory.shared_disk(), &directory.joining());
                return clear_unless_begun(&rest);
            }
        };
        let kept = beside.read().map_err(JoinError::Disk)?;
        let kept = kept.ok_or_else(|| JoinError::Disk(ErrorKind::NotFound.into()))?;
        let node = PeerIdentity::from_certificate(kept.credentials.certificate())?.node;
        let membership = Membership {
            node,
            key: kept.credentials.key().clone(),
            certificate: kept.credentials.certificate().clone(),
            view: kept.view,
        };
        directory.wipe()?;
        let here = IdentityFiles::new(directory.shared_disk(), directory.path());
        let moved = here.store(&membership).and_then(|()| beside.clear());
        Ok(moved.map_err(JoinError::Disk)?)
    }

    /// The join failed: nothing of it is left unless it may go on.
    ///
    /// # Errors
    /// When it cannot be removed.
    pub(crate) fn give_up(&self) -> Result<(), NodeError> {
        match self {
            Self::Beside(files) => clear_unless_begun(files),
            Self::Here(_) => Ok(()),
        }
    }
}

/// Refuses a directory in which a join would mix two identities, or would succeed without making
/// the node a member. The joiner itself refuses a whole identity of another cluster.
async fn refuse_another_life(
    place: &Directory,
    here: &IdentityFiles,
    line: &JoinLine,
) -> Result<(), NodeError> {
    let directory = place.shown();
    let is_settled = place.is_settled()?;
    let has_stores = place.has_stores()?;
    let refusal = match here.read() {
        // The join would write `identity.json` anew, as that of a spare without data.
        _ if has_stores && !is_settled => DirectoryError::Occupied { directory },
        Ok(Some(kept)) => {
            let identity = PeerIdentity::from_certificate(kept.credentials.certificate())?;
            let was_member = is_settled && identity.cluster == line.cluster;
            if !(was_member && is_given_up(line, &identity).await) {
                return Ok(());
            }
            DirectoryError::GivenUp { directory }
        }
        _ if is_settled => DirectoryError::Occupied { directory },
        Ok(None) => return Ok(()),
        Err(error) if error.kind() == ErrorKind::InvalidData => DirectoryError::Unreadable {
            file: directory,
            detail: error.to_string(),
        },
        Err(error) => place.io(error),
    };
    Err(refusal.into())
}

/// Removes leftover files, unless they hold a join attempt or a member's identity.
fn clear_unless_begun(files: &IdentityFiles) -> Result<(), NodeError> {
    match files.found() {
        Ok(Found::Nothing) => Ok(files.clear().map_err(JoinError::Disk)?),
        _ => Ok(()),
    }
}

fn is_of(found: &Found, line: &JoinLine) -> bool {
    match found {
        Found::Nothing => false,
        Found::Attempt(attempt) => attempt.cluster == line.cluster,
        Found::Member { cluster, .. } => *cluster == line.cluster,
    }
}

/// Whether what is in the directory is the same join, begun or done before, and not something to be
/// wiped: then as another node it would use the token up a second time, and leave a member behind
/// that never comes back.
async fn goes_on(
    directory: &Directory,
    here: &IdentityFiles,
    line: &JoinLine,
) -> Result<bool, NodeError> {
    if directory.refuse_left().is_err() {
        return Ok(false);
    }
    let member = match here.found() {
        // An unreadable identity can only be wiped.
        Err(_) | Ok(Found::Nothing) => return Ok(false),
        Ok(found) if !is_of(&found, line) => return Ok(false),
        Ok(Found::Attempt(_)) => return Ok(true),
        Ok(Found::Member { node, .. }) => node,
    };
    let Ok(Some(KeptIdentity { credentials, view })) = here.read() else {
        return Ok(false);
    };
    let identity = PeerIdentity::from_certificate(credentials.certificate())?;
    if view.tombstones.contains_key(&member) || is_given_up(line, &identity).await {
        return Ok(false);
    }
    tracing::warn!(
        node = %member,
        "this node is a member of the cluster already: it goes on, and nothing is wiped. To have it join as a new one, remove it from the \
         cluster first (`quorate remove-node {member}`)"
    );
    Ok(true)
}
