//! A connection that carries the user's token, and renews the token when it expires.
//!
//! A server refuses a call with an expired token before the call has any effect. So the connection
//! logs in and sends the request again, as etcd's own client does. The latency of the request
//! includes that login. A stream of requests cannot be sent again: its owner calls
//! [`Connection::renew`] and opens a new stream.

use futures_util::future::BoxFuture;
use http::{HeaderValue, Request};
use http_body_util::{BodyExt as _, Full};
use quorate_base::etcd_error::EtcdError;
use quorate_base::proto::etcdserverpb::AuthenticateRequest;
use quorate_base::proto::etcdserverpb::kv_client::KvClient;
use quorate_base::proto::etcdserverpb::lease_client::LeaseClient;
use quorate_base::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_base::proto::etcdserverpb::watch_client::WatchClient;
use quorate_cli::client::{Channel, log_in};
use quorate_cli::exit::Failure;
use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Instant;
use tokio::sync::Mutex;
use tonic::Status;
use tonic::body::Body;
use tower_service::Service;

/// How often a call is repeated with a new token. A server may refuse every token.
pub(super) const RENEWALS: usize = 3;
/// The calls whose requests are a stream.
const STREAMS: [&str; 2] = [
    "/etcdserverpb.Watch/Watch",
    "/etcdserverpb.Lease/LeaseKeepAlive",
];

type Response = <Channel as Service<Request<Body>>>::Response;

/// A user who has logged in. All connections share one token, because a login costs a slow hash.
pub(super) struct User {
    login: AuthenticateRequest,
    /// The token, and when it arrived. There is no token while authentication is off.
    token: Mutex<(Option<HeaderValue>, Instant)>,
}

impl User {
    pub(super) async fn log_in(
        channel: &Channel,
        login: AuthenticateRequest,
    ) -> Result<Self, Failure> {
        let token = Mutex::new((log_in(channel, login.clone()).await?, Instant::now()));
        Ok(Self { login, token })
    }
}

/// A connection for tonic's generated clients. Clones share it.
#[derive(Clone)]
pub(super) struct Connection {
    pub(super) channel: Channel,
    pub(super) user: Option<Arc<User>>,
}

impl Connection {
    /// The client takes responses of any size, as etcd's own client does.
    pub(super) fn kv(&self) -> KvClient<Self> {
        KvClient::with_origin(self.clone(), self.channel.origin())
            .max_decoding_message_size(usize::MAX)
    }

    pub(super) fn watch(&self) -> WatchClient<Self> {
        WatchClient::with_origin(self.clone(), self.channel.origin())
    }

    pub(super) fn lease(&self) -> LeaseClient<Self> {
        LeaseClient::with_origin(self.clone(), self.channel.origin())
    }

    pub(super) fn maintenance(&self) -> MaintenanceClient<Self> {
        MaintenanceClient::with_origin(self.clone(), self.channel.origin())
    }

    /// Gets a newer token for a call that began at `begun` and has ended with `refusal`.
    ///
    /// # Errors
    /// With `refusal` if a new token would not help, or with the failure of the login.
    pub(super) async fn renew(&self, refusal: Status, begun: Instant) -> Result<(), Status> {
        let reasons = [EtcdError::InvalidAuthToken, EtcdError::AuthOldRevision];
        let has_expired = reasons
            .iter()
            .any(|it| refusal.message().ends_with(it.text()));
        let user = self.user.as_ref().filter(|_| has_expired).ok_or(refusal)?;
        let mut token = user.token.lock().await;
        // All clients meet the expiry at once, and only the first one logs in.
        if token.1 <= begun {
            let new = log_in(&self.channel, user.login.clone()).await;
            let new = new.map_err(|failure| Status::unauthenticated(failure.to_string()))?;
            *token = (new, Instant::now());
        }
        Ok(())
    }

    async fn send(&self, request: Request<Body>) -> Result<Response, Status> {
        let token = match &self.user {
            Some(user) => user.token.lock().await.0.clone(),
            None => None,
        };
        let response = self.channel.clone().with_token(token).call(request);
        response.await.map_err(broken)
    }

    async fn send_with_renewals(self, request: Request<Body>) -> Result<Response, Status> {
        if STREAMS.contains(&request.uri().path()) {
            return self.send(request).await;
        }
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, Full::new(body.collect().await?.to_bytes()));
        for _ in 0..RENEWALS {
            let begun = Instant::now();
            let response = self.send(request.clone().map(Body::new)).await?;
            // A call that fails before its first message has the status in its headers.
            match Status::from_header_map(response.headers()) {
                Some(status) if status.code() != tonic::Code::Ok => {
                    self.renew(status, begun).await?;
                }
                _ => return Ok(response),
            }
        }
        self.send(request.map(Body::new)).await
    }
}

impl Service<Request<Body>> for Connection {
    type Response = Response;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response, Status>>;

    fn poll_ready(&mut self, context: &mut task::Context<'_>) -> Poll<Result<(), Status>> {
        self.channel.poll_ready(context).map_err(broken)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if self.user.is_some() {
            return Box::pin(self.clone().send_with_renewals(request));
        }
        let response = self.channel.call(request);
        Box::pin(async { response.await.map_err(broken) })
    }
}

fn broken(error: impl std::error::Error + Send + Sync + 'static) -> Status {
    Status::from_error(Box::new(error))
}
