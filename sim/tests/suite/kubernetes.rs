//! The supervisor of Kubernetes over fake programs.

use quorate::ids::NodeId;
use quorate::kubernetes::host::Program;
use quorate::proto::join::{CertifyRequest, KubernetesSecretsRequest};
use quorate::runtime::Disk as _;
use quorate::tls::ApiKey;
use quorate_sim::cluster::{Cluster, in_cluster};
use quorate_sim::engine::Engine;
use quorate_sim::faults::MemberChange;
use quorate_sim::host::HostId;
use quorate_sim::options::Options;
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;
use quorate_sim::world::Outcome;
use tonic::Code;

use super::secs;

over_both_engines![
    programs_return_after_a_blackout_and_a_node_goes_with_its_member,
    what_expires_is_renewed_or_ends_in_its_time,
    deleted_files_are_written_again,
    status_names_the_paths_that_a_firewall_blocks,
    a_slow_program_is_not_restarted,
    the_api_address_leaves_a_holder_that_is_cut_off_or_not_ready,
    an_upgrade_that_breaks_the_rules_of_skew_starts_no_program,
    a_worker_is_refused_the_keys_and_certificates_of_the_control_plane,
];

const WORKER: u16 = 4;

fn settle<E: Engine>(cluster: &mut Cluster<'_, E>) {
    let settled = cluster.converge(secs(120));
    settled.unwrap_or_else(|reason| panic!("{reason}\n{}", cluster.describe()));
    cluster.assert_sound();
}

/// Runs `story` on three control planes and a worker whose programs are all well.
fn in_kubernetes<E: Engine>(story: fn(&mut Cluster<'_, E>)) {
    let options = Options {
        kubernetes: true,
        ages: true,
        sql: true,
        reserve: 1,
        ..Options::none(3)
    };
    in_cluster::<E, _>(Seed::new(10), options, Keep::Last(60), |cluster| {
        assert_eq!(cluster.change(&MemberChange::Join), Outcome::Installed);
        cluster.heal();
        // A program that has hung before its first probe is restarted only after three minutes.
        let _ = cluster.converge(secs(180));
        settle(cluster);
        story(cluster);
    });
}

fn programs_return_after_a_blackout_and_a_node_goes_with_its_member<E: Engine>() {
    in_kubernetes::<E>(|cluster| {
        for number in 1..=WORKER {
            let _ = cluster.node(number).crash();
        }
        cluster.heal();
        settle(cluster);
        let leave = MemberChange::Leave(HostId::new(WORKER));
        assert_eq!(cluster.change(&leave), Outcome::Installed);
        settle(cluster);
        assert!(
            cluster
                .world()
                .observer()
                .told()
                .contains_key("kubernetes-cleaned")
        );
    });
}

fn what_expires_is_renewed_or_ends_in_its_time<E: Engine>() {
    in_kubernetes::<E>(|cluster| {
        assert_eq!(cluster.probe_sql(), Ok(()));
        assert_eq!(cluster.age(secs(30)), Ok(()));
        cluster.assert_sound();
        let fired = cluster.world().fired();
        assert!(fired.contains_key("aged-sql") && fired.contains_key("aged-running"));
    });
}

fn deleted_files_are_written_again<E: Engine>() {
    in_kubernetes::<E>(|cluster| {
        let disk = cluster.world().machine(HostId::new(2)).disk().clone();
        for file in disk.files().iter().filter(|it| it.contains("/kubernetes/")) {
            disk.mount().remove(file.as_ref()).expect("the disk works");
        }
        assert!(cluster.converge(secs(0)).is_err());
        settle(cluster);
    });
}

fn status_names_the_paths_that_a_firewall_blocks<E: Engine>() {
    in_kubernetes::<E>(|cluster| {
        for is_on in [true, false] {
            cluster.set_firewall(WORKER, is_on);
            cluster.advance(secs(10));
            let status = cluster.kubernetes_status(HostId::new(1)).expect("it is up");
            assert_eq!([status.ready, status.highly_available], [!is_on; 2]);
            for target in ["kubelet", "pod network", "DNS", "Services"] {
                let line = format!("{}: {target} blocked", HostId::new(WORKER));
                assert_eq!(status.text.contains(&line), is_on, "{}", status.text);
            }
        }
    });
}

fn a_slow_program_is_not_restarted<E: Engine>() {
    in_kubernetes::<E>(|cluster| {
        for is_slow in [true, false] {
            for program in [Program::ApiServer, Program::Kubelet] {
                assert_eq!(cluster.set_slow(2, program, is_slow), !is_slow);
            }
            cluster.advance(secs(if is_slow { 60 } else { 0 }));
        }
        settle(cluster);
    });
}

fn the_api_address_leaves_a_holder_that_is_cut_off_or_not_ready<E: Engine>() {
    in_kubernetes::<E>(|cluster| {
        let holders = |cluster: &Cluster<'_, E>| {
            Vec::from_iter((1..=WORKER).filter(|it| cluster.holds_api_address(HostId::new(*it))))
        };
        for is_cut_off in [true, true, false] {
            let old = holders(cluster)[0];
            match is_cut_off {
                true => cluster.partition(&[old]).heal_after(secs(6)),
                false => _ = cluster.set_slow(old, Program::ApiServer, true),
            }
            cluster.advance(secs(5));
            if !is_cut_off {
                assert_eq!(holders(cluster), [old], "a short delay moves the address");
                cluster.advance(secs(6));
            }
            let new = holders(cluster);
            assert!(new.len() == 1 && new != [old], "{new:?} after {old}");
            cluster.set_slow(old, Program::ApiServer, false);
            cluster.advance(secs(10));
            assert_eq!(holders(cluster), new, "the address has moved back");
        }
    });
}

fn an_upgrade_that_breaks_the_rules_of_skew_starts_no_program<E: Engine>() {
    in_kubernetes::<E>(|cluster| {
        let mut install = |number, api, kubelet| {
            cluster.install_kubernetes(number, api, kubelet);
            let _ = cluster.node(number).kill().start();
            let outcome = cluster.converge(secs(20));
            cluster.assert_sound();
            outcome.map_err(|reason| reason.to_string())
        };
        assert!(
            install(2, 36, 34)
                .expect_err("the versions are refused")
                .contains("0 of 7 programs")
        );
        assert_eq!(install(2, 35, 34), Ok(()));
        assert!(
            install(WORKER, 0, 35)
                .expect_err("the versions are refused")
                .contains("0 of 4 programs")
        );
    });
}

fn a_worker_is_refused_the_keys_and_certificates_of_the_control_plane<E: Engine>() {
    in_kubernetes::<E>(|cluster| {
        let asked = cluster.on(WORKER, |replica| async move {
            let view = replica.peers().view();
            let signer = view.members.values().find(|row| !row.spare_only);
            let signer = signer.expect("a control plane");
            let mut client = replica.peers().membership(NodeId(signer.id));
            let secrets = client.share_secrets(KubernetesSecretsRequest {
                generation: 1,
                key_name: String::new(),
            });
            let mut codes = vec![secrets.await.err().map(|status| status.code())];
            for purpose in ["admin", "api-server", "front-proxy", "kubelet"] {
                let certified = client.certify(CertifyRequest {
                    purpose: purpose.to_owned(),
                    public_key: ApiKey::generate().expect("a key").spki().into(),
                });
                codes.push(certified.await.err().map(|status| status.code()));
            }
            codes
        });
        let denied = Some(Code::PermissionDenied);
        assert_eq!(
            asked.expect("the worker is up"),
            [denied, denied, denied, denied, None]
        );
    });
}
