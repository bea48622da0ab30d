//! The task that moves a node's [`Pace`](super::pace::Pace), and says whether there is a leader.
//!
//! | this node | its samples | its heartbeat interval |
//! |---|---|---|
//! | leads | come with the heartbeats | follows them |
//! | hears a leader | are not needed | comes with each append |
//! | hears no leader | come from probes of the voters | follows them |
//! | is a spare | are not needed | comes with the leader's status requests |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;

use super::config::LONGEST_ROUND_TRIP;
use crate::ids::NodeId;
use crate::proto::peer::RecallRequest;
use crate::raft::replica::Replica;
use crate::raft::rpc::peers::{Peers, with_timeout};
use crate::runtime::{self, Task, watch};

/// A node probes when it has heard no leader for this many heartbeats.
const PROBES_AFTER: u32 = 2;

/// Adapts the timing of one replica.
pub struct Pacer {
    replica: Arc<Replica>,
    has_leader: watch::Sender<bool>,
    /// The probes in flight, at most one for each voter.
    probes: BTreeMap<NodeId, Task<()>>,
}

impl Pacer {
    /// A pacer that publishes in `has_leader` whether `replica` is in touch with a leader.
    #[must_use]
    pub fn new(replica: Arc<Replica>, has_leader: watch::Sender<bool>) -> Self {
        Self {
            replica,
            has_leader,
            probes: BTreeMap::new(),
        }
    }

    /// Runs until it is dropped. It waits for no peer and no disk.
    pub async fn run(mut self) {
        let round = self.replica.timing().floor() * 2;
        loop {
            let began = runtime::now();
            runtime::next_round(round).await;
            self.adapt(runtime::now() - began);
            let has_leader = self.replica.leadership().is_in_touch();
            self.has_leader
                .send_if_modified(|known| std::mem::replace(known, has_leader) != has_leader);
        }
    }

    fn adapt(&mut self, elapsed: Duration) {
        self.probes
            .retain(|_, probe| probe.now_or_never().is_none());
        let Some(membership) = self.replica.membership() else {
            return;
        };
        let voters = membership.membership().get_joint_config();
        let peers = Arc::clone(self.replica.peers());
        let (me, pace) = (peers.identity().node, peers.pace());
        pace.links().sync = self.replica.usual_sync();
        let silence = self.replica.leadership().silence();
        if self.replica.leads() {
            pace.adapt(me, voters, elapsed, true);
            let term = self.replica.term();
            let now = pace.now();
            pace.quorum().note_progress(term, 0, now);
            let silence = pace.quorum().silence(now);
            pace.pause_in(pace.timing().pauses_heartbeats(silence).then_some(term));
        } else if silence > pace.timing().floor() * PROBES_AFTER {
            pace.adapt(me, voters, elapsed, false);
            let others = voters.iter().flatten().filter(|node| **node != me);
            for node in others.copied().collect::<BTreeSet<_>>() {
                let start = || runtime::spawn(probe(Arc::clone(&peers), node));
                self.probes.entry(node).or_insert_with(start);
            }
        }
    }
}

/// Measures the round trip to `node`. A recall without a memory changes nothing there, and waits
/// for no disk. The connection is then open for the votes that may follow.
async fn probe(peers: Arc<Peers>, node: NodeId) {
    if peers.channel(node).reach().await.is_err() {
        return;
    }
    let request = RecallRequest {
        route: Some(peers.route(node)),
        memory: None,
    };
    let (mut client, began) = (peers.client(node), runtime::now());
    let response = client.recall(with_timeout(request, LONGEST_ROUND_TRIP));
    if let Ok(response) = response
        .await
        .inspect_err(|error| peers.note_refusal(node, error))
    {
        let sync = response.get_ref().sync_micros;
        peers.pace().note(node, began, 0, sync);
    }
}
