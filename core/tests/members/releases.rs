//! This build opens the data directory and the backup of every release.
//!
//! `core/tests/releases` has an archive for each release, and the script that wrote its content.
//! If a test here fails, a format has changed: add a migration, and leave the archives as they are.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate::proto::etcdserverpb::auth_client::AuthClient;
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::lease_client::LeaseClient;
use quorate::proto::etcdserverpb::{AuthenticateRequest, LeaseTimeToLiveRequest, RangeRequest};
use tonic::Code;

use super::clients::{login, put_with_token, with_token};
use super::world::{Said, World, block_on, node};

const RELEASES: [&str; 1] = ["0.1.0"];
const PASSWORD: &str = "test-only";

/// A world with the directory `data` and the file `backup.db` of a release.
fn unpack(release: &str) -> World {
    let world = World::new();
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases");
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xzf"]);
    tar.arg(releases.join(format!("{release}.tar.gz")));
    Said::of(&tar.current_dir(world.path("")).output().unwrap()).done();
    world
}

/// Starts the node `name`, checks all that the script wrote, and writes once more.
fn serves_the_data(world: &mut World, name: &str) {
    world.start(name, &["start", "--existing"]);
    world.ask(name, &["status", "--wait-ready"]).done();
    let root = login(world.channel(name), PASSWORD);
    block_on(async {
        let mut kv = KvClient::new(world.channel(name));
        let everything = RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            ..RangeRequest::default()
        };
        let response = kv.range(with_token(everything.clone(), &root)).await;
        let kvs = response.unwrap().into_inner().kvs;
        let found: Vec<_> = kvs
            .iter()
            .map(|kv| {
                (
                    &kv.key[..],
                    &kv.value[..],
                    kv.mod_revision,
                    kv.version,
                    kv.lease,
                )
            })
            .collect();
        let large = "x".repeat(100_000);
        let written = [
            ("app/leased", "held", 7, 1, 7),
            ("greeting", "again", 3, 2, 0),
            ("large", large.as_str(), 6, 1, 0),
            ("last", "write", 8, 1, 0),
        ];
        let written = written.map(|(key, value, revision, version, lease)| {
            (key.as_bytes(), value.as_bytes(), revision, version, lease)
        });
        assert_eq!(found, written);

        let question = with_token(LeaseTimeToLiveRequest { id: 7, keys: true }, &root);
        let mut leases = LeaseClient::new(world.channel(name));
        let lease = leases
            .lease_time_to_live(question)
            .await
            .unwrap()
            .into_inner();
        assert_eq!((lease.granted_ttl, lease.keys.len()), (3_153_600_000, 1));

        let ann = AuthenticateRequest {
            name: "ann".to_owned(),
            password: PASSWORD.to_owned(),
        };
        let ann = AuthClient::new(world.channel(name)).authenticate(ann).await;
        let ann = ann.unwrap().into_inner().token;
        let hers = RangeRequest {
            key: "app/leased".into(),
            ..RangeRequest::default()
        };
        kv.range(with_token(hers, &ann)).await.unwrap();
        let refused = kv.range(with_token(everything, &ann)).await.unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied);
    });
    put_with_token(world.channel(name), &root).unwrap();
    let sql = "INSERT INTO orders VALUES ('jam'); SELECT group_concat(item) FROM orders";
    let orders = world.ask(name, &["sql", "shell", "shop", sql]).done();
    assert!(orders.contains("tea,cake,jam"), "{orders}");
}

#[test]
fn the_data_directory_of_every_release_opens_and_admits_a_new_member() {
    for release in RELEASES {
        let mut world = unpack(release);
        fs::rename(world.path("data"), world.path("test-only")).unwrap();
        serves_the_data(&mut world, "test-only");
        // A join line names the addresses of the member table, and the archive has an old one.
        let address = format!("127.0.0.1:{}", world.peer_port("test-only"));
        world.until("test-only", "it has announced its address", |status| {
            node(status, "test-only")["peer_addresses"][0] == address.as_str()
        });
        world.join("new", "test-only", &[]);
        world.until("new", "it holds the data", |status| {
            node(status, "new")["role"] == "standby" && node(status, "new")["caught_up"] == true
        });
    }
}

#[test]
fn the_backup_of_every_release_is_restored() {
    for release in RELEASES {
        let mut world = unpack(release);
        let backup = world.path("backup.db");
        let mut restore = world.command("a", &["restore", backup.to_str().unwrap()]);
        Said::of(&restore.output().unwrap()).done();
        serves_the_data(&mut world, "a");
    }
}
