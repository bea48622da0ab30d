//! The client half against slow, silent, closed and returning peers.

use crate::runtime;
use std::io;

use tonic::Code;

use super::*;

#[tokio::test]
async fn many_calls_share_a_connection() {
    let server = TestServer::start(options()).await;
    let channel = channel(&server);
    let calls: Vec<_> = (0..500_u32)
        .map(|number| (channel.clone(), number.to_string()))
        .map(|(channel, value)| {
            in_background(async move { (echo(&channel, value.as_bytes()).await, value) })
        })
        .collect();
    for call in calls {
        let (response, value) = call.await.unwrap();
        assert_eq!(response.unwrap(), value);
    }
}

#[tokio::test]
async fn call_to_a_stopped_server_was_not_sent() {
    let mut server = TestServer::start(options()).await;
    let channel = channel(&server);
    server.say_stop();
    (&mut server.task).await.unwrap();
    let status = echo(&channel, b"value").await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    assert!(was_not_sent(&status), "{status:?}");
}

#[tokio::test]
async fn channel_finds_a_peer_that_comes_back() {
    let mut server = TestServer::start(options()).await;
    let channel = channel(&server);
    echo(&channel, b"before").await.unwrap();
    server.say_stop();
    (&mut server.task).await.unwrap();
    echo(&channel, b"between").await.unwrap_err();
    let _again = TestServer::start_at(&server.address, options()).await;
    while echo(&channel, b"after").await.is_err() {
        runtime::sleep(Duration::from_millis(1)).await;
    }
}

/// Reaches a silent peer on the first dial and the server on the next.
struct SilentFirst {
    address: String,
    dials: AtomicUsize,
}

impl Dial for SilentFirst {
    async fn dial(&self) -> io::Result<Box<dyn runtime::Stream>> {
        let (ours, mut theirs) = tokio::io::duplex(64 * 1024);
        if self.dials.fetch_add(1, Ordering::SeqCst) == 0 {
            drop(runtime::spawn(async move {
                // Keeps the other end open and sends nothing.
                let _held = theirs;
                std::future::pending::<()>().await;
            }));
            return Ok(Box::new(ours));
        }
        let mut server = runtime::connect(&self.address).await?;
        drop(runtime::spawn(async move {
            tokio::io::copy_bidirectional(&mut theirs, &mut server).await
        }));
        Ok(Box::new(ours))
    }
}

#[tokio::test]
async fn silent_peer_costs_a_deadline_and_then_a_new_connection() {
    let server = TestServer::start(options()).await;
    let dial = SilentFirst {
        address: server.address.clone(),
        dials: AtomicUsize::new(0),
    };
    let short_timeouts = ChannelOptions {
        call_timeout: Duration::from_millis(50),
        keepalive_interval: Duration::from_millis(100),
        keepalive_timeout: Duration::from_millis(100),
        ..channel_options()
    };
    let channel = Channel::new(dial, short_timeouts);
    let status = echo(&channel, b"value").await.unwrap_err();
    assert_eq!(status.code(), Code::DeadlineExceeded);
    assert!(!was_not_sent(&status), "its outcome is unknown");
    while echo(&channel, b"value").await.is_err() {
        runtime::sleep(Duration::from_millis(1)).await;
    }
}

/// Never connects.
struct Nowhere;

impl Dial for Nowhere {
    async fn dial(&self) -> io::Result<Box<dyn runtime::Stream>> {
        std::future::pending().await
    }
}

#[tokio::test]
async fn dial_that_never_ends_is_given_up() {
    let short_timeouts = ChannelOptions {
        connect_timeout: Duration::from_millis(20),
        ..channel_options()
    };
    let channel = Channel::new(Nowhere, short_timeouts);
    let status = echo(&channel, b"value").await.unwrap_err();
    assert!(was_not_sent(&status), "{status:?}");
    let mut brief = request(ECHO, framed(&put(b"value")));
    brief
        .headers_mut()
        .insert("grpc-timeout", "1m".parse().unwrap());
    let status = send(&channel, brief).await.unwrap_err();
    assert!(was_not_sent(&status), "{status:?}");
}

#[tokio::test]
async fn generated_clients_work_over_it() {
    use crate::proto::etcdserverpb::RangeRequest;
    use crate::proto::etcdserverpb::kv_client::KvClient;

    let server = TestServer::start(options()).await;
    let mut client = KvClient::new(channel(&server));
    let echoed = client.put(put(b"value")).await.unwrap().into_inner();
    assert_eq!(echoed.prev_kv.unwrap().value, "value");
    let status = client.range(RangeRequest::default()).await.unwrap_err();
    let text = "unknown service or method /etcdserverpb.KV/Range";
    assert_eq!(
        (status.code(), status.message()),
        (Code::Unimplemented, text)
    );
}
