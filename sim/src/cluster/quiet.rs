//! Nodes come back to a cluster in which nobody writes.
//!
//! Clients and probes write all the time, and each write wakes whatever waits for the log. So only
//! a quiet cluster shows a wake-up that a start or a snapshot has left out.

use std::time::Duration;

use quorate::proto::etcdserverpb::RangeRequest;
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::store::LeaseRevoke;
use quorate::proto::store::command::Body;
use rand::RngExt as _;

use super::{Cluster, RETRY};
use crate::disk::CrashMode;
use crate::engine::Engine;
use crate::liveness::NotYet;
use crate::progress::LATENCIES;
use crate::trace::Place;
use crate::world::{SimulatedTime as _, World as _};

/// More entries than a short log keeps.
const WRITES: u32 = 200;
/// So many writes pass within one timeout, also with the smallest batches on the longest links.
const GROUP: u32 = 20;
/// After this pause the leader's snapshot has the last write too.
const SETTLED: Duration = Duration::from_millis(2_500);

impl<E: Engine> Cluster<'_, E> {
    /// In one run of three, lets a follower miss some writes, and then starts it or all nodes
    /// again. The cluster must have converged, and have no clients.
    ///
    /// # Errors
    /// When a node does not read those writes within `bound`, which long links stretch.
    pub fn returns_quietly(&mut self, bound: Duration) -> Result<(), NotYet> {
        let mut rng = self.world.seed().labelled("quiet").rng();
        let is_sound = self.damaged.is_empty() && self.voter_sets().iter().all(|it| it.count >= 3);
        let is_drawn = is_sound && !self.options.kubernetes && rng.random_ratio(1, 3);
        let Some(leader) = self.leader().filter(|_| is_drawn) else {
            return Ok(());
        };
        let (hosts, bound) = (
            self.nodes.clone(),
            bound.max(self.options.latency() * 2 * LATENCIES),
        );
        self.revoke_leases(bound);
        let away = hosts[usize::from(hosts[0].number() == leader)];
        let _ = self.world.kill(away);
        let mut groups = (0..WRITES).step_by(GROUP as usize);
        if groups.any(|first| self.put_numbered(leader, first..first + GROUP) < GROUP) {
            return Err(NotYet::WriteFails(format!("only {away} is away")));
        }
        self.advance(SETTLED);
        let stops_all = rng.random_ratio(1, 3);
        for &host in hosts.iter().filter(|it| stops_all || **it == away) {
            let _ = self.world.crash(host, CrashMode::Torn);
            let _ = self.world.start(host);
        }
        let deadline = self.world.now() + bound;
        let all = RangeRequest {
            key: "many".into(),
            range_end: "manz".into(),
            count_only: true,
            ..RangeRequest::default()
        };
        for host in hosts {
            loop {
                let (mut kv, all) = (KvClient::new(self.dialer.client(host, bound)), all.clone());
                match self
                    .world
                    .run(host, bound, async move { kv.range(all).await })
                {
                    Some(Ok(found)) if found.get_ref().count == i64::from(WRITES) => break,
                    Some(Err(_)) if self.world.now() < deadline => self.advance(RETRY),
                    _ => {
                        return Err(NotYet::Unchanged(
                            host,
                            "read the last writes of a quiet cluster",
                        ));
                    }
                }
            }
        }
        self.world
            .count(Place::World, "returned-quietly", String::new());
        self.converge(bound * 6)
    }

    /// Ends the leases that clients have left. Their checkpoints are writes too.
    fn revoke_leases(&mut self, bound: Duration) {
        let Some((host, node)) = self.leading_node() else {
            return;
        };
        let _ = self.world.run(host, bound, async move {
            for lease in node.counted_leases().await.unwrap_or_default() {
                let revoke = LeaseRevoke {
                    id: lease.0,
                    ..LeaseRevoke::default()
                };
                let _ = node.replica().command(Body::LeaseRevoke(revoke)).await;
            }
        });
    }
}
