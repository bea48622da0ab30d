//! A node has one answer to the question whether there is a leader, and calls that require one
//! follow that answer.

use std::pin::Pin;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::lease_client::LeaseClient;
use quorate::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate::proto::etcdserverpb::watch_client::WatchClient;
use quorate::proto::etcdserverpb::{
    LeaseKeepAliveRequest, PutRequest, RangeRequest, StatusRequest, WatchRequest,
};
use quorate::proto::store::LeaseGrant;
use quorate::proto::store::command::Body;
use quorate::proto::v3lockpb::LockRequest;
use quorate::proto::v3lockpb::lock_client::LockClient;
use quorate::transport::LongLived;
use quorate_sim::cluster::{Cluster, client_channel, in_cluster};
use quorate_sim::engine::Engine;
use quorate_sim::host::HostId;
use quorate_sim::options::Options;
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;
use quorate_sim::world::Pending;
use tonic::codegen::{Body as _, Service as _, http};
use tonic::{Code, Request, Status, Streaming};

use super::secs;

over_both_engines![
    calls_that_require_a_leader_end_within_two_seconds_and_all_answers_agree,
    failover_ends_no_call_and_refuses_none,
    every_role_in_a_minority_ends_its_calls_within_two_seconds,
    survivor_of_two_ends_its_renewals_unless_it_is_the_voter,
];

const LEASE: i64 = 7;
const NO_LEADER: &str = "etcdserver: no leader";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    Watch,
    IdleRenewals,
    Renewal,
    Range,
    Put,
    Lock,
}

fn required<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.extensions_mut().insert(LongLived);
    let value = "true".parse().expect("the word is ASCII");
    request.metadata_mut().insert("hasleader", value);
    request
}

async fn to_its_end<T>(mut responses: Streaming<T>) -> Result<(), Status> {
    while responses.message().await?.is_some() {}
    Ok(())
}

/// Makes a call that requires a leader, from the node's own machine.
async fn call(call: Call, host: HostId) -> Result<(), Status> {
    let channel = client_channel(host, secs(20));
    let key = "key".into();
    match call {
        Call::Watch => {
            let requests = required(stream::pending::<WatchRequest>());
            let responses = WatchClient::new(channel).watch(requests).await?;
            to_its_end(responses.into_inner()).await
        }
        Call::IdleRenewals | Call::Renewal => {
            let first = (call == Call::Renewal).then_some(LeaseKeepAliveRequest { id: LEASE });
            let requests = required(stream::iter(first).chain(stream::pending()));
            let responses = LeaseClient::new(channel).lease_keep_alive(requests).await?;
            to_its_end(responses.into_inner()).await
        }
        Call::Range => {
            let range = required(RangeRequest {
                key,
                ..RangeRequest::default()
            });
            KvClient::new(channel).range(range).await.map(drop)
        }
        Call::Put => {
            let put = required(PutRequest {
                key,
                ..PutRequest::default()
            });
            KvClient::new(channel).put(put).await.map(drop)
        }
        Call::Lock => {
            let (name, lease) = (key, LEASE);
            let lock = required(LockRequest { name, lease });
            LockClient::new(channel).lock(lock).await.map(drop)
        }
    }
}

fn start<E: Engine>(
    cluster: &mut Cluster<'_, E>,
    number: u16,
    what: Call,
) -> Pending<Result<(), Status>> {
    let host = HostId::new(number);
    cluster.world().spawn(host, call(what, host))
}

/// Whether there is a leader by `Status`, by `/health`, by `/readyz` and by the metrics.
fn answers<E: Engine>(cluster: &mut Cluster<'_, E>, number: u16) -> [bool; 4] {
    let host = HostId::new(number);
    let asked = async move {
        let channel = client_channel(host, secs(20));
        let page = |path: &'static str| {
            let request = http::Request::get(path).body(tonic::body::Body::empty());
            let response = channel.clone().call(request.expect("the path is valid"));
            async { response.await.expect("the node is up") }
        };
        let mut maintenance = MaintenanceClient::new(channel.clone());
        let status = maintenance.status(StatusRequest {}).await;
        let mut body = page("/metrics").await.into_body();
        let frames = stream::poll_fn(|context| Pin::new(&mut body).poll_frame(context));
        let pieces =
            frames.map(|frame| frame.expect("it is whole").into_data().unwrap_or_default());
        let metrics = pieces.collect::<Vec<_>>().await.concat();
        [
            status.is_ok_and(|status| status.get_ref().leader != 0),
            page("/health").await.status().is_success(),
            page("/readyz").await.status().is_success(),
            String::from_utf8_lossy(&metrics).contains("etcd_server_has_leader 1"),
        ]
    };
    let answers = cluster.world().run(host, secs(3), asked);
    answers.expect("the node responds at once")
}

/// Three voters and a spare with a lease. Returns the leader, the followers and the spare.
fn prepare<E: Engine>(cluster: &mut Cluster<'_, E>) -> [u16; 4] {
    cluster.advance(secs(2));
    let mut nodes = [1, 2, 3, 4];
    nodes.sort_by_key(|node| (cluster.leader() != Some(*node), !cluster.votes(*node)));
    let (id, ttl_seconds) = (LEASE, 600);
    let grant = Body::LeaseGrant(LeaseGrant { id, ttl_seconds });
    cluster.command(nodes[0], grant).expect("granted");
    nodes
}

fn with_a_spare() -> Options {
    Options {
        standbys: 0,
        ..Options::none(4)
    }
}

/// The node that is asked is cut off: the leader, a follower, the spare with the leader, and the
/// spare alone.
fn calls_that_require_a_leader_end_within_two_seconds_and_all_answers_agree<E: Engine>() {
    let cases: [&[usize]; 4] = [&[0], &[1], &[3, 0], &[3]];
    for (seed, ranks) in (1..).map(Seed::new).zip(cases) {
        in_cluster::<E, _>(seed, with_a_spare(), Keep::Last(60), |cluster| {
            let nodes = prepare(cluster);
            let apart: Vec<u16> = ranks.iter().map(|rank| nodes[*rank]).collect();
            let (asked, is_lone_spare) = (apart[0], ranks == [3]);
            assert_eq!(answers(cluster, asked), [true; 4]);
            let mut open = Vec::new();
            for what in [Call::Watch, Call::IdleRenewals] {
                open.push((what, start(cluster, asked, what)));
            }
            cluster.advance(secs(1));
            let _ = cluster.partition(&apart).rules();
            for what in [Call::Renewal, Call::Range, Call::Put, Call::Lock] {
                open.push((what, start(cluster, asked, what)));
            }
            cluster.advance(secs(2));
            for (what, answer) in open {
                let Some(Err(error)) = answer.take() else {
                    panic!("{ranks:?}: {what:?} has not failed");
                };
                let is_refusal = error.message() == NO_LEADER;
                let is_right = match what {
                    // The write may have been proposed, so it must not look refused.
                    Call::Put => !is_refusal,
                    // A lock begins with such a write.
                    Call::Lock if !is_lone_spare => {
                        is_refusal || error.message().contains("timed out")
                    }
                    // A follower's call to the leader may time out first.
                    Call::Renewal => error.code() == Code::Unavailable,
                    // A spare knows only that it has lost the connection.
                    _ => is_refusal != is_lone_spare,
                };
                assert!(is_right, "{ranks:?}: {what:?}: {error}");
            }
            cluster.advance(secs(2));
            assert_eq!(answers(cluster, asked), [false; 4], "{ranks:?}");
            let new = start(cluster, asked, Call::Put);
            // A spare first tries to reach each member.
            cluster.advance(Duration::from_millis(if is_lone_spare {
                1_000
            } else {
                50
            }));
            let refused = new.take().and_then(Result::err);
            assert_eq!(refused.as_ref().map(Status::message), Some(NO_LEADER));
        });
    }
}

fn failover_ends_no_call_and_refuses_none<E: Engine>() {
    for seed in (1..=3).map(Seed::new) {
        in_cluster::<E, _>(seed, with_a_spare(), Keep::Last(60), |cluster| {
            let [leader, one, other, _] = prepare(cluster);
            let mut watches = Vec::new();
            for step in 0..100 {
                if step == 5 {
                    let _ = cluster.node(leader).crash();
                }
                watches.push(start(cluster, [one, other][step % 2], Call::Watch));
                cluster.advance(Duration::from_millis(7));
            }
            cluster.advance(secs(3));
            assert!(cluster.leader().is_some_and(|next| next != leader));
            let ended: Vec<_> = watches.iter().filter_map(Pending::take).collect();
            assert!(ended.is_empty(), "{seed}: {ended:?}");
        });
    }
}

/// Two of five voters, the standby and the spare are cut off, with the leader and without it.
fn every_role_in_a_minority_ends_its_calls_within_two_seconds<E: Engine>() {
    for ranks in [[0, 1, 5, 6], [1, 2, 5, 6]] {
        let options = Options {
            standbys: 1,
            ..Options::none(7)
        };
        in_cluster::<E, _>(Seed::new(1), options, Keep::Last(60), |cluster| {
            cluster.advance(secs(15));
            assert_eq!(cluster.status().iter().filter(|it| it.keeps_log).count(), 6);
            let mut nodes = [1, 2, 3, 4, 5, 6, 7];
            nodes.sort_by_key(|node| (cluster.leader() != Some(*node), !cluster.votes(*node)));
            let apart = ranks.map(|rank| nodes[rank]);
            let watches = apart.map(|node| start(cluster, node, Call::Watch));
            cluster.advance(secs(1));
            assert!(watches.iter().all(|watch| watch.take().is_none()));
            let _ = cluster.partition(&apart).rules();
            cluster.advance(secs(2));
            for (node, watch) in apart.into_iter().zip(watches) {
                assert!(matches!(watch.take(), Some(Err(_))), "{ranks:?}: n{node}");
            }
            for node in apart {
                assert_eq!(answers(cluster, node), [false; 4], "{ranks:?}: n{node}");
            }
        });
    }
}

/// Of two members only one votes. Unlike in etcd, that one has a quorum without the other.
fn survivor_of_two_ends_its_renewals_unless_it_is_the_voter<E: Engine>() {
    for (survivor, dead) in [(1, 2), (2, 1)] {
        in_cluster::<E, _>(Seed::new(1), Options::none(2), Keep::Last(60), |cluster| {
            cluster.advance(secs(3));
            let renewals = start(cluster, survivor, Call::Renewal);
            cluster.advance(secs(1));
            let _ = cluster.node(dead).kill();
            cluster.advance(secs(2));
            let end = renewals
                .take()
                .map(|end| end.expect_err("it has no other end").message().to_owned());
            assert_eq!(end.as_deref(), (survivor == 2).then_some(NO_LEADER));
            assert_eq!(cluster.put(survivor, "key", "value").is_ok(), survivor == 1);
        });
    }
}
