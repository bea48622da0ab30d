//! Ranges that are too long to be in a node's memory at once.

use std::sync::atomic::Ordering;

use quorate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate::state::LONGEST_RESPONSE;
use tonic::Code;

use super::gateway::post;
use super::range_stream::streamed;
use super::*;

fn all() -> RangeRequest {
    RangeRequest {
        range_end: Bytes::from("l"),
        ..get("k")
    }
}

#[tokio::test]
async fn long_range_is_read_in_pieces_and_arrives_as_one_response() {
    let served = Served::start().await;
    let mut kv = kv(&served);
    // The small values come first, so that a piece is planned far too long.
    let value = |number: u8| vec![number; if number < 100 { 1 } else { 1 << 20 }];
    for number in 0..170 {
        let request = PutRequest {
            key: vec![b'k', number].into(),
            value: value(number).into(),
            ..PutRequest::default()
        };
        kv.put(request).await.unwrap();
    }
    for (limit, revision, keys, count) in [(0, 0, 170, 170), (168, 170, 168, 169)] {
        let request = RangeRequest {
            limit,
            revision,
            ..all()
        };
        let answer = kv.range(request.clone()).await.unwrap().into_inner();
        let values = answer.kvs.iter().map(|kv| &kv.value[..]);
        assert!(values.eq((0..keys).map(value)));
        assert_eq!((answer.count, answer.more), (count, limit > 0));
        assert_eq!(answer.header.as_ref().unwrap().revision, 171);
        assert!(answer == streamed(&mut kv, request).await.0);
    }
    let greatest = RangeRequest {
        sort_order: SortOrder::Descend.into(),
        sort_target: SortTarget::Value.into(),
        limit: 1,
        ..all()
    };
    let greatest = kv.range(greatest).await.unwrap().into_inner();
    assert!(greatest.more && greatest.kvs[0].value == value(169));
    let (_, json) = post(
        &served,
        "/v3/kv/range",
        r#"{"key":"aw==","range_end":"bA=="}"#,
    )
    .await;
    assert_eq!(json["kvs"].as_array().unwrap().len(), 170);
    assert_eq!(json["count"], "170");
    assert!(served.node.largest_read.load(Ordering::SeqCst) < LONGEST_RESPONSE);
}

#[tokio::test]
async fn long_range_in_another_order_needs_a_limit() {
    let served = Served::start().await;
    let mut kv = kv(&served);
    for number in 0..70 {
        let mut key = vec![number; 1 << 20];
        key[0] = b'k';
        let request = PutRequest {
            key: key.into(),
            ..PutRequest::default()
        };
        kv.put(request).await.unwrap();
    }
    let sorted = |limit, order: SortOrder| RangeRequest {
        sort_order: order.into(),
        sort_target: SortTarget::Mod.into(),
        limit,
        ..all()
    };
    for (order, revisions) in [(SortOrder::Descend, [71, 70]), (SortOrder::Ascend, [2, 3])] {
        let answer = kv.range(sorted(2, order)).await.unwrap().into_inner();
        assert!(answer.kvs.iter().map(|kv| kv.mod_revision).eq(revisions));
        assert_eq!((answer.count, answer.more), (70, true));
    }
    let refused = kv.range(sorted(0, SortOrder::Descend)).await.map(drop);
    assert_eq!(refused.unwrap_err().code(), Code::ResourceExhausted);
}
