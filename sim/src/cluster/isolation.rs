//! A node that is cut off from all others has to stop naming a leader to its clients.
//!
//! A history shows that only late, because clients know neither the cuts nor a node's timeouts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::Cluster;
use crate::engine::Engine;
use crate::faults::{Fault, LinkFault};
use crate::host::HostId;
use crate::progress::Conditions;
use crate::world::{Pending, SimulatedTime as _};

/// After so many of its longest election timeouts a node names no leader. The node waits for five.
const TIMEOUTS: u32 = 9;
/// For how long after a fault the messages that it has delayed may still arrive.
const AFTERMATH: Duration = Duration::from_secs(3);

/// The nodes that are cut off, and the first one that has named a leader for too long.
#[derive(Default)]
pub(super) struct Isolation {
    alone: BTreeMap<HostId, Alone>,
    /// Until when a node may hear of a leader in spite of a cut.
    excused_until: Duration,
    violation: Option<(HostId, Duration, Duration)>,
}

/// A node that receives nothing.
struct Alone {
    since: Duration,
    /// The end of the cut. Messages pass between two cuts.
    until: Duration,
    /// The longest election timeout that the node has had meanwhile.
    timeout: Duration,
    /// When the node was last asked whether it names a leader.
    asked: Option<(Duration, Pending<bool>)>,
}

impl Isolation {
    /// Notes a fault that lasts `until` then.
    pub(super) fn note(&mut self, fault: &Fault, until: Duration) {
        if !matches!(fault, Fault::Link(LinkFault::Cut(_)) | Fault::Process(_)) {
            self.excused_until = self.excused_until.max(until + AFTERMATH);
        }
    }
}

impl<E: Engine> Cluster<'_, E> {
    /// The first node that has named a leader long after it was cut off: its machine, when it was
    /// cut off, and when it named the leader. Nodes are asked only while
    /// [progress is demanded](Self::demand_progress).
    #[must_use]
    pub fn named_lost_leader(&self) -> Option<(HostId, Duration, Duration)> {
        self.isolation.violation
    }

    /// Takes the responses of the nodes that are still cut off, and asks those whose time is over.
    pub(super) fn check_isolation(&mut self, conditions: &Conditions) {
        let (now, mut before) = (self.world.now(), std::mem::take(&mut self.isolation.alone));
        // A single voter is its own quorum.
        let needs_others = conditions.voters.iter().all(|voters| voters.count > 1);
        if now < self.isolation.excused_until || !needs_others {
            return;
        }
        for &host in &conditions.able {
            let node = self.inner(host).filter(|node| node.holds_log());
            let Some((node, until)) = node.zip(self.cut_off_until(host)) else {
                continue;
            };
            let known = before.remove(&host).filter(|alone| alone.until == until);
            let mut alone = known.unwrap_or(Alone {
                since: now,
                until,
                timeout: Duration::ZERO,
                asked: None,
            });
            alone.timeout = alone.timeout.max(node.replica().timing().election().1);
            let is_due = now - alone.since >= alone.timeout * TIMEOUTS;
            if let Some((at, result)) = alone.asked.take()
                && is_due
                && result.take() == Some(true)
            {
                self.isolation
                    .violation
                    .get_or_insert((host, alone.since, at));
            }
            if is_due {
                let node = Arc::downgrade(&node);
                let names_leader = async move {
                    node.upgrade()
                        .is_some_and(|node| node.replica().leadership().for_clients().is_some())
                };
                alone.asked = Some((now, self.world.spawn(host, names_leader)));
            }
            self.isolation.alone.insert(host, alone);
        }
    }

    /// The end of a present fault that cuts all links to a node.
    fn cut_off_until(&self, host: HostId) -> Option<Duration> {
        let now = self.world.now();
        let mut outages = self.outages.iter();
        let found = outages.find(|(until, outage)| {
            let is_cut = |other: &HostId| *other == host || outage.links.contains(&(*other, host));
            now < *until && outage.cuts && self.nodes.iter().all(is_cut)
        });
        found.map(|(until, _)| *until)
    }
}
