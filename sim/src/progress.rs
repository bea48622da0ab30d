//! The rule of progress: nodes serve whenever a quorum is able to, whatever is broken elsewhere.
//!
//! A machine is *able* while its process runs and no fault impairs its disk, processor or clock. An
//! *able quorum* is a majority of the voters that are able and have sound links to one another.
//! While such a quorum lasts, it has two duties:
//!
//! 1. One of its nodes serves.
//! 2. Each able node serves that has sound links to the quorum and to every voter that could lead.
//!    Raft does not route around a cut: a node that is cut off from a leader has no duty while the
//!    leader keeps a majority. A running node whose disk is full or fails has this duty too.
//!
//! A node serves if it completes a probe: a write through the log and a linearizable read, and in a
//! run with SQL also a transaction. A duty is violated if its probes fail for longer than a bound.
//! The rule asks no node whether it is healthy, so a node that gives up without a reason has no
//! excuse.
//!
//! A long link is a sound link. It only lengthens the bound, because a failover takes round trips.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use crate::host::HostId;

/// The time between two probes of a node that serves.
const PROBE_EVERY: Duration = Duration::from_secs(2);
/// The time between two probes of a node that does not.
const RETRY_EVERY: Duration = Duration::from_millis(500);

/// The bound is at least this many [latencies](Conditions::latency). A failover takes about twelve,
/// each split vote five more, and a probe through a follower seven.
pub const LATENCIES: u32 = 40;

/// A set of machines.
pub type Hosts = BTreeSet<HostId>;

/// One set of voters. A joint configuration has two.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voters {
    /// The machines of those voters that still have one.
    pub hosts: Hosts,
    /// The number of all voters.
    pub count: usize,
}

impl Voters {
    /// Whether these machines have a majority of the voters.
    #[must_use]
    pub fn have_majority_in(&self, hosts: &Hosts) -> bool {
        2 * self.hosts.intersection(hosts).count() > self.count
    }
}

/// What works in a cluster at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Conditions {
    /// Every set of voters that is in force or may be. A quorum has a majority of each.
    pub voters: Vec<Voters>,
    /// The machines whose processes run.
    pub running: Hosts,
    /// The machines that are able.
    pub able: Hosts,
    /// The machines that would be able if their disks were not full or failing.
    pub forwarding: Hosts,
    /// The links that a fault impairs, in either direction.
    pub impaired: BTreeSet<(HostId, HostId)>,
    /// Those of the impaired links that carry nothing.
    pub cut: BTreeSet<(HostId, HostId)>,
    /// The longest round trip of a sound link, and an fsync on each side.
    pub latency: Duration,
}

impl Conditions {
    /// Whether there is an able quorum.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        !self.quorums().is_empty()
    }

    fn voting(&self) -> Hosts {
        let sets = self.voters.iter();
        sets.flat_map(|set| &set.hosts).copied().collect()
    }

    fn reaches(&self, host: HostId, others: &Hosts) -> bool {
        !others.iter().any(|other| has(&self.impaired, host, *other))
    }

    fn quorums(&self) -> Vec<Hosts> {
        let mut groups = vec![Hosts::new()];
        for host in self.voting().intersection(&self.able) {
            let reached = groups.iter().filter(|group| self.reaches(*host, group));
            let larger: Vec<Hosts> = reached.map(|group| group | &[*host].into()).collect();
            groups.extend(larger);
        }
        groups.retain(|group| {
            !group.is_empty() && self.voters.iter().all(|set| set.have_majority_in(group))
        });
        groups
    }

    /// The voters that exchange messages with a majority, however slowly.
    fn possible_leaders(&self) -> Hosts {
        let could_lead = |host: &HostId| {
            let mut heard = self.running.clone();
            heard.retain(|other| !has(&self.cut, *host, *other));
            self.voters.iter().any(|set| set.have_majority_in(&heard))
        };
        let running = &self.voting() & &self.running;
        running.into_iter().filter(could_lead).collect()
    }

    fn duties(&self) -> BTreeSet<Duty> {
        let leaders = self.possible_leaders();
        let mut duties = BTreeSet::new();
        for quorum in self.quorums() {
            let needed = &quorum | &leaders;
            let owing = self
                .able
                .union(&self.forwarding)
                .filter(|host| self.reaches(**host, &needed));
            let nodes = owing.copied().map(Some).chain([None]);
            duties.extend(nodes.map(|node| Duty {
                node,
                quorum: quorum.clone(),
            }));
        }
        duties
    }
}

fn has(links: &BTreeSet<(HostId, HostId)>, one: HostId, other: HostId) -> bool {
    links.contains(&(one, other)) || links.contains(&(other, one))
}

/// Somebody has to serve, because this quorum is able.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Duty {
    /// The node that has to serve. Without it, any node of the quorum will do.
    node: Option<HostId>,
    quorum: Hosts,
}

impl Duty {
    fn nodes(&self) -> Hosts {
        self.node
            .map_or_else(|| self.quorum.clone(), |node| [node].into())
    }
}

/// A violation of the rule. Times count from the beginning of the world.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stall {
    /// The node that did not serve. Without it, no node of the quorum did.
    pub node: Option<HostId>,
    /// The quorum that was able all the time.
    pub quorum: Hosts,
    /// Since when the probes failed.
    pub from: Duration,
    /// When the bound had passed.
    pub until: Duration,
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.node {
            Some(node) => write!(f, "{node} served no request")?,
            None => f.write_str("no node of a quorum served a request")?,
        }
        let quorum: Vec<String> = self.quorum.iter().map(ToString::to_string).collect();
        write!(
            f,
            " from {:.3} s to {:.3} s, although {} were up, connected and had working disks",
            self.from.as_secs_f64(),
            self.until.as_secs_f64(),
            quorum.join(", ")
        )
    }
}

/// The probes of one node.
#[derive(Debug, Clone, Copy, Default)]
struct Probed {
    next: Duration,
    /// When the first probe began that no success has followed.
    failing_since: Option<Duration>,
    served: Duration,
}

/// Applies the rule to a run.
#[derive(Debug, Clone)]
pub struct Progress {
    bound: Duration,
    latency: Duration,
    /// When the bound last became shorter. Earlier failures do not count against the new bound.
    shortened: Duration,
    /// The present duties, each with its beginning.
    duties: BTreeMap<Duty, Duration>,
    probed: BTreeMap<HostId, Probed>,
}

impl Progress {
    /// The rule with this bound on the time in which probes may fail.
    #[must_use]
    pub fn within(bound: Duration) -> Self {
        Self {
            bound,
            latency: Duration::ZERO,
            shortened: Duration::ZERO,
            duties: BTreeMap::new(),
            probed: BTreeMap::new(),
        }
    }

    /// The bound under the latest conditions.
    #[must_use]
    pub fn bound(&self) -> Duration {
        self.bound.max(self.latency * LATENCIES)
    }

    /// Notes that a node has completed a probe.
    pub fn served(&mut self, now: Duration, node: HostId) {
        let probed = Probed {
            next: now + PROBE_EVERY,
            failing_since: None,
            served: now,
        };
        self.probed.insert(node, probed);
    }

    /// Takes the present conditions, and returns the nodes to probe now.
    ///
    /// # Errors
    /// When a duty is violated.
    pub fn step(&mut self, now: Duration, conditions: &Conditions) -> Result<Hosts, Stall> {
        let before = self.bound();
        self.latency = conditions.latency;
        if self.bound() < before {
            self.shortened = now;
        }
        let since = |duty: Duty| {
            let since = self.duties.get(&duty).copied().unwrap_or(now);
            (duty, since)
        };
        self.duties = conditions.duties().into_iter().map(since).collect();
        for (duty, since) in &self.duties {
            let from = duty.nodes().iter().try_fold(*since, |from, node| {
                Some(from.max(self.probed.get(node)?.failing_since?))
            });
            let from = from.map(|from| from.max(self.shortened));
            if let Some(from) = from.filter(|from| now - *from > self.bound()) {
                return Err(Stall {
                    node: duty.node,
                    quorum: duty.quorum.clone(),
                    from,
                    until: now,
                });
            }
        }
        let mut due: Hosts = self.duties.keys().flat_map(Duty::nodes).collect();
        due.retain(|node| self.probed.get(node).is_none_or(|last| last.next <= now));
        for node in &due {
            let probed = self.probed.entry(*node).or_default();
            probed.failing_since.get_or_insert(now);
            probed.next = now + RETRY_EVERY;
        }
        Ok(due)
    }

    /// Whether each present duty was fulfilled at least once.
    #[must_use]
    pub fn is_fulfilled(&self) -> bool {
        self.duties.iter().all(|(duty, since)| {
            let served = |node| {
                self.probed
                    .get(node)
                    .is_some_and(|last| last.served > *since)
            };
            duty.nodes().iter().any(served)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(numbers: &[u16]) -> Hosts {
        numbers.iter().copied().map(HostId::new).collect()
    }

    /// Three voters that run, with these links cut.
    fn three(able: &[u16], cut: &[(u16, u16)]) -> Conditions {
        let link = |(one, other): &(u16, u16)| (HostId::new(*one), HostId::new(*other));
        Conditions {
            voters: vec![Voters {
                hosts: hosts(&[1, 2, 3]),
                count: 3,
            }],
            running: hosts(&[1, 2, 3]),
            able: hosts(able),
            forwarding: Hosts::new(),
            impaired: cut.iter().map(link).collect(),
            cut: cut.iter().map(link).collect(),
            latency: Duration::ZERO,
        }
    }

    /// The first stall in 20 seconds in which only `serving` complete their probes.
    fn stall(serving: &[u16], conditions: impl Fn(u64) -> Conditions) -> Option<Stall> {
        let mut progress = Progress::within(Duration::from_secs(5));
        (0..20).find_map(|second| {
            let now = Duration::from_secs(second);
            match progress.step(now, &conditions(second)) {
                Ok(due) => {
                    for node in &due & &hosts(serving) {
                        progress.served(now, node);
                    }
                    None
                }
                Err(stall) => Some(stall),
            }
        })
    }

    #[test]
    fn able_node_has_to_serve_whatever_is_broken_elsewhere() {
        let isolated = |_| three(&[1, 2, 3], &[(3, 1), (3, 2)]);
        assert_eq!(stall(&[1, 2], isolated), None);
        assert_eq!(
            stall(&[1], isolated).unwrap().to_string(),
            "n2 served no request from 0.000 s to 6.000 s, although n1, n2 were up, connected \
             and had working disks"
        );
    }

    #[test]
    fn node_that_is_cut_off_from_a_possible_leader_has_no_duty_of_its_own() {
        let bridged = |_| three(&[1, 2, 3], &[(1, 3)]);
        assert_eq!(stall(&[2], bridged), None);
        assert_eq!(stall(&[1, 3], bridged).unwrap().node, Some(HostId::new(2)));
        assert_eq!(stall(&[], bridged).unwrap().node, None);
    }

    #[test]
    fn only_a_quorum_that_lasts_has_duties() {
        assert_eq!(stall(&[], |_| three(&[1], &[])), None);
        let shifting = |second| three(if second % 8 < 4 { &[1, 2] } else { &[2, 3] }, &[]);
        assert_eq!(stall(&[], shifting), None);
        let late = |second| three(if second < 10 { &[1] } else { &[1, 2] }, &[]);
        assert_eq!(stall(&[], late).unwrap().from, Duration::from_secs(10));
    }

    #[test]
    fn long_links_lengthen_the_bound_while_they_last() {
        let until = |end: u64| {
            let conditions = move |second| Conditions {
                latency: Duration::from_millis(if second < end { 300 } else { 1 }),
                ..three(&[1, 2, 3], &[])
            };
            stall(&[], conditions).unwrap().until.as_secs()
        };
        assert_eq!([until(0), until(4), until(20)], [6, 10, 13]);
    }

    #[test]
    fn joint_configuration_needs_both_majorities() {
        let mut joint = three(&[1, 2], &[]);
        assert!(joint.has_quorum());
        joint.voters.push(Voters {
            hosts: hosts(&[1, 3]),
            count: 3,
        });
        assert!(!joint.has_quorum());
    }
}
