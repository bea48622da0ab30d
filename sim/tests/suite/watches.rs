//! Watches of clients while nodes are cut off, and while nothing happens.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream;
use quorate::proto::etcdserverpb::watch_client::WatchClient;
use quorate::proto::etcdserverpb::watch_request::RequestUnion;
use quorate::proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use quorate::proto::mvccpb::Event;
use quorate::transport::LongLived;
use quorate_sim::cluster::{Cluster, client_channel, in_cluster};
use quorate_sim::engine::Engine;
use quorate_sim::host::HostId;
use quorate_sim::net::{Rule, groups};
use quorate_sim::options::Options;
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;
use quorate_sim::world::World;
use tonic::codegen::{Service as _, http};
use tonic::{Request, Status};

use super::secs;

over_both_engines![
    watcher_of_a_follower_hears_of_a_write_at_once,
    node_that_is_cut_off_is_not_ready_and_its_watch_catches_up_within_two_seconds,
    quiet_watch_is_told_its_progress,
    watches_of_nodes_that_were_cut_off_go_on_or_end_within_two_seconds,
];

/// The responses of a watch, and how it ended.
type Told = Arc<Mutex<Vec<Result<WatchResponse, Status>>>>;

/// The options of a watch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wants {
    EventsOnly,
    /// An error when the node has no leader.
    Leader,
    /// Periodic notifications.
    Progress,
}

/// Watches all keys through a node, from a client on the same machine.
fn watch<E: Engine>(cluster: &mut Cluster<'_, E>, number: u16, wants: Wants) -> Told {
    let told = Told::default();
    let (host, heard) = (HostId::new(number), Arc::clone(&told));
    let create = WatchCreateRequest {
        range_end: b"\0".as_slice().into(),
        progress_notify: wants == Wants::Progress,
        ..WatchCreateRequest::default()
    };
    let create = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let watching = async move {
        let requests = stream::iter([create]).chain(stream::pending());
        let mut request = Request::new(requests);
        request.extensions_mut().insert(LongLived);
        if wants == Wants::Leader {
            let required = "true".parse().expect("the word is ASCII");
            request.metadata_mut().insert("hasleader", required);
        }
        let channel = client_channel(host, secs(3));
        let answers = WatchClient::new(channel).watch(request).await;
        let mut answers = answers.expect("the node is up").into_inner();
        while let Some(answer) = answers.next().await {
            heard.lock().expect("no panic").push(answer);
        }
    };
    let _lasts = cluster.world().spawn(host, watching);
    cluster.advance(secs(1));
    assert_eq!(told.lock().expect("no panic").len(), 1, "it is created");
    told
}

/// As in etcd, a watcher that wants to know hears every ten minutes that nothing has happened.
fn quiet_watch_is_told_its_progress<E: Engine>() {
    in_cluster::<E, _>(Seed::new(19), Options::none(1), Keep::Last(60), |cluster| {
        let (told, silent) = (
            watch(cluster, 1, Wants::Progress),
            watch(cluster, 1, Wants::EventsOnly),
        );
        cluster.advance(secs(12 * 60));
        let told = told.lock().expect("no panic");
        let last = told.last().expect("it was created").as_ref();
        let last = last.expect("it goes on");
        assert!(told.len() == 2 && last.events.is_empty() && !last.canceled);
        assert_eq!(silent.lock().expect("no panic").len(), 1);
    });
}

/// The ways in which `host` may lose touch with `others`, each with its name.
fn cuts(host: HostId, others: &[HostId]) -> [(&'static str, Vec<Rule>); 4] {
    [
        ("both ways", groups(&[vec![host], others.to_vec()])),
        ("outbound", vec![Rule::one_way(&[host], others)]),
        ("inbound", vec![Rule::one_way(others, &[host])]),
        ("one link", groups(&[vec![host], vec![others[0]]])),
    ]
}

/// Whether a watch has told of `key`, or has ended.
fn is_told(told: &Told, key: &str) -> bool {
    let is_it = |event: &Event| event.kv.as_ref().is_some_and(|kv| kv.key == key.as_bytes());
    let told = told.lock().expect("no panic");
    told.iter().any(|answer| match answer {
        Ok(answer) => answer.events.iter().any(is_it),
        Err(_) => true,
    })
}

/// The leader, a follower and a spare are cut off in every way, and not from their clients. A watch
/// that misses a change and stays silent is worse than one that ends.
fn watches_of_nodes_that_were_cut_off_go_on_or_end_within_two_seconds<E: Engine>() {
    let options = Options {
        standbys: 0,
        ..Options::none(4)
    };
    let cases = [0, 1, 3]
        .into_iter()
        .flat_map(|rank| (0..4).map(move |way| (rank, way)));
    for (seed, (rank, way)) in (20..).zip(cases) {
        in_cluster::<E, _>(
            Seed::new(seed),
            options.clone(),
            Keep::Last(60),
            |cluster| {
                for lasts in [secs(1), secs(8), secs(40)] {
                    // The leader is first, and the spare is last.
                    let mut nodes = vec![1, 2, 3, 4];
                    nodes.sort_by_key(|node| {
                        (cluster.leader() != Some(*node), !cluster.votes(*node))
                    });
                    let watches: Vec<_> = (nodes.iter())
                        .flat_map(|node| [(*node, Wants::Leader), (*node, Wants::EventsOnly)])
                        .map(|(node, wants)| (node, watch(cluster, node, wants)))
                        .collect();
                    let alone = nodes.remove(rank);
                    let others: Vec<_> = nodes.into_iter().map(HostId::new).collect();
                    let (how, rules) = cuts(HostId::new(alone), &others)[way].clone();
                    let cut = cluster.cut(rules).rules();
                    let key = format!("after n{alone} was cut {how} for {lasts:?}");
                    cluster
                        .put_through(alone, &key, "value")
                        .expect("two of three");
                    cluster.advance(lasts);
                    let _ = cluster.world().mend(&cut);
                    cluster.advance(secs(2));
                    for (node, told) in &watches {
                        assert!(is_told(told, &key), "seed {seed}: n{node} is silent {key}");
                    }
                    cluster.converge(secs(60)).expect("it is whole again");
                }
            },
        );
    }
}

/// The number of events of a watch that goes on.
fn events(told: &Told) -> usize {
    let told = told.lock().expect("no panic");
    let answers = told
        .iter()
        .map(|answer| answer.as_ref().expect("it goes on"));
    answers.map(|answer| answer.events.len()).sum()
}

/// The leader holds the notice of a commit back for a tenth of a heartbeat, but not from watchers.
fn watcher_of_a_follower_hears_of_a_write_at_once<E: Engine>() {
    let options = Options {
        heartbeat: Duration::from_millis(500),
        ..Options::none(3)
    };
    in_cluster::<E, _>(Seed::new(21), options, Keep::Last(60), |cluster| {
        let leader = cluster.leader().expect("a cluster that was formed has one");
        let told = watch(cluster, 1 + leader % 3, Wants::EventsOnly);
        for writes in 1..=10 {
            cluster.put(leader, "key", "value").expect("nothing fails");
            cluster.advance(Duration::from_millis(20));
            assert_eq!(events(&told), writes);
        }
    });
}

/// The HTTP status of a node's `/readyz`.
fn readiness<E: Engine>(cluster: &mut Cluster<'_, E>, number: u16) -> u16 {
    let host = HostId::new(number);
    let request = http::Request::get("/readyz").body(tonic::body::Body::empty());
    let mut channel = client_channel(host, secs(20));
    let asked = channel.call(request.expect("the path is valid"));
    let asked = async { asked.await.expect("the node is up").status().as_u16() };
    cluster
        .world()
        .run(host, secs(30), asked)
        .expect("it answers")
}

/// The client does not ask for an error, so the watch has to go on. The node leads before the cut.
fn node_that_is_cut_off_is_not_ready_and_its_watch_catches_up_within_two_seconds<E: Engine>() {
    in_cluster::<E, _>(Seed::new(22), Options::none(3), Keep::Last(60), |cluster| {
        for lasts in [secs(1), secs(8), secs(40)] {
            let leader = cluster.leader().expect("the cluster is whole");
            let told = watch(cluster, leader, Wants::EventsOnly);
            assert_eq!(readiness(cluster, leader), 200);
            let cut = cluster.partition(&[leader]).rules();
            cluster
                .put_through(leader, "key", "value")
                .expect("two of three");
            assert_eq!(readiness(cluster, leader), 503);
            cluster.advance(lasts);
            assert_eq!(events(&told), 0);
            let _ = cluster.world().mend(&cut);
            cluster.advance(secs(2));
            assert_ne!(events(&told), 0, "it is silent after {lasts:?}");
            cluster.converge(secs(60)).expect("it is whole again");
        }
    });
}
