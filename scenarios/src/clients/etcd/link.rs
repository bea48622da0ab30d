//! The connection to one node, and gRPC calls over it.
//!
//! All calls go through one function over encoded messages. The generated clients would be
//! compiled once for each of fifty methods.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream, Stream};
use prost::Message;
use quorate::runtime;
use quorate::transport::{Channel, ChannelOptions, Dial, LongLived, ResponseTimeout};
use quorate_sim::cluster::client_address;
use quorate_sim::host::HostId;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Request, Status, Streaming};

use super::json::Route;

/// How long a client waits for a response. This is longer than several elections, and shorter than
/// most faults.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

/// A node, as clients know it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The node's name in reports.
    pub name: String,
    /// The node's client port, as `host:port`. The node should advertise it as a client URL.
    pub address: String,
}

impl Endpoint {
    /// The node on a machine of a test. Simulated and real machines have the same addresses.
    #[must_use]
    pub fn of(host: HostId) -> Self {
        Self {
            name: host.to_string(),
            address: client_address(host),
        }
    }
}

/// The connection that all clients of a node share.
pub(super) struct Link {
    pub(super) endpoint: Endpoint,
    channel: Channel,
    dials: Arc<AtomicU32>,
}

struct CountingDial {
    address: String,
    dials: Arc<AtomicU32>,
}

impl Dial for CountingDial {
    async fn dial(&self) -> io::Result<Box<dyn runtime::Stream>> {
        self.dials.fetch_add(1, Ordering::SeqCst);
        runtime::connect(&self.address).await
    }
}

impl Link {
    pub(super) fn new(endpoint: Endpoint) -> Self {
        let options = ChannelOptions {
            connect_timeout: Duration::from_secs(1),
            call_timeout: TIMEOUT,
            // etcd closes a connection that pings more often.
            keepalive_interval: Duration::from_secs(6),
            keepalive_timeout: Duration::from_secs(2),
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_millis(200),
        };
        let dials = Arc::<AtomicU32>::default();
        let dial = CountingDial {
            address: endpoint.address.clone(),
            dials: Arc::clone(&dials),
        };
        Self {
            endpoint,
            channel: Channel::new(dial, options),
            dials,
        }
    }

    /// Connects if there is no connection. Returns its number.
    pub(super) async fn connect(&self) -> Result<u32, Status> {
        self.channel.reach().await?;
        Ok(self.dials.load(Ordering::SeqCst))
    }

    /// The number of a connection, if no other one was dialed since.
    pub(super) fn still(&self, connection: u32) -> Option<u32> {
        Some(connection).filter(|known| *known == self.dials.load(Ordering::SeqCst))
    }
}

/// The way of one call: its link and its metadata.
#[derive(Clone, Copy)]
pub(super) struct Line<'a> {
    pub(super) link: &'a Link,
    pub(super) token: Option<&'a str>,
    pub(super) requires_leader: bool,
    /// Whether the timeout covers only the head of the response.
    pub(super) is_long: bool,
    /// Whether a unary call goes through the JSON gateway.
    pub(super) is_json: bool,
}

impl Line<'_> {
    /// Begins a call. A `method` without a package is one of `etcdserverpb`.
    pub(super) async fn open(
        self,
        method: &str,
        requests: BoxStream<'static, Bytes>,
    ) -> Result<Streaming<Bytes>, Status> {
        let mut request = Request::new(Requests(requests));
        request.extensions_mut().insert(ResponseTimeout(TIMEOUT));
        if self.is_long {
            request.extensions_mut().insert(LongLived);
        }
        let leader = self.requires_leader.then_some("true");
        for (name, value) in [("token", self.token), ("hasleader", leader)] {
            if let Some(value) = value.and_then(|value| value.parse().ok()) {
                request.metadata_mut().insert(name, value);
            }
        }
        let package = if method.contains('.') {
            ""
        } else {
            "etcdserverpb."
        };
        let path = format!("/{package}{method}")
            .parse()
            .expect("a method's name is a path");
        let mut grpc = Grpc::new(self.link.channel.clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await?;
        Ok(grpc.streaming(request, path, Encoded).await?.into_inner())
    }

    /// Makes a call with one request, and returns all its responses.
    pub(super) async fn all(self, method: &str, request: Vec<u8>) -> Result<Vec<Bytes>, Status> {
        if let Some(route) = Route::of(method).filter(|_| self.is_json) {
            let channel = self.link.channel.clone();
            return Ok(vec![route.call(channel, self.token, request).await?]);
        }
        let mut stream = self.open(method, once(request)).await?;
        let mut responses = Vec::new();
        while let Some(response) = stream.message().await? {
            responses.push(response);
        }
        Ok(responses)
    }
}

pub(super) fn once(request: Vec<u8>) -> BoxStream<'static, Bytes> {
    stream::iter([request.into()]).boxed()
}

/// Decodes responses as one message. Protobuf merges them field by field.
pub(super) fn decode<M: Message + Default>(responses: &[Bytes]) -> Result<M, Status> {
    if responses.is_empty() {
        return Err(Status::internal("the call ended without a response"));
    }
    let mut message = M::default();
    for response in responses {
        let merged = message.merge(response.clone());
        merged.map_err(|error| Status::internal(error.to_string()))?;
    }
    Ok(message)
}

/// A stream whose type names no lifetime. With one, the compiler cannot prove that a call is
/// `Send`.
struct Requests(BoxStream<'static, Bytes>);

impl Stream for Requests {
    type Item = Bytes;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        self.0.poll_next_unpin(context)
    }
}

/// The codec of messages that are encoded already.
struct Encoded;

impl Codec for Encoded {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
