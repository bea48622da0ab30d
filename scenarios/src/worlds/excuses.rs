//! Follows the path of each node's calls through the timeline of a simulated cluster.
//!
//! The path leads from the client to its node, from a spare to its target, then to the leader and
//! to a quorum. A machine or link counts as broken until it has had the time to recover that the
//! rule of progress grants. A former leader or target stays on the path for the same time.
//!
//! A node whose disk is full or fails has the path of a spare once it forwards.
//!
//! An election is on every path. But it needs a cause of its own: any fault, or a fault point.

use std::time::Duration;

use quorate_jepsen_style::check::etcd::{Cause, Excuses, Time};
use quorate_sim::cluster::{Impairment, Sample, Timeline};
use quorate_sim::host::HostId;
use quorate_sim::options::Options;
use quorate_sim::progress::{Hosts, LATENCIES};

/// How long a fault point may have effects. It delays a task by 200 ms at most.
const POINT_LASTS: Duration = Duration::from_secs(2);
/// Above this latency, the round trips of one call may outlast its client's timeout.
const DISTANT: Duration = Duration::from_millis(120);

/// The excuses of a run whose rule of progress has this bound.
pub(crate) fn excuses(timeline: &Timeline, options: &Options, bound: Duration) -> Excuses {
    let recovery = bound.max(options.latency() * LATENCIES);
    let machines = Hosts::from_iter(options.machines());
    let impairments =
        Vec::from_iter(
            timeline
                .impairments()
                .map(|(impairment, from, until)| match impairment {
                    Impairment::Point | Impairment::Proposal => {
                        (impairment, from, until + POINT_LASTS)
                    }
                    _ => (impairment, from, until + recovery),
                }),
        );
    let mut excuses = along_paths(&timeline.samples, &impairments, &machines, recovery);
    if let Some(last) = timeline
        .samples
        .last()
        .filter(|_| options.latency() > DISTANT)
    {
        excuses.add(Cause::Distance, None, (0, last.at.as_nanos() as Time));
    }
    excuses
}

fn along_paths(
    samples: &[Sample],
    impairments: &[(Impairment, Duration, Duration)],
    machines: &Hosts,
    recovery: Duration,
) -> Excuses {
    let mut excuses = Excuses::NONE;
    for place in 1..samples.len() {
        let (from, to) = (samples[place - 1].at, samples[place].at);
        let oldest = samples.partition_point(|sample| sample.at + recovery < from);
        let present = impairments.iter().filter(|it| it.1 <= to && from <= it.2);
        let interval = Interval {
            impairments: present.map(|it| it.0).collect(),
            recent: &samples[oldest.saturating_sub(1)..=place],
            machines,
        };
        let span = (from.as_nanos() as Time, to.as_nanos() as Time);
        for (cause, host) in interval.causes() {
            excuses.add(cause, host.map(|host| host.to_string()), span);
        }
    }
    excuses
}

/// The time between two samples.
struct Interval<'a> {
    impairments: Vec<Impairment>,
    /// These two samples, and those within the time of a recovery before them.
    recent: &'a [Sample],
    machines: &'a Hosts,
}

impl Interval<'_> {
    fn causes(&self) -> Vec<(Cause, Option<HostId>)> {
        let general = self
            .impairments
            .iter()
            .filter_map(|impairment| match impairment {
                Impairment::Absent(_) => None,
                Impairment::Host(_)
                | Impairment::OwnDisk(_)
                | Impairment::Link(..)
                | Impairment::Any => Some(Cause::Fault),
                Impairment::Disk => Some(Cause::Disk),
                Impairment::Clock | Impairment::Drift => Some(Cause::Clock),
                Impairment::Jump => Some(Cause::Jump),
                Impairment::Point => Some(Cause::Point),
                Impairment::Proposal => Some(Cause::Proposal),
            });
        let mut causes = Vec::from_iter(general.map(|cause| (cause, None)));
        let is_stable =
            |sample: &Sample| sample.leader.is_some() && sample.leader == self.recent[0].leader;
        let elects = !causes.is_empty() && !self.recent.iter().all(is_stable);
        for &host in self.machines {
            let targets = self
                .recent
                .iter()
                .filter_map(|sample| sample.targets.get(&host));
            let mut servers = Vec::from_iter(targets.copied());
            if servers.len() == self.recent.len()
                && self.impairments.contains(&Impairment::OwnDisk(host))
            {
                causes.push((Cause::OwnDisk, Some(host)));
            } else {
                servers.push(Some(host));
            }
            let is_reached =
                |server: &Option<HostId>| server.is_some_and(|it| self.reaches(host, it));
            if !servers.iter().all(is_reached) {
                causes.push((Cause::Node, Some(host)));
            } else if elects || !servers.iter().flatten().all(|it| self.reaches_quorum(*it)) {
                causes.push((Cause::Leader, Some(host)));
            }
            if self.machines.iter().any(|other| self.is_cut(host, *other)) {
                causes.push((Cause::Link, Some(host)));
            }
        }
        causes
    }

    fn is_cut(&self, one: HostId, other: HostId) -> bool {
        [Impairment::Link(one, other), Impairment::Link(other, one)]
            .iter()
            .any(|it| self.impairments.contains(it))
    }

    /// Whether two machines and their link are sound. The disk of `one` does not count.
    fn reaches(&self, one: HostId, other: HostId) -> bool {
        let is_broken = |impairment: &Impairment| matches!(impairment, Impairment::Host(it) | Impairment::Absent(it) if [one, other].contains(it));
        !self.impairments.iter().any(is_broken)
            && !self.impairments.contains(&Impairment::OwnDisk(other))
            && !self.is_cut(one, other)
    }

    /// Whether a machine reaches each recent leader, and that leader a quorum.
    fn reaches_quorum(&self, host: HostId) -> bool {
        self.recent.iter().all(|sample| {
            let Some((leader, _)) = sample.leader else {
                return true;
            };
            let mut heard = self.machines.clone();
            heard.retain(|other| self.reaches(leader, *other));
            heard.contains(&host)
                && heard.contains(&leader)
                && sample.voters.iter().all(|set| set.have_majority_in(&heard))
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_jepsen_style::check::etcd::SECOND;
    use quorate_sim::progress::Voters;

    use super::*;

    /// The nodes with an excuse at `second`, if impairments last from second 10 to 15. n1 leads
    /// three voters, from second 12 on in `term`. The spare n4 forwards to n2.
    fn excused(impairments: &[Impairment], term: u64, second: u64) -> Vec<u16> {
        let (n, secs) = (HostId::new, Duration::from_secs);
        let samples = Vec::from_iter((0..30).map(|at| Sample {
            at: secs(at),
            leader: Some((n(1), if at < 12 { 1 } else { term })),
            voters: vec![Voters {
                hosts: (1..=3).map(n).collect(),
                count: 3,
            }],
            targets: [(n(4), Some(n(2)))].into(),
        }));
        let impairments = Vec::from_iter(impairments.iter().map(|it| (*it, secs(10), secs(15))));
        let excuses = along_paths(&samples, &impairments, &(1..=4).map(n).collect(), secs(5));
        let span = (second * SECOND, second * SECOND);
        Vec::from_iter((1..=4).filter(|it| excuses.cover_path(&format!("n{it}"), span)))
    }

    #[test]
    fn impairment_excuses_only_the_nodes_on_whose_path_it_is() {
        let host = |number| Impairment::Host(HostId::new(number));
        let link = |one, other| Impairment::Link(HostId::new(one), HostId::new(other));
        let table: [(&[Impairment], u64, &[u16]); 9] = [
            (&[host(3)], 1, &[3]),
            (&[host(2)], 1, &[2, 4]),
            (&[host(1)], 1, &[1, 2, 3, 4]),
            (&[link(2, 3)], 1, &[]),
            (&[link(2, 1)], 1, &[2, 4]),
            (&[link(2, 1), host(3)], 1, &[1, 2, 3, 4]),
            (&[Impairment::Point], 1, &[]),
            (&[Impairment::Point], 2, &[1, 2, 3, 4]),
            (&[], 2, &[]),
        ];
        for (impairments, term, expected) in table {
            assert_eq!(excused(impairments, term, 13), expected, "{impairments:?}");
            assert!(
                excused(impairments, term, 8).is_empty()
                    && excused(impairments, term, 17).is_empty()
            );
        }
    }
}
