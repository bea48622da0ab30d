//! The connection to one node, and gRPC calls over it.
//!
//! All calls go through one function over encoded messages. The generated clients would be
//! compiled once for each of fifty methods.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use quorate::runtime;
use quorate::transport::{Channel, ChannelOptions, Dial, LongLived};
use quorate_sim::cluster::{Dialer, client_address};
use quorate_sim::host::HostId;
use tonic::codec::{DecodeBuf, Decoder};
use tonic::codegen::Service as _;
use tonic::{Status, Streaming};

use super::json::Route;
use super::metadata::{Encoding, Metadata};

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

/// The connections that all clients of a node share.
pub(super) struct Link {
    pub(super) endpoint: Endpoint,
    /// For each dialer, a channel and the count of its dials.
    channels: Vec<(Channel, Arc<AtomicU32>)>,
}

struct CountingDial {
    dialer: Dialer,
    address: String,
    dials: Arc<AtomicU32>,
}

impl Dial for CountingDial {
    async fn dial(&self) -> io::Result<Box<dyn runtime::Stream>> {
        self.dials.fetch_add(1, Ordering::SeqCst);
        self.dialer.connect(&self.address).await
    }
}

impl Link {
    pub(super) fn new(endpoint: Endpoint, dialers: &[Dialer], is_etcd: bool) -> Self {
        let options = || ChannelOptions {
            connect_timeout: Duration::from_secs(1),
            call_timeout: TIMEOUT,
            // etcd closes a connection that pings more often than every 5 s. Elsewhere a dead
            // connection has to be found within the 5 s of a recovery.
            keepalive_interval: Duration::from_secs(if is_etcd { 6 } else { 3 }),
            keepalive_timeout: Duration::from_secs(2),
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_millis(200),
        };
        let channel = |dialer: &Dialer| {
            let dials = Arc::<AtomicU32>::default();
            let dial = CountingDial {
                dialer: dialer.clone(),
                address: endpoint.address.clone(),
                dials: Arc::clone(&dials),
            };
            (Channel::new(dial, options()), dials)
        };
        Self {
            channels: dialers.iter().map(channel).collect(),
            endpoint,
        }
    }

    /// Whether certificates name the users of the connections.
    pub(super) fn has_certificates(&self) -> bool {
        self.channels.len() > 1
    }

    pub(super) fn channel(&self, dialer: usize) -> &Channel {
        &self.channels[dialer].0
    }

    /// The number of a dialer's newest connection. No other connection to the node has it.
    pub(super) fn connection(&self, dialer: usize) -> u32 {
        self.channels[dialer].1.load(Ordering::SeqCst) * self.channels.len() as u32 + dialer as u32
    }
}

/// The way of one call: its channel and its metadata.
#[derive(Clone, Copy)]
pub(super) struct Line<'a> {
    pub(super) channel: &'a Channel,
    pub(super) token: Option<&'a str>,
    pub(super) metadata: &'a Metadata,
    /// Whether the timeout covers only the head of the response.
    pub(super) is_long: bool,
}

impl Line<'_> {
    /// Begins a call. A `method` without a package is one of `etcdserverpb`.
    pub(super) async fn open(
        self,
        method: &str,
        requests: BoxStream<'static, Bytes>,
    ) -> Result<Streaming<Bytes>, Status> {
        let package = if method.contains('.') {
            ""
        } else {
            "etcdserverpb."
        };
        let mut head = self
            .metadata
            .head(self.token, false)
            .uri(format!("/{package}{method}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if self.is_long {
            head = head.extension(LongLived);
        }
        let request = head
            .body(body(requests, self.metadata.encoding))
            .expect("paths and tokens are text");
        let (head, body) = self.channel.clone().call(request).await?.into_parts();
        match Status::from_header_map(&head.headers) {
            Some(status) if status.code() != tonic::Code::Ok => Err(status),
            Some(_) => Ok(Streaming::new_empty(Encoded, body)),
            None => Ok(Streaming::new_response(
                Encoded,
                body,
                head.status,
                None,
                Some(usize::MAX),
            )),
        }
    }

    /// Makes a call with one request, and returns all its responses.
    pub(super) async fn all(self, method: &str, request: Vec<u8>) -> Result<Vec<Bytes>, Status> {
        if let Some(route) = Route::of(method).filter(|_| self.metadata.encoding == Encoding::Json)
        {
            let head = self.metadata.head(self.token, true);
            return Ok(vec![route.call(self.channel.clone(), head, request).await?]);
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

fn body(requests: BoxStream<'static, Bytes>, encoding: Encoding) -> tonic::body::Body {
    let frames = requests.map(move |it| Ok::<_, Status>(Frame::data(encoding.frame(&it))));
    tonic::body::Body::new(StreamBody::new(frames))
}

/// The decoder that leaves messages encoded.
struct Encoded;

impl Decoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
