//! The morning after a power cut: machines boot with wrong clocks and with one another's addresses.

use quorate::proto::admin::ClientCertificateRequest;
use quorate::runtime::Disk as _;
use quorate::tls::{ApiKey, Validity};
use quorate_sim::cluster::{Cluster, in_cluster};
use quorate_sim::engine::Engine;
use quorate_sim::faults::MemberChange;
use quorate_sim::host::HostId;
use quorate_sim::options::{Options, Tls};
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;
use quorate_sim::world::Outcome;

use super::secs;

over_both_engines![
    cluster_in_the_past_elects_a_leader_and_signs_nothing,
    bare_majority_meets_at_traded_addresses,
    node_with_a_wrong_clock_signs_by_the_time_of_the_others,
    lone_node_returns_from_the_future,
];

const YEARS: i64 = 3 * 365;

fn options(nodes: u16) -> Options {
    Options {
        tls: Tls::Mutual,
        dhcp: true,
        ..Options::none(nodes)
    }
}

fn set_clock<E: Engine>(cluster: &mut Cluster<'_, E>, node: u16, days: i64) {
    cluster
        .world()
        .machine(HostId::new(node))
        .clock()
        .bump_wall(days * 86_400_000);
}

fn boot<E: Engine>(cluster: &mut Cluster<'_, E>, node: u16, days: i64) {
    set_clock(cluster, node, days);
    cluster.node(node).crash().start();
}

/// The files with a node's own certificates, those for Kubernetes included.
fn certificates<E: Engine>(cluster: &mut Cluster<'_, E>, node: u16) -> Vec<Vec<u8>> {
    let disk = cluster.world().machine(HostId::new(node)).disk();
    let mut files = Vec::from_iter(disk.files());
    files.retain(|file| file.contains(".pem") || file.contains("node.crt"));
    let read = |file: &String| {
        disk.mount()
            .read(file.as_ref())
            .expect("the disk works")
            .expect("it is listed")
    };
    files.iter().map(read).collect()
}

fn certify_client<E: Engine>(cluster: &mut Cluster<'_, E>, node: u16) -> Result<Validity, String> {
    let issued = cluster.with_node(node, |node| async move {
        let request = ClientCertificateRequest {
            name: "client".to_owned(),
            public_key: ApiKey::generate().expect("a key is random").spki().into(),
            ttl_ms: 60_000,
        };
        node.issue_client_certificate(request).await
    });
    let issued = issued
        .expect("the node is up")
        .map_err(|status| status.to_string())?;
    Ok(Validity::of(&issued.certificate[..].into()).expect("it is a certificate"))
}

/// Ninety days ago the program existed, so only the certificates show that the clocks are wrong.
fn cluster_in_the_past_elects_a_leader_and_signs_nothing<E: Engine>() {
    for days in [90, YEARS] {
        let (nodes, options) = (
            [1, 2, 3],
            Options {
                kubernetes: true,
                ..options(3)
            },
        );
        in_cluster::<E, _>(Seed::new(1), options, Keep::Last(60), |cluster| {
            cluster.heal();
            cluster.converge(secs(240)).expect("nothing has failed");
            let before = nodes.map(|node| certificates(cluster, node));
            assert!(before[0].len() > 2);
            assert_eq!(
                cluster.change(&MemberChange::TradeAddresses(0)),
                Outcome::Installed
            );
            for node in nodes {
                boot(cluster, node, -days);
            }
            cluster.advance(secs(15));
            assert!(cluster.addresses_are_known(), "{}", cluster.describe());
            for node in nodes {
                cluster
                    .put(node, "key", "value")
                    .expect("Raft needs no clock");
                assert!(format!("{:?}", cluster.invite(node)).contains("set the clock"));
                assert!(
                    certify_client(cluster, node)
                        .expect_err("no clock is right")
                        .contains("set the clock")
                );
            }
            assert!(before == nodes.map(|node| certificates(cluster, node)));
            for node in nodes {
                set_clock(cluster, node, days);
                cluster
                    .put_within(node, "key", "value", secs(5))
                    .expect("TLS works at once");
                certify_client(cluster, node).expect("the time is known");
            }
            cluster.converge(secs(60)).expect("the clocks are right");
            cluster.assert_sound();
        });
    }
}

fn bare_majority_meets_at_traded_addresses<E: Engine>() {
    for order in 0..3 {
        in_cluster::<E, _>(Seed::new(2), options(5), Keep::Last(60), |cluster| {
            assert_eq!(
                cluster.change(&MemberChange::TradeAddresses(order)),
                Outcome::Installed
            );
            for node in [1, 2] {
                cluster.node(node).crash();
            }
            for node in [3, 4, 5] {
                boot(cluster, node, -YEARS);
            }
            cluster.advance(secs(15));
            let leader = cluster.leader().expect("three of five run");
            cluster.put(leader, "key", "value").expect("acknowledged");
        });
    }
}

fn node_with_a_wrong_clock_signs_by_the_time_of_the_others<E: Engine>() {
    for days in [-YEARS, YEARS] {
        in_cluster::<E, _>(Seed::new(3), options(3), Keep::Last(60), |cluster| {
            let before = certificates(cluster, 1);
            boot(cluster, 1, days);
            cluster.advance(secs(10));
            let [by_wrong, by_right] = [1, 2].map(|node| {
                certify_client(cluster, node)
                    .expect("two clocks are right")
                    .not_after
                    .seconds()
            });
            assert!(by_wrong.abs_diff(by_right) < 5, "{days}");
            assert!(before == certificates(cluster, 1), "{days}");
        });
    }
}

/// A lone node cannot tell a clock that is ahead from years without power, so it renews.
fn lone_node_returns_from_the_future<E: Engine>() {
    for correct in [set_clock::<E>, boot::<E>] {
        in_cluster::<E, _>(Seed::new(4), options(1), Keep::Last(60), |cluster| {
            let before = cluster.certificate_expires(1);
            boot(cluster, 1, YEARS);
            cluster.advance(secs(5));
            assert!(cluster.certificate_expires(1) > before);
            correct(cluster, 1, -YEARS);
            cluster.advance(secs(3));
            cluster
                .put_within(1, "key", "value", secs(2))
                .expect("it has renewed again");
        });
    }
}
