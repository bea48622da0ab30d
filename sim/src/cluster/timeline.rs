//! What has really disturbed a cluster and when, and the paths that its requests took meanwhile.
//!
//! A fault is noted when it is installed. Lost power, fault points, roles and leaders are noted at
//! each sample, twice a second while progress is demanded. A node that fails by itself is not
//! noted.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Cluster;
use super::outage::Outage;
use crate::engine::Engine;
use crate::faults::{ClockFault, DiskImpairment, Fault, LinkFault, MemberChange};
use crate::host::HostId;
use crate::net::Effect;
use crate::progress::Voters;
use crate::world::{SimulatedTime as _, World as _};

/// The fault points that make a proposal of SQL fail.
const PROPOSALS: [&str; 2] = ["buggify/sql.not-proposed", "buggify/sql.proposal-timed-out"];
/// How long before it loses its vote a leader may hand over.
const HANDS_OVER: Duration = Duration::from_secs(2);

/// Something that disturbs a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Impairment {
    /// The machine is no member.
    Absent(HostId),
    /// The machine is down or impaired, or its member changes its role.
    Host(HostId),
    /// The disk of the machine is full or fails.
    OwnDisk(HostId),
    /// The link from one machine to another is impaired.
    Link(HostId, HostId),
    /// A disk is full or damaged.
    Disk,
    /// A clock is wrong.
    Clock,
    /// A monotonic clock runs at a wrong rate.
    Drift,
    /// A monotonic clock jumps.
    Jump,
    /// A fault point has struck.
    Point,
    /// A fault point has failed a proposal of SQL.
    Proposal,
    /// Any fault lasts, or an operator acts.
    Any,
}

/// The paths of requests at one moment.
#[derive(Debug, Clone, Default)]
pub struct Sample {
    /// The moment.
    pub at: Duration,
    /// The leader and its term.
    pub leader: Option<(HostId, u64)>,
    /// The sets of voters.
    pub voters: Vec<Voters>,
    /// For each node that forwards, the machine that it tries first, if that member has one.
    pub targets: BTreeMap<HostId, Option<HostId>>,
}

/// The impairments and the samples of a cluster since it has formed.
#[derive(Debug, Clone, Default)]
pub struct Timeline {
    /// The samples, the oldest first.
    pub samples: Vec<Sample>,
    /// Each impairment with its beginning, its end, and how long its effects stay on the way.
    impairments: Vec<(Impairment, Duration, Duration, Duration)>,
    /// The counts and roles at the last sample.
    starts: BTreeMap<HostId, u64>,
    points: BTreeMap<(HostId, &'static str), u64>,
    roles: BTreeMap<HostId, (Option<i32>, bool)>,
}

impl Timeline {
    /// Each impairment with its beginning and its end.
    pub fn impairments(&self) -> impl Iterator<Item = (Impairment, Duration, Duration)> {
        self.impairments
            .iter()
            .map(|&(impairment, from, until, tail)| (impairment, from, until + tail))
    }

    /// Notes a fault that was installed among these machines.
    pub(super) fn note(
        &mut self,
        fault: &Fault,
        machines: &[HostId],
        from: Duration,
        mut until: Duration,
    ) {
        let outage = Outage::of(fault, machines);
        let hosts = if outage.round_trip.is_zero() {
            &outage.hosts
        } else {
            machines
        };
        let mut impairments = vec![Impairment::Any];
        let impaired = if outage.can_forward {
            Impairment::OwnDisk
        } else {
            Impairment::Host
        };
        impairments.extend(hosts.iter().copied().map(impaired));
        impairments.extend(outage.links.iter().map(|it| Impairment::Link(it.0, it.1)));
        match fault {
            Fault::Clock(ClockFault::Jump(host, _)) => {
                impairments.extend([Impairment::Clock, Impairment::Jump, Impairment::Host(*host)]);
                until = from;
            }
            Fault::Clock(ClockFault::Drift(..)) => impairments.push(Impairment::Drift),
            Fault::Clock(_) => impairments.push(Impairment::Clock),
            Fault::Disk(DiskImpairment::Full(..)) | Fault::Damage(_) => {
                impairments.push(Impairment::Disk);
            }
            // The samples show how long these last.
            Fault::Member(_) => until = from,
            _ => {}
        }
        self.impairments.extend(
            impairments
                .into_iter()
                .map(|it| (it, from, until, tail(fault))),
        );
    }

    /// Ends every fault.
    pub(super) fn heal(&mut self, now: Duration) {
        for (_, _, until, _) in &mut self.impairments {
            *until = now.min(*until);
        }
    }

    fn add(&mut self, impairment: Impairment, from: Duration, now: Duration) {
        match self.impairments.iter_mut().rfind(|it| it.0 == impairment) {
            Some((_, _, until, Duration::ZERO)) if *until == from => *until = now,
            _ => self
                .impairments
                .push((impairment, from, now, Duration::ZERO)),
        }
    }
}

/// How long after its end a fault may still hold up a message or a process.
fn tail(fault: &Fault) -> Duration {
    // A connection has 256 KiB on the way at most.
    let drained = |bytes_per_second: u64| {
        Duration::from_millis((256 << 10) * 1_000 / bytes_per_second.max(1))
    };
    match fault {
        Fault::Link(LinkFault::Everywhere(effect) | LinkFault::Between(_, _, effect)) => {
            match *effect {
                Effect::Delay { most, .. } => most,
                Effect::LongTail { delay, .. } => delay * 2,
                // Five retransmissions.
                Effect::Loss { .. } => Duration::from_millis(6_200),
                Effect::Bandwidth { bytes_per_second } => drained(bytes_per_second),
                _ => Duration::ZERO,
            }
        }
        Fault::Slow(slow) => drained(slow.bytes_per_second),
        Fault::Member(MemberChange::Renumber(_) | MemberChange::TradeAddresses(_)) => {
            super::addresses::NOTICED_WITHIN
        }
        // The node drains its requests, and its service pauses.
        Fault::Member(MemberChange::Restart(_) | MemberChange::Move(_)) => Duration::from_secs(2),
        _ => Duration::ZERO,
    }
}

impl<E: Engine> Cluster<'_, E> {
    /// All that has disturbed the cluster so far. Of the faults of links, disks and clocks it has
    /// only those that went through [`inject`](Self::inject).
    pub fn timeline(&mut self) -> &Timeline {
        self.sample();
        &self.timeline
    }

    /// Notes what has happened since the last sample.
    pub(super) fn sample(&mut self) {
        let (now, mut timeline) = (self.world.now(), std::mem::take(&mut self.timeline));
        let before = timeline.samples.last().map_or(now, |sample| sample.at);
        let mut targets = BTreeMap::new();
        for host in self.options.machines() {
            let starts = self.operator.lock().starts.get(&host).copied().unwrap_or(0);
            let has_started = timeline
                .starts
                .insert(host, starts)
                .is_some_and(|it| it != starts);
            if !self.nodes.contains(&host) {
                timeline.add(Impairment::Absent(host), before, now);
            } else if has_started
                || !self.world.is_running(host)
                || self.world.suspect().contains(&host)
                || self.changes.iter().any(|change| change.host == host)
            {
                timeline.add(Impairment::Host(host), before, now);
            }
            let fired = self.world.machine(host).points().fired();
            for (point, times) in fired {
                if timeline.points.insert((host, point), times) != Some(times) {
                    let impairment = if PROPOSALS.contains(&point) {
                        Impairment::Proposal
                    } else {
                        Impairment::Point
                    };
                    timeline.add(impairment, before, now);
                }
            }
            let Some(node) = self.inner(host) else {
                continue;
            };
            let (view, id) = (node.view().get(), node.identity().node);
            let role = (view.members.get(&id).map(|row| row.role), node.holds_log());
            if timeline
                .roles
                .insert(host, role)
                .is_some_and(|it| it != role)
            {
                timeline.add(
                    Impairment::Host(host),
                    before.saturating_sub(HANDS_OVER),
                    now,
                );
            }
            if let first @ Some(_) = node.forwards_to().map(|it| it.0) {
                targets.insert(
                    host,
                    self.nodes
                        .iter()
                        .copied()
                        .find(|it| self.member(*it) == first),
                );
            }
        }
        if self.rotation.is_some() {
            timeline.add(Impairment::Any, before, now);
        }
        let with_term = |host| Some((host, self.replica(host)?.metrics()?.current_term));
        let leader = self.leader().map(HostId::new).and_then(with_term);
        timeline.samples.push(Sample {
            at: now,
            leader,
            voters: self.voter_sets(),
            targets,
        });
        self.timeline = timeline;
    }
}
