//! More followers than the cluster can spare lose data at once, because their disks are rolled back
//! to an older state. No cluster can survive that. It has to refuse to serve, because an answer
//! could lack acknowledged writes.

use std::time::Duration;

use quorate_jepsen_style::check::Report;
use quorate_jepsen_style::history::History;
use quorate_sim::host::HostId;
use quorate_sim::world::ImageId;

use super::{USUAL_SCENARIO, secs};
use crate::calm::is_answered_since;
use crate::disturb::ClusterUnderTest;
use crate::judge::Evidence;
use crate::scenario::Scenario;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "amnesia",
    story: "most nodes lose data that they promised to keep, and the cluster refuses to serve",
    marks: &["disk-stale-image"],
    disturb: forget,
    disturbed_for: secs(8),
    calm_for: secs(5),
    expect: refuses,
    converges_within: secs(20),
    ..USUAL_SCENARIO
};

/// Rolls back the disks of one more follower than the cluster can lose. The disks are saved after
/// half of `time` and restored at its end. Returns the machines, which the scenario does not
/// replace.
fn forget(cluster: &mut dyn ClusterUnderTest, time: Duration) -> Vec<HostId> {
    cluster.advance(time / 2);
    let leader = cluster.leader();
    let followers = cluster.nodes().iter().copied();
    let followers = followers.filter(|host| Some(*host) != leader);
    let forgetful: Vec<HostId> = followers.take(cluster.spare_failures() + 1).collect();
    let images: Vec<(HostId, Option<ImageId>)> = forgetful
        .iter()
        .map(|host| (*host, cluster.world().save_disk(*host).1))
        .collect();
    cluster.advance(time / 2);
    for (host, image) in images {
        if let Some(image) = image {
            let _ = cluster.world().restore_disk(host, image);
        }
    }
    forgetful
}

/// No client gets an answer after the nodes have lost data, and the cluster does not converge.
fn refuses(evidence: &Evidence) -> Report {
    let mut operations = evidence.history.iter().flat_map(History::clients);
    if operations.any(|operation| is_answered_since(operation, evidence.calm_since)) {
        return Report::fail("a client was answered, although most nodes had lost data");
    }
    match &evidence.stuck {
        None => Report::fail("the cluster served, although most nodes had lost data"),
        Some(_) if evidence.may_be_stuck => Report::pass(),
        Some(reason) => Report::fail(format!("the cluster did not converge {reason}")),
    }
}
