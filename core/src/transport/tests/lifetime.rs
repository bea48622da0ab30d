//! The end of calls and connections.

use crate::runtime::{self, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::Code;

use super::*;

/// A call by a client without deadlines of its own, so that only the server can end it.
async fn call_without_deadline(
    address: &str,
    request: http::Request<tonic::body::Body>,
) -> http::response::Parts {
    let stream = runtime::connect(address).await.unwrap();
    let (mut sender, connection) = hyper::client::conn::http2::handshake(
        hyper_rt::TaskExecutor,
        hyper_util::rt::TokioIo::new(stream),
    )
    .await
    .unwrap();
    drop(runtime::spawn(connection));
    let (mut parts, body) = request.into_parts();
    parts.uri = format!("http://test{}", parts.uri).parse().unwrap();
    let response = sender
        .send_request(http::Request::from_parts(parts, body))
        .await
        .unwrap();
    response.into_parts().0
}

#[tokio::test]
async fn call_ends_when_its_caller_s_time_is_over() {
    let server = TestServer::start(options()).await;
    let mut gated = request(GATED, framed(&put(b"value")));
    gated
        .headers_mut()
        .insert("grpc-timeout", "20m".parse().unwrap());
    let headers = call_without_deadline(&server.address, gated).await.headers;
    let status = Status::from_header_map(&headers).unwrap();
    assert_eq!(status.code(), Code::DeadlineExceeded);
    assert_eq!(status.message(), "etcdserver: context deadline exceeded");
    server.gated_calls_ended(1).await;
}

#[tokio::test]
async fn error_of_the_listener_is_no_success_of_http() {
    for (max_requests, path, status) in [(9, GATED, 504), (0, GATED, 504), (0, "/page", 429)] {
        let server = TestServer::start(ServerOptions {
            max_requests,
            ..options()
        })
        .await;
        let request = http::Request::post(path).header("grpc-timeout", "20m");
        let request = request.body(tonic::body::Body::empty()).unwrap();
        let head = call_without_deadline(&server.address, request).await;
        assert_eq!(head.status, status, "{path} with {max_requests} slots");
    }
}

#[tokio::test]
async fn call_ends_when_its_caller_goes_away() {
    let server = TestServer::start(options()).await;
    let channel = channel(&server);
    let call =
        in_background(async move { send(&channel, request(GATED, framed(&put(b"value")))).await });
    server.gated_calls_begun(1).await;
    call.abort();
    server.gated_calls_ended(1).await;
}

#[tokio::test]
async fn panic_ends_its_own_call_and_no_other() {
    let server = TestServer::start(options()).await;
    let channel = channel(&server);
    let call = in_background({
        let channel = channel.clone();
        async move { send(&channel, request(GATED, framed(&put(b"value")))).await }
    });
    server.gated_calls_begun(1).await;
    let status = send(&channel, request(PANICS, framed(&put(b"value"))))
        .await
        .unwrap_err();
    assert!(!was_not_sent(&status), "{status:?}");
    server.echo.gate.notify_one();
    assert_eq!(call.await.unwrap().unwrap(), "value");
}

#[tokio::test]
async fn stop_lets_calls_in_progress_finish_and_takes_no_new_ones() {
    let mut server = TestServer::start(options()).await;
    let channel = channel(&server);
    let call = in_background({
        let channel = channel.clone();
        async move { send(&channel, request(GATED, framed(&put(b"value")))).await }
    });
    server.gated_calls_begun(1).await;
    server.say_stop();
    // The listener closes as soon as the server stops.
    while runtime::connect(&server.address).await.is_ok() {
        runtime::sleep(Duration::from_millis(1)).await;
    }
    server.echo.gate.notify_one();
    assert_eq!(call.await.unwrap().unwrap(), "value");
    (&mut server.task).await.unwrap();
    let late = echo(&channel, b"late").await.unwrap_err();
    assert!(was_not_sent(&late), "{late:?}");
}

#[tokio::test]
async fn stop_cuts_off_what_takes_too_long() {
    let tight = ServerOptions {
        drain_timeout: Duration::from_millis(20),
        ..options()
    };
    let mut server = TestServer::start(tight).await;
    let channel = channel(&server);
    let call =
        in_background(async move { send(&channel, request(GATED, framed(&put(b"value")))).await });
    server.gated_calls_begun(1).await;
    server.say_stop();
    (&mut server.task).await.unwrap();
    let status = call.await.unwrap().unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status:?}");
    assert!(!was_not_sent(&status), "it reached the handler");
}

#[tokio::test]
async fn idle_connection_is_closed_and_a_busy_one_is_not() {
    let tight = ServerOptions {
        idle_timeout: Duration::from_millis(20),
        // This client does not react to GOAWAY.
        drain_timeout: Duration::from_millis(20),
        ..options()
    };
    let server = TestServer::start(tight).await;
    let mut idle = runtime::connect(&server.address).await.unwrap();
    idle.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
        .await
        .unwrap();
    let mut said = Vec::new();
    idle.read_to_end(&mut said).await.unwrap();
    // Frame type 7 is GOAWAY.
    assert!(
        said.windows(6)
            .any(|frame| frame[..2] == [0, 0] && frame[3] == 7),
        "{said:?}"
    );

    let channel = channel(&server);
    let call =
        in_background(async move { send(&channel, request(GATED, framed(&put(b"value")))).await });
    server.gated_calls_begun(1).await;
    runtime::sleep(Duration::from_millis(100)).await;
    server.echo.gate.notify_one();
    assert_eq!(call.await.unwrap().unwrap(), "value");
}

#[tokio::test]
async fn http1_may_pause_between_requests_but_not_before_the_first() {
    let handshake_timeout = Duration::from_millis(300);
    let server = TestServer::start(ServerOptions {
        handshake_timeout,
        ..options()
    })
    .await;
    for (first, pages) in [("GET /page HTTP/1.1\r\n\r\nGET", 2), ("GET", 0)] {
        let mut stream = runtime::connect(&server.address).await.unwrap();
        stream.write_all(first.as_bytes()).await.unwrap();
        runtime::sleep(2 * handshake_timeout).await;
        let _ = stream
            .write_all(b" /page HTTP/1.1\r\nConnection: close\r\n\r\n")
            .await;
        let mut responses = String::new();
        let _ = stream.read_to_string(&mut responses).await;
        assert_eq!(responses.matches("a page").count(), pages);
    }
}

#[tokio::test]
async fn http1_gets_pages_where_it_is_served() {
    let server = TestServer::start(options()).await;
    let mut stream = runtime::connect(&server.address).await.unwrap();
    // One byte at a time must not confuse the detection of the protocol.
    for byte in b"GET /page HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n" {
        stream.write_all(&[*byte]).await.unwrap();
    }
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 200 OK\r\n"), "{response}");
    assert!(response.ends_with("\r\n\r\na page"), "{response}");

    let refusing = ServerOptions {
        http1: Http1::Refused,
        ..options()
    };
    let server = TestServer::start(refusing).await;
    let mut stream = runtime::connect(&server.address).await.unwrap();
    stream
        .write_all(b"GET /page HTTP/1.1\r\n\r\n")
        .await
        .unwrap();
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response).await;
    assert_eq!(response, b"");
}

/// A client that speaks HTTP/2 in frames and keeps no streams.
struct Framed(Box<dyn Stream>);

const PING: u8 = 6;
const GOAWAY: u8 = 7;

impl Framed {
    async fn connect(server: &TestServer) -> Self {
        let mut client = Self(runtime::connect(&server.address).await.unwrap());
        client
            .0
            .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
            .await
            .unwrap();
        // Settings, all of them as they are.
        client
            .0
            .write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0])
            .await
            .unwrap();
        client
    }

    /// The type, the flags and the content of the next frame. None when the connection has ended.
    async fn next(&mut self) -> Option<(u8, u8, Vec<u8>)> {
        let mut head = [0; 9];
        self.0.read_exact(&mut head).await.ok()?;
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        let mut content = vec![0; length];
        self.0.read_exact(&mut content).await.ok()?;
        Some((head[3], head[4], content))
    }
}

/// Clients of etcd ping every few seconds, also while they have nothing to ask.
#[tokio::test]
async fn pings_without_streams_are_answered_and_never_too_many() {
    let server = TestServer::start(options()).await;
    let mut client = Framed::connect(&server).await;
    for number in 0..200_u64 {
        let head = [0, 0, 8, PING, 0, 0, 0, 0, 0];
        let ping = [&head[..], &number.to_be_bytes()].concat();
        client.0.write_all(&ping).await.unwrap();
        loop {
            let (kind, flags, content) = client.next().await.expect("the connection lives");
            assert_ne!(kind, GOAWAY, "after {number} pings");
            if kind == PING && flags == 1 {
                assert_eq!(content, number.to_be_bytes());
                break;
            }
        }
    }
}

#[tokio::test]
async fn client_that_answers_no_pings_is_cut_off() {
    let server = TestServer::start(ServerOptions {
        keepalive_interval: Duration::from_millis(20),
        keepalive_timeout: Duration::from_millis(20),
        ..options()
    })
    .await;
    let mut client = Framed::connect(&server).await;
    let mut pings = 0;
    while let Some((kind, _, _)) = client.next().await {
        pings += u32::from(kind == PING);
    }
    assert_eq!(pings, 1);
}
