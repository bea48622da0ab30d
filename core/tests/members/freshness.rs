//! A node does not go behind what it has acknowledged, and never back to older rights.

use std::fs;

use quorate::proto::etcdserverpb::auth_client::AuthClient;
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate::proto::etcdserverpb::{AuthEnableRequest, RangeRequest, StatusRequest};
use quorate::transport::Channel;
use tonic::{Code, Status};

use super::clients;
use super::put;
use super::stale_view::forget_commit_index;
use super::world::{World, block_on, node};
use crate::running::eventually;

/// A voter `a` and a standby `b` that serves from its own state.
fn voter_and_standby() -> World {
    let mut world = World::cluster(&["a"]);
    world.join("b", "a", &[]);
    world.until("a", "it is a standby", |status| {
        node(status, "b")["role"] == "standby"
    });
    put(&world, "a", "secret", "value");
    let member = |name| {
        let mut client = MaintenanceClient::new(world.channel(name));
        let status = block_on(client.status(StatusRequest {}));
        status.ok()?.into_inner().header.map(|it| it.member_id)
    };
    eventually("it forwards no more", || {
        member("b").is_some_and(|own| Some(own) != member("a"))
    });
    world
}

fn read_without_user(channel: Channel) -> Result<(), Status> {
    let request = RangeRequest {
        key: "secret".into(),
        serializable: true,
        ..RangeRequest::default()
    };
    block_on(KvClient::new(channel).range(request)).map(drop)
}

#[test]
fn a_follower_judges_by_the_rights_that_it_has_acknowledged() {
    let world = voter_and_standby();
    clients::enable_authentication(world.channel("b"), "secret");
    for _ in 0..10 {
        let refused = read_without_user(world.channel("b")).unwrap_err();
        assert!(
            refused.message().contains("user name is empty"),
            "{refused}"
        );
        world.ask("b", &["auth", "disable"]).done();
        let channel = world.channel("b");
        let status = block_on(async {
            let mut auth = AuthClient::new(channel.clone());
            auth.auth_enable(AuthEnableRequest {}).await.unwrap();
            MaintenanceClient::new(channel)
                .status(StatusRequest {})
                .await
        });
        assert_eq!(status.unwrap_err().code(), Code::InvalidArgument);
    }
}

#[test]
fn a_node_that_is_cut_off_reads_by_the_rights_that_it_knows() {
    let mut world = voter_and_standby();
    world.stop("b");
    clients::enable_authentication(world.channel("a"), "secret");
    world.stop("a");
    world.start("b", &["start", "--existing"]);
    read_without_user(world.channel("b")).unwrap();
}

#[test]
fn a_power_failure_does_not_bring_old_rights_back() {
    let mut world = voter_and_standby();
    assert!(super::get(&world, "b", "secret").is_some());
    world.stop("b");
    world.copy("b", "before");
    world.start("b", &["start", "--existing"]);
    clients::enable_authentication(world.channel("a"), "secret");
    eventually("it has applied it", || {
        let refused = read_without_user(world.channel("b"));
        refused.is_err_and(|status| status.code() == Code::InvalidArgument)
    });
    world.stop("b");
    world.stop("a");

    // Neither the state nor the commit index was synced.
    for name in ["state.db", "state.db-wal", "state.db-shm"] {
        let file = world.path("b").join(name);
        let _ = fs::remove_file(&file);
        let _ = fs::copy(world.path("before").join(name), file);
    }
    forget_commit_index(&world.path("b"));

    world.start("b", &["start", "--existing"]);
    let refused = read_without_user(world.channel("b")).unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "{refused}");
    assert!(refused.message().starts_with("etcdserver"), "{refused}");
    world.start("a", &["start", "--existing"]);
    eventually("it knows the rights again", || {
        let refused = read_without_user(world.channel("b")).unwrap_err();
        refused.message().contains("user name is empty")
    });
}
