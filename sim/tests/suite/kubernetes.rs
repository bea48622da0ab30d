//! The supervisor of Kubernetes over pretended programs.

use quorate_sim::cluster::{Cluster, in_cluster};
use quorate_sim::engine::Engine;
use quorate_sim::faults::MemberChange;
use quorate_sim::host::HostId;
use quorate_sim::options::Options;
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;
use quorate_sim::world::Outcome;

use super::secs;

over_both_engines![programs_return_after_a_blackout_and_a_node_goes_with_its_member];

fn settle<E: Engine>(cluster: &mut Cluster<'_, E>) {
    let settled = cluster.converge(secs(120));
    settled.unwrap_or_else(|reason| panic!("{reason}\n{}", cluster.describe()));
    cluster.assert_sound();
}

fn programs_return_after_a_blackout_and_a_node_goes_with_its_member<E: Engine>() {
    let options = Options {
        kubernetes: true,
        ..Options::none(4)
    };
    in_cluster::<E, _>(Seed::new(1), options, Keep::Last(60), |cluster| {
        cluster.advance(secs(30));
        for number in 1..=4 {
            let _ = cluster.node(number).crash();
        }
        cluster.heal();
        settle(cluster);
        let leave = MemberChange::Leave(HostId::new(2));
        assert_eq!(cluster.change(&leave), Outcome::Installed);
        let left = cluster.finish_changes(secs(60));
        left.unwrap_or_else(|reason| panic!("{reason}\n{}", cluster.describe()));
        settle(cluster);
    });
}
