//! Background tasks: they run beside the services for as long as the node does. Each is one loop
//! with one duty, and holds only what it needs.
//!
//! | file | what it holds |
//! |---|---|
//! | `announcer.rs` | brings this node's row of the member table up to date |
//! | `leader_watch.rs` | probes while no leader responds; notices a removal or a recovery |
//! | `raft_keeper.rs` | starts Raft again after an error of the disk |

mod announcer;
mod leader_watch;
pub(super) mod raft_keeper;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::directory::node_record::RecordFile;
use super::discovery::known_members::KnownMembers;
use super::guards::quota_guard::QuotaGuard;
use super::guards::space_guard::SpaceGuard;
use super::guards::{compactor, probation, shrinker};
use super::handle::NodeHandle;
use super::lasting_failure::LastingFailure;
use super::members::certificates::Certificates;
use super::members::role_controller::RoleController;
use super::members::signing_key::SigningKey;
use crate::ids::NodeId;
use crate::proto::store::command::Body;
use crate::proto::store::{self};
use crate::raft::integrity::scanner::Scanner;
use crate::raft::replica::Replica;
use crate::runtime::{self, Task};
use crate::storage::disk_space::SpaceLimits;

/// Starts every background task except [`RaftKeeper`](self::raft_keeper::RaftKeeper),
/// whose end also ends the node.
pub(super) fn start(node: &NodeHandle, quota_guard: Option<Arc<QuotaGuard>>) -> Vec<Task<()>> {
    let replica = || Arc::clone(&node.context.replica);
    let record = || Arc::clone(&node.context.record);
    let members = || Arc::clone(&node.context.members);
    let signing_key = || Arc::clone(&node.signing_key);
    let config = &node.context.config;
    let state_watch = StateWatch {
        replica: replica(),
        members: members(),
    };
    let space_guard = SpaceGuard {
        replica: replica(),
        directory: node.context.record.directory().clone(),
        limits: SpaceLimits {
            min_free: config.min_free_bytes,
            reserve: config.reserve_bytes,
        },
    };
    let first_command = FirstCommand {
        replica: replica(),
        record: record(),
        members: members(),
    };
    let sweeper = HistorySweeper { replica: replica() };
    let leases = Arc::clone(&node.leases);
    let certificates = Arc::clone(&node.certificates);
    let client_port = Arc::clone(&node.certificates);
    let rotator = Arc::clone(&node.rotator);
    let role = Arc::clone(&node.role);
    let context = || Arc::clone(&node.context);
    let changes = Arc::clone(&node.changes);
    let announcer = announcer::run(context(), changes);
    let view_watch = ViewWatch {
        replica: replica(),
        members: members(),
        signing_key: signing_key(),
        certificates: Arc::clone(&node.certificates),
    };
    let role_controller = RoleController::new(
        replica(),
        members(),
        signing_key(),
        Arc::clone(&node.status),
        Arc::clone(&node.clocks),
        config.policy.clone(),
    );
    let compactor = config.retention.map(|kept| compactor::run(replica(), kept));
    let mut tasks = vec![
        runtime::spawn(state_watch.run()),
        runtime::spawn(space_guard.run()),
        runtime::spawn(Arc::clone(&node.context.sql_guard).watch()),
        runtime::spawn(
            Arc::clone(&node.context.sql_guard).sweep(config.sql.limits.transaction_time),
        ),
        runtime::spawn(node.sql.abandon_stalled_changes()),
        runtime::spawn(probation::run(replica())),
        runtime::spawn(shrinker::run(replica())),
        runtime::spawn(first_command.run()),
        runtime::spawn(sweeper.run()),
        runtime::spawn(Scanner::run(replica())),
        runtime::spawn(async move { certificates.run().await }),
        runtime::spawn(async move { client_port.keep_client_port().await }),
        runtime::spawn(async move { rotator.run().await }),
        runtime::spawn(async move { role.run().await }),
        runtime::spawn(leader_watch::run(
            context(),
            Arc::clone(&node.status),
            Arc::clone(&node.role),
            Arc::clone(&node.changes),
        )),
        runtime::spawn(leader_watch::show_view_to_voters(
            context(),
            node.has_leader.clone(),
        )),
        runtime::spawn(announcer),
        runtime::spawn(view_watch.run()),
        runtime::spawn(role_controller.run()),
        runtime::spawn(async move { leases.run().await }),
    ];
    tasks.extend(quota_guard.map(|guard| runtime::spawn(guard.run())));
    tasks.extend(compactor.map(runtime::spawn));
    tasks
}

/// Updates the member view whenever an applied command has changed the members.
struct StateWatch {
    replica: Arc<Replica>,
    members: Arc<KnownMembers>,
}

impl StateWatch {
    async fn run(self) {
        loop {
            // Each instance of Raft has a channel of its own, which closes with it.
            if let Some(mut progress) = self.replica.progress() {
                self.learn_change().await;
                while progress.cluster_changes.changed().await.is_ok() {
                    self.learn_change().await;
                }
            }
            runtime::sleep(self.replica.timing().floor()).await;
        }
    }

    /// Retries until the members can be read, because a change is announced only once.
    async fn learn_change(&self) {
        while self.members.read().is_err() {
            runtime::sleep(self.replica.timing().floor() * 10).await;
        }
    }
}

/// Follows the member view. A node that no longer votes deletes the signing key and renews its
/// certificate. A rotation deletes the old signing key. Every node forgets the positions that
/// spares once acknowledged.
struct ViewWatch {
    replica: Arc<Replica>,
    members: Arc<KnownMembers>,
    signing_key: Arc<SigningKey>,
    certificates: Arc<Certificates>,
}

impl ViewWatch {
    async fn run(self) {
        let mut views = self.replica.peers().shared_view().subscribe();
        let mut voted = self.members.votes();
        let mut were_spares = BTreeSet::new();
        while views.changed().await.is_ok() {
            let votes = self.members.votes();
            let view = self.members.view();
            let spare = i32::from(store::Role::Spare);
            let me = view.members.get(&self.replica.peers().identity().node);
            // A standby that got the key and never voted deletes it as a spare.
            if voted && !votes || me.is_some_and(|row| row.role == spare) {
                self.signing_key.delete();
                self.certificates.renew_if_due().await;
            }
            self.signing_key.delete_old();
            voted = votes;
            // A former spare is forgotten once more, because a late response may have been
            // remembered meanwhile.
            let spares = view.members.values().filter(|row| row.role == spare);
            let spares: BTreeSet<_> = spares.map(|row| NodeId(row.id)).collect();
            for node in spares.union(&were_spares) {
                self.replica.rollback_check().forget(*node);
            }
            were_spares = spares;
        }
    }
}

/// Deletes compacted history a moment after the compaction. Costs nothing while there is none.
struct HistorySweeper {
    replica: Arc<Replica>,
}

impl HistorySweeper {
    async fn run(self) {
        loop {
            runtime::next_round(Duration::from_secs(1)).await;
            // The position in the feed is taken before the sweep, so no compaction is missed.
            let mut changes = self.replica.feed().map(|mut feed| feed.wakeups().clone());
            if let Some(changes) = &mut changes {
                drop(changes.borrow_and_update());
            }
            if let Err(error) = self.replica.upkeep().sweep().await {
                tracing::debug!(%error, "compacted history was not swept");
            } else if let Some(changes) = &mut changes {
                // An idle node does not wake the state's thread. The feed closes with the state.
                let _closed = changes.changed().await;
            }
        }
    }
}

/// Proposes the first command of a cluster, which names the cluster and its first node.
///
/// The first node repeats the proposal until it is applied, so a crash between Raft's own first
/// entry and this one does no harm. The command's content was written to disk before the first
/// start.
struct FirstCommand {
    replica: Arc<Replica>,
    record: Arc<RecordFile>,
    members: Arc<KnownMembers>,
}

impl FirstCommand {
    async fn run(self) {
        let mut failure = LastingFailure::default();
        while self.record.holds_log() && matches!(self.members.roster(), Ok(None)) {
            let me = self.replica.peers().identity();
            let membership = self.replica.membership();
            let voters = membership.map(|stored| {
                let voters = stored.membership().voter_ids();
                voters.collect::<Vec<_>>()
            });
            let view = self.members.view();
            if voters == Some(vec![me.node])
                && self.replica.leads()
                && let Some(first) = view.members.get(&me.node)
            {
                let trusted = view.trusted.iter().map(|ca| ca.to_vec().into());
                let init = store::ClusterInit {
                    cluster_id: me.cluster.0,
                    epoch: me.epoch.0,
                    first: Some(first.clone()),
                    trusted_cas: trusted.collect(),
                    client_ca: view.client_ca(),
                    at_ms: runtime::wall().millis(),
                };
                if let Err(error) = self.replica.command(Body::ClusterInit(init)).await
                    && failure.begins(&error)
                {
                    tracing::warn!(%error, "the cluster's first command was not answered; it is tried again");
                }
            }
            runtime::sleep(self.replica.timing().floor()).await;
        }
    }
}
