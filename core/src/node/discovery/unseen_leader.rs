//! The leader that was elected while this node's disk stalls.
//!
//! openraft does nothing while it waits for the fsync of a vote, so it goes on naming the old
//! leader, which may be this node. Renewals of leases cannot wait for the disk: the new leader
//! counts their time. So the node asks the other voters who leads.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::Mutex;

use crate::ids::NodeId;
use crate::raft::replica::Replica;
use crate::runtime::{self, Instant};

/// A disk stalls when it has finished no write for this long. The voters are asked once in
/// this time at most.
const ROUND: Duration = Duration::from_millis(500);

/// The voters' last answer, and its time.
#[derive(Default)]
pub(crate) struct UnseenLeader(Mutex<Option<(Option<NodeId>, Instant)>>);

impl UnseenLeader {
    /// Completes when the disk stalls and a voter names a leader of a later term.
    pub(crate) async fn found(&self, replica: &Replica) -> NodeId {
        loop {
            if replica.stalled_for() >= ROUND {
                let mut last = self.0.lock().await;
                if last.is_none_or(|(_, at)| runtime::now() - at >= ROUND) {
                    *last = Some((ask_voters(replica).await, runtime::now()));
                }
                if let Some((Some(leader), _)) = *last {
                    return leader;
                }
            }
            runtime::sleep(ROUND).await;
        }
    }
}

/// The other voter that leads in the latest term, unless Raft knows a leader of that term.
async fn ask_voters(replica: &Replica) -> Option<NodeId> {
    let (peers, limit) = (replica.peers(), replica.timing().election().1);
    let voters = peers.tls().view().get().voters().into_iter();
    let others = voters.filter(|node| *node != peers.identity().node);
    let asked = others.map(|node| async move {
        let report = peers.report(node, limit).await?;
        (report.leader == node.0).then_some((report.term, node))
    });
    let (term, leader) = join_all(asked).await.into_iter().flatten().max()?;
    // Raft may have noted the term of a candidate, and not yet who has won.
    (term > replica.term() || replica.leader().is_none()).then_some(leader)
}
