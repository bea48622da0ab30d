//! Makes a directory the home of a new member.

use std::time::Duration;

use super::identity::may_begin_anew;
use super::join_staging::JoinStaging;
use crate::ids::{Identity, LogIndex};
use crate::join::JoinLine;
use crate::join::clock_skew::check_clock;
use crate::join::driver::{self, JoinError};
use crate::join::identity_files::IdentityFiles;
use crate::join::joiner::Wish;
use crate::membership::addresses;
use crate::node::NodeError;
use crate::node::config::NodeConfig;
use crate::proto::join::RoleWanted;
use crate::runtime;
use crate::runtime::BoxFuture;
use crate::state::FEATURE_LEVEL;
use crate::storage::data_dir::{Directory, NodeRecord};
use crate::tls::PeerIdentity;

/// Says whether data in the directory may be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wipe {
    /// The data of another cluster is a reason to refuse.
    Refuse,
    /// Whatever a node of another life kept there is removed, once the cluster has admitted this
    /// one. Nothing is removed when it is this very join that was begun there, or done.
    Everything,
}

/// Asks the cluster of `line` to take this node in and makes its data directory. Afterwards the
/// node is started like any other, with
/// [`Beginning::Existing`](crate::storage::data_dir::Beginning::Existing). Called again after a
/// crash, or when it has succeeded already, it goes on from there.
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
        let made = directory.look_before_join()?;
        let is_worthless = may_begin_anew(&directory)?;
        let lock = directory.enter()?;
        if is_worthless {
            directory.clear_unfinished()?;
        }
        let ground = JoinStaging::choose(&directory, &line, wipe).await?;
        let wish = Wish {
            name: config.name.clone(),
            peer_addresses: addresses(&config.advertise_peer),
            client_addresses: addresses(&config.advertise_client),
            failure_domain: config.failure_domain.clone(),
            role,
            feature_level: FEATURE_LEVEL,
        };
        match driver::join(line, wish, ground.files(), timeout).await {
            Ok(_) => {
                ground.take(&directory)?;
                write_spare_identity(&directory, &config.name)
            }
            Err(error) => {
                if let JoinError::Failed(_) = error {
                    ground.give_up()?;
                    drop(lock);
                    directory.leave_as_found(made)?;
                }
                Err(error.into())
            }
        }
    })
}

/// Writes the file that says who lives here: a spare, which has neither log nor state. Done
/// already, it is left as it is.
fn write_spare_identity(directory: &Directory, name: &str) -> Result<Identity, NodeError> {
    let files = IdentityFiles::new(directory.shared_disk(), directory.path());
    let kept = files.read().map_err(JoinError::Disk)?;
    let kept = kept.ok_or_else(|| JoinError::Disk(std::io::ErrorKind::NotFound.into()))?;
    let certificate = PeerIdentity::from_certificate(kept.credentials.certificate())?;
    let identity = Identity {
        cluster: certificate.cluster,
        epoch: certificate.epoch,
        node: certificate.node,
    };
    if !directory.is_settled()? {
        directory.write_identity(&NodeRecord {
            identity,
            name: name.to_owned(),
            holds_log: false,
            elects_from: LogIndex(0),
            outdated: false,
        })?;
    }
    Ok(identity)
}
