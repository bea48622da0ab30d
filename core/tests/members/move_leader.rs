//! `etcdctl move-leader` in a busy cluster, where no follower is level with the log for long.

use futures_util::future::join_all;
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate::proto::etcdserverpb::{MoveLeaderRequest, PutRequest, StatusRequest};

use super::world::{World, block_on, rest};

const NAMES: [&str; 3] = ["a", "b", "c"];

async fn write_for_ever(world: &World) {
    let mut kv = KvClient::new(world.channel("a"));
    loop {
        let request = PutRequest {
            key: "key".into(),
            ..PutRequest::default()
        };
        let _may_meet_a_transfer = kv.put(request).await;
    }
}

/// Asks the leader to hand over to the next node. Returns whether it did.
async fn move_on(world: &World) -> bool {
    let mut nodes = NAMES.map(|name| MaintenanceClient::new(world.channel(name)));
    loop {
        rest().await;
        let asked = nodes.iter_mut().map(async |node| {
            let status = node.status(StatusRequest {}).await.unwrap().into_inner();
            (status.header.unwrap().member_id, status.leader)
        });
        let seen = join_all(asked).await;
        if let Some(leader) = seen.iter().position(|(id, leader)| id == leader) {
            let (target_id, _) = seen[(leader + 1) % NAMES.len()];
            let request = MoveLeaderRequest { target_id };
            return nodes[leader].move_leader(request).await.is_ok();
        }
    }
}

#[test]
fn leadership_moves_while_clients_write() {
    let world = World::cluster(&NAMES);
    world.until("a", "all vote", |status| {
        status["high_availability"] == true
    });
    // On a busy machine a node may miss two heartbeats, and is refused for that.
    let moving = async {
        let (mut in_a_row, mut attempts) = (0, 0);
        while in_a_row < 5 {
            assert!(attempts < 100, "leadership moves only by chance");
            in_a_row = if move_on(&world).await {
                in_a_row + 1
            } else {
                0
            };
            attempts += 1;
        }
        println!("{attempts} attempts");
    };
    block_on(async {
        tokio::select! {
            biased;
            () = moving => {}
            _ = join_all((0..32).map(|_| write_for_ever(&world))) => {}
        }
    });
}
