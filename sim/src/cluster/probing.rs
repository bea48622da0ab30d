//! Holds a cluster to the [rule of progress](crate::progress): finds out what works, and probes the
//! nodes that have to serve.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join;
use quorate::node::NodeHandle;
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::{DeleteRangeRequest, RangeRequest};
use quorate::proto::store::command::Body;
use quorate::runtime;
use quorate::transport::Channel;
use tonic::Code;

use super::addresses::NOTICED_WITHIN;
use super::outage::Outage;
use super::{Cluster, RETRY};
use crate::engine::Engine;
use crate::faults::{ClockFault, Fault, MemberChange};
use crate::host::HostId;
use crate::options::Tls;
use crate::progress::{Conditions, Hosts, Progress, Stall, Voters};
use crate::world::{Pending, SimulatedTime, World};

/// The key that a probe deletes and reads. Nobody writes it, so a probe changes no revision.
const KEY: &str = "\0probe";

/// A cluster has to serve over links with a round trip up to this: 600 ms, and jitter.
const LONGEST_SERVED: Duration = Duration::from_millis(900);

/// The rule, and the probes that are in flight.
pub(super) struct Probing {
    progress: Progress,
    /// Each probe with its node and its deadline.
    in_flight: Vec<(HostId, Duration, Pending<bool>)>,
    /// How often each process had started at the last look.
    starts: BTreeMap<HostId, u64>,
    stall: Option<Stall>,
}

impl<E: Engine> Cluster<'_, E> {
    /// Demands progress within `bound` from now on. Only faults that go through
    /// [`inject`](Self::inject) excuse a node, and time has to pass through
    /// [`wait_until`](Self::wait_until) or [`until`](Self::until).
    pub fn demand_progress(&mut self, bound: Duration) {
        self.probing = Some(Probing {
            progress: Progress::within(bound),
            in_flight: Vec::new(),
            starts: self.operator.lock().starts.clone(),
            stall: None,
        });
    }

    /// Waits until every node that has to serve has done so, but no longer than `bound`, or than
    /// twice the rule's bound on long links. Then ends the demand.
    ///
    /// # Errors
    /// With the first violation since [`demand_progress`](Self::demand_progress).
    pub fn finish_progress(&mut self, bound: Duration) -> Result<(), Stall> {
        let longer = self.probing.as_ref().map(|it| it.progress.bound() * 2);
        let deadline = self.world.now() + bound.max(longer.unwrap_or_default());
        let is_open =
            |probing: &Probing| probing.stall.is_none() && !probing.progress.is_fulfilled();
        self.probe();
        while self.probing.as_ref().is_some_and(is_open) && self.world.now() < deadline {
            self.wait_until(self.world.now() + RETRY);
        }
        let stall = self.probing.take().and_then(|probing| probing.stall);
        stall.map_or(Ok(()), Err)
    }

    /// The first violation of the rule so far.
    #[must_use]
    pub fn stall(&self) -> Option<&Stall> {
        self.probing.as_ref()?.stall.as_ref()
    }

    /// What works in the cluster now.
    #[must_use]
    pub fn conditions(&self) -> Conditions {
        let hosts = self.nodes.iter().copied();
        let running: Hosts = hosts.filter(|host| self.world.is_running(*host)).collect();
        let mut conditions = Conditions {
            voters: self.voter_sets(),
            able: &running - self.world.suspect(),
            running,
            ..Conditions::default()
        };
        for request in &self.changes {
            conditions.able.remove(&request.host);
        }
        let now = self.world.now();
        let mut delay = Duration::ZERO;
        // A node may be unable to start on such a disk.
        conditions.forwarding.extend(
            conditions
                .able
                .iter()
                .filter(|host| self.inner(**host).is_some()),
        );
        for (_, outage) in self.outages.iter().filter(|(until, _)| now <= *until) {
            delay += outage.round_trip;
            conditions.able.retain(|host| !outage.hosts.contains(host));
            conditions
                .forwarding
                .retain(|host| outage.can_forward || !outage.hosts.contains(host));
            conditions.impaired.extend(&outage.links);
            if outage.cuts {
                conditions.cut.extend(&outage.links);
            }
        }
        conditions.latency = self.options.latency() + delay;
        if self.options.longest_round_trip() + delay > LONGEST_SERVED {
            conditions.able.clear();
        }
        conditions
    }

    /// The newest applied sets of voters, and newer ones that a node has only appended.
    pub(super) fn voter_sets(&self) -> Vec<Voters> {
        let Some(applied) = self.world.observer().configuration() else {
            return Vec::new();
        };
        let mut sets = BTreeSet::from_iter(applied.voters);
        let replicas = self.nodes.iter().filter_map(|host| self.replica(*host));
        for appended in replicas.filter_map(|replica| replica.membership()) {
            let id = appended.log_id().as_ref();
            if id.is_some_and(|id| id.index > applied.at.1) {
                let joint = appended.membership().get_joint_config().iter();
                sets.extend(joint.map(|set| set.iter().map(|node| node.0).collect()));
            }
        }
        let voters = |members: BTreeSet<u64>| {
            let votes = |host: &HostId| self.member(*host).is_some_and(|id| members.contains(&id));
            Voters {
                hosts: self.nodes.iter().copied().filter(votes).collect(),
                count: members.len(),
            }
        };
        sets.into_iter().map(voters).collect()
    }

    /// Notes what an injected fault takes away.
    pub(super) fn note_outage(&mut self, fault: &Fault, lasts: Duration) {
        let outage = Outage::of(fault, &self.world.hosts());
        let now = self.world.now();
        let until = if outage.is_momentary {
            now
        } else {
            now + lasts
        };
        self.outages.retain(|(until, _)| now <= *until);
        let able_from = match fault {
            Fault::Member(MemberChange::Renumber(_) | MemberChange::TradeAddresses(_)) => {
                now + NOTICED_WITHIN
            }
            // Only TLS needs the time.
            Fault::Clock(ClockFault::BootInPast(..)) if self.options.tls == Tls::Off => now,
            _ => until,
        };
        self.outages.push((able_from, outage));
        self.timeline.note(fault, &self.world.hosts(), now, until);
        self.isolation.note(fault, now + lasts);
        // The fault may be over before the next regular look.
        self.probe();
    }

    /// Collects finished probes, applies the rule, and starts the probes that are due.
    pub(super) fn probe(&mut self) {
        self.sample();
        let Some(mut probing) = self.probing.take_if(|probing| probing.stall.is_none()) else {
            return;
        };
        let now = self.world.now();
        probing.in_flight.retain(|(host, deadline, result)| {
            let result = result.take();
            if result == Some(true) {
                probing.progress.served(now, *host);
            }
            result.is_none() && now < *deadline
        });
        let mut conditions = self.conditions();
        // A machine may have lost its power and got it back since the last look.
        let starts = self.operator.lock().starts.clone();
        let stayed_up = |host: &HostId| starts.get(host) == probing.starts.get(host);
        conditions.able.retain(stayed_up);
        conditions.forwarding.retain(stayed_up);
        probing.starts = starts;
        self.check_isolation(&conditions);
        self.check_signing_times();
        match probing.progress.step(now, &conditions) {
            Ok(due) => {
                let bound = probing.progress.bound();
                for host in due {
                    let node = self.operator.lock().serving.get(&host).cloned();
                    let (node, sql) = (
                        node.unwrap_or_default(),
                        self.sql.probe(&self.dialer, host, bound),
                    );
                    let dialer = self.dialer.clone();
                    let keys = repeat(move || {
                        write_and_read(dialer.client(host, bound), Weak::clone(&node))
                    });
                    // A worker may not use SQL, and has no certificate for clients.
                    let is_worker = self.is_worker(host);
                    let is_closed = is_worker && self.options.tls != Tls::Off;
                    let keys = async move { is_closed || keys.await };
                    let sql = async move { is_worker || repeat(sql).await };
                    let both = async { join(keys, sql).await == (true, true) };
                    let result = self.world.spawn(host, both);
                    probing.in_flight.push((host, now + bound, result));
                }
            }
            Err(stall) => probing.stall = Some(stall),
        }
        self.probing = Some(probing);
    }
}

/// Repeats a request after drawn pauses until it succeeds, or the next probe is due.
///
/// Probes begin at regular times. With one attempt each, a fault that has the same period would
/// meet every probe, although the node serves in between.
async fn repeat<F: Future<Output = bool>>(attempt: impl Fn() -> F) -> bool {
    let next_probe = runtime::now() + RETRY;
    while !attempt().await {
        runtime::sleep(Duration::from_millis(50 + runtime::random() % 200)).await;
        if runtime::now() >= next_probe {
            return false;
        }
    }
    true
}

/// Whether a node completes a write and a linearizable read for a client on its own machine.
async fn write_and_read(channel: Channel, node: Weak<NodeHandle>) -> bool {
    let mut kv = KvClient::new(channel);
    let write = DeleteRangeRequest {
        key: KEY.to_owned().into(),
        ..DeleteRangeRequest::default()
    };
    let read = RangeRequest {
        key: KEY.to_owned().into(),
        ..RangeRequest::default()
    };
    match kv
        .delete_range(write.clone())
        .await
        .map_err(|status| status.code())
    {
        Ok(_) => kv.range(read).await.is_ok(),
        // Authentication is on, and a probe has no user.
        Err(Code::InvalidArgument | Code::Unauthenticated | Code::PermissionDenied) => {
            below_the_api(node, write).await.unwrap_or(false)
        }
        Err(_) => false,
    }
}

/// The same requests to the node's replica. A node that forwards has shown that it does.
async fn below_the_api(node: Weak<NodeHandle>, write: DeleteRangeRequest) -> Option<bool> {
    if node.upgrade()?.forwards_to().is_some() {
        return Some(true);
    }
    let replica = Arc::clone(node.upgrade()?.replica());
    replica.command(Body::DeleteRange(write)).await.ok()?;
    Some(replica.read_index()?.pass().await.is_ok())
}
