//! Notices that this node is cut off from its cluster, in one direction or both, and that the
//! cluster went on without it.
//!
//! Members refuse a node that was removed or that belongs to an epoch before a recovery. So the
//! node asks them as a stranger. It does not act on the answer, which any member could give, but
//! `status` and the log say it.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use super::known_members::KnownMembers;
use super::leader_search::LeaderSearch;
use crate::ids::NodeId;
use crate::join::driver::{Expulsion, expulsion};
use crate::membership::MemberView;
use crate::node::members::status_board::StatusBoard;
use crate::raft::replica::Replica;
use crate::runtime;

/// How often a node checks that its leader answers.
const ROUND: Duration = Duration::from_secs(10);

/// After so many rounds in which the leader did not reach this node, the log says it.
const ROUNDS_UNREACHED: u32 = 2;

/// Looks for the leader when none answers for long, and for a later epoch of the cluster.
pub(crate) struct LeaderWatch {
    replica: Arc<Replica>,
    members: Arc<KnownMembers>,
    status: Arc<StatusBoard>,
    search: Arc<LeaderSearch>,
    searching: bool,
    /// For how many rounds the leader has answered this node and not reached it.
    unreached: u32,
    /// The message that this watch has added to `status`.
    said: Option<String>,
}

impl LeaderWatch {
    pub(crate) fn new(
        replica: Arc<Replica>,
        members: Arc<KnownMembers>,
        status: Arc<StatusBoard>,
        search: Arc<LeaderSearch>,
    ) -> Self {
        Self {
            replica,
            members,
            status,
            search,
            searching: false,
            unreached: 0,
            said: None,
        }
    }

    pub(crate) async fn run(mut self) {
        loop {
            runtime::sleep(ROUND).await;
            // The leader that Raft knows may long have ceased to answer this node.
            if let Ok(status) = self.status.status().await {
                if std::mem::take(&mut self.searching) {
                    tracing::info!("the leader was found");
                }
                let me = self.replica.peers().identity().node;
                self.note_reach(is_lost(&status.json, me));
                self.look_for_split().await;
            } else if self.members.view().members.len() > 1 {
                self.look_for_leader().await;
            }
        }
    }

    /// Says when the leader answers this node and cannot reach it, and when that is over. A single
    /// round proves nothing: this node may have been away until a moment ago.
    fn note_reach(&mut self, is_lost: bool) {
        if is_lost {
            self.unreached = self.unreached.saturating_add(1);
            if self.unreached == ROUNDS_UNREACHED {
                let addresses = self.search.own_addresses();
                tracing::warn!(
                    "the leader answers this node but does not reach it at {addresses}. Is \
                     --advertise-peer right, and does a firewall let the other members in?"
                );
            }
        } else if std::mem::take(&mut self.unreached) >= ROUNDS_UNREACHED {
            tracing::info!("the leader reaches this node again");
        }
    }

    async fn look_for_leader(&mut self) {
        if !std::mem::replace(&mut self.searching, true) {
            let places = self.search.describe();
            tracing::warn!(
                "no leader answers; this node looks for {places}. If all of them have moved, start this \
                 node with --find-members and their new addresses"
            );
        }
        self.search.exchange_addresses().await;
        self.search.ask_who_leads().await;
        self.search.show_members().await;
        if let Some(expulsion) = self.ask(&self.members.view()).await {
            self.say(Some(describe(expulsion)));
        }
    }

    /// On the leader: asks the members that do not answer it whether one of them was recovered
    /// alone. The old voters that are left may still have a quorum.
    async fn look_for_split(&mut self) {
        let lost = self.status.lost();
        let mut view = MemberView::clone(&self.members.view());
        view.members.retain(|_, row| lost.contains(&row.name));
        match self.ask(&view).await {
            Some(Expulsion::Recovered(epoch)) => self.say(Some(format!(
                "a lost member was recovered alone and is in epoch {epoch}, so there are two clusters with different data. Let clients \
                 use only one of them. Stop the nodes of the other, move their data directories aside and join them anew"
            ))),
            // A split lasts until the member is removed or comes back, whether it answers or not.
            _ if !view.members.is_empty() => {}
            _ => self.say(None),
        }
    }

    async fn ask(&self, view: &MemberView) -> Option<Expulsion> {
        expulsion(view, self.replica.peers().identity().node).await
    }

    fn say(&mut self, why: Option<String>) {
        let problem = self.replica.problem();
        let is_new = why != self.said;
        if let Some(before) = self.said.as_ref().filter(|_| is_new) {
            problem.clear(before);
        }
        if let Some(why) = &why {
            if is_new {
                tracing::error!("{why}");
            }
            // Raft clears it when it starts again.
            if is_new || problem.reason().is_none() {
                problem.set(Some(why.clone()));
            }
        }
        self.said = why;
    }
}

/// Whether the leader's status has `node` as lost.
fn is_lost(status: &str, node: NodeId) -> bool {
    let status: Value = serde_json::from_str(status).unwrap_or_default();
    let id = node.to_string();
    let mut nodes = status["nodes"].as_array().into_iter().flatten();
    nodes.any(|row| row["id"] == *id && row["contact"] == "lost")
}

fn describe(expulsion: Expulsion) -> String {
    let what = match expulsion {
        Expulsion::Removed => "this node was removed from its cluster while it was away".to_owned(),
        Expulsion::Recovered(epoch) => {
            format!("the cluster was recovered without this node, and is in epoch {epoch} now")
        }
    };
    format!(
        "{what}. If `quorate status` on another node shows a leader, this machine has to join anew: \
         stop the node, move its data directory aside, and run the line that `quorate add-node` \
         prints there"
    )
}
