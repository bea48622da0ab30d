//! Calls and streams that wait on an idle cluster, for longer than the timeouts of a node.

use std::time::Duration;

use futures_util::future::{BoxFuture, join, join_all};
use quorate::runtime;
use quorate_jepsen_style::check::etcd::{Keys, Op, Place, Put, Request, Response};

use super::client::Client;
use super::link::TIMEOUT;
use super::sessions::{self, LASTING};
use super::watching::{Stream, plain_watcher};

/// Lets a watch, a stream of renewals, a lock and a campaign wait at each node for `time`.
pub(super) async fn idle(root: &mut Client, time: Duration) {
    let mut waits: Vec<BoxFuture<'static, Option<()>>> = Vec::new();
    for node in 0..root.shared.links.len() {
        let mut client = || root.twin_at(node);
        waits.push(Box::pin(watch(client(), time)));
        waits.push(Box::pin(renew(client(), time)));
        waits.push(Box::pin(queue(
            client(),
            time,
            Request::Lock,
            Request::Unlock,
        )));
        waits.push(Box::pin(queue(
            client(),
            time,
            Request::Campaign,
            Request::Resign,
        )));
    }
    join_all(waits).await;
}

/// Grants a lease that outlives the run. The client's token is valid afterwards.
async fn grant(client: &mut Client) -> Option<i64> {
    let id = client.shared.state().number();
    client
        .call_with_valid_token(Request::Grant(id, LASTING))
        .await
        .map(|_| id)
}

async fn watch(mut client: Client, time: Duration) -> Option<()> {
    let put = |client: &mut Client| Request::Kv(Op::Put(Put::of("idle", client.value(false), 0)));
    let (first, last, requires_leader) = (put(&mut client), put(&mut client), client.one_in(2));
    client.call_with_valid_token(first).await?;
    let watcher = plain_watcher(1, Keys::one("idle"));
    let mut stream = Stream::open(&mut client, watcher, requires_leader).await?;
    stream.follow(&client, time).await;
    client.call_with_valid_token(last).await;
    stream.follow(&client, TIMEOUT).await;
    stream.close(&client);
    Some(())
}

async fn renew(mut client: Client, time: Duration) -> Option<()> {
    let lease = grant(&mut client).await?;
    sessions::renew_slowly(&mut client, &[lease; 2], time).await
}

/// One client owns a lock or leads an election for `time`, and another one waits for it.
async fn queue(
    mut owner: Client,
    time: Duration,
    enter: fn(Place) -> Request,
    leave: fn(Place) -> Request,
) -> Option<()> {
    let name = format!("idle{}", owner.shared.state().number());
    let mut waiter = owner.twin();
    let leases = [grant(&mut owner).await?, grant(&mut owner).await?];
    let [first, second] = leases.map(|lease| Place {
        name: name.clone(),
        lease,
        ..Place::default()
    });
    if let Some((_, Response::Place(_, created))) = owner.call(enter(first.clone())).await {
        let owning = async {
            runtime::sleep(time).await;
            owner
                .call_with_valid_token(leave(Place { created, ..first }))
                .await
        };
        join(
            owning,
            waiter.call_within(time + TIMEOUT * 2, enter(second)),
        )
        .await;
    }
    for lease in leases {
        owner.call_with_valid_token(Request::Revoke(lease)).await;
    }
    Some(())
}
