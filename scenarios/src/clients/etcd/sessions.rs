//! Clients that hold a lease: steady renewers, holders of a lock, and candidates of an election.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::{join, join_all};
use prost::Message as _;
use quorate::proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use quorate::runtime;
use quorate_jepsen_style::check::etcd::{Keys, Op, Place, Put, Range, Request, Response, Target};

use super::client::Client;
use super::link::decode;
use super::messages;
use super::shared::Phase;

/// The seconds of a lease that outlives a run.
pub(super) const LASTING: i64 = 1_000_000;

/// The most leases with a key that are renewed on one stream.
const LEASES_WITH_KEYS: u64 = 4;
/// The most further leases on that stream. A node renews that many only in a large batch.
const MANY_LEASES: u64 = 120;

const LOCK: &str = "lock";
const ELECTION: &str = "election";

/// Grants a lease whose id the client or the node chooses.
pub(super) async fn grant(client: &mut Client, ttl: i64) -> Option<i64> {
    let id = if client.one_in(4) {
        0
    } else {
        client.shared.state().number()
    };
    match client.call(Request::Grant(id, ttl)).await? {
        (_, Response::Lease(id, _)) => Some(id),
        _ => None,
    }
}

/// Renews leases on one stream, and records each renewal as a call.
pub(super) async fn renew_once(client: &mut Client, leases: &[i64]) -> Option<()> {
    renew_slowly(client, leases, Duration::ZERO).await
}

/// The same on a stream that is silent for `pause` after each request but the last.
pub(super) async fn renew_slowly(
    client: &mut Client,
    leases: &[i64],
    pause: Duration,
) -> Option<()> {
    let mut begun = client.begin().await?;
    begun.metadata.timeout += pause * leases.len() as u32;
    let times: Vec<_> = leases.iter().map(|_| client.shared.now()).collect();
    let requests: Vec<bytes::Bytes> = leases
        .iter()
        .map(|id| LeaseKeepAliveRequest { id: *id }.encode_to_vec().into())
        .collect();
    let paced = move |(place, request)| async move {
        if place > 0 && !pause.is_zero() {
            runtime::sleep(pause).await;
        }
        request
    };
    let requests = futures_util::stream::iter(requests)
        .enumerate()
        .then(paced)
        .boxed();
    let stream = client
        .line(&begun)
        .open("Lease/LeaseKeepAlive", requests)
        .await;
    let mut stream = stream.map_err(|status| messages::error(&status));
    for (id, at) in leases.iter().zip(times) {
        let reply = match &mut stream {
            Ok(stream) => {
                let next = stream.message().await;
                let got = next.and_then(|next| decode::<LeaseKeepAliveResponse>(next.as_slice()));
                got.map(|got| {
                    (
                        messages::header(got.header),
                        Response::Lease(got.id, got.ttl),
                    )
                })
                .map_err(|status| messages::error(&status))
            }
            Err(error) => Err(error.clone()),
        };
        if let Err(error) = &reply {
            stream = Err(error.clone());
        }
        begun.at = at;
        client.record(
            &begun,
            client.same_connection(&begun),
            Request::Renew(*id),
            reply,
        );
    }
    stream.ok().map(drop)
}

/// Renews leases three times in each time to live, at any node that responds. Then their keys have
/// to stay for the whole time.
pub(super) async fn renew(mut client: Client) -> Option<()> {
    if client.one_in(3) {
        return grant_again(client).await;
    }
    let (ttl, mut leases) = (client.pick(&[2, 3, 4]), Vec::new());
    for _ in 0..=client.below(LEASES_WITH_KEYS) {
        let lease = grant(&mut client, ttl).await?;
        let put = Put::of(format!("renewed/{lease:x}"), client.value(false), lease);
        client.kv(Op::Put(put)).await?;
        leases.push(lease);
    }
    // After the heal the judge demands checkpoints, which a leader writes only for a hundred
    // leases.
    if client.one_in(6) && client.shared.phase() == Phase::Faults {
        let count = client.below(MANY_LEASES);
        let grants = (0..count).map(|_| {
            let mut client = client.twin();
            async move { grant(&mut client, ttl).await }
        });
        let grants: Vec<_> = grants.collect();
        leases.extend(join_all(grants).await.into_iter().flatten());
    }
    for _ in 0..client.below(12) {
        if !client.is_active() {
            break;
        }
        match renew_once(&mut client, &leases).await {
            Some(()) => runtime::sleep(Duration::from_secs(ttl.unsigned_abs()) / 3).await,
            None => client.move_on(),
        }
    }
    Some(())
}

/// Revokes a lease and grants its id again, just when the lease expires. The expiry of the old
/// lease must spare the new one.
async fn grant_again(mut client: Client) -> Option<()> {
    let id = client.shared.state().number();
    let mut revoker = client.twin();
    let mut asked = runtime::now();
    client.call(Request::Grant(id, 2)).await?;
    for _ in 0..3 {
        // The leader counts from some moment of the grant, and needs a quorum round to expire it.
        let spread = (runtime::now() - asked).mul_f64(client.below(200) as f64 / 100.0);
        runtime::sleep((asked + Duration::from_secs(2) + spread).since(runtime::now())).await;
        if !client.is_active() {
            break;
        }
        asked = runtime::now();
        let revoke = revoker.call(Request::Revoke(id));
        join(revoke, client.call(Request::Grant(id, 2))).await.1?;
        revoker.call(Request::TimeToLive(id)).await?;
    }
    Some(())
}

async fn place(client: &mut Client, name: &str) -> Option<Place> {
    // The lease of a client that waits may end before that of the owner.
    let ttl = client.pick(&[2, 2, 4]);
    Some(Place {
        name: name.to_owned(),
        lease: grant(client, ttl).await?,
        ..Place::default()
    })
}

/// Takes the lock and writes under it. Nobody renews the lease, so a slow holder loses the lock.
/// Its writes compare the lock's key, and must fail from then on.
pub(super) async fn lock(mut client: Client) -> Option<()> {
    let place = place(&mut client, LOCK).await?;
    client.call(Request::Lock(place.clone())).await?;
    let key = place.key();
    let (_, Response::Get(found)) = client.kv(Op::Get(Range::of(Keys::one(&key)))).await? else {
        return None;
    };
    let created = found.kvs.first()?.created;
    for _ in 0..=client.below(2) {
        let longest = if client.one_in(6) { 3_500 } else { 100 };
        client.idle(longest).await;
        let put = Op::Put(Put::of("fenced", client.value(false), 0));
        client
            .kv(Op::provided(&key, Target::Created(created), put, None))
            .await?;
    }
    client.call(Request::Unlock(place)).await.map(drop)
}

/// Looks at the election, or campaigns in it, proclaims and resigns.
pub(super) async fn elect(mut client: Client) -> Option<()> {
    let question = match client.below(5) {
        0 => Request::Observe(ELECTION.to_owned()),
        1 => Request::Leader(ELECTION.to_owned()),
        _ => return campaign(client).await,
    };
    client.call(question).await.map(drop)
}

/// Campaigns, proclaims a value as the leader, and resigns.
async fn campaign(mut client: Client) -> Option<()> {
    let mut place = place(&mut client, ELECTION).await?;
    place.value = client.value(false);
    let (_, Response::Place(_, created)) = client.call(Request::Campaign(place.clone())).await?
    else {
        return None;
    };
    let longest = if client.one_in(6) { 3_500 } else { 200 };
    client.idle(longest).await;
    (place.created, place.value) = (created, client.value(false));
    client.call(Request::Proclaim(place.clone())).await?;
    client.idle(200).await;
    client.call(Request::Resign(place)).await.map(drop)
}
