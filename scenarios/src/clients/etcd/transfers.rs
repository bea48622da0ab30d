//! Transfers of leadership, with a watcher and a lease that have to outlast them.

use std::time::Duration;

use quorate::runtime;
use quorate_jepsen_style::check::etcd::{Keys, Op, Request, Response};

use super::client::Client;
use super::sessions;
use super::watching::{Stream, TURN, plain_watcher};

/// The seconds of a lease that outlasts the transfers of a session.
const TTL: i64 = 60;
/// How many milliseconds a leader leads. It writes checkpoints after one, two and four seconds.
const TENURES: [u64; 6] = [100, 800, 800, 2_000, 4_200, 4_200];
/// The seconds of the leases that expire during a transfer.
const SHORT_TTL: u8 = 2;

/// Lets some leaders follow each other, and asks each how much time two leases have left. Only the
/// second lease is ever renewed.
pub(super) async fn transfer(mut client: Client) -> Option<()> {
    let leases = [
        sessions::grant(&mut client, TTL).await?,
        sessions::grant(&mut client, TTL).await?,
    ];
    for _ in 0..12 {
        if !client.is_active() {
            break;
        }
        if hand_over(&mut client).await.is_none() {
            client.move_on();
            client.idle(100).await;
            continue;
        }
        for lease in leases {
            client.call(Request::TimeToLive(lease)).await;
        }
        client.call(Request::Leases).await;
        lead(&mut client).await;
        client.call(Request::TimeToLive(leases[0])).await;
        if client.one_in(2) {
            sessions::renew_once(&mut client, &leases[1..]).await;
        }
    }
    for lease in leases {
        client.call(Request::Revoke(lease)).await?;
    }
    Some(())
}

/// Waits for the end of a tenure. If it is long enough, some leases expire just after it.
async fn lead(client: &mut Client) {
    let tenure = Duration::from_millis(client.pick(&TENURES));
    let ends = runtime::now() + tenure;
    if let Some(pause) = tenure.checked_sub(Duration::from_secs(SHORT_TTL.into())) {
        runtime::sleep(pause).await;
        for _ in 0..8 {
            if !client.is_active() || sessions::grant(client, SHORT_TTL.into()).await.is_none() {
                return;
            }
        }
    }
    runtime::sleep(ends - runtime::now()).await;
}

/// Asks the leader to hand over, while it serves a watcher that requires a leader.
async fn hand_over(client: &mut Client) -> Option<()> {
    let (_, Response::Status(leader, _)) = client.call(Request::Status).await? else {
        return None;
    };
    let members = client.shared.state().recording.conditions.members.clone();
    let (node, _) = members.iter().find(|(_, id)| *id == leader)?;
    let links = &client.shared.links;
    client.node = links.iter().position(|link| link.endpoint.name == *node)?;
    let (_, heir) = *client.random.among(&members)?;

    let key = client.key();
    let watcher = plain_watcher(1, Keys::one(&key));
    let mut stream = Stream::open(client, watcher, true).await?;
    stream.next(client).await;
    let put = client.plain_put(key);
    client.kv(Op::Put(put)).await;
    let moved = client.call(Request::MoveLeader(heir)).await;
    stream.follow(client, TURN).await;
    stream.close(client);
    moved.filter(|_| heir != leader).map(drop)
}
