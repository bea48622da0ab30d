//! Clients of a spare that open many streams, or never read them. Other clients must not notice.

use futures_util::{StreamExt as _, stream};
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::watch_client::WatchClient;
use quorate::proto::etcdserverpb::watch_request::RequestUnion;
use quorate::proto::etcdserverpb::{
    PutRequest, RangeRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use quorate::runtime::tokio::TokioRuntime;
use quorate::transport::{Channel, LongLived};
use tonic::{Request, Status, Streaming};

use super::clients;
use super::world::{World, block_on};

/// A voter `a` and a spare `b`.
fn with_spare() -> World {
    let mut world = World::new();
    world.start("a", &["start", "--standbys", "0"]);
    world.join("b", "a", &["--standbys", "0"]);
    clients::put(&world, "b", "key", "it forwards");
    world
}

/// Opens streams that watch `key`, on one connection.
async fn watch(
    channel: Channel<TokioRuntime>,
    key: &'static str,
    streams: usize,
) -> Vec<Streaming<WatchResponse>> {
    let create = WatchCreateRequest {
        key: key.into(),
        ..WatchCreateRequest::default()
    };
    let create = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let (mut client, mut opened) = (WatchClient::new(channel), Vec::new());
    for _ in 0..streams {
        let mut request = Request::new(stream::iter([create.clone()]).chain(stream::pending()));
        request.extensions_mut().insert(LongLived);
        let mut answers = client.watch(request).await.unwrap().into_inner();
        assert!(answers.message().await.unwrap().unwrap().created);
        opened.push(answers);
    }
    opened
}

async fn put(channel: Channel<TokioRuntime>, bytes: usize) -> Result<(), Status> {
    let request = PutRequest {
        key: "key".into(),
        value: vec![1; bytes].into(),
        ..PutRequest::default()
    };
    KvClient::new(channel).put(request).await.map(drop)
}

#[test]
fn watches_that_nobody_reads_silence_no_other_client() {
    let world = with_spare();
    block_on(async {
        let _unread = watch(world.channel("b"), "key", 8).await;
        for _ in 0..20 {
            put(world.channel("b"), 512 << 10).await.unwrap();
        }
    });
}

#[test]
fn unread_watches_that_fill_the_member_s_memory_end_alone() {
    let world = with_spare();
    block_on(async {
        let mut quiet = watch(world.channel("b"), "quiet", 1).await;
        let _unread = watch(world.channel("b"), "key", 200).await;
        put(world.channel("a"), 1 << 20).await.unwrap();
        let mut kv = KvClient::new(world.channel("b"));
        let large = RangeRequest {
            key: "key".into(),
            ..RangeRequest::default()
        };
        // The memory is full at first. After ten seconds the member takes it back.
        let mut refusals = 0;
        for attempt in 0.. {
            assert!(attempt < 1_000 && refusals < 20, "{refusals} refusals");
            match kv.range(large.clone()).await {
                Ok(_) if refusals > 0 => break,
                Ok(_) => {}
                Err(refused) => {
                    assert_eq!(refused.message(), "etcdserver: too many requests");
                    refusals += 1;
                }
            }
        }
        let news = PutRequest {
            key: "quiet".into(),
            ..PutRequest::default()
        };
        kv.put(news).await.unwrap();
        assert_eq!(quiet[0].message().await.unwrap().unwrap().events.len(), 1);
    });
}

#[test]
fn thousands_of_idle_streams_are_served_and_one_too_many_is_refused_at_once() {
    let world = with_spare();
    block_on(async {
        let mut idle = Vec::new();
        for _ in 0..8 {
            idle.extend(watch(world.channel("b"), "key", 500).await);
        }
        let refused = put(world.channel("b"), 1).await.unwrap_err();
        assert_eq!(refused.message(), "etcdserver: too many requests");
        put(world.channel("a"), 1).await.unwrap();
        for mut answers in idle {
            assert_eq!(answers.message().await.unwrap().unwrap().events.len(), 1);
        }
    });
    clients::put(&world, "b", "key", "there is room again");
}
