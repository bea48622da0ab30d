//! A rolling upgrade: the nodes restart in turn, each with a higher feature level than before.

use quorate::proto::store::UserAdd;
use quorate::proto::store::command::Body;
use quorate::raft::proposer::ProposeError;
use quorate::state::FEATURE_LEVEL;
use quorate_sim::cluster::{Cluster, Failure, in_cluster};
use quorate_sim::engine::Engine;
use quorate_sim::options::Options;
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;

use super::secs;

over_both_engines![new_commands_wait_for_the_last_upgrade_and_old_ones_never];

/// Three voters and a standby.
const NODES: [u16; 4] = [1, 2, 3, 4];

/// Proposes a command that needs feature level 2.
fn add_user<E: Engine>(cluster: &mut Cluster<'_, E>, number: u16) -> Result<(), Failure> {
    let user = UserAdd {
        name: format!("user{number}"),
        ..UserAdd::default()
    };
    cluster.command(number, Body::UserAdd(user)).map(drop)
}

/// An older node that is down holds new commands back too, because it would stop at them later.
fn new_commands_wait_for_the_last_upgrade_and_old_ones_never<E: Engine>() {
    let refused = Err(Failure::Refused(ProposeError::NotCapable.to_string()));
    for (seed, order) in [(1, [1, 2, 3, 4]), (2, [4, 3, 2, 1])] {
        in_cluster::<E, _>(
            Seed::new(seed),
            Options::none(4),
            Keep::Last(60),
            |cluster| {
                // By then every node has announced its level.
                cluster.advance(secs(30));
                for number in NODES {
                    cluster.lower_feature_level(number, 1).expect("no fault");
                }
                for upgraded in order {
                    cluster.advance(secs(5));
                    assert_eq!(cluster.feature_level(upgraded), Some(1));
                    let _ = cluster.node(upgraded).kill();
                    cluster.advance(secs(10));
                    for number in NODES.into_iter().filter(|number| *number != upgraded) {
                        assert_eq!(add_user(cluster, number), refused, "n{number}");
                        let key = format!("during{upgraded}");
                        cluster.put(number, &key, "kept").expect("a quorum runs");
                    }
                    let _ = cluster.node(upgraded).start();
                    let back = cluster.converge(secs(60));
                    back.unwrap_or_else(|reason| panic!("{reason}\n{}", cluster.describe()));
                    cluster.advance(secs(15));
                    assert_eq!(cluster.feature_level(upgraded), Some(FEATURE_LEVEL));
                }
                for number in NODES {
                    assert_eq!(add_user(cluster, number), Ok(()), "n{number}");
                    for upgraded in order {
                        let value = cluster.get(number, &format!("during{upgraded}"));
                        assert_eq!(value.as_deref(), Some("kept"));
                    }
                }
                cluster.assert_sound();
            },
        );
    }
}
