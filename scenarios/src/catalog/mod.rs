//! All scenarios, by name.
//!
//! Each is short enough for a test, and a soak runs it with many seeds. `amnesia`, `domains`,
//! `lying_disks` and `slow` have files of their own, because they disturb the cluster in their own
//! way.

mod amnesia;
mod domains;
mod lying_disks;
mod slow;

use std::time::Duration;

use quorate_sim::faults::Kind;

use crate::api::API;
use crate::disturb::{drawn_faults, finished_faults};
use crate::judge::converges;
use crate::leases::LEASES;
use crate::locks::LOCKS;
use crate::run::{LISTED_AGAIN, ROLE_CHANGED};
use crate::scenario::{Faults, Scenario, Workload};
use crate::serving::goes_on_writing;
use crate::transactions::{BANK, LIST_APPEND};
use crate::workload::{DELETED_REGISTERS, REGISTERS};

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// Eight clients on three registers, with twenty requests a second.
const USUAL: Workload = Workload {
    clients: 8,
    registers: 3,
    pause: Duration::from_millis(50),
};

/// The largest drift of a clock where leases are judged, in millionths. A lease ends early by as
/// much as the clock of its leader is fast, and the judges allow one percent.
const LEASE_DRIFT: i32 = 1_000;

/// The values that most scenarios share.
const USUAL_SCENARIO: Scenario = Scenario {
    name: "",
    story: "",
    nodes: 3,
    reserve: 0,
    domains: 0,
    faults: Faults::None,
    marks: &[],
    largest_drift: i32::MAX,
    usage: REGISTERS,
    workload: USUAL,
    watched: false,
    disturb: drawn_faults,
    disturbed_for: secs(12),
    calm_for: secs(3),
    expect: converges,
    converges_within: secs(60),
};

/// Everything by which a leader may miscount the time of a lease.
const SESSION_FAULTS: Faults = Faults::Of {
    kinds: &[
        Kind::Partition,
        Kind::OneWay,
        Kind::Crash,
        Kind::Pause,
        Kind::SlowDisk,
        Kind::StalledDisk,
        Kind::Drift,
        Kind::WallBump,
        Kind::Lead,
    ],
    every: secs(2),
    lasts: secs(3),
};
const SESSION_MARKS: &[&str] = &[
    "link-blocked",
    "crash",
    "pause",
    "disk-slowed",
    "disk-stall",
    "clock-drift",
    "clock-bump",
    "asked-to-lead",
];

const WATCHES: Scenario = Scenario {
    name: "watches",
    story: "links are cut, nodes go down and history is compacted, and no watcher misses a change or falls silent",
    faults: Faults::Of {
        kinds: &[
            Kind::Partition,
            Kind::OneWay,
            Kind::Clog,
            Kind::Crash,
            Kind::Restart,
            Kind::Pause,
        ],
        every: Duration::from_millis(1500),
        lasts: secs(2),
    },
    marks: &["link-blocked", "crash", "restarted", LISTED_AGAIN],
    usage: DELETED_REGISTERS,
    watched: true,
    ..USUAL_SCENARIO
};

const LEASED: Scenario = Scenario {
    name: "leases",
    story: "leaders are cut off, crash, stand still and have wrong clocks, and no lease ends early or lives for ever",
    faults: SESSION_FAULTS,
    marks: SESSION_MARKS,
    usage: LEASES,
    workload: Workload {
        registers: 6,
        pause: Duration::from_millis(100),
        ..USUAL
    },
    disturbed_for: secs(25),
    calm_for: secs(30),
    ..USUAL_SCENARIO
};

const LOCKED: Scenario = Scenario {
    name: "locks",
    story: "holders of a lock are too slow while leaders change, and none of them writes after the next holder",
    faults: SESSION_FAULTS,
    marks: SESSION_MARKS,
    usage: LOCKS,
    workload: Workload {
        clients: 6,
        pause: Duration::from_millis(100),
        ..USUAL
    },
    disturbed_for: secs(25),
    calm_for: secs(10),
    ..USUAL_SCENARIO
};

/// All scenarios that have to pass, from simple to complex.
pub const ALL: &[Scenario] = &[
    Scenario {
        name: "smoke",
        story: "nothing fails, and every read sees the last write",
        disturbed_for: secs(5),
        calm_for: secs(1),
        converges_within: secs(30),
        ..USUAL_SCENARIO
    },
    Scenario {
        name: "partitions",
        story: "links are cut in every shape, and no client gets a stale read",
        // A ring of fewer nodes cuts no link.
        nodes: 5,
        faults: Faults::Of {
            kinds: &[
                Kind::Partition,
                Kind::OneWay,
                Kind::Ring,
                Kind::Bridge,
                Kind::Clog,
            ],
            every: Duration::from_millis(1500),
            lasts: secs(2),
        },
        marks: &["link-blocked"],
        ..USUAL_SCENARIO
    },
    WATCHES,
    LEASED,
    LOCKED,
    Scenario {
        name: "crash",
        story: "the power goes at any write, on one node or on all, and no acknowledged write is lost",
        faults: Faults::Of {
            kinds: &[Kind::CrashAtWrite, Kind::Crash, Kind::CrashAll],
            every: Duration::from_millis(1500),
            lasts: Duration::from_millis(700),
        },
        marks: &["disk-fuse-blown", "crash"],
        ..USUAL_SCENARIO
    },
    Scenario {
        name: "roles",
        story: "voters are away for longer than the cluster waits, machines join, members leave and are removed",
        nodes: 4,
        reserve: 2,
        faults: Faults::Of {
            kinds: &[
                Kind::Kill,
                Kind::Crash,
                Kind::Join,
                Kind::Join,
                Kind::Leave,
                Kind::Remove,
            ],
            every: secs(5),
            lasts: secs(12),
        },
        marks: &[
            ROLE_CHANGED,
            "member-joined",
            "member-left",
            "member-removed",
        ],
        disturbed_for: secs(80),
        calm_for: secs(10),
        converges_within: secs(120),
        ..USUAL_SCENARIO
    },
    Scenario {
        name: "restarts",
        story: "nodes are stopped in order and started again, over slow links, and leadership is transferred",
        faults: Faults::Of {
            kinds: &[Kind::Restart, Kind::Restart, Kind::Delay, Kind::Pause],
            every: Duration::from_millis(1500),
            lasts: secs(1),
        },
        marks: &["restarted"],
        disturbed_for: secs(15),
        ..USUAL_SCENARIO
    },
    Scenario {
        name: "leaders",
        story: "an operator transfers leadership again and again, over slow links and past paused nodes",
        faults: Faults::Of {
            kinds: &[Kind::Lead, Kind::Lead, Kind::Lead, Kind::Delay, Kind::Pause],
            every: secs(1),
            lasts: secs(1),
        },
        marks: &["asked-to-lead"],
        disturbed_for: secs(15),
        ..USUAL_SCENARIO
    },
    Scenario {
        name: "damage",
        story: "as many disks as the cluster can spare are replaced or put back to an older state",
        faults: Faults::Of {
            kinds: &[Kind::Wipe, Kind::StaleImage, Kind::StaleImage, Kind::Delay],
            every: secs(4),
            lasts: secs(3),
        },
        marks: &["wiped-in-use", "disk-stale-image"],
        disturbed_for: secs(20),
        calm_for: secs(5),
        converges_within: secs(120),
        ..USUAL_SCENARIO
    },
    Scenario {
        name: "rot",
        story: "on as many disks as the cluster can spare bits flip and writes are lost or misdirected, and no answer is wrong",
        faults: Faults::Of {
            kinds: &[
                Kind::BitRot,
                Kind::BitRot,
                Kind::LostWrites,
                Kind::MisdirectedWrites,
            ],
            every: secs(3),
            lasts: Duration::from_millis(1500),
        },
        marks: &[
            "disk-bit-rot",
            "disk-lost-write",
            "disk-misdirected-write",
            "damage-found",
        ],
        disturbed_for: secs(20),
        calm_for: secs(5),
        converges_within: secs(120),
        ..USUAL_SCENARIO
    },
    amnesia::SCENARIO,
    domains::SCENARIO,
    slow::SCENARIO,
    Scenario {
        name: "intruders",
        story: "members lie and strangers connect to every port, and clients are served as if they were not there",
        faults: Faults::Of {
            kinds: &[Kind::Liar, Kind::Liar, Kind::Stranger],
            every: secs(2),
            lasts: secs(4),
        },
        marks: &["lied", "lie-heard", "stranger-connected"],
        disturbed_for: secs(20),
        expect: goes_on_writing,
        ..USUAL_SCENARIO
    },
    Scenario {
        name: "swarm",
        story: "three to five nodes answer every call of the etcd API rightly, whatever faults the seed draws",
        faults: Faults::Swarm,
        usage: API,
        converges_within: secs(90),
        ..USUAL_SCENARIO
    },
    Scenario {
        name: "list_append",
        story: "transactions that append to lists are strictly serializable, whatever faults the seed draws",
        faults: Faults::Swarm,
        usage: LIST_APPEND,
        converges_within: secs(90),
        ..USUAL_SCENARIO
    },
    Scenario {
        name: "bank",
        story: "transfers between accounts keep the total, whatever faults the seed draws",
        faults: Faults::Swarm,
        usage: BANK,
        converges_within: secs(90),
        ..USUAL_SCENARIO
    },
    Scenario {
        name: "watches_swarm",
        story: "no watcher misses a change or falls silent, whatever faults the seed draws",
        faults: Faults::Swarm,
        marks: &[],
        converges_within: secs(90),
        ..WATCHES
    },
    Scenario {
        name: "leases_swarm",
        story: "no lease ends early or lives for ever, whatever faults the seed draws",
        faults: Faults::Swarm,
        marks: &[],
        largest_drift: LEASE_DRIFT,
        // A new leader starts every lease again, so no leader may leave in the calm.
        disturb: finished_faults,
        converges_within: secs(90),
        ..LEASED
    },
    Scenario {
        name: "locks_swarm",
        story: "no client writes after the next holder of its lock, whatever faults the seed draws",
        faults: Faults::Swarm,
        marks: &[],
        largest_drift: LEASE_DRIFT,
        converges_within: secs(90),
        ..LOCKED
    },
];

/// Scenarios that never pass. They show what that looks like, and are not listed.
pub const HIDDEN: &[Scenario] = &[
    lying_disks::SCENARIO,
    Scenario {
        name: "nothing-fires",
        story: "a fault is expected that never comes, so that the run shows nothing",
        faults: Faults::Of {
            kinds: &[],
            every: secs(1),
            lasts: secs(1),
        },
        marks: &["never"],
        disturbed_for: secs(2),
        calm_for: secs(1),
        converges_within: secs(30),
        ..USUAL_SCENARIO
    },
];

/// The scenario of this name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Scenario> {
    let mut all = ALL.iter().chain(HIDDEN);
    all.find(|scenario| scenario.name == name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use quorate_sim::seed::Seed;

    use super::*;

    #[test]
    fn names_are_distinct_and_found() {
        let all = || ALL.iter().chain(HIDDEN);
        let names: BTreeSet<&str> = all().map(|scenario| scenario.name).collect();
        assert_eq!(names.len(), all().count());
        assert!(names.iter().all(|name| find(name).is_some()));
        assert!(find("peace").is_none());
    }

    #[test]
    fn options_have_the_faults_that_are_asked_for_and_no_other() {
        let faults = |name, seed| {
            find(name)
                .expect("it is in the list")
                .options(Seed::new(seed))
                .faults
        };
        assert_eq!(faults("smoke", 1), []);
        assert_eq!(faults("crash", 1).len(), 3);
        assert_ne!(faults("swarm", 1), faults("swarm", 2));
    }
}
