//! Memory is bounded, however much clients write or read at once.

use std::fs;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::watch_client::WatchClient;
use quorate::proto::etcdserverpb::watch_request::RequestUnion;
use quorate::proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, WatchCreateRequest, WatchRequest,
};
use quorate::transport::LongLived;
use quorate_cli::client::{Channel, Endpoint};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::world::{World, block_on, node};

/// The highest peak that a node of the dev profile may reach, in KiB. The test writes 270 MiB, of
/// which 64 MiB wait at once. A node accepts 8 MiB of large requests at a time and has some copies
/// of them.
const PEAK_KIB: u64 = 192 << 10;

/// A field of a process's status in KiB, from the kernel.
fn kib(process: u32, field: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).expect("it runs");
    let line = status.lines().find(|line| line.starts_with(field));
    let number = line.and_then(|line| line.split_whitespace().nth(1));
    number
        .and_then(|number| number.parse().ok())
        .expect("a number")
}

/// Puts 270 values of 1 MiB from 64 clients on 16 connections. Returns the outcome of each put.
async fn write_large_values(world: &World) -> Vec<Result<(), tonic::Status>> {
    let mut channels = Vec::new();
    for name in ["a", "b"].repeat(8) {
        let endpoint = Endpoint::local(world.client_port(name));
        channels.push(Channel::connect(&endpoint).await.unwrap());
    }
    let mut value = vec![0; 1 << 20];
    StdRng::seed_from_u64(1).fill_bytes(&mut value);
    let value = bytes::Bytes::from(value);
    let put = async |number: usize| {
        let request = PutRequest {
            key: format!("k{number}").into(),
            value: value.clone(),
            ..PutRequest::default()
        };
        let mut kv = channels[number % channels.len()].kv();
        let response = tokio::time::timeout(Duration::from_secs(60), kv.put(request)).await;
        response.expect("a response within a minute").map(drop)
    };
    stream::iter(0..270)
        .map(&put)
        .buffer_unordered(64)
        .collect()
        .await
}

#[test]
fn large_writes_of_many_clients_fill_no_memory_and_who_was_away_catches_up() {
    let mut world = World::cluster(&["a", "b", "c"]);
    world.until("a", "it survives a failure", |status| {
        status["high_availability"] == true
    });
    world.kill("c");
    let outcomes = block_on(write_large_values(&world));
    if let Some(Err(first)) = outcomes.iter().find(|outcome| outcome.is_err()) {
        assert!(first.message().contains("too many requests"), "{first}");
    }
    assert!(outcomes.iter().any(Result::is_ok), "{outcomes:?}");

    world.start("c", &["start", "--existing"]);
    world.until("a", "who was away has everything", |status| {
        let returned = node(status, "c");
        status["high_availability"] == true && returned["caught_up"] == true && returned["lag"] == 0
    });
    for name in ["a", "b", "c"] {
        let peak = kib(world.process_id(name), "VmHWM");
        println!("{name}: at most {} MiB", peak >> 10);
        assert!(peak < PEAK_KIB, "{name} took {peak} KiB");
    }
}

/// A single node `a` with so many values of 1 MiB between the keys `k` and `l`.
fn with_megabytes(megabytes: usize) -> World {
    let world = World::cluster(&["a"]);
    block_on(async {
        let mut kv = KvClient::new(world.channel("a"));
        for number in 0..megabytes {
            let request = PutRequest {
                key: format!("k{number}").into(),
                value: vec![1; 1 << 20].into(),
                ..PutRequest::default()
            };
            kv.put(request).await.unwrap();
        }
    });
    world
}

#[test]
fn a_range_may_be_larger_than_the_memory_of_its_node() {
    let world = with_megabytes(250);
    let mut request = tonic::Request::new(RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        ..RangeRequest::default()
    });
    request.set_timeout(Duration::from_secs(120));
    let answer = block_on(async {
        let mut kv = KvClient::new(world.channel("a")).max_decoding_message_size(usize::MAX);
        kv.range(request).await.unwrap().into_inner()
    });
    assert_eq!((answer.count, answer.kvs.len()), (250, 250));
    let peak = kib(world.process_id("a"), "VmHWM");
    println!("at most {} MiB", peak >> 10);
    assert!(peak < PEAK_KIB, "it took {peak} KiB");
}

#[test]
fn fragments_that_nobody_reads_count_against_the_budget() {
    let world = with_megabytes(40);
    block_on(async {
        let all = DeleteRangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            prev_kv: false,
        };
        let mut kv = KvClient::new(world.channel("a"));
        let deleted = kv.delete_range(all).await.unwrap().into_inner();
        let create = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
                key: "k".into(),
                range_end: "l".into(),
                start_revision: deleted.header.unwrap().revision,
                prev_kv: true,
                fragment: true,
                ..WatchCreateRequest::default()
            })),
        };
        let watch = async || {
            let requests = stream::iter([create.clone()]).chain(stream::pending());
            let mut request = tonic::Request::new(requests);
            request.extensions_mut().insert(LongLived);
            let mut client = WatchClient::new(world.channel("a"));
            let mut answers = client.watch(request).await.unwrap().into_inner();
            assert!(answers.message().await.unwrap().unwrap().created);
            (client, answers)
        };
        let (_client, mut unread) = watch().await;
        assert!(unread.message().await.unwrap().unwrap().fragment);
        // The budget holds three such responses. For the fourth, the oldest one is cut.
        let mut others = Vec::new();
        for _ in 0..3 {
            let (client, mut other) = watch().await;
            assert!(other.message().await.unwrap().unwrap().fragment);
            others.push((client, other));
        }
        let rest: Vec<_> = unread.take(39).collect().await;
        assert!(rest.iter().any(Result::is_err));
    });
}
