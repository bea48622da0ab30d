//! Tests of rollouts, of turns and of signed requests, over the cluster of `tests.rs`.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::json;

use super::context::Seated;
use super::progress::{Responses, has_turn};
use super::purpose::Purpose;
use super::rollout::{self, Waited};
use super::signer;
use super::tests::{NOW, ask_for_all, cluster};
use crate::ids::NodeId;
use crate::membership::MemberView;
use crate::proto::admin::ConfigureRequest;
use crate::proto::join::ProgressResponse;
use crate::proto::store::Tombstone;
use crate::state::kubernetes::roll;
use crate::tls::kubernetes::Subject;
use crate::tls::{Validity, pem};

/// Rolls an argument out until nothing moves. Returns the members that have it after each step.
fn roll_out(argument: &str, failing: u64, away: u64) -> (String, Option<String>) {
    let (mut view, mut steps) = (cluster().0, Vec::new());
    let mut settings = view.kubernetes.clone().unwrap().settings;
    settings
        .as_mut()
        .unwrap()
        .arguments
        .push(argument.to_owned());
    let request = ConfigureRequest {
        settings,
        ..ConfigureRequest::default()
    };
    let mut next = rollout::requested(&view, request).unwrap();
    while let Some(rollout) = next {
        roll(view.kubernetes.as_mut().unwrap(), rollout.clone()).unwrap();
        assert!(roll(view.kubernetes.as_mut().unwrap(), rollout.clone()).is_err());
        let has_it = |id: &u64| {
            !Seated::of(&view, NodeId(*id))
                .unwrap()
                .settings
                .arguments
                .is_empty()
        };
        steps.push(format!("{:?}", Vec::from_iter((1..=2).filter(has_it))));
        let response = |id| ProgressResponse {
            rollout_step: rollout.step,
            has_accepted: id != failing || !has_it(&id),
            failure: "no\nluck".to_owned(),
            ready_epoch: 1,
        };
        let responses = (1..=2)
            .filter(|id| *id != away)
            .map(|id| (NodeId(id), response(id)));
        next = rollout::next(&view, &responses.collect(), Waited::default());
    }
    (steps.join(" "), rollout::line(&view))
}

#[test]
fn rollout_takes_one_member_at_a_time_and_returns_at_the_first_failure() {
    assert_eq!(
        roll_out("kubelet:--v", 0, 0),
        ("[] [1] [1, 2] [1, 2]".to_owned(), None)
    );
    assert_eq!(roll_out("kubelet:--v", 1, 0).0, "[] [1] [] []");
    let (steps, line) = roll_out("kubelet:--v", 2, 0);
    assert_eq!(steps, "[] [1] [1, 2] [1] [] []");
    assert!(line.unwrap().ends_with("failed on m2: noluck"));
}

#[test]
fn rollout_needs_one_member_that_runs_the_program_and_asks_no_other() {
    assert_eq!(roll_out("kubelet:--v", 0, 1).0, "[] [2] [1, 2]");
    assert_eq!(roll_out("kube-scheduler:--v", 0, 1).0, "[]");
    assert_eq!(roll_out("kube-scheduler:--v", 2, 0).0, "[] [1] [1, 2]");
}

fn after_removals(count: u64) -> MemberView {
    let mut view = cluster().0;
    let tombstone = Tombstone {
        removed_index: 9,
        ..Tombstone::default()
    };
    view.tombstones
        .extend((0..count).map(|id| (NodeId(10 + id), tombstone.clone())));
    view
}

#[test]
fn api_server_restarts_after_the_earlier_ones_or_after_a_timeout() {
    let mut view = after_removals(1);
    view.kubernetes.as_mut().unwrap().seats[1].api_minor = 34;
    let goes = |me, ready_epoch, seconds| {
        let other = ProgressResponse {
            ready_epoch,
            ..ProgressResponse::default()
        };
        let responses = Responses::from([(NodeId(3 - me), other)]);
        has_turn(
            &Seated::of(&view, NodeId(me)).unwrap(),
            &responses,
            Duration::from_secs(seconds),
        )
    };
    assert!(goes(1, 1, 0) && !goes(1, 0, 44) && goes(1, 0, 45));
    assert!(goes(2, 10, 0) && !goes(2, 1, 89) && goes(2, 1, 90));
}

#[test]
fn authorizer_does_not_grow_with_the_removed_members() {
    let (mut view, secrets) = cluster();
    let held = ask_for_all(&view, NodeId(1), &secrets);
    let before = super::tests::plan(&view, NodeId(1), &held).files;
    view.tombstones = after_removals(5000).tombstones;
    assert_eq!(super::tests::plan(&view, NodeId(1), &held).files, before);
}

#[test]
fn request_is_signed_only_after_approval_and_for_no_name_of_a_program() {
    let (view, secrets) = cluster();
    let sign = |user: &str, group: &str, usage: &str| {
        let mut parameters = rcgen::CertificateParams::new(["kubernetes".to_owned()]).unwrap();
        parameters
            .distinguished_name
            .push(rcgen::DnType::CommonName, user);
        parameters
            .distinguished_name
            .push(rcgen::DnType::OrganizationName, group);
        let request = parameters.serialize_request(&rcgen::KeyPair::generate().unwrap());
        let request = BASE64.encode(request.unwrap().pem().unwrap());
        let spec = json!({"request": request, "usages": [usage], "expirationSeconds": 600});
        signer::sign(&secrets, &spec, NOW)
    };
    let issued = pem::certificates_from_pem(&sign("jane", "dev", "client auth").unwrap()).unwrap();
    let subject = Subject::of(&issued[0], &secrets.public.cluster_ca).unwrap();
    assert!(subject.name == "jane" && subject.groups == ["dev"] && subject.hosts.is_empty());
    assert_eq!(
        Validity::of(&issued[0]).unwrap().not_after,
        NOW + Duration::from_secs(600)
    );
    assert!(sign("jane", "dev", "server auth").is_err());
    let me = Seated::of(&view, NodeId(1)).unwrap();
    let clients = Purpose::ALL
        .into_iter()
        .filter_map(|it| it.subject(&me))
        .filter(|it| it.hosts.is_empty());
    let names = clients.flat_map(|it| it.groups.into_iter().chain([it.name]));
    for name in names.chain([" system:masters".to_owned()]) {
        assert!(sign(&name, "dev", "client auth").is_err(), "{name}");
        assert!(sign("jane", &name, "client auth").is_err(), "{name}");
    }
    let awaits = |kind| {
        signer::awaits_signature(
            &json!({"status": {"conditions": [{"type": kind, "status": "True"}]}}),
        )
    };
    assert!(awaits("Approved") && !awaits("Denied") && !signer::awaits_signature(&json!({})));
}
