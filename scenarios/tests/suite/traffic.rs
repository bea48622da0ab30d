//! Bugs that the node has had, each with the requests and the fault that show it. `museum.toml`
//! names these tests, so `chaos museum` demands that each fails with its bug, for the right reason.

use std::sync::Arc;

use quorate::raft::timing::config::Timing;
use quorate::runtime::buggify;
use quorate_jepsen_style::check::etcd::{Cause, Excuses};
use quorate_jepsen_style::check::{Report, Verdict};
use quorate_scenarios::clients::etcd::{Endpoint, Limits, Target, Traffic};
use quorate_scenarios::clients::heal::Heal;
use quorate_scenarios::scenario::{RequestKind as Kind, Times, Workload};
use quorate_sim::cluster::Dialer;
use quorate_sim::faults::MemberChange;
use quorate_sim::prelude::*;

const CLIENTS: HostId = HostId::new(200);
const MINUTE: Duration = Duration::from_secs(60);

/// Three nodes and one machine in reserve, with traffic.
struct Story {
    requests: &'static [Kind],
    seconds: u64,
    /// The limits and settings of the nodes beside the usual ones.
    lowered: &'static [(&'static str, usize)],
    /// Whether the fourth machine is a spare from the beginning.
    has_spare: bool,
    /// The fault at the beginning.
    fault: Option<fn(&mut Cluster<'_, Madsim>)>,
}

impl Story {
    fn of(requests: &'static [Kind], seconds: u64) -> Self {
        Self {
            requests,
            seconds,
            lowered: &[],
            has_spare: false,
            fault: None,
        }
    }

    fn judged(&self, seed: u64, bug: &str) -> Report {
        // Slow links widen the moments in which nodes disagree.
        let shape = match self.has_spare {
            true => Options {
                standbys: 0,
                ..Options::none(4)
            },
            false => Options {
                reserve: 1,
                ..Options::none(3)
            },
        };
        let options = Options {
            delay_least: Duration::from_millis(5),
            delay_most: Duration::from_millis(15),
            ..shape
        };
        let limits = [
            ("limit/password.cost", 4),
            ("limit/token.seconds", 2),
            ("limit/revision.bytes", 32 << 10),
        ];
        let limits = [&limits[..], self.lowered].concat();
        let mut excuses = self.fault.map_or(Excuses::NONE, |_| Excuses::Unknown);
        if !self.has_spare {
            excuses.add(Cause::Node, Some("n4".to_owned()), (0, u64::MAX));
        }
        let target = Target {
            endpoints: (1..=4).map(HostId::new).map(Endpoint::of).collect(),
            limits: Limits(limits.clone()),
            now: Duration::ZERO,
            is_etcd: false,
            dialers: vec![Dialer::default()],
            excuses,
            drift_per_million: Some(0),
            election_timeout: Timing::new(options.heartbeat).election().1,
            stretched_election_timeout: Timing::new(options.heartbeat).election().1,
        };
        let workload = Workload {
            clients: 4,
            pause: Duration::from_millis(40),
            operations: None,
            requests: self.requests.to_vec(),
            authentication: Some(true),
        };
        let heal = Heal::default();
        let time = Times {
            faults: Duration::from_secs(self.seconds),
            healed: Duration::ZERO,
            ..Times::default()
        };
        quorate_sim::world::simulate::<Madsim, _>(Seed::new(seed), Keep::Last(1), |world| {
            // Nodes read their settings when they start.
            buggify::set_limits(limits);
            let cluster = &mut Cluster::plug(world, options);
            cluster.form(MINUTE).expect("the cluster forms");
            buggify::plant(bug);
            let world = cluster.world();
            world.plug(CLIENTS, Arc::new(|| Box::pin(async {})));
            let _ = world.start(CLIENTS);
            let prepared = world.run(
                CLIENTS,
                MINUTE,
                Box::pin(Traffic::prepare(target, workload, Seed::new(seed))),
            );
            let traffic = prepared
                .expect("in time")
                .expect("a cluster without faults is prepared");
            let recording = world.spawn(CLIENTS, Box::pin(traffic.run(time, heal.clone())));
            if let Some(fault) = self.fault {
                fault(cluster);
            }
            cluster.until(time.faults, || None::<()>);
            cluster.heal();
            heal.announce();
            let recording = cluster.until(2 * MINUTE, || recording.take());
            recording.expect("the clients end").judge()
        })
    }

    /// Checks that the first `seeds` seeds pass. If the museum misses the bug, raise the number.
    fn passes(&self, seeds: u64) {
        for seed in 1..=seeds {
            let report = self.judged(seed, "");
            assert_eq!(report.verdict, Verdict::Pass, "seed {seed}: {report}");
        }
    }

    /// Checks that some seed finds a bug of the source for this reason, and passes without the bug.
    fn shows(&self, bug: &str, reason: &str) {
        let mut runs = (1..=40).map(|seed| (seed, self.judged(seed, bug)));
        let found = runs.find(|(_, report)| report.verdict != Verdict::Pass);
        let (seed, report) = found.expect("a seed finds the bug");
        println!("seed {seed}: {}", report.reason);
        assert!(
            report.verdict == Verdict::Fail && report.reason.contains(reason),
            "{report}"
        );
        let mended = self.judged(seed, "");
        assert_eq!(mended.verdict, Verdict::Pass, "seed {seed}: {mended}");
    }
}

#[test]
fn new_standby_responds_only_after_it_has_caught_up() {
    let story = Story {
        fault: Some(|cluster| {
            let _ = cluster.change(&MemberChange::Join);
        }),
        ..Story::of(&[Kind::Put], 4)
    };
    story.passes(6);
}

#[test]
fn expired_token_creates_no_watcher_on_its_old_stream() {
    Story::of(&[Kind::Token], 1).passes(2);
}

#[test]
fn node_that_has_not_seen_a_token_refuses_it_after_its_life() {
    let story = Story::of(&[Kind::Token], 1);
    story.passes(6);
}

#[test]
fn same_password_again_ends_no_token() {
    let story = Story::of(&[Kind::Users, Kind::Restricted], 3);
    story.passes(2);
}

/// A voter is cut off and falls behind. Then the spare reaches only that voter.
#[test]
fn spare_does_not_go_back_when_it_changes_to_a_member_that_lags() {
    let story = Story {
        has_spare: true,
        fault: Some(|cluster| {
            let leader = cluster.leader().expect("the cluster has formed");
            let spare = (1..=4).find(|node| !cluster.votes(*node));
            let behind = (1..=4).find(|node| *node != leader && cluster.votes(*node));
            let (spare, behind) = spare.zip(behind).expect("three of four vote");
            let others = Vec::from_iter((1..=4).filter(|node| ![spare, behind].contains(node)));
            drop(cluster.one_way(&others, &[behind]).rules());
            cluster.advance(Duration::from_secs(1));
            drop(cluster.one_way(&others, &[spare]).rules());
        }),
        ..Story::of(&[Kind::OwnWrite], 10)
    };
    story.passes(2);
}

#[test]
fn transfer_of_leadership_ends_no_watch() {
    let story = Story::of(&[Kind::Put, Kind::Watch, Kind::MoveLeader], 12);
    story.passes(4);
}

#[test]
fn large_revision_ends_no_watcher_that_needs_little_of_it() {
    Story::of(&[Kind::Bulk], 1).passes(2);
}

#[test]
fn leader_without_a_quorum_names_no_leader() {
    let story = Story {
        fault: Some(|cluster| {
            let leader = cluster.leader().expect("the cluster has formed");
            drop(cluster.partition(&[leader]).rules());
        }),
        ..Story::of(&[Kind::Put], 4)
    };
    story.passes(2);
}

#[test]
fn follower_shows_the_write_that_it_has_acknowledged() {
    Story::of(&[Kind::OwnWrite], 1).shows("bug/read.misses-own-write", "the node goes back");
}

#[test]
fn compaction_removes_the_previous_values_of_its_revision() {
    let story = Story::of(&[Kind::Put, Kind::Put, Kind::Compact], 2);
    story.passes(2);
}

#[test]
fn write_that_crosses_the_quota_is_refused() {
    let story = Story {
        lowered: &[("limit/quota.bytes", 600 << 10)],
        ..Story::of(&[Kind::Put, Kind::Alarm], 2)
    };
    story.passes(2);
}

#[test]
fn automatic_compaction_keeps_its_retention() {
    let story = Story {
        lowered: &[("limit/retention.revisions", 80)],
        ..Story::of(&[Kind::Put, Kind::Put, Kind::Pages, Kind::Maintenance], 7)
    };
    story.passes(2);
}
