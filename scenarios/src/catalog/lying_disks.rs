//! Disks that acknowledge syncs and make nothing durable, together with losses of power. No cluster
//! survives that, so every run has to fail.

use std::time::Duration;

use quorate_sim::disk::{DiskFaults, Impairment, Rate};
use quorate_sim::faults::Kind;
use quorate_sim::host::HostId;

use super::{USUAL_SCENARIO, secs};
use crate::disturb::{ClusterUnderTest, drawn_faults};
use crate::scenario::{Faults, Scenario};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "lying-disks",
    story: "no disk keeps what it has synced, and the power goes: every run must fail",
    faults: Faults::Of {
        kinds: &[Kind::CrashAll],
        every: secs(1),
        lasts: Duration::from_millis(500),
    },
    marks: &["disk-ignored-sync"],
    disturb,
    disturbed_for: secs(5),
    calm_for: secs(1),
    converges_within: secs(5),
    ..USUAL_SCENARIO
};

fn disturb(cluster: &mut dyn ClusterUnderTest, time: Duration) -> Vec<HostId> {
    let faults = DiskFaults {
        ignored_sync: Rate::ALWAYS,
        ..DiskFaults::none()
    };
    for host in cluster.nodes().to_vec() {
        let _ = cluster
            .world()
            .begin_disk_impairment(host, Impairment::Errors(faults));
    }
    drawn_faults(cluster, time)
}
