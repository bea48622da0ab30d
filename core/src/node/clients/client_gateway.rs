//! The client port. A node with data serves requests itself. A spare has no data, so it forwards
//! every request, serializable reads included. So does a node that cannot use its disk. If that
//! node reaches no other member, it serves what it still can.
//!
//! A spare forwards under its own certificate. So it forwards only requests that have an
//! [`Endpoint`], and over connections on which the receiver serves nothing else.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue};
use http_body::{Frame, SizeHint};
use tonic::{Code, Status};
use tower_service::Service as _;

use super::etcd_backend::EtcdBackend;
use super::forwarding_slots::ForwardingSlots;
use super::index_stamps::unstamp;
use crate::etcd::{AllowedHosts, ClientApi, Endpoint, not_found};
use crate::etcd_error::EtcdError;
use crate::node::context::NodeContext;
use crate::paths;
use crate::runtime::BoxFuture;
use crate::transport::grpc::error_trailers;
use crate::transport::{
    Body, Channel, ChannelBody, Connection, FORWARDED_INDEX, FORWARDED_USER, Handler, LongLived,
    Permit, Request, Response, ResponseTimeout, deadline, hold_until_sent, name_client,
    was_not_sent,
};

/// How long the headers of a response may take when the caller states no deadline. The headers of a
/// unary response come with its message, and a lock or a campaign may wait for any time.
/// Keepalive ends a call on a dead connection.
const RESPONSE_TIMEOUT: Duration = Duration::from_hours(365 * 24);

/// Headers of HTTP/1.1 connections, which have no place in HTTP/2.
const HOP_BY_HOP: [&str; 5] = [
    "connection",
    "keep-alive",
    "transfer-encoding",
    "upgrade",
    "host",
];

/// Sends a client's request to the services here, or to a member that holds data.
pub(crate) struct ClientGateway {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) api: Arc<ClientApi<EtcdBackend>>,
    pub(crate) slots: ForwardingSlots,
    pub(crate) hosts: AllowedHosts,
}

impl ClientGateway {
    /// Whether a request asks about this node's own data, which no other member can tell.
    fn is_about_this_node(&self, endpoint: Endpoint, path: &str) -> bool {
        let method = paths::behind_json(path).unwrap_or(path);
        match method.strip_prefix("/etcdserverpb.Maintenance/") {
            Some("Status" | "Defragment" | "Hash" | "HashKV") => self.node.has_state(),
            // The list has the alarms of this node's disk, but a change needs Raft.
            Some("Alarm") => self.node.has_state() && self.node.replica.raft().is_some(),
            _ => {
                endpoint == Endpoint::Metrics
                    || endpoint == Endpoint::Page && self.node.record.holds_log()
            }
        }
    }

    fn serve(&self, client: Arc<Connection>, mut request: Request) -> BoxFuture<'static, Response> {
        // Only a member may make a read wait for a log index.
        request.headers_mut().remove(FORWARDED_INDEX);
        Arc::clone(&self.api).handle(client, request)
    }

    async fn forward(
        self: Arc<Self>,
        endpoint: Endpoint,
        client: Arc<Connection>,
        mut request: Request,
    ) -> Response {
        let peers = Arc::clone(self.node.replica.peers());
        let slot = self.slots.take(&client, &request);
        let way = async {
            let slot = slot?;
            let channel = |node| peers.forwarding_channel(node, slot.connection, slot.windows);
            let members = self.node.forwarding_targets().into_iter().map(channel);
            Ok::<_, EtcdError>((first_reached(members).await?, slot.permit))
        };
        let way = way.await;
        if way.is_err() && self.node.has_state() {
            return self.serve(client, request).await;
        }
        name_user(request.headers_mut(), &client);
        name_client(request.headers_mut(), &client);
        let index = self.node.replica.highest_index();
        request.headers_mut().insert(FORWARDED_INDEX, index.into());
        let uri = request.uri().clone();
        let forward = |request| async move {
            let response = match way {
                Ok((member, slot)) => forward_to(member, request, slot).await,
                Err(error) => Err(error.into()),
            };
            let response = response.unwrap_or_else(Status::into_http);
            let response = endpoint.translate(uri.path(), response);
            unstamp(response, move |index| peers.pass_on(index))
        };
        self.api.relay(request, forward).await
    }
}

/// The first of these members that can be reached.
async fn first_reached(
    mut members: impl Iterator<Item = Channel> + Clone,
) -> Result<Channel, EtcdError> {
    let mut has_failed = false;
    while let Some(member) = members.next() {
        match member.reach().await {
            Ok(()) => return Ok(member),
            Err(error) => tracing::debug!(%error, "a member with data cannot be reached"),
        }
        // This node may be in a minority. The other dials begin now, and time out together.
        if !std::mem::replace(&mut has_failed, true) {
            members
                .clone()
                .for_each(|next| drop(next.reach().now_or_never()));
        }
    }
    Err(EtcdError::NoLeader)
}

/// Forwards a request to a member with data. The request is never sent twice.
async fn forward_to(
    mut member: Channel,
    request: Request,
    slot: Permit,
) -> Result<Response, Status> {
    let request = prepared(request);
    let has_deadline = request.headers().contains_key(deadline::HEADER);
    let response = member.call(request).await;
    let response = response.map_err(|status| to_etcd_error(status, has_deadline))?;
    let kind = response.headers().get(CONTENT_TYPE);
    let is_json = kind.is_some_and(|kind| kind == "application/json");
    let mut response = response.map(|body| {
        let forwarded = Forwarded {
            body: Some(body),
            has_deadline,
            is_json,
        };
        Body::from(tonic::body::Body::new(forwarded))
    });
    hold_until_sent(&mut response, slot);
    Ok(response)
}

/// The client's error when a call to a member failed on the way. Once the call may have been sent,
/// its outcome is unknown.
fn to_etcd_error(status: Status, has_deadline: bool) -> Status {
    match status.code() {
        _ if was_not_sent(&status) => EtcdError::NoLeader.into(),
        Code::DeadlineExceeded if has_deadline => EtcdError::DeadlineExceeded.into(),
        Code::DeadlineExceeded | Code::Unavailable => EtcdError::TimeoutDueToConnectionLost.into(),
        // The client has caused this error.
        _ => status,
    }
}

/// The body of a forwarded response. If it breaks off, trailers give the reason. A reset would give
/// none.
struct Forwarded {
    body: Option<ChannelBody>,
    has_deadline: bool,
    /// Clients of the JSON API read no trailers. They would take a part for the whole response.
    is_json: bool,
}

impl http_body::Body for Forwarded {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(body) = &mut self.body else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(body).poll_frame(context));
        Poll::Ready(frame.map(|frame| {
            let frame = frame.or_else(|status| {
                self.body = None;
                error_trailers(&to_etcd_error(status, self.has_deadline))
            })?;
            let trailers = frame.trailers_ref().filter(|_| self.is_json);
            trailers
                .and_then(Status::from_header_map)
                .map_or(Ok(frame), Err)
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.body
            .as_ref()
            .is_none_or(http_body::Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let body = self.body.as_ref();
        body.map_or_else(|| SizeHint::with_exact(0), http_body::Body::size_hint)
    }
}

/// Names the user of a forwarded request, if a certificate proves the name. A client that
/// names a user itself proves nothing.
fn name_user(headers: &mut HeaderMap, connection: &Connection) {
    let user = connection.user(headers);
    let user = user.and_then(|user| HeaderValue::from_bytes(user.as_bytes()).ok());
    headers.remove(FORWARDED_USER);
    if let Some(user) = user {
        headers.insert(FORWARDED_USER, user);
    }
}

fn prepared(request: Request) -> http::Request<tonic::body::Body> {
    let mut request = request.map(tonic::body::Body::new);
    *request.version_mut() = http::Version::HTTP_2;
    if !request.headers().contains_key(deadline::HEADER) {
        // A response that has begun may go on for as long as its caller reads. Keepalive ends it
        // on a dead connection.
        request.extensions_mut().insert(LongLived);
        request
            .extensions_mut()
            .insert(ResponseTimeout(RESPONSE_TIMEOUT));
    }
    for name in HOP_BY_HOP {
        request.headers_mut().remove(name);
    }
    let trailers = HeaderValue::from_static("trailers");
    request.headers_mut().entry("te").or_insert(trailers);
    // The channel adds its own scheme and authority.
    let path = request.uri().path_and_query().cloned();
    *request.uri_mut() = path.map_or_else(http::Uri::default, http::Uri::from);
    request
}

impl Handler for ClientGateway {
    fn note_listener_full(&self) {
        self.api.note_listener_full();
    }

    fn access_withdrawn(&self) -> BoxFuture<'_, ()> {
        let may_close =
            self.node.config.closes_under_kubernetes && !self.node.is_client_port_closed();
        Box::pin(async move {
            if !may_close {
                return std::future::pending().await;
            }
            let mut views = self.node.replica.peers().shared_view().subscribe();
            let _ = views.wait_for(|view| view.kubernetes.is_some()).await;
        })
    }

    fn handle(
        self: Arc<Self>,
        connection: Arc<Connection>,
        request: Request,
    ) -> BoxFuture<'static, Response> {
        if let Some(refusal) = self.hosts.refuse_web_page(&request) {
            return Box::pin(std::future::ready(refusal));
        }
        let Some(endpoint) = Endpoint::of(&request) else {
            return Box::pin(std::future::ready(not_found(&request)));
        };
        if let Some(refusal) = endpoint.refuse_large_headers(&request) {
            return Box::pin(std::future::ready(refusal));
        }
        if matches!(endpoint, Endpoint::Grpc | Endpoint::Json) && self.node.is_client_port_closed()
        {
            let why = "this cluster runs Kubernetes, so a port that asks for no credential serves no calls";
            let refusal = endpoint.translate(
                request.uri().path(),
                Status::permission_denied(why).into_http(),
            );
            return Box::pin(std::future::ready(refusal));
        }
        if !self.node.forwards() || self.is_about_this_node(endpoint, request.uri().path()) {
            return self.serve(connection, request);
        }
        Box::pin(self.forward(endpoint, connection, request))
    }
}

#[cfg(test)]
mod tests {
    use std::future::Future;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use http_body_util::{BodyExt as _, Full};
    use tokio::sync::{Notify, oneshot};

    use super::*;
    use crate::runtime::{self, Task};
    use crate::tls::handshake::Peer;
    use crate::transport::{
        ChannelOptions, Holder, Http1, PlainDial, Pool, Secure, ServerOptions, Strangers, Windows,
        serve,
    };

    /// Responds when its gate opens. Below `/head/` it sends the headers at once.
    #[derive(Default)]
    struct Member {
        calls: AtomicUsize,
        gate: Arc<Notify>,
    }

    impl Handler for Member {
        fn handle(
            self: Arc<Self>,
            _: Arc<Connection>,
            request: Request,
        ) -> BoxFuture<'static, Response> {
            Box::pin(async move {
                self.calls.fetch_add(1, Ordering::SeqCst);
                let path = request.uri().path();
                if let Some(kind) = path.strip_prefix("/head/") {
                    let gate = Arc::clone(&self.gate);
                    let never = futures_util::stream::once(async move {
                        gate.notified().await;
                        Ok::<_, Status>(Frame::data(Bytes::from_static(b"late")))
                    });
                    let body = http_body_util::StreamBody::new(never);
                    let head = http::Response::builder().header(CONTENT_TYPE, kind);
                    return head.body(tonic::body::Body::new(body).into()).unwrap();
                }
                self.gate.notified().await;
                http::Response::new(Body::page("a response"))
            })
        }
    }

    /// Has no data.
    struct Spare(Vec<Channel>);

    impl Handler for Spare {
        fn handle(
            self: Arc<Self>,
            _: Arc<Connection>,
            request: Request,
        ) -> BoxFuture<'static, Response> {
            Box::pin(async move {
                let slot = Pool::new(1, 0).take(&Holder::Connection(1), 1).unwrap();
                let forwarded = async {
                    forward_to(first_reached(self.0.iter().cloned()).await?, request, slot).await
                };
                forwarded.await.unwrap_or_else(Status::into_http)
            })
        }
    }

    #[test]
    fn only_a_certificate_names_the_user_of_a_forwarded_request() {
        let named = |peer| {
            let mut headers = HeaderMap::new();
            headers.insert(FORWARDED_USER, HeaderValue::from_static("root"));
            name_user(&mut headers, &Connection::new(String::new(), peer));
            let user = headers.get(FORWARDED_USER);
            user.map(|user| user.to_str().unwrap().to_owned())
        };
        let alice = Peer::Client {
            user: Some("alice".to_owned()),
        };
        assert_eq!(named(alice).as_deref(), Some("alice"));
        assert_eq!(named(Peer::ANONYMOUS), None);
    }

    struct Served {
        address: String,
        task: Task<()>,
        stop: oneshot::Sender<()>,
    }

    async fn served(handler: Arc<dyn Handler>) -> Served {
        let listener = runtime::listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_address();
        let options = ServerOptions {
            name: "test",
            max_connections: 10,
            max_connections_per_member: 10,
            max_handshakes: 10,
            strangers: Strangers::NONE,
            max_concurrent_streams: 10,
            max_requests: 1_000,
            windows: Windows::CLIENT,
            max_header_bytes: 16 * 1024,
            handshake_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(600),
            keepalive_interval: Duration::from_secs(60),
            keepalive_timeout: Duration::from_secs(10),
            drain_timeout: Duration::ZERO,
            http1: Http1::Refused,
        };
        let (stop, stopped) = oneshot::channel::<()>();
        let stopped = Box::pin(async { drop(stopped.await) });
        Served {
            address,
            task: runtime::spawn(serve(listener, Secure::Plain, handler, options, stopped)),
            stop,
        }
    }

    /// Stops a server, which cuts its connections.
    async fn cut(served: Served) {
        served.stop.send(()).unwrap();
        served.task.await.unwrap();
    }

    fn channel(address: &str, call_timeout: Duration) -> Channel {
        let options = ChannelOptions {
            connect_timeout: Duration::from_secs(10),
            call_timeout,
            keepalive_interval: Duration::from_secs(60),
            keepalive_timeout: Duration::from_secs(10),
            backoff_min: Duration::from_millis(1),
            backoff_max: Duration::from_millis(10),
        };
        Channel::new(PlainDial::new(address), options)
    }

    /// A member, a spare that passes on to it and gives calls among members a very short time, and
    /// a client of the spare.
    async fn chain() -> (Arc<Member>, Served, Served, Channel) {
        let member = Arc::new(Member::default());
        let data = served(member.clone()).await;
        let gone = served(Arc::new(Member::default())).await;
        let closed = gone.address.clone();
        cut(gone).await;
        let short = Duration::from_millis(20);
        let others = vec![channel(&closed, short), channel(&data.address, short)];
        let spare = served(Arc::new(Spare(others))).await;
        let client = channel(&spare.address, Duration::from_secs(60));
        (member, data, spare, client)
    }

    fn call(
        client: &Channel,
        path: &str,
        deadline: Option<&str>,
    ) -> impl Future<Output = Result<http::Response<ChannelBody>, Status>> + Send + 'static {
        let mut request = http::Request::post(path)
            .body(tonic::body::Body::new(Full::new(Bytes::new())))
            .unwrap();
        if let Some(deadline) = deadline {
            let deadline = HeaderValue::from_str(deadline).unwrap();
            request.headers_mut().insert(deadline::HEADER, deadline);
        }
        let mut client = client.clone();
        async move { client.call(request).await }
    }

    /// Waits until `condition` holds.
    async fn until(condition: impl Fn() -> bool) {
        while !condition() {
            runtime::sleep(Duration::from_millis(1)).await;
        }
    }

    fn said(headers: &HeaderMap) -> (Code, String) {
        let status = Status::from_header_map(headers).unwrap();
        (status.code(), status.message().to_owned())
    }

    #[tokio::test]
    async fn response_may_take_longer_than_calls_among_members() {
        let (member, _data, _spare, client) = chain().await;
        let response = runtime::spawn(call(&client, "/late", None));
        until(|| member.calls.load(Ordering::SeqCst) == 1).await;
        runtime::sleep(Duration::from_millis(200)).await;
        member.gate.notify_one();
        let response = response.await.unwrap().unwrap();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body, "a response");
    }

    #[tokio::test]
    async fn lost_connection_is_an_unknown_outcome_and_the_call_is_not_repeated() {
        let (member, data, _spare, client) = chain().await;
        let response = runtime::spawn(call(&client, "/late", None));
        until(|| member.calls.load(Ordering::SeqCst) == 1).await;
        cut(data).await;
        let response = response.await.unwrap().unwrap();
        let text = "etcdserver: request timed out, possibly due to connection lost";
        assert_eq!(
            said(response.headers()),
            (Code::Unavailable, text.to_owned())
        );
        assert_eq!(member.calls.load(Ordering::SeqCst), 1);
        // Now no member can be reached.
        let response = call(&client, "/late", None).await.unwrap();
        let text = "etcdserver: no leader";
        assert_eq!(
            said(response.headers()),
            (Code::Unavailable, text.to_owned())
        );
        assert_eq!(member.calls.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn response_that_breaks_off_says_why() {
        let (member, data, _spare, client) = chain().await;
        let response = call(&client, "/head/application/grpc", None).await.unwrap();
        assert_eq!(member.calls.load(Ordering::SeqCst), 1);
        cut(data).await;
        let body = response.into_body().collect().await.unwrap();
        let text = "etcdserver: request timed out, possibly due to connection lost";
        assert_eq!(
            said(body.trailers().unwrap()),
            (Code::Unavailable, text.to_owned())
        );
    }

    #[tokio::test]
    async fn json_that_breaks_off_does_not_seem_complete() {
        let (_member, data, _spare, client) = chain().await;
        let response = call(&client, "/head/application/json", None).await.unwrap();
        cut(data).await;
        assert!(response.into_body().collect().await.is_err());
    }

    #[test]
    fn deadline_of_the_caller_is_told_as_such() {
        let late = || Status::deadline_exceeded("no response in time");
        let own = to_etcd_error(late(), true);
        assert_eq!(own.message(), "etcdserver: context deadline exceeded");
        let ours = to_etcd_error(late(), false);
        assert_eq!(ours.code(), Code::Unavailable);
    }
}
