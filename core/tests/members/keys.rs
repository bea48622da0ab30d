//! The life of keys: rotation of the CAs, revocation and expiry, and a stolen voter.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::ids::{LogIndex, NodeId};
use quorate::join::bootstrap;
use quorate::join::identity_files::IdentityFiles;
use quorate::membership::SharedView;
use quorate::proto::etcdserverpb::PutRequest;
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::runtime;
use quorate::tls::config::Credentials;
use quorate::tls::handshake::NodeTls;
use quorate::tls::pem::{certificate_to_pem, pkcs8_to_pem};
use quorate::tls::validity::NODE_LIFE;
use quorate::tls::{ApiKey, NodeSubject, Validity};
use quorate::transport::Dial;
use serde_json::Value;

use super::clients::{self, Open, put_with_certificate};
use super::world::{World, block_on, node};
use super::{REFUSED, UNREACHABLE};
use crate::running::eventually;

const TLS: &str = "--client-cert-auth";

/// A cluster whose nodes ask clients for certificates.
pub(super) fn secured(names: &[&str]) -> World {
    let mut world = World::new();
    world.start(names[0], &["start", TLS]);
    for name in &names[1..] {
        world.join(name, names[0], &[TLS]);
    }
    world.until(names[0], "everyone votes", |status| {
        status["voters"]["alive"] == names.len()
    });
    world
}

/// Issues a certificate into the folder `certificates`.
pub(super) fn certify(world: &World, node: &str, client: &str, ttl: &str) -> String {
    let out = world.path("certificates");
    let arguments = [
        "client-cert",
        client,
        "--ttl",
        ttl,
        "--out",
        out.to_str().unwrap(),
    ];
    world.ask(node, &arguments).done()
}

fn files(world: &World, node: &str) -> IdentityFiles {
    IdentityFiles::new(runtime::disk(), &world.path(node))
}

/// Writes the files of a client `thief`, signed with the key on the disk of `node`.
fn forge_client(world: &World, node: &str) {
    let parts = files(world, node).parts().unwrap();
    let stolen = parts.signers(parts.view.as_ref().unwrap()).remove(0);
    let (key, validity) = (
        ApiKey::generate().unwrap(),
        Validity::starting(runtime::wall(), NODE_LIFE),
    );
    let forged = stolen
        .clients()
        .issue_client("root", &key.spki(), bootstrap::serial(), validity);
    let folder = world.path("certificates");
    fs::write(
        folder.join("thief.crt"),
        certificate_to_pem(&forged.unwrap()),
    )
    .unwrap();
    fs::write(folder.join("thief.key"), pkcs8_to_pem(&key.to_pkcs8())).unwrap();
}

/// Connects to the peers' port of `to` as a leader from the future, by the key on the disk of
/// `stolen`. `None` if the node refuses.
fn forge_leader(world: &World, stolen: &str, to: &str) -> Option<Open> {
    let parts = files(world, stolen).parts().unwrap();
    let authority = parts.signers(parts.view.as_ref().unwrap()).remove(0);
    let view = files(world, to).read().unwrap().unwrap().view;
    let (&target, _) = view.members.iter().find(|(_, row)| row.name == to).unwrap();
    let subject = NodeSubject {
        epoch: view.epoch,
        node: NodeId(1),
        admitted: LogIndex(1 << 40),
        votes: LogIndex(1 << 40),
        spare_only: false,
    };
    let key = bootstrap::key();
    let certificate = bootstrap::sign(&authority, &subject, key.public()).unwrap();
    let credentials = Credentials::new(key, certificate.into(), authority.certificate().clone());
    let tls = NodeTls::new(credentials.unwrap(), SharedView::new(view)).unwrap();
    Open::new(tls.dial(target).dial())
}

#[test]
fn after_a_rotation_the_disk_of_a_removed_voter_opens_nothing() {
    let mut world = secured(&["a", "b", "c"]);
    certify(&world, "a", "ann", "1h");
    let line = world.line("a", &[]);
    world.kill("c");
    world.until("a", "c is lost", |status| {
        node(status, "c")["contact"] == "lost"
    });
    let waits = world.ask("a", &["rotate-ca", "--now"]);
    waits.refused(UNREACHABLE, "--skip c");
    assert_eq!(world.status("b")["keys"]["absent"][0], "c");
    world
        .ask("a", &["add-node"])
        .refused(REFUSED, "changing to a new CA");

    forge_client(&world, "c");
    let as_client = clients::open(&world, "a", "thief").expect("the old key still signs");
    forge_leader(&world, "c", "a").expect("the old key still signs");
    // The rotation survives a crash, and the next leader continues it.
    world.kill("b");
    world.start("b", &["start", "--existing", TLS]);
    world.until("a", "there is a quorum again", |status| {
        status["voters"]["alive"] == 2
    });
    // An election may still follow. The command then reports an outage, and is repeated.
    let mut said = String::new();
    eventually("the rotation ends", || {
        let response = world.ask("a", &["rotate-ca", "--now", "--skip", "c"]);
        let has_ended = response.code != Some(UNREACHABLE);
        if has_ended {
            said = response.done();
        }
        has_ended
    });
    assert!(said.contains("opens nothing any more"), "{said}");
    as_client.ends();

    certify(&world, "a", "bob", "1h");
    world.until("a", "no removed node has the key", |status| {
        status["keys"]["rotation"].is_null() && status["keys"]["removed_holders"][0].is_null()
    });
    for name in ["a", "b"] {
        eventually("the new CA is served", || {
            put_with_certificate(&world, name, "bob").is_ok()
        });
        for old in ["thief", "ann"] {
            eventually("the old CA is refused", || {
                clients::open(&world, name, old).is_none()
            });
        }
        assert!(forge_leader(&world, "c", name).is_none());
    }
    let mut join = world.command("d", &["join", &line, "--timeout", "1s"]);
    assert!(
        !join.output().unwrap().status.success(),
        "an old line admits a node"
    );
    world.join("c2", "a", &[TLS]);
    eventually("a newcomer serves", || {
        put_with_certificate(&world, "c2", "bob").is_ok()
    });
}

#[test]
fn the_removal_of_a_node_that_held_the_signing_key_says_what_stays_valid() {
    let mut world = World::cluster(&["a"]);
    for (name, role) in [("worker", "spare"), ("b", "any"), ("c", "any")] {
        world.join(name, "a", &["--role", role]);
    }
    world.until("a", "three vote", |status| status["voters"]["alive"] == 3);
    let said = world.ask("a", &["remove-node", "--force", "worker"]).done();
    assert!(!said.contains("rotate-ca"), "{said}");
    for _ in 0..2 {
        let said = world.ask("a", &["remove-node", "--force", "c"]).done();
        assert!(
            said.contains("stays valid") && said.contains("rotate-ca"),
            "{said}"
        );
    }
    world.until("a", "the status names the node", |status| {
        status["keys"]["removed_holders"] == serde_json::json!(["c"])
    });
}

#[test]
fn no_request_fails_for_a_client_that_takes_the_new_files_in_time() {
    let world = secured(&["a", "b", "c"]);
    certify(&world, "a", "ann", "1h");
    let old = ["a", "b", "c"].map(|name| clients::certified_channel(&world, name, "ann"));
    let old_dial = clients::certified(&world, "b", "ann");
    let done = Arc::new(AtomicBool::new(false));
    let load = old.map(|channel| {
        let done = Arc::clone(&done);
        std::thread::spawn(move || {
            let mut client = KvClient::new(channel);
            block_on(async {
                let put = PutRequest {
                    key: "key".into(),
                    ..PutRequest::default()
                };
                while !done.load(Ordering::Relaxed) {
                    client.put(put.clone()).await.unwrap();
                    runtime::sleep(Duration::from_millis(20)).await;
                }
            });
        })
    });
    let said = world.ask("b", &["rotate-ca"]).done();
    assert!(said.contains("quorate client-cert"), "{said}");
    let late = Open::new(old_dial.dial()).expect("the old files still work");
    world.until("c", "it is the clients' turn", |status| {
        status["keys"]["rotation"] == "clients"
    });
    assert!(world.ask("c", &["status"]).done().contains("CA rotation"));
    certify(&world, "a", "ann", "1h");
    let trusted = fs::read_to_string(world.path("certificates/ca.crt")).unwrap();
    assert_eq!(
        trusted.matches("BEGIN").count(),
        1,
        "new clients trust only the new CA"
    );
    let mut in_time = clients::open(&world, "b", "ann").unwrap();
    assert_eq!(states(&world), ["old-ca", "valid"]);
    done.store(true, Ordering::Relaxed);
    for thread in load {
        thread.join().expect("no put has failed");
    }
    world.ask("b", &["rotate-ca", "--now"]).done();
    late.ends();
    assert!(in_time.responds());
    assert_eq!(states(&world), ["valid"]);
    for name in ["a", "b", "c"] {
        assert_eq!(put_with_certificate(&world, name, "ann"), Ok(()));
        let keys = files(&world, name).parts().unwrap().signing_keys;
        assert_eq!(keys.len(), 1, "{name} has deleted the old key");
    }
}

fn listed(world: &World) -> Vec<Value> {
    serde_json::from_str(
        &world
            .ask("a", &["client-cert", "list", "-o", "json"])
            .done(),
    )
    .unwrap()
}

fn states(world: &World) -> Vec<String> {
    let state = |entry: &Value| entry["state"].as_str().unwrap().to_owned();
    listed(world).iter().map(state).collect()
}

#[test]
fn a_revoked_or_expired_certificate_ends_its_connections() {
    let mut world = secured(&["a"]);
    world.join("b", "a", &[TLS]);
    world.until("a", "b stands by", |status| {
        node(status, "b")["caught_up"] == true
    });
    for name in ["system:ann@shop", "bob", "cy"] {
        certify(&world, "a", name, "1h");
    }
    let open = |node, client| clients::open(&world, node, client).unwrap();
    let (ann, bob, mut cy) = (
        open("b", "system:ann@shop"),
        open("a", "bob"),
        open("b", "cy"),
    );
    world
        .ask("b", &["client-cert", "revoke", "system:ann@shop"])
        .done();
    ann.ends();
    let serial = listed(&world)[1]["serial"].as_str().unwrap().to_owned();
    world.ask("a", &["client-cert", "revoke", &serial]).done();
    bob.ends();
    assert!(cy.responds());
    world
        .ask("a", &["client-cert", "revoke", "eve"])
        .refused(REFUSED, "no certificate");
    certify(&world, "a", "brief", "5s");
    open("a", "brief").ends();
    assert_eq!(states(&world), ["revoked", "revoked", "valid", "expired"]);
    world.kill("a");
    world.start("a", &["start", "--existing", TLS]);
    assert!(clients::open(&world, "a", "cy").is_some());
    assert!(clients::refusal(&world, "a", "bob").contains("Revoked"));
}

#[test]
fn a_standby_whose_certificate_has_expired_returns_with_its_key() {
    let mut world = World::cluster(&["a"]);
    world.join("b", "a", &[]);
    world.until("a", "b stands by", |status| {
        node(status, "b")["caught_up"] == true
    });
    assert_eq!(world.stop("b"), Some(0));
    let kept = files(&world, "b").read().unwrap().unwrap();
    let authority = files(&world, "a")
        .parts()
        .unwrap()
        .signers(&kept.view)
        .remove(0);
    let row = kept
        .view
        .members
        .values()
        .find(|row| row.name == "b")
        .unwrap();
    let subject = NodeSubject::of_member(row, kept.view.epoch, kept.view.index);
    let (key, long_ago) = (
        kept.credentials.key().clone(),
        runtime::wall() - NODE_LIFE * 2,
    );
    let expired = authority.issue_node(&subject, key.public(), bootstrap::serial(), long_ago);
    let expired = Credentials::new(key, expired.unwrap(), authority.certificate().clone());
    files(&world, "b")
        .keep_certificate(&expired.unwrap())
        .unwrap();
    world.start("b", &["start", "--existing"]);
    clients::put(&world, "b", "key", "value");
    eventually("it has renewed itself", || {
        let kept = files(&world, "b").read().unwrap().unwrap();
        kept.credentials.validity().not_after > runtime::wall()
    });
}
