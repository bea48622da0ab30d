//! Stops taking writes before the disk is full, and keeps the log short.
//!
//! The node keeps its reserve until a write of its own needs the space. A program that fills the
//! disk would take a reserve that is given up earlier.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use crate::event::Event;
use crate::ids::NodeId;
use crate::node::lasting_failure::LastingFailure;
use crate::raft::log::size::FreeSpace;
use crate::raft::replica::Replica;
use crate::runtime;
use crate::storage::data_dir::Directory;
use crate::storage::disk_space::{DiskSpace, SpaceLimits};
use crate::storage::free_pages::Shrink;

/// How often a node looks at its disk.
const ROUND: Duration = Duration::from_secs(1);
/// The interval while the disk has little more room than the node keeps free. A fast disk fills
/// hundreds of MB in a second.
const SCARCE_ROUND: Duration = Duration::from_millis(100);

/// The most steps of shrinking its files that a node with a full disk takes in a second.
const SHRINK_STEPS: usize = 16;

/// Watches the free space of the disk. The node takes writes again when there is room.
pub(crate) struct SpaceGuard {
    pub(crate) replica: Arc<Replica>,
    pub(crate) directory: Directory,
    pub(crate) limits: SpaceLimits,
}

impl SpaceGuard {
    pub(crate) async fn run(self) {
        let (directory, replica, limits) = (&self.directory, &self.replica, self.limits);
        let problem = replica.problem();
        if !problem.is_full() {
            let _optional = directory.reserve(limits.reserve);
        }
        let mut round = ROUND;
        let mut shrinking = LastingFailure::default();
        loop {
            runtime::next_round(round).await;
            let room = if problem.is_full() {
                FreeSpace::Scarce
            } else {
                FreeSpace::Enough
            };
            replica.upkeep().shorten_log(room).await;
            let Ok(free) = directory.free_bytes() else {
                continue;
            };
            let full = problem.is_full();
            // Read only when it matters, so that an idle node reads nothing.
            let is_scarce = free < limits.min_free + limits.reserve;
            let reusable = is_scarce.then(|| replica.reusable_bytes());
            // A reserve that is still there needs no room. A quarter remains as the hysteresis.
            let is_reserved = full && directory.has_reserve();
            let space = DiskSpace {
                free: free.saturating_add(u64::from(is_reserved) * limits.reserve / 4 * 3),
                reusable: reusable.unwrap_or_default(),
            };
            let is_full = limits.is_full(full, space);
            if !full && is_full {
                tracing::error!(
                    free,
                    "the disk is nearly full: no writes are taken until there is room"
                );
                problem.set_full(true);
                runtime::observe(|| Event::Recovered {
                    path: "writes refused by a full disk",
                });
            } else if full && !is_full {
                tracing::info!(free, "there is room again: writes are taken");
                let _optional = directory.reserve(limits.reserve);
                problem.set_full(false);
                runtime::observe(|| Event::Recovered {
                    path: "writes taken again after a full disk",
                });
            }
            if is_reserved && is_full && replica.on_probation().is_some() {
                // A write has failed, and has ended Raft.
                let _tried_again = directory.release_reserve();
            }
            round = if problem.is_full() || free / 4 > limits.min_free {
                ROUND
            } else {
                SCARCE_ROUND
            };
            if !problem.is_full() {
                shrinking.ends();
            } else if let Err(error) = self.shrink_files().await
                && shrinking.begins(&error)
            {
                tracing::warn!(error, "the databases could not be made smaller");
            }
            if problem.is_full() && replica.leads() {
                self.transfer_leadership().await;
            }
        }
    }

    /// Gives free pages of the databases back to the full disk.
    async fn shrink_files(&self) -> Result<(), String> {
        let Some(defragmenter) = self.replica.upkeep().defragmenter() else {
            return Ok(());
        };
        for _ in 0..SHRINK_STEPS {
            let step = defragmenter.step().await;
            if step.map_err(|error| error.to_string())? == Shrink::Done {
                break;
            }
        }
        Ok(())
    }

    /// Hands leadership to a voter with room, since a leader that takes no writes keeps the whole
    /// cluster from writing. The guard retries for as long as this node leads: a node may be
    /// elected with a full disk, and a suitable voter may appear later.
    async fn transfer_leadership(&self) {
        let replica = &self.replica;
        let limit = replica.timing().election().1;
        let heirs = replica.leadership().heirs();
        let asked = heirs.into_iter().map(|node| async move {
            let report = replica.peers().report(node, limit).await?;
            (!report.disk_full).then_some(node)
        });
        let with_room: Vec<NodeId> = join_all(asked).await.into_iter().flatten().collect();
        let heir = replica
            .leadership()
            .transfer_to(|node| with_room.contains(&node), limit)
            .await;
        if let Some(heir) = heir {
            let heir = replica.peers().name(heir);
            tracing::info!(
                heir,
                "leadership transferred to a node with room on its disk"
            );
        }
    }
}
