//! Lock, Election and the health protocol.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate::etcd::BarrierError;
use quorate::proto::etcdserverpb::LeaseGrantRequest;
use quorate::proto::etcdserverpb::lease_client::LeaseClient;
use quorate::proto::health::HealthCheckRequest;
use quorate::proto::health::health_check_response::ServingStatus;
use quorate::proto::health::health_client::HealthClient;
use quorate::proto::v3electionpb::election_client::ElectionClient;
use quorate::proto::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use quorate::proto::v3lockpb::lock_client::LockClient;
use quorate::proto::v3lockpb::{LockRequest, UnlockRequest};
use tokio::sync::Semaphore;
use tokio_stream::StreamExt as _;

use super::*;

async fn leases(served: &Served, ids: &[i64]) {
    for id in ids {
        let request = LeaseGrantRequest { id: *id, ttl: 60 };
        let mut leases = LeaseClient::new(served.channel());
        leases.lease_grant(request).await.unwrap();
    }
}

fn lock(lease: i64) -> LockRequest {
    LockRequest {
        name: "deploy".into(),
        lease,
    }
}

/// Waits until there are so many keys.
async fn until_keys(served: &Served, count: i64) {
    let all = RangeRequest {
        range_end: "\0".into(),
        ..get("\0")
    };
    while kv(served)
        .range(all.clone())
        .await
        .unwrap()
        .into_inner()
        .count
        != count
    {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_lock_has_one_owner_and_goes_to_the_next_in_order() {
    let served = Served::start().await;
    leases(&served, &[1, 2, 3]).await;
    let mut client = LockClient::new(served.channel());
    let first = client.lock(lock(1)).await.unwrap().into_inner();
    assert_eq!(first.key, "deploy/1");
    // The owner of the lock gets it again.
    assert_eq!(
        client.lock(lock(1)).await.unwrap().into_inner().key,
        first.key
    );
    let wait = |lease| {
        let mut client = LockClient::new(served.channel());
        tokio::spawn(async move { client.lock(lock(lease)).await.map(|_| lease) })
    };
    let second = wait(2);
    until_keys(&served, 2).await;
    let third = wait(3);
    until_keys(&served, 3).await;
    assert!(!second.is_finished());
    client
        .unlock(UnlockRequest { key: first.key })
        .await
        .unwrap();
    assert_eq!(second.await.unwrap().unwrap(), 2);
    assert!(!third.is_finished());
    // A waiting client that goes away leaves the queue.
    third.abort();
    until_keys(&served, 1).await;
}

#[tokio::test]
async fn an_answer_names_the_revision_of_the_place_if_nobody_was_before() {
    let served = Served::start().await;
    leases(&served, &[1, 2]).await;
    let mut client = LockClient::new(served.channel());
    // An empty name is one, too.
    let nameless = LockRequest {
        name: Bytes::new(),
        lease: 1,
    };
    let first = client.lock(nameless).await.unwrap().into_inner();
    assert_eq!(
        (&first.key[..], first.header.unwrap().revision),
        (&b"/1"[..], 2)
    );
    client.lock(lock(1)).await.unwrap();
    let mut waits = LockClient::new(served.channel());
    let second = tokio::spawn(async move { waits.lock(lock(2)).await });
    until_keys(&served, 3).await;
    let unlock = UnlockRequest {
        key: "deploy/1".into(),
    };
    client.unlock(unlock).await.unwrap();
    // The key is of revision 4, and the lock was free at revision 5.
    let second = second.await.unwrap().unwrap().into_inner();
    assert_eq!(second.header.unwrap().revision, 5);
    // A leader is told the revision of its candidacy.
    let mut elections = ElectionClient::new(served.channel());
    let campaign = |lease| CampaignRequest {
        name: "chief".into(),
        lease,
        value: "a".into(),
    };
    let led = elections.campaign(campaign(1)).await.unwrap().into_inner();
    let leader = led.leader.unwrap();
    assert_eq!(led.header.unwrap().revision, leader.rev);
    let mut candidate = ElectionClient::new(served.channel());
    let next = tokio::spawn(async move { candidate.campaign(campaign(2)).await });
    until_keys(&served, 4).await;
    let resign = ResignRequest {
        leader: Some(leader),
    };
    elections.resign(resign).await.unwrap();
    let next = next.await.unwrap().unwrap().into_inner();
    assert_eq!(next.header.unwrap().revision, next.leader.unwrap().rev);
}

#[tokio::test]
async fn a_leader_says_something_until_it_resigns() {
    let served = Served::start().await;
    leases(&served, &[1, 2]).await;
    let mut client = ElectionClient::new(served.channel());
    let named = LeaderRequest {
        name: "chief".into(),
    };
    let none = client.leader(named.clone()).await.unwrap_err();
    assert_eq!(none.message(), "election: no leader");
    let campaign = |lease, value: &'static str| CampaignRequest {
        name: "chief".into(),
        lease,
        value: value.into(),
    };
    let led = client
        .campaign(campaign(1, "a"))
        .await
        .unwrap()
        .into_inner();
    let leader = led.leader.unwrap();
    assert_eq!((&leader.key[..], leader.lease), (&b"chief/1"[..], 1));
    let mut observed = client.observe(named.clone()).await.unwrap().into_inner();
    let mut next = async || observed.next().await.unwrap().unwrap().kv.unwrap().value;
    assert_eq!(next().await, "a");
    let proclaim = |leader: LeaderKey| ProclaimRequest {
        leader: Some(leader),
        value: "b".into(),
    };
    client.proclaim(proclaim(leader.clone())).await.unwrap();
    assert_eq!(next().await, "b");
    let mut other = ElectionClient::new(served.channel());
    let succession = tokio::spawn(async move { other.campaign(campaign(2, "c")).await });
    until_keys(&served, 2).await;
    let resign = ResignRequest {
        leader: Some(leader.clone()),
    };
    client.resign(resign).await.unwrap();
    succession.await.unwrap().unwrap();
    assert_eq!(next().await, "c");
    let late = client.proclaim(proclaim(leader)).await.unwrap_err();
    assert_eq!(late.message(), "election: not leader");
}

#[tokio::test]
async fn health_says_whether_linearizable_reads_are_served() {
    let served = Served::start().await;
    let mut client = HealthClient::new(served.channel());
    let whole = HealthCheckRequest::default();
    let status = client.check(whole.clone()).await.unwrap().into_inner();
    assert_eq!(status.status(), ServingStatus::Serving);
    served.node.weather().barrier = Some(BarrierError::NoQuorum);
    let status = client.check(whole).await.unwrap().into_inner();
    assert_eq!(status.status(), ServingStatus::NotServing);
}

#[tokio::test]
async fn a_slow_observer_gets_every_value_and_reads_nothing_for_other_keys() {
    let served = Served::start().await;
    let mut kv = kv(&served);
    kv.put(put("chief/1", "a")).await.unwrap();
    let named = LeaderRequest {
        name: "chief".into(),
    };
    let observed = ElectionClient::new(served.channel()).observe(named).await;
    let mut observed = observed.unwrap().into_inner();
    let mut next = async || observed.next().await.unwrap().unwrap().kv.unwrap().value;
    assert_eq!(next().await, "a");
    let gate = Arc::new(Semaphore::new(0));
    served.node.weather().gate = Some(Arc::clone(&gate));
    let reads = served.node.barriers.load(Ordering::SeqCst);
    for value in ["b", "c", "d"] {
        kv.put(put("chiefs", value)).await.unwrap();
        kv.put(put("chief/1", value)).await.unwrap();
    }
    gate.add_permits(1);
    for value in ["b", "c", "d"] {
        assert_eq!(next().await, value);
    }
    assert_eq!(served.node.barriers.load(Ordering::SeqCst), reads + 3);
}

/// A request that waits for its turn holds its memory, also that of fields which nobody knows.
#[tokio::test]
async fn a_padded_request_for_a_lock_is_refused() {
    let served = Served::start().await;
    // A `LockRequest` has the first two fields only.
    let padded = CampaignRequest {
        name: "deploy".into(),
        lease: 0,
        value: vec![0; 1 << 20].into(),
    };
    let path = "/v3lockpb.Lock/Lock".parse().unwrap();
    let codec = tonic_prost::ProstCodec::<_, ()>::default();
    let mut client = tonic::client::Grpc::new(served.channel());
    let answer = client.unary(tonic::Request::new(padded), path, codec).await;
    assert_eq!(
        answer.unwrap_err().message(),
        "etcdserver: request is too large"
    );
}
