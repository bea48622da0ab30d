//! Lease: keys that live as long as a client renews them.

use quorate::proto::etcdserverpb::lease_client::LeaseClient;
use quorate::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
};
use tokio_stream::StreamExt as _;
use tonic::Code;

use super::*;

fn leases(served: &Served) -> LeaseClient<Channel> {
    LeaseClient::new(served.channel())
}

fn grant(id: i64, ttl: i64) -> LeaseGrantRequest {
    LeaseGrantRequest { id, ttl }
}

#[tokio::test]
async fn a_lease_has_keys_a_time_to_live_and_an_end() {
    let served = Served::start().await;
    let mut leases = leases(&served);
    let granted = leases.lease_grant(grant(0, 60)).await.unwrap().into_inner();
    assert!(granted.id > 0 && granted.ttl == 60, "{granted:?}");
    let attached = PutRequest {
        lease: granted.id,
        ..put("a", "1")
    };
    kv(&served).put(attached).await.unwrap();
    served.node.weather().seconds = 15;
    let asked = LeaseTimeToLiveRequest {
        id: granted.id,
        keys: true,
    };
    let left = leases.lease_time_to_live(asked).await.unwrap().into_inner();
    assert_eq!((left.ttl, left.granted_ttl), (45, 60));
    assert_eq!(left.keys, ["a"]);
    let all = leases.lease_leases(LeaseLeasesRequest {}).await.unwrap();
    let all: Vec<_> = all
        .into_inner()
        .leases
        .iter()
        .map(|lease| lease.id)
        .collect();
    assert_eq!(all, [granted.id]);
    let revoke = LeaseRevokeRequest { id: granted.id };
    leases.lease_revoke(revoke).await.unwrap();
    let found = kv(&served).range(get("a")).await.unwrap().into_inner();
    assert_eq!(found.count, 0);
    let left = leases.lease_time_to_live(asked).await.unwrap().into_inner();
    assert_eq!((left.ttl, left.granted_ttl), (-1, 0));
    let unknown = leases.lease_revoke(revoke).await.unwrap_err();
    assert_eq!(
        (unknown.code(), unknown.message()),
        (Code::NotFound, "etcdserver: requested lease not found")
    );
}

#[tokio::test]
async fn times_to_live_have_etcd_s_bounds() {
    let served = Served::start().await;
    let mut leases = leases(&served);
    let short = leases.lease_grant(grant(1, 0)).await.unwrap().into_inner();
    assert_eq!((short.id, short.ttl), (1, 2));
    let taken = leases.lease_grant(grant(1, 9)).await.unwrap_err();
    assert_eq!(taken.message(), "etcdserver: lease already exists");
    leases.lease_grant(grant(2, 9_000_000_000)).await.unwrap();
    let long = leases
        .lease_grant(grant(3, 9_000_000_001))
        .await
        .unwrap_err();
    assert_eq!(
        (long.code(), long.message()),
        (Code::OutOfRange, "etcdserver: too large lease TTL")
    );
}

#[tokio::test]
async fn a_renewal_answers_with_the_time_to_live_and_zero_for_an_unknown_lease() {
    let served = Served::start().await;
    let mut leases = leases(&served);
    leases.lease_grant(grant(1, 30)).await.unwrap();
    let requests = [1, 2].map(|id| LeaseKeepAliveRequest { id });
    let answers = leases.lease_keep_alive(tokio_stream::iter(requests)).await;
    let answers: Vec<_> = answers.unwrap().into_inner().collect().await;
    let ttls: Vec<_> = answers
        .into_iter()
        .map(|answer| answer.unwrap())
        .map(|answer| (answer.id, answer.ttl))
        .collect();
    assert_eq!(ttls, [(1, 30), (2, 0)]);
}
