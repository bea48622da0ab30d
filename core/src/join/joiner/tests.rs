use super::*;
use crate::ids::LogIndex;
use crate::join::Token;
use crate::proto::store::Member;
use crate::tls::{Authority, NodeSubject, Serial};

const NOW: WallTime = WallTime::from_millis(1_764_000_000_000);
const CLUSTER: ClusterId = ClusterId(1);

fn authority(seed: u8) -> Authority {
    let (key, serial) = (
        PrivateKey::from_seed([seed; 32]),
        Serial::from_secret([seed; 16]),
    );
    Authority::create(CLUSTER, key, serial, NOW).unwrap()
}

/// Joins with a line that pins the CA of seed 1, up to a response with a certificate of `signer`,
/// which `relay` may change.
fn join(signer: &Authority, view: &MemberView, relay: impl FnOnce(&mut Admitted)) -> Vec<Effect> {
    let line = JoinLine {
        addresses: vec![Address::parse("a:1").unwrap()],
        token: Token::from_secret([1; 32]),
        cluster: CLUSTER,
        pins: vec![authority(1).key().public().hash()],
        kubernetes: None,
    };
    let wish = Wish {
        name: "b".to_owned(),
        peer_addresses: Vec::new(),
        client_addresses: Vec::new(),
        failure_domain: String::new(),
        role: RoleWanted::Any,
        feature_level: 1,
    };
    let node = NodeId(9);
    let subject = Member {
        id: node.0,
        admitted_index: 50,
        ..Member::default()
    };
    let subject = NodeSubject::of_member(&subject, Epoch(1), LogIndex(50));
    let key = PrivateKey::from_seed([9; 32]).public();
    let serial = Serial::from_secret([9; 16]);
    let certificate = signer.issue_node(&subject, key, serial, NOW).unwrap();
    let hello = HelloReply {
        cluster: CLUSTER.0,
        epoch: 1,
        wall_ms: NOW.millis(),
        ..HelloReply::default()
    };
    let mut admitted = signed_response::sign(signer, certificate.to_vec(), view);
    relay(&mut admitted);
    let reply = SubmitReply {
        outcome: Some(Outcome::Admitted(admitted)),
    };
    let mut joiner = Joiner::new(line, wish);
    let seed = Zeroizing::new([9; 32]);
    let before = [
        Input::Started(Found::Nothing),
        Input::Drawn { node, seed },
        Input::Durable,
        Input::Connected { exporter: [0; 32] },
        Input::Hello { hello, now: NOW },
    ];
    for input in before {
        assert!(!joiner.step(input).is_empty());
    }
    joiner.step(Input::Responded { reply, now: NOW })
}

#[test]
fn a_relay_can_name_no_other_ca_and_no_index_of_its_own() {
    let (genuine, forged) = (authority(1), authority(2));
    let trusted = vec![forged.certificate().clone(), genuine.certificate().clone()];
    let mut view = MemberView::empty(CLUSTER, Epoch(1), trusted);
    view.index = LogIndex(u64::MAX);
    let effects = join(&genuine, &view, |_| ());
    let [Effect::Store(membership)] = effects.as_slice() else {
        panic!("{effects:?}");
    };
    assert_eq!(membership.view.trusted, [genuine.certificate().clone()]);
    assert_eq!(membership.view.index, LogIndex(50));
    let effects = join(&forged, &view, |_| ());
    assert!(
        matches!(effects[..], [Effect::Fail(JoinFailure::BadResponse(_))]),
        "{effects:?}"
    );
}

#[test]
fn a_relay_cannot_change_the_members() {
    let genuine = authority(1);
    let view = MemberView::empty(CLUSTER, Epoch(1), vec![genuine.certificate().clone()]);
    let mut other = view.clone();
    other.leader = Some(NodeId(666));
    let earlier = signed_response::sign(&genuine, b"another node's".to_vec(), &other);
    let changes: [&dyn Fn(&mut Admitted); 4] = [
        &|response| response.view = earlier.view.clone(),
        &|response| response.signature.clear(),
        &|response| {
            *response = signed_response::sign(&authority(2), response.certificate.to_vec(), &other);
        },
        &|response| {
            response.view = earlier.view.clone();
            response.signature = earlier.signature.clone();
        },
    ];
    for change in changes {
        let effects = join(&genuine, &view, change);
        let [Effect::Fail(JoinFailure::BadResponse(reason))] = effects[..] else {
            panic!("{effects:?}");
        };
        assert!(reason.contains("view is not signed"), "{reason}");
    }
}
