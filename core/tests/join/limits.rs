//! Limits on a member's resources per caller: a stranger gets very little, another member its
//! share.

use std::convert::Infallible;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, Full, StreamBody};
use quorate::proto::join::HelloRequest;
use quorate::runtime::{self, Stream};
use quorate::transport::{BudgetedBody, Channel, ChannelOptions, Dial, PEER_MESSAGE_BYTES};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::codegen::BoxFuture;
use tonic::server::NamedService;
use tonic::{Code, Status};
use tower_service::Service;

use super::sockets::{CLUSTER, Members, TIMEOUT, stranger};

/// A service for members. It answers when a message has arrived, and does not look at it.
#[derive(Clone)]
pub(super) struct Swallow;

impl NamedService for Swallow {
    const NAME: &'static str = "quorate.peer.v1.Peer";
}

impl Service<http::Request<BudgetedBody>> for Swallow {
    type Response = http::Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<BudgetedBody>) -> Self::Future {
        Box::pin(async move {
            let arrived = request.into_body().collect().await;
            let status = arrived.map_or_else(|refused| refused, |_| Status::ok(""));
            Ok(status.into_http())
        })
    }
}

fn request(body: tonic::body::Body) -> http::Request<tonic::body::Body> {
    let request = http::Request::post("/quorate.peer.v1.Peer/Recall");
    let request = request.header("content-type", "application/grpc");
    request.body(body).unwrap()
}

/// The head of a message of `length` bytes, and the first of them.
fn beginning(length: usize) -> Vec<u8> {
    let length = u32::try_from(length).unwrap().to_be_bytes();
    [&[0], &length[..], &[7]].concat()
}

/// A call whose message claims `length` bytes and never ends.
fn unfinished(length: usize) -> http::Request<tonic::body::Body> {
    let frame = http_body::Frame::data(Bytes::from(beginning(length)));
    let frames = stream::iter([Ok::<_, Status>(frame)]).chain(stream::pending());
    request(tonic::body::Body::new(StreamBody::new(frames)))
}

/// The answer to a message that arrives in several frames.
async fn answer(channel: &Channel) -> Code {
    let mut message = beginning(100_000);
    message.resize(message.len() + 99_999, 7);
    let body = tonic::body::Body::new(Full::new(Bytes::from(message)));
    let response = channel.clone().call(request(body)).await.unwrap();
    let status = Status::from_header_map(response.headers());
    status.expect("an answer without a message").code()
}

async fn until_answered(channel: &Channel, code: Code) {
    for _ in 0..500 {
        if answer(channel).await == code {
            return;
        }
        runtime::sleep(Duration::from_millis(10)).await;
    }
    panic!("never {code:?}");
}

fn channel(members: &Members, node: u64) -> Channel {
    let options = ChannelOptions {
        connect_timeout: TIMEOUT,
        call_timeout: TIMEOUT * 10,
        keepalive_interval: TIMEOUT,
        keepalive_timeout: TIMEOUT,
        backoff_min: Duration::from_millis(10),
        backoff_max: Duration::from_millis(10),
    };
    Channel::new(members.dial_as(node), options)
}

/// Without a budget, a member could make others reserve 8 MiB for each of a thousand streams.
#[tokio::test]
async fn unfinished_messages_of_a_member_have_a_budget_over_all_its_connections() {
    let members = Members::introduced().await;
    let greedy = [channel(&members, 0xb), channel(&members, 0xb)];
    let calls = greedy.iter().cycle().take(4).map(|channel| {
        let mut channel = channel.clone();
        runtime::spawn(async move { drop(channel.call(unfinished(PEER_MESSAGE_BYTES)).await) })
    });
    let calls: Vec<_> = calls.collect();
    until_answered(&greedy[0], Code::ResourceExhausted).await;
    assert_eq!(answer(&greedy[1]).await, Code::ResourceExhausted);
    assert_eq!(answer(&channel(&members, 0xc)).await, Code::Ok);
    for call in calls {
        call.abort();
    }
    until_answered(&greedy[0], Code::Ok).await;
}

/// A connection on which HTTP/2 has begun.
async fn connect(members: &Members, node: u64) -> impl Stream {
    let mut stream = members.dial_as(node).dial().await.unwrap();
    let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    let preface = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &settings].concat();
    stream.write_all(&preface).await.unwrap();
    stream.flush().await.unwrap();
    // The server's settings: it has accepted the connection.
    stream.read_exact(&mut [0; 9]).await.unwrap();
    stream
}

/// Completes when the other side has closed the connection.
async fn end(stream: &mut impl Stream) {
    let mut bytes = [0; 64];
    while stream.read(&mut bytes).await.is_ok_and(|count| count > 0) {}
}

/// In this test a member may have two connections.
#[tokio::test]
async fn a_member_cannot_take_the_connections_of_the_others() {
    let members = Members::introduced().await;
    let mut other = connect(&members, 0xc).await;
    let mut oldest = connect(&members, 0xb).await;
    let mut later = [connect(&members, 0xb).await, connect(&members, 0xb).await];
    tokio::time::timeout(TIMEOUT, end(&mut oldest))
        .await
        .unwrap();
    let [one, two] = &mut later;
    let ended = async {
        tokio::select! {
            biased;
            () = end(&mut other) => "another member's",
            () = end(one) => "the second",
            () = end(two) => "the third",
        }
    };
    let moment = Duration::from_millis(100);
    let ended = tokio::time::timeout(moment, ended).await;
    assert!(ended.is_err(), "{ended:?} connection was closed too");
}

/// In this test two machines may ask at a time. A third is refused at once, and members do not
/// notice.
#[tokio::test]
async fn strangers_have_little_room_and_take_none_from_members() {
    let members = Members::introduced().await;
    let hello = async || {
        let (mut client, _) = stranger(&members.cluster).await;
        let request = HelloRequest {
            cluster: CLUSTER.0,
            ..HelloRequest::default()
        };
        client.hello(request).await.map(|_| client)
    };
    let held = [hello().await.unwrap(), hello().await.unwrap()];
    assert!(hello().await.is_err());
    members.dial_as(0xb).dial().await.unwrap();
    drop(held);
    for _ in 0..500 {
        if hello().await.is_ok() {
            return;
        }
        runtime::sleep(Duration::from_millis(10)).await;
    }
    panic!("no room although the others have gone");
}
