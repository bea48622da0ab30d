//! One HTTP/2 connection to an endpoint, and etcd's clients on it.

use super::endpoint::Endpoint;
use crate::exit::{Context, Exit, Failure};
use http::{HeaderValue, Request, Response, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate_base::proto::etcdserverpb::StatusResponse;
use quorate_base::proto::etcdserverpb::kv_client::KvClient;
use quorate_base::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use std::io;
use std::pin::Pin;
use std::task::{self, Poll};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::body::Body;
use tower_service::Service;

/// A connection for tonic's generated clients. Clones share it. It never reconnects, because a load
/// generator that reconnects silently would hide the outage that it measures.
#[derive(Clone)]
pub struct Channel {
    sender: SendRequest<Body>,
    origin: Uri,
    /// The user token that every request carries.
    token: Option<HeaderValue>,
}

impl Channel {
    /// Connects without TLS.
    ///
    /// # Errors
    /// When the endpoint cannot be reached.
    pub async fn connect(endpoint: &Endpoint) -> Result<Self, Failure> {
        let url = format!("http://{endpoint}");
        let connected = async { Self::over(endpoint.dial().await?, &url).await }.await;
        connected.context(Exit::Unreachable, format!("connecting to {endpoint}"))
    }

    /// Begins HTTP/2 on a stream to the server at `url`.
    ///
    /// # Errors
    /// When the stream fails, or `url` is malformed.
    pub async fn over(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        url: &str,
    ) -> io::Result<Self> {
        let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        // Every request on the connection gets the connection's error, so the error is dropped
        // here.
        tokio::spawn(async { drop(connection.await) });
        let origin = url.parse().map_err(io::Error::other)?;
        Ok(Self {
            sender,
            origin,
            token: None,
        })
    }

    /// The same connection, on which every request carries this user token.
    pub fn with_token(self, token: Option<HeaderValue>) -> Self {
        Self { token, ..self }
    }

    /// The target of requests, for generated clients that have no method here.
    pub fn origin(&self) -> Uri {
        self.origin.clone()
    }

    /// The client takes responses of any size, as etcd's own client does.
    pub fn kv(&self) -> KvClient<Channel> {
        KvClient::with_origin(self.clone(), self.origin.clone())
            .max_decoding_message_size(usize::MAX)
    }

    /// The client for the status and the hashes of a node.
    pub fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::with_origin(self.clone(), self.origin.clone())
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut task::Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.sender.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(token) = &self.token {
            request.headers_mut().insert("token", token.clone());
        }
        Box::pin(self.sender.send_request(request))
    }
}

/// Whether the node that has sent this status is the leader.
pub fn leads(status: &StatusResponse) -> bool {
    let own = status.header.as_ref().map(|header| header.member_id);
    own == Some(status.leader) && status.leader != 0
}
