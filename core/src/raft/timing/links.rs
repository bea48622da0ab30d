//! What a node has measured of its peers, and the heartbeat interval that follows from it.
//!
//! The *latency* of a peer is the round trip to it plus one fsync on each side. That is the time of
//! one vote. The heartbeat interval is the latency of the fastest quorum of voters.
//! `core/docs/raft.md` has the argument.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::ids::NodeId;
use crate::membership::assessment::quorum;
use crate::runtime::Instant;

/// A sample confirms the one before it only if they are at most this far apart.
const CONFIRMS_WITHIN: Duration = Duration::from_secs(15);

/// A peer no longer counts after this many heartbeats or latencies without a sample.
const STALE_AFTER: u32 = 4;

/// A falling interval loses about two thirds of its length in this time.
const DECAY: Duration = Duration::from_secs(3);

/// One call to a peer that got its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sample {
    pub(crate) began: Instant,
    pub(crate) ended: Instant,
    /// How long the peer held the request, by its own word. It may have waited for its disk.
    pub(crate) held: Duration,
    /// How long an fsync takes at the peer, by its own word.
    pub(crate) sync: Duration,
}

impl Sample {
    fn round_trip(self) -> Duration {
        (self.ended - self.began).saturating_sub(self.held)
    }
}

/// The last two samples of a peer. The shorter one counts, so one late response changes nothing.
#[derive(Clone, Copy, Debug)]
struct Link {
    last: Sample,
    previous: Option<Duration>,
}

impl Link {
    fn round_trip(self) -> Duration {
        let last = self.last.round_trip();
        self.previous.map_or(last, |previous| previous.min(last))
    }
}

/// What a node knows of the speed of its links and of the disks at both ends.
#[derive(Debug, Default)]
pub(crate) struct Links {
    links: BTreeMap<NodeId, Link>,
    /// How long an fsync takes on this node.
    pub(crate) sync: Duration,
}

/// What the voters that respond say about the heartbeat interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// The latency of the fastest quorum.
    Quorum(Duration),
    /// Too few voters respond. Holds the latency of the slowest of them.
    Minority(Duration),
    /// No voter responds.
    Unknown,
}

impl Links {
    /// Adds a sample of `node`. A call that overlaps the last one is ignored, because one pause of
    /// a link delays both.
    pub(crate) fn note(&mut self, node: NodeId, sample: Sample) {
        let last = self.links.get(&node).map(|link| link.last);
        if last.is_some_and(|last| sample.began < last.ended) {
            return;
        }
        let recent = last.filter(|last| sample.ended - last.ended <= CONFIRMS_WITHIN);
        let link = Link {
            last: sample,
            previous: recent.map(Sample::round_trip),
        };
        self.links.insert(node, link);
    }

    /// Drops the samples of all nodes that are not `wanted`.
    pub(crate) fn retain(&mut self, wanted: impl Fn(NodeId) -> bool) {
        self.links.retain(|node, _| wanted(*node));
    }

    /// The round trip to `node`. `None` without a sample.
    pub(crate) fn round_trip(&self, node: NodeId) -> Option<Duration> {
        self.links.get(&node).map(|link| link.round_trip())
    }

    /// The latency of `node`. `None` without a sample.
    pub(crate) fn latency(&self, node: NodeId) -> Option<Duration> {
        let link = self.links.get(&node)?;
        let syncs = self.sync.saturating_add(link.last.sync);
        Some(link.round_trip().saturating_add(syncs))
    }

    /// The need of the node `me`, whose interval is `heartbeat` at `now`. A quorum has a majority
    /// of each set of `voters`. Samples of other members have no influence.
    pub(crate) fn need(
        &self,
        me: NodeId,
        voters: &[BTreeSet<NodeId>],
        heartbeat: Duration,
        now: Instant,
    ) -> Need {
        let responding = |node: &NodeId| {
            let (link, latency) = (self.links.get(node)?, self.latency(*node)?);
            let stale_after = latency.max(heartbeat).saturating_mul(STALE_AFTER);
            (link.previous.is_some() && now - link.last.ended <= stale_after).then_some(latency)
        };
        let (mut slowest, mut has_quorum) = (None, true);
        for set in voters {
            let needed = quorum(set.len()) - usize::from(set.contains(&me));
            let mut latencies: Vec<Duration> = set.iter().filter_map(responding).collect();
            latencies.sort_unstable();
            has_quorum &= latencies.len() >= needed;
            slowest = slowest.max(latencies.into_iter().take(needed).max());
        }
        match (has_quorum, slowest) {
            (true, latency) => Need::Quorum(latency.unwrap_or_default()),
            (false, Some(latency)) => Need::Minority(latency),
            (false, None) => Need::Unknown,
        }
    }
}

impl Need {
    /// The interval that follows `heartbeat` after `elapsed`, before any bound is applied.
    ///
    /// The interval rises at once. It falls slowly on a node that `leads` a quorum, so that jitter
    /// does not move it, and while nothing is known. Otherwise an election is due, and it falls at
    /// once.
    pub(crate) fn next(self, heartbeat: Duration, elapsed: Duration, leads: bool) -> Duration {
        let decayed = heartbeat.mul_f64(DECAY.div_duration_f64(DECAY.saturating_add(elapsed)));
        match self {
            Self::Quorum(latency) if leads => latency.max(decayed),
            Self::Quorum(latency) | Self::Minority(latency) => latency,
            Self::Unknown => decayed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId(1);

    const fn millis(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn call(began: u64, took: u64) -> Sample {
        Sample {
            began: Instant::from_start(millis(began)),
            ended: Instant::from_start(millis(began + took)),
            held: Duration::ZERO,
            sync: Duration::ZERO,
        }
    }

    /// Links with these round trips, whose second samples all end at second 10.
    fn links(round_trips: &[(u64, u64)]) -> Links {
        let mut links = Links::default();
        for &(node, took) in round_trips {
            links.note(NodeId(node), call(10_000 - 2 * took, took));
            links.note(NodeId(node), call(10_000 - took, took));
        }
        links
    }

    fn need(links: &Links, voters: &[&[u64]], now: u64) -> Need {
        let set = |nodes: &&[u64]| nodes.iter().copied().map(NodeId).collect();
        let voters: Vec<_> = voters.iter().map(set).collect();
        links.need(ME, &voters, millis(50), Instant::from_start(millis(now)))
    }

    #[test]
    fn fastest_quorum_decides_and_members_without_a_vote_do_not() {
        let links = links(&[(2, 1), (3, 600), (4, 80), (5, 300), (6, 900)]);
        let table: [(&[&[u64]], u64); 5] = [
            (&[&[1]], 0),
            (&[&[1, 2, 3]], 1),
            (&[&[1, 2, 3, 4, 5]], 80),
            (&[&[1, 2, 3], &[1, 3, 5]], 300),
            (&[&[2, 3, 4]], 80),
        ];
        for (voters, latency) in table {
            let expected = Need::Quorum(millis(latency));
            assert_eq!(need(&links, voters, 10_000), expected, "{voters:?}");
        }
    }

    #[test]
    fn silent_voter_stops_counting() {
        let links = links(&[(2, 1), (3, 600)]);
        let three = |now| need(&links, &[&[1, 2, 3]], now);
        assert_eq!(three(10_200), Need::Quorum(millis(1)));
        assert_eq!(three(10_201), Need::Quorum(millis(600)));
        assert_eq!(three(12_401), Need::Unknown);
        let five = need(&links, &[&[1, 2, 3, 4, 5]], 10_201);
        assert_eq!(five, Need::Minority(millis(600)));
    }

    #[test]
    fn one_pause_of_a_link_changes_nothing() {
        let mut links = links(&[(2, 1)]);
        let mut after = |sample: Sample| {
            links.note(NodeId(2), sample);
            let now = u64::try_from(sample.ended.since_start().as_millis()).unwrap();
            need(&links, &[&[1, 2, 3]], now)
        };
        assert_eq!(after(call(10_000, 900)), Need::Quorum(millis(1)));
        assert_eq!(after(call(10_001, 900)), Need::Quorum(millis(1)));
        assert_eq!(after(call(10_900, 400)), Need::Quorum(millis(400)));
        assert_eq!(after(call(60_000, 900)), Need::Unknown);
    }

    #[test]
    fn latency_has_each_disk_once() {
        let mut links = Links {
            sync: millis(20),
            ..Links::default()
        };
        let sample = Sample {
            held: millis(150),
            sync: millis(200),
            ..call(0, 250)
        };
        links.note(NodeId(2), sample);
        assert_eq!(links.round_trip(NodeId(2)), Some(millis(100)));
        assert_eq!(links.latency(NodeId(2)), Some(millis(320)));
    }

    #[test]
    fn interval_rises_at_once_and_falls_slowly_under_a_leader() {
        let next = |need: Need, leads| need.next(millis(400), DECAY, leads);
        assert_eq!(next(Need::Quorum(millis(600)), true), millis(600));
        assert_eq!(next(Need::Quorum(millis(1)), true), millis(200));
        assert_eq!(next(Need::Unknown, false), millis(200));
        assert_eq!(next(Need::Quorum(millis(1)), false), millis(1));
        assert_eq!(next(Need::Minority(millis(1)), true), millis(1));
    }
}
