//! Every voter, standby and spare of a minority has to stop naming a leader to its clients.
//!
//! A history shows that only late, because clients know neither the cuts nor a node's timeouts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate::proto::etcdserverpb::StatusRequest;
use quorate::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate::raft::timing::config::Timing;

use super::Cluster;
use super::requests::TIMEOUT;
use crate::engine::Engine;
use crate::faults::{Fault, LinkFault};
use crate::host::HostId;
use crate::progress::{Conditions, Hosts};
use crate::trace::Place;
use crate::world::{Pending, SimulatedTime as _, World as _};

/// After so many heartbeat intervals a node names no leader: two seconds on a local network.
const HEARTBEATS: u32 = 40;
/// The same in a run whose fault points delay tasks.
const HEARTBEATS_WITH_POINTS: u32 = 54;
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

/// A node that hears no quorum, not even through others.
struct Alone {
    since: Duration,
    /// The end of the cut. Messages pass between two cuts.
    until: Duration,
    /// The longest heartbeat interval in its minority meanwhile.
    heartbeat: Duration,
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
        if now < self.isolation.excused_until {
            return;
        }
        let heartbeats = if self.options.buggify {
            HEARTBEATS_WITH_POINTS
        } else {
            HEARTBEATS
        };
        for &host in &conditions.able {
            let Some((node, (minority, until))) =
                self.inner(host).zip(self.minority_of(host, conditions))
            else {
                continue;
            };
            let known = before.remove(&host).filter(|alone| alone.until == until);
            let mut alone = known.unwrap_or(Alone {
                since: now,
                until,
                heartbeat: Duration::ZERO,
                asked: None,
            });
            let timings = minority.iter().filter_map(|it| self.timing_of(it.number()));
            alone.heartbeat = timings
                .map(Timing::heartbeat)
                .fold(alone.heartbeat, Duration::max);
            let is_due = now - alone.since >= alone.heartbeat * heartbeats;
            if let Some((at, result)) = alone.asked.take()
                && is_due
                && result.take() == Some(true)
            {
                self.isolation
                    .violation
                    .get_or_insert((host, alone.since, at));
            }
            if is_due {
                let channel = self.dialer.client(host, TIMEOUT);
                let (is_spare, node) = (!node.holds_log(), Arc::downgrade(&node));
                if minority.len() > 1 {
                    self.world
                        .count(Place::Host(host), "minority-asked", String::new());
                }
                let names_leader = async move {
                    if is_spare {
                        let status = MaintenanceClient::new(channel)
                            .status(StatusRequest {})
                            .await;
                        return status.is_ok_and(|it| it.get_ref().leader != 0);
                    }
                    node.upgrade()
                        .is_some_and(|node| node.replica().leadership().for_clients().is_some())
                };
                alone.asked = Some((now, self.world.spawn(host, names_leader)));
            }
            self.isolation.alone.insert(host, alone);
        }
    }

    /// The machines whose messages reach `host`, also through others, if one present fault makes
    /// them a minority. Returns the end of that fault too.
    fn minority_of(&self, host: HostId, conditions: &Conditions) -> Option<(Hosts, Duration)> {
        let mut cuts = self
            .outages
            .iter()
            .filter(|(until, outage)| self.world.now() < *until && outage.cuts);
        cuts.find_map(|(until, outage)| {
            let mut heard = Hosts::from([host]);
            while let Some(next) = self.nodes.iter().find(|from| {
                !heard.contains(from)
                    && heard
                        .iter()
                        .any(|to| !outage.links.contains(&(**from, *to)))
            }) {
                heard.insert(*next);
            }
            let has_quorum = conditions
                .voters
                .iter()
                .any(|set| set.have_majority_in(&heard));
            // A process that was paused reads old messages afterwards.
            (!has_quorum && heard.is_subset(&conditions.able)).then_some((heard, *until))
        })
    }
}
